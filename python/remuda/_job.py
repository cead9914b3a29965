"""`Job`: a handle to the tasks of a map or a command, and to their results."""

from __future__ import annotations

import bisect
import collections
import contextlib
import itertools
import json
import math
import operator
import os
import sys
import threading
import time
import uuid
from collections.abc import AsyncIterator, Generator, Iterator, Sequence
from concurrent import futures
from typing import TYPE_CHECKING, Any, Callable, Generic, Literal, Protocol, TypeVar, overload

from . import _native, _task
from ._commands import RetryArguments, RetryRequest
from ._connection import Connection, Connector
from ._display import _lookout, _notebook, _progress
from ._display._echo import Echo
from ._errors import ClusterError, ClusterNotFound, FunctionChanged, JobNotFound, say, tell, warn
from ._on_worker._rows import Shape
from ._options import Options, StrPath
from ._output import Decoder, Entry, Failure, TaskOutput, unwrap
from ._parts import Part, joined, whole
from ._reshaped import Rows
from ._status import Status

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")


class JobClient(Protocol):
    """What a job needs of its `Client`."""

    _connector: Connector
    _options: Options

    def _connection(self) -> Connection: ...


# The position of the first item, its decoder, its task, and the entries of consecutive items.
Chunk = tuple[int, Decoder, int, list[Entry]]

# Several threads may read a job whose results need a check.
_checking = threading.Lock()

# A wait looks at its timeout this often, in seconds.
_TICK = 0.2

# A wait that needs no results still reads them, for their output and warnings: up to this many bytes,
# in which each task counts with its accounting.
_LISTENED_BYTES = 64 << 20
_TASK_BYTES = 150

# The process and the handle of the latest jobs that were submitted here.
_submitted: collections.deque[tuple[int, Job[Any]]] = collections.deque(maxlen=16)


def returns_errors(errors: str) -> bool:
    if errors not in ("raise", "return"):
        raise ValueError(f'errors must be "raise" or "return", not {errors!r}')
    return errors == "return"


class Deadline:
    """The end of a timeout in seconds, or of none."""

    def __init__(self, timeout: float | None) -> None:
        self._end = math.inf if timeout is None else time.monotonic() + timeout
        # A short timeout is a poll, which does not ask the cluster why the work waits.
        self.asks_why = timeout is not None and timeout >= 0.5

    def left(self) -> float:
        return self._end - time.monotonic()

    def timeout(self) -> float | None:
        return None if self._end == math.inf else self.left()


class _Interruptible:
    """A block in which Ctrl-C concerns a job. `contextlib` would fail on a frozen exception."""

    def __init__(self, job: Job[Any]) -> None:
        self._job = job

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        # A call's own KeyboardInterrupt has the remote traceback as its cause.
        if isinstance(error, KeyboardInterrupt) and error.__cause__ is None:
            self._job._on_interrupt()


