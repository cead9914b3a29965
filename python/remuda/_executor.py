"""`Executor`: the interface of `concurrent.futures` on a cluster."""

from __future__ import annotations

import atexit
import collections
import contextlib
import operator
import os
import threading
from collections.abc import Iterable, Iterator
from concurrent import futures
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from . import _dask
from ._client import Client
from ._errors import ClusterError, ClusterNotFound, warn
from ._future import Future, interrupt
from ._job import Job, was_interrupted
from ._options import OptionArguments
from ._sending._call import Call
from ._sending._dispatcher import Dispatcher

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")

# A pool starts workers only for calls that wait.
_LEAST_OPEN = 16

# Executors with open calls. The process waits for these before it exits.
_busy: set[Executor] = set()
os.register_at_fork(after_in_child=_busy.clear)


class Executor(futures.Executor):
    """Replaces a `ProcessPoolExecutor`. `options` are those of `Client.options`.

    `max_workers` bounds the calls on the cluster at a time; without it, all are sent at once.
    `max_tasks_per_child` is the pool's name for the option `max_calls`.
    """

    def __init__(
        self,
        client: Client | int | None = None,
        max_workers: int | None = None,
        *,
        mp_context: object = None,
        max_tasks_per_child: int | None = None,
        **options: Unpack[OptionArguments],
    ) -> None:
        if isinstance(client, int) and max_workers is None:
            client, max_workers = None, client
        if client is not None and not isinstance(client, Client):
            raise TypeError("the first argument is a remuda.Client, or max_workers")
        if mp_context is not None:
            warn("ignored_option", "mp_context has no effect: the workers start the interpreters")
        if max_workers is not None and operator.index(max_workers) <= 0:
            raise ValueError("max_workers must be greater than 0")
        if max_tasks_per_child is not None:
            options["max_calls"] = max_tasks_per_child
        self._client = (client or Client()).options(**options)
        self._limit = max_workers
        self._changed = threading.Condition()
        self._waiting: collections.deque[Call] = collections.deque()
        self._sent: set[futures.Future[Any]] = set()
        self._jobs: set[Job[Any]] = set()
        self._is_shut_down = False

    @property
    def _max_workers(self) -> int:
        """The calls that Dask keeps open. Twice the slots, so that none waits for the script."""
        return self._limit or max(2 * sum(self._client._connection().jobs.slots()), _LEAST_OPEN)

    def _check_open(self) -> None:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        self._check_open()
        if _dask.is_local(fn, args):
            return _dask.run_here(fn, args)
        call = Call(self._client._connection(), self._client._options, (fn, args, kwargs))
        call.runs_to_its_end = True
        with self._changed:
            self._check_open()
            self._waiting.append(call)
            _busy.add(self)
        self._send_waiting()
        return call.future

    def _send_waiting(self, ended: futures.Future[Any] | None = None) -> None:
        calls = []
        with self._changed:
            if ended is not None:
                self._sent.discard(ended)
            while self._waiting and len(self._sent) != self._limit:
                call = self._waiting.popleft()
                # A call within `max_workers` counts as running, as in a pool.
                if call.begin() if self._limit else not call.future.cancelled():
                    self._sent.add(call.future)
                    calls.append(call)
            if not self._sent:
                _busy.discard(self)
                self._changed.notify_all()
        for call in calls:
            call.future.add_done_callback(self._send_waiting)
            Dispatcher.of(call.packer.connection).add(call)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Returns an iterator over the results. Dropping it early cancels the other calls."""
        if chunksize < 1:
            raise ValueError("chunksize must be >= 1.")
        if chunksize > 1:
            warn(
                "ignored_option",
                "chunksize has no effect: workers take short calls in batches by themselves",
            )
        self._check_open()
        if self._limit is not None:
            if buffersize is None:
                return super().map(fn, *iterables, timeout=timeout)
            buffersize = min(buffersize, self._limit)
        job = self._client.map(fn, *iterables or [()], buffersize=buffersize)
        if buffersize is None:
            self._jobs.add(job)
        return self._read(job, job.results(timeout=timeout))

    def _read(self, job: Job[T], results: Iterator[T]) -> Iterator[T]:
        try:
            yield from results
        except BaseException:
            with contextlib.suppress(ClusterError, ClusterNotFound):
                job.cancel()
            raise
        finally:
            self._jobs.discard(job)

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if isinstance(error, KeyboardInterrupt):
            self._interrupt()
        self.shutdown()

    def _interrupt(self) -> None:
        with self._changed:
            pending = [*self._jobs, *self._sent, *(call.future for call in self._waiting)]
        interrupt(pending)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        with self._changed:
            self._is_shut_down = True
            pending = [*(call.future for call in self._waiting), *self._sent]
        if cancel_futures:
            for future in pending:
                future.cancel()
            for job in list(self._jobs):
                job.cancel()
        if wait:
            try:
                with self._changed:
                    self._changed.wait_for(lambda: not self._sent)
            except KeyboardInterrupt:
                self._interrupt()
                raise
            for job in list(self._jobs):
                job.wait()


def wait_at_exit() -> None:
    """Waits for the calls of all executors, as `concurrent.futures` promises."""
    for executor in list(_busy):
        if was_interrupted():
            executor._interrupt()
        executor.shutdown()


atexit.register(wait_at_exit)
