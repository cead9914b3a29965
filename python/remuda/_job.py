"""`Job`: a handle to the tasks of a map or a command, and to their results."""

from __future__ import annotations

import atexit
import bisect
import collections
import contextlib
import operator
import os
import sys
import time
import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from concurrent import futures
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, overload

from . import _native, _task
from ._connection import Connection
from ._errors import ClusterError, ClusterNotFound
from ._output import Decoder, Entry, TaskOutput, unwrap
from ._parts import Part
from ._status import Status

if TYPE_CHECKING:
    from ._client import Client

T = TypeVar("T")

# The position of the first item, its decoder, its task, and the entries of consecutive items.
Chunk = tuple[int, Decoder, int, list[Entry]]

# A wait looks at its timeout this often, in seconds.
_TICK = 0.2

# The process and the handle of the latest jobs that were submitted here.
_submitted: collections.deque[tuple[int, Job[Any]]] = collections.deque(maxlen=16)


def returns_errors(errors: str) -> bool:
    if errors not in ("raise", "return"):
        raise ValueError(f'errors must be "raise" or "return", not {errors!r}')
    return errors == "return"


def deadline_of(timeout: float | None) -> float:
    return float("inf") if timeout is None else time.monotonic() + timeout


class Job(Generic[T]):
    """A job on the cluster. It goes on when this process ends.

    The handle holds no results, so it can be read again. Iterating yields the results in the order
    of the items, and raises the exception of the first call that failed.
    """

    def __init__(
        self, client: Client, parts: list[Part], name: str | None, has_calls: bool | None = None
    ) -> None:
        self._client = client
        self._parts = parts
        self._known_calls = has_calls
        self._is_own = False
        self.name = name or None
        # A map without items makes no job, and has the nil UUID.
        self.id = uuid.UUID(parts[-1].job) if parts else uuid.UUID(int=0)

    def _own(self) -> Job[T]:
        """Marks the job as one that Ctrl-C concerns."""
        self._is_own = True
        _submitted.append((os.getpid(), self))
        return self

    @property
    def _connection(self) -> Connection:
        return self._client._connection()

    @property
    def _has_calls(self) -> bool:
        if self._known_calls is None:
            self._known_calls = self._connection.jobs.describe(str(self.id))[0] is not None
        return self._known_calls

    def __repr__(self) -> str:
        return f"<remuda.Job {self.name or ''}{' ' if self.name else ''}{self.id}>"

    def __reduce__(self) -> tuple[Any, ...]:
        return Job, (self._client, self._parts, self.name, self._known_calls)

    def __len__(self) -> int:
        return sum(count for part in self._parts for _, count, _ in part.pieces)

    def __bool__(self) -> bool:
        return True

    def __iter__(self) -> Iterator[T]:
        return self.results()

    def __getitem__(self, index: int) -> T:
        """Returns one result. Waits only for that task."""
        decoder, task, entry = self._entry(index)
        value: T = decoder.read(task, entry)
        return value

    def output(self, index: int) -> TaskOutput:
        """Returns the exit code, the streams and the files of one task. Waits only for that task."""
        decoder, task, entry = self._entry(index)
        return decoder.output(task, entry)

    @overload
    def results(
        self, *, errors: Literal["raise"] = "raise", timeout: float | None = None
    ) -> Iterator[T]: ...
    @overload
    def results(
        self, *, errors: Literal["return"], timeout: float | None = None
    ) -> Iterator[T | BaseException]: ...
    def results(
        self, *, errors: Literal["raise", "return"] = "raise", timeout: float | None = None
    ) -> Iterator[Any]:
        """Yields the results in the order of the items.

        With `errors="return"`, exceptions stand among the results. `timeout` counts from this call;
        the job goes on after a TimeoutError.
        """
        pairs = self._values(self._chunks(True), returns_errors(errors), deadline_of(timeout))
        return map(operator.itemgetter(1), pairs)

    def as_completed(
        self, *, errors: Literal["raise", "return"] = "raise", timeout: float | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Yields (index, result) as the tasks end."""
        return self._values(self._chunks(False), returns_errors(errors), deadline_of(timeout))

    async def __aiter__(self) -> AsyncIterator[T]:
        import asyncio

        chunks = self._chunks(True)
        while (chunk := await asyncio.to_thread(next, chunks, False)) is not False:
            if isinstance(chunk, tuple):
                _, decoder, first, entries = chunk
                for task, entry in enumerate(entries, first):
                    if isinstance(entry, bytes):
                        yield decoder.read(task, entry)
                    else:
                        value = await asyncio.to_thread(decoder.value, task, entry)
                        yield unwrap(value, False)

    def _values(
        self, chunks: Iterator[Chunk | None], returns: bool, deadline: float
    ) -> Iterator[tuple[int, Any]]:
        with self._interruptible():
            for chunk in chunks:
                if chunk is None:
                    self._check(deadline)
                    continue
                first_item, decoder, first_task, entries = chunk
                for offset, entry in enumerate(entries):
                    # No variable holds the value, so it is freed when the reader drops it.
                    yield first_item + offset, decoder.read(first_task + offset, entry, returns)

    def _check(self, deadline: float) -> None:
        if time.monotonic() >= deadline:
            raise futures.TimeoutError(f"{self!r} has not ended in time, and goes on")

    def _entry(self, index: int) -> tuple[Decoder, int, Entry]:
        position = operator.index(index)
        if not -len(self) <= position < len(self):
            raise IndexError(f"the job has {len(self)} tasks, and no task {index}")
        position %= len(self)
        parts = [part.only_items([(position, position + 1)]) for part in self._parts]
        with self._interruptible(), contextlib.closing(self._read(parts, True)) as chunks:
            _, decoder, task, entries = next(filter(None, chunks))
        return decoder, task, entries[0]

    def _chunks(self, in_order: bool) -> Iterator[Chunk | None]:
        return self._read(self._parts, in_order)

    def _read(self, parts: list[Part], in_order: bool) -> Generator[Chunk | None, None, None]:
        """Yields each item once, and None after each tick without one."""
        parts = [part for part in parts if part.pieces]
        if not parts:
            return
        connection = self._connection
        # In order, each part has a reader, and the pieces say whose turn it is.
        readers = [_native.Results(connection.native) for _ in (parts if in_order else parts[:1])]
        sources = {}
        for number, part in enumerate(parts):
            readers[number if in_order else 0].add(part.job, part.tasks(), in_order)
            label = f"job {part.job}" + (f" ({self.name})" if self.name else "")
            sources[part.job] = (part, Decoder(connection, part.job, label, self._has_calls))
        turns = sorted(
            (item, count, number if in_order else 0)
            for number, part in enumerate(parts)
            for _, count, item in part.pieces
        )
        left = 0
        with _task.waiting():
            for _, count, number in turns:
                left += count
                while left > 0:
                    arrival = readers[number].next(_TICK)
                    if arrival is None:
                        # This raises if the LocalCluster was closed meanwhile.
                        self._client._connection()
                        yield None
                    elif len(arrival) == 2:
                        raise arrival[1]
                    else:
                        job, task, entries = arrival
                        part, decoder = sources[job]
                        first, _, item = part.pieces[bisect.bisect(part.pieces, (task + 1,)) - 1]
                        left -= len(entries)
                        yield item + task - first, decoder, task, entries

    @contextlib.contextmanager
    def _interruptible(self) -> Iterator[None]:
        try:
            yield
        except KeyboardInterrupt as interrupt:
            # A call's own KeyboardInterrupt has the remote traceback as its cause.
            if interrupt.__cause__ is None:
                self._on_interrupt()
            raise

    def _on_interrupt(self) -> None:
        if not self._is_own:
            return
        self._is_own = False
        with contextlib.suppress(ClusterError, ClusterNotFound):
            if not self.name:
                self.cancel()
            elif not self.status().has_ended:
                found = f"client.job({self.name!r})"
                print(f"remuda: the job goes on; {found} reads or cancels it", file=sys.stderr)

    def status(self) -> Status:
        """Returns the counts of tasks, and the reasons why some wait."""
        connection = self._connection
        summaries = [connection.jobs.status(part.job) for part in self._parts]
        states = [summary[2] for summary in summaries]
        done, failed, running = (sum(it[column] for it in summaries) for column in (4, 5, 6))  # type: ignore[misc]
        if len(summaries) > 1:
            parts = (part.in_states(connection, ("failed",)) for part in self._parts)
            failed = sum(count for part in parts for _, count, _ in part.pieces)
        active = [part.job for part, it in zip(self._parts, states) if it in ("queued", "running")]
        if active:
            state = "queued" if states == ["queued"] else "running"
        else:
            state = (
                "done"
                if done == len(self)
                else "cancelled"
                if "cancelled" in states[-1:]
                else "failed"
            )

        def explain() -> str:
            return "".join(connection.run("explain", job) for job in active)

        return Status(self.name or str(self.id), state, len(self), done, failed, running, explain)

    def wait(self, timeout: float | None = None, progress: bool = False) -> Status:
        """Waits for the end, and raises TimeoutError after `timeout` seconds.

        `progress` shows a bar in a terminal or notebook; it needs `pip install remuda[progress]`.
        """
        deadline = deadline_of(timeout)
        with self._interruptible(), _task.waiting(), contextlib.ExitStack() as stack:
            bar = stack.enter_context(self._bar()) if progress else None
            while True:
                status = self.status()
                if bar is not None:
                    bar.set_postfix(failed=status.failed, running=status.running, refresh=False)
                    bar.update(status.done + status.failed - bar.n)
                if status.has_ended:
                    return status
                self._check(deadline)
                longest = min(_TICK if progress else 2.0, max(deadline - time.monotonic(), 0))
                for part in self._parts:
                    self._connection.jobs.wait(part.job, longest)

    def _bar(self) -> Any:
        try:
            from tqdm.auto import tqdm
        except ImportError as error:
            raise ImportError("progress=True needs tqdm: pip install 'remuda[progress]'") from error
        return tqdm(total=len(self), desc=self.name, unit="task", miniters=0)

    def cancel(self) -> None:
        """Stops the tasks that have not ended. Finished results stay."""
        for part in self._parts:
            self._connection.jobs.cancel(part.job)

    def retry(self) -> Job[T]:
        """Submits the failed tasks again, and returns the new job, which has only those."""
        jobs = self._connection.jobs
        job = jobs.retry(str(self.id)) if self._parts else None
        parts = [Part.of(job, [(0, jobs.status(job)[3])])] if job else []
        return Job[T](self._client, parts, self.name, self._known_calls)._own()


def interrupt_at_exit() -> None:
    """Handles a Ctrl-C that ended the script outside of this package, as in the body of a loop."""
    if isinstance(getattr(sys, "last_value", None), KeyboardInterrupt) and not hasattr(sys, "ps1"):
        for process, job in list(_submitted):
            if process == os.getpid():
                job._on_interrupt()


atexit.register(interrupt_at_exit)