class Job(Generic[T]):
    """A job on the cluster. It goes on when this process ends.

    The handle holds no results, so it can be read again. Iterating yields the results in the order
    of the items, and raises the exception of the first call that failed.
    """

    _is_padded = False

    def __init__(
        self, client: JobClient, parts: list[Part], name: str | None, has_calls: bool | None = None
    ) -> None:
        self._client = client
        self._parts = parts
        self._known_calls = has_calls
        self._is_own = False
        # The text by which `Client.job` found it, unless that is its UUID.
        self._found_as: str | None = None
        # The key of a map that can be resumed, and the jobs whose results are its arguments.
        self._key: str | None = None
        self._sources: Sequence[Job[Any]] = ()
        # True if its calls may end before those jobs.
        self._follows = False
        self._echo = Echo(name or "call", shows_output=False)
        # The parts that ran while this process had the handle, and True once it has read them.
        self._new_parts: set[str] = set()
        self._was_heard = False
        self.name = name or None
        # True once all tasks are known to be done, so that no retry can change a result.
        self._is_done = False
        self._told: set[str] = set()
        self._has_told_all = False
        # The items that this run has reused by taking an equal job. The cluster does not mark those.
        self._taken: list[tuple[int, int]] = []
        # Set if this run has taken up running calls. It says if a result so far is stale.
        self._find_stale: Callable[[], str] | None = None
        self._stale = ""
        self._may_wait = True
        # A map without items makes no job, and has the nil UUID.
        self.id = uuid.UUID(parts[-1].job) if parts else uuid.UUID(int=0)

    def _own(self, function: str = "", ended: Sequence[str] = ()) -> Job[T]:
        """Marks the job as one that Ctrl-C concerns, and whose calls print in this process.

        `ended` are the parts that an earlier run has completed.
        """
        self._is_own = True
        if self._known_calls and self._parts:
            self._echo = Echo(self.name or function or "call", self._client._options.echo)
            self._new_parts = {part.job for part in self._parts}.difference(ended)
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

    def _current_parts(self) -> list[Part]:
        """Returns the parts, with the retries that anybody has submitted since the last look."""
        if not self._is_done:
            self.status()
        return self._parts

    def _tell_notices(self, only_at_end: bool = False) -> None:
        """Warns once of what workers have said about the tasks. Raises if results are stale."""
        self._refuse_stale()
        if not self._parts or self._has_told_all:
            return
        with contextlib.suppress(ClusterError, JobNotFound):
            if only_at_end and not self.status().has_ended:
                return
            self._has_told_all = self._is_done
            for _, code, text in self._connection.jobs.notices(self._parts[0].job):
                # A map mixes versions only with resume="anyway", which asks for that.
                is_meant = self._has_calls and code == "mixed_results"
                if not is_meant and text not in self._told:
                    self._told.add(text)
                    warn(code, f"the job {self.name or self.id}: {text}")

    def _refuse_stale(self) -> None:
        for source in self._sources:
            source._refuse_stale()
        if self._find_stale:
            with _checking:
                self._check_new_results()
        if self._stale:
            raise FunctionChanged(self._stale)

    def _check_new_results(self) -> None:
        if self._find_stale:
            has_ended = self.status().has_ended
            self._stale = self._find_stale()
            if self._stale or has_ended:
                self._find_stale = None

    def __repr__(self) -> str:
        return f"<remuda.Job {self.name or ''}{' ' if self.name else ''}{self.id}>"

    def _repr_html_(self) -> str:
        return _notebook.titled(f"Job {self.id}", lambda: self.status()._repr_html_())

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._client, self._parts, self.name, self._known_calls)

    def __len__(self) -> int:
        return self._task_count()

    def _task_count(self) -> int:
        return sum(count for part in self._parts for _, count, _ in part.pieces)

    def __bool__(self) -> bool:
        return True

    def __iter__(self) -> Iterator[T]:
        return self.results()

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        """Returns one result, or a list of them for a slice. Waits only for those tasks."""
        if isinstance(index, slice):
            wanted = range(len(self))[index]
            ends = (
                (min(wanted[0], wanted[-1]), max(wanted[0], wanted[-1]) + 1) if wanted else (0, 0)
            )
            runs = [ends] if abs(wanted.step) == 1 else joined([(n, n + 1) for n in wanted])
            chunks = self._read([part.only_items(runs) for part in self._current_parts()], True)
            values = [value for _, value in self._values(chunks, False, Deadline(None))]
            self._tell_notices(only_at_end=True)
            return values if wanted.step > 0 else values[::-1]
        decoder, task, entry = self._entry(index)
        value: T = decoder.read(task, entry)
        return value

    def result(self, timeout: float | None = None) -> T:
        """Returns the result of a job with one task, such as that of `Client.reduce`."""
        if len(self) != 1:
            raise TypeError(f"the job has {len(self)} results: use list(job) or job[index]")
        (value,) = self.results(timeout=timeout)
        return value

    def output(self, index: int) -> TaskOutput:
        """Returns the exit code, the streams and the files of one task. Waits only for that task."""
        decoder, task, entry = self._entry(index)
        return decoder.output(task, entry)

    def flatten(self, *, up_to: int | None = None) -> Rows[Any]:
        """Stands for the members of the results, which are lists. A failed call gives one failed row.

        A map over them fails beyond `up_to` rows. The default is 100 for each call, and at least 100,000.
        """
        return self._rows().flatten(up_to=up_to)

    def successes(self) -> Rows[T]:
        """Stands for the results of the calls that have succeeded, in order."""
        return self._rows().successes()

    def _rows(self) -> Rows[T]:
        return Rows(self, Shape())

    def debug(self, index: int, *, fresh: bool = False, trust_owner: bool = False) -> T:
        """Runs one call in this process, so that a debugger works. Returns its value, and records nothing.

        It has the job's code, arguments, variables and folder, and its checkpoint unless `fresh` is set.
        Warnings name what is missing. The code of another owner runs only with `trust_owner`.
        """
        from ._debug import debug

        part = next(it for it in self._parts_of(index) if it.pieces)
        value: T = debug(self._connection, part.job, part.pieces[0][0], fresh, trust_owner)
        return value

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
        pairs = self._values(self._chunks(True), returns_errors(errors), Deadline(timeout))
        return map(operator.itemgetter(1), pairs)

    def as_completed(
        self, *, errors: Literal["raise", "return"] = "raise", timeout: float | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Yields (index, result) as the tasks end."""
        return self._values(self._chunks(False), returns_errors(errors), Deadline(timeout))

    def _outcomes(self, timeout: float | None) -> Iterator[tuple[int, bool, Any]]:
        """Yields the index, whether the call failed, and its result or exception, as the tasks end."""
        for first_item, decoder, first, entries in self._arrived(
            self._chunks(False), Deadline(timeout)
        ):
            for offset, entry in enumerate(entries):
                value = decoder.value(first + offset, entry)
                yield first_item + offset, isinstance(value, Failure), unwrap(value, True)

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
        self, chunks: Iterator[Chunk | None], returns: bool, deadline: Deadline
    ) -> Iterator[tuple[int, Any]]:
        with _Interruptible(self):
            for first_item, decoder, first_task, entries in self._arrived(chunks, deadline):
                for offset, entry in enumerate(entries):
                    # No variable holds the value, so it is freed when the reader drops it.
                    yield first_item + offset, decoder.read(first_task + offset, entry, returns)

    def _arrived(self, chunks: Iterator[Chunk | None], deadline: Deadline) -> Iterator[Chunk]:
        with _Interruptible(self):
            for chunk in chunks:
                if chunk is None:
                    self._check(deadline)
                else:
                    yield chunk

    def _in_order(self) -> Iterator[Chunk]:
        return self._arrived(self._chunks(True), Deadline(None))

    def _check(self, deadline: Deadline) -> None:
        if deadline.left() <= 0:
            why = self._obstacles() if deadline.asks_why else ""
            how = f"cannot start: {why}" if why else "goes on"
            raise futures.TimeoutError(f"{self!r} has not ended in time, and {how}")

    def _parts_of(self, index: int) -> list[Part]:
        position = operator.index(index)
        if not -len(self) <= position < len(self):
            raise IndexError(f"the job has {len(self)} tasks, and no task {index}")
        position %= len(self)
        return [part.only_items([(position, position + 1)]) for part in self._current_parts()]

    def _entry(self, index: int) -> tuple[Decoder, int, Entry]:
        parts = self._parts_of(index)
        with _Interruptible(self), contextlib.closing(self._read(parts, True)) as chunks:
            _, decoder, task, entries = next(filter(None, chunks))
        self._tell_notices(only_at_end=True)
        return decoder, task, entries[0]

    def _chunks(self, in_order: bool) -> Iterator[Chunk | None]:
        left = len(self)
        for chunk in self._read(self._current_parts(), in_order):
            left -= len(chunk[3]) if chunk else 0
            if not left:
                # A reader that knows the length does not ask beyond the last result.
                self._end_listening()
                self._tell_notices()
            yield chunk

    def _end_listening(self) -> None:
        for source in self._sources if self._follows else ():
            if source.status().has_ended:
                collections.deque(source._listen(), maxlen=0)
        self._was_heard = True
        self._echo.sum_up()

    def _listen(self) -> Iterator[None]:
        """Reads the tasks only for their output and warnings. Yields once for each tick."""
        parts = [part for part in self._parts if part.job in self._new_parts]
        left, due = _LISTENED_BYTES, time.monotonic() + _TICK
        for chunk in () if self._was_heard else self._read(parts, False):
            for entry in chunk[3] if chunk else ():
                left -= _TASK_BYTES + len(entry)
            if left < 0:
                break
            if chunk is None or time.monotonic() > due:
                yield None
                due = time.monotonic() + _TICK
        self._end_listening()

    def _read(self, parts: list[Part], in_order: bool) -> Generator[Chunk | None, None, None]:
        """Yields each item once, and None after each tick without one."""
        parts = [part for part in parts if part.pieces]
        if not parts:
            return
        for source in () if self._follows else self._sources:
            yield from source._listen()
        connection, echo = self._connection, self._echo
        lookout = _lookout.Lookout(connection)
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
                    if lookout.is_due():
                        lookout.look({part.job: echo for part in parts})
                    if arrival is None:
                        # This raises if the LocalCluster was closed meanwhile.
                        self._client._connection()
                        self._check_dependencies()
                        yield None
                    elif len(arrival) == 2:
                        raise arrival[1]
                    else:
                        job, task, entries = arrival
                        part, decoder = sources[job]
                        first, _, item = part.pieces[bisect.bisect(part.pieces, (task + 1,)) - 1]
                        left -= len(entries)
                        if self._has_calls and list in map(type, entries):
                            for offset, entry in enumerate(entries):
                                echo.ended(
                                    connection, job, task + offset, entry, job in self._new_parts
                                )
                        self._refuse_stale()
                        yield item + task - first, decoder, task, entries

    def _check_dependencies(self) -> None:
        """Raises if the job waits for one that has failed. Stages of calls get its exceptions."""
        if self._may_wait and not self._has_calls:
            self._may_wait = self._connection.library.check_dependencies(self._parts[0].job)

    def _on_interrupt(self) -> None:
        if not self._is_own:
            return
        self._is_own = False
        with contextlib.suppress(ClusterError, ClusterNotFound):
            if not self.name:
                self.cancel()
            elif not self.status().has_ended:
                found = f"client.job({self.name!r})"
                say("continues", f"the job goes on; {found} reads or cancels it")
        # A job with a name goes on, and needs its arguments.
        for source in () if self.name else self._sources:
            source._on_interrupt()

    def status(self) -> Status:
        """Returns the counts of tasks, and the reasons why some wait."""
        if not self._parts:
            return Status(self.name or str(self.id), "done", 0, 0, 0, 0, str)
        summary, self._parts, active = whole(self._connection, self._parts[0].job)
        self._is_done = summary.state == "done"

        def explain() -> str:
            return "".join(self._connection.library.explain(job, 30)[1] for job in active)

        counts = (summary.total, summary.done, summary.failed, summary.running)
        return Status(self.name or str(self.id), summary.state, *counts, explain, self._obstacles)

    def _obstacles(self) -> str:
        """Says why no task of the job, or of a job that it waits for, can start."""
        own = (_lookout.obstacles(self._connection, part.job) for part in self._parts[-3:])
        return next(
            filter(None, itertools.chain(own, (it._obstacles() for it in self._sources))), ""
        )

    def wait(self, timeout: float | None = None, progress: bool = False) -> Status:
        """Waits for the end, and raises TimeoutError after `timeout` seconds.

        `progress` shows a bar. Outside of a notebook, that needs the package tqdm.
        """
        deadline, ticks = Deadline(timeout), self._listen()
        lookout = _lookout.Lookout(self._connection)
        with _Interruptible(self), _task.waiting(), contextlib.ExitStack() as stack:
            show = _progress.display(stack, self.name, self._task_count()) if progress else None
            while True:
                status = self.status()
                if show:
                    show(status)
                if status.has_ended:
                    collections.deque(ticks, maxlen=0)
                    self._tell_notices()
                    return status
                self._check(deadline)
                self._check_dependencies()
                if next(ticks, True):
                    if lookout.is_due():
                        lookout.look({part.job: self._echo for part in self._parts})
                    longest = min(_TICK if progress else 1.0, max(deadline.left(), 0))
                    for part in self._parts:
                        self._connection.jobs.wait(part.job, longest)

    def cancel(self) -> None:
        """Stops the tasks that have not ended. Finished results stay."""
        self._refuse_shared_name()
        for part in self._current_parts():
            self._connection.jobs.cancel(part.job)

    def _refuse_shared_name(self) -> None:
        if self._found_as:
            self._connection.library.refuse_if_shared(self._whole_id(), self._found_as)

    def hold(self) -> None:
        """Starts no more tasks until `release`. Running ones go on."""
        self._change(self._connection.library.hold)

    def release(self) -> None:
        """Lets a job start that is held, or that waits for others."""
        self._change(self._connection.library.release)

    def set_priority(self, priority: int) -> None:
        """Changes the priority. Jobs with a higher one start first."""
        self._change(lambda job: self._connection.library.set_priority(job, priority))

    def _change(self, change: Callable[[str], None]) -> None:
        for part in self._parts[:1]:
            change(part.job)

    def forget(self) -> None:
        """Removes a job that has ended from the cluster, with its retries and all results."""
        if not self._parts:
            return
        self._refuse_shared_name()
        summary, parts = self._connection.jobs.whole(self._whole_id())
        if any(it.is_active for it, _ in parts):
            raise ValueError(f"the job is {summary.state}: wait for it, or cancel it")
        for part, _ in reversed(parts):
            self._connection.library.forget(part.id)

    def report(self, *, full: bool = False) -> dict[str, Any]:
        """Returns failures, use of resources and advice, as `remuda report --json` prints them.

        Of a very large job it reads a sample, unless `full`.
        """
        return dict(json.loads(self._connection.library.report(self._whole_id(), full)))

    def table(self) -> list[dict[str, Any]]:
        """Returns each task's row, state, time, memory and printed result, as `remuda results --json`.

        `pandas.DataFrame(job.table())` takes it. It does not wait for tasks.
        """
        lines, notes = self._connection.library.table(self._whole_id())
        for note in notes:
            warn("incomplete", note)
        rows = list(map(json.loads, lines.splitlines()))
        for start, end in self._taken:
            for row in rows[start:end]:
                row["reused"] = True
        return rows

    def lay_out(self, *paths: StrPath, overwrite: bool = False) -> None:
        """Fetches outputs of the done tasks to paths such as "out/{sample}.bam", as `remuda get --as`.

        It does not wait for tasks. It replaces the files of earlier runs that were submitted from the
        same folder, and others only with `overwrite`.
        """
        if not paths:
            raise TypeError('lay_out() needs a path, such as "results/{sample}.bam"')
        texts = [os.fspath(it) for it in paths]
        for _, code, text in self._connection.library.lay_out(self._whole_id(), texts, overwrite):
            if code != "fetched":
                warn(code, text)

    def description(self) -> dict[str, Any]:
        """Returns the program, the inputs, and under "options" those that differ from the defaults."""
        return dict(json.loads(self._connection.library.description(self._whole_id())))

    def _whole_id(self) -> str:
        if not self._parts:
            raise ValueError("a map without items has no job on the cluster")
        return self._parts[0].job

    def retry(self, **keywords: Unpack[RetryArguments]) -> Job[T]:
        """Submits the failed tasks again, and returns the new job, which has only those.

        This handle then has their new outcomes too. `cancelled` also takes cancelled tasks; `cause` and
        `exit_code` take only some. Limits such as `mem` replace the old ones. A job of a program also
        takes a repair: `args`, `script`, `env` or `workdir`. Tasks go on from their checkpoints, unless
        `fresh` is set.
        """
        connection, request = self._connection, RetryRequest.of(keywords)
        parts = []
        if self._parts and (receipt := connection.library.retry(self._whole_id(), request)):
            job, notes = receipt
            parts = [Part.of(job, [(0, connection.jobs.status(job).total)])]
            for note in notes:
                tell(*note)
        return Job[T](self._client, parts, self.name, self._known_calls)._own()


def was_interrupted() -> bool:
    """True if Ctrl-C is ending the script."""
    return isinstance(getattr(sys, "last_value", None), KeyboardInterrupt) and not hasattr(
        sys, "ps1"
    )


def interrupt_jobs(is_meant: Callable[[Connector], bool]) -> None:
    """Handles a Ctrl-C outside of this package, as in the body of a loop, for the jobs of some clients."""
    for process, job in list(_submitted):
        if process == os.getpid() and is_meant(job._client._connector):
            job._on_interrupt()
