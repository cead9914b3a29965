"""`map` with `buffersize`: takes items as results are read, so they may be endless."""

from __future__ import annotations

import collections
import contextlib
import itertools
import uuid
from collections.abc import Iterator
from typing import Any, Callable, NoReturn, Protocol, TypeVar

from .._display import _notebook
from .._display._echo import Echo
from .._errors import ClusterError, ClusterNotFound
from .._job import Chunk, Job, JobClient
from .._options import Options
from ._submission import Arguments, name_of

T = TypeVar("T")


class MapClient(JobClient, Protocol):
    def _map(
        self, fn: Callable[..., T], arguments: Arguments, name: str | None, options: Options
    ) -> Job[T]: ...


# The buffer is this many jobs, so that workers have tasks while the oldest job is read.
_JOBS = 4


class Stream(Job[T]):
    """Several jobs, one after the other. It can be read once, and has no length."""

    _client: MapClient

    def __init__(
        self,
        client: MapClient,
        function: Callable[..., T],
        arguments: Arguments,
        name: str | None,
        buffersize: int,
    ) -> None:
        super().__init__(client, [], name, has_calls=True)
        self._function = function
        self._items: Iterator[tuple[Any, ...]] = arguments.tuples()
        self._echo = Echo(name or name_of(function), client._options.echo)
        self._buffersize = buffersize
        self._jobs: collections.deque[Job[T]] = collections.deque()
        self._was_read = False
        self._fill()
        self.id = self._jobs[0].id if self._jobs else uuid.UUID(int=0)

    def _fill(self) -> None:
        size = -(-self._buffersize // _JOBS)
        while (room := min(size, self._buffersize - sum(map(len, self._jobs)))) and (
            items := list(itertools.islice(self._items, room))
        ):
            job = self._client._map(
                self._function,
                Arguments("starmap", [items]),
                self.name,
                self._client._options.for_many_jobs,
            )
            job._echo, job._new_parts = self._echo, {str(job.id)}
            self._jobs.append(job)

    def _chunks(self, in_order: bool) -> Iterator[Chunk | None]:
        if self._was_read:
            raise RuntimeError("a map with buffersize can be read only once")
        self._was_read = True
        offset = 0
        try:
            while self._jobs:
                for chunk in self._jobs[0]._read(self._jobs[0]._parts, in_order):
                    yield chunk and (offset + chunk[0], *chunk[1:])
                offset += len(self._jobs.popleft())
                self._fill()
        finally:
            # Nothing can read the rest, whether it has a name or not.
            self._on_interrupt()
            self._echo.sum_up()

    def cancel(self) -> None:
        self._items = iter(())
        for job in self._jobs:
            job.cancel()

    def _obstacles(self) -> str:
        return self._jobs[0]._obstacles() if self._jobs else ""

    def _repr_html_(self) -> str:
        return _notebook.titled(
            f"Job {self.id}", lambda: _notebook.text("It takes its items as it is read.")
        )

    def _on_interrupt(self) -> None:
        with contextlib.suppress(ClusterError, ClusterNotFound):
            self.cancel()

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("a map with buffersize has no known end: iterate over it, or cancel it")

    __len__ = __getitem__ = __reduce__ = output = status = wait = retry = _refuse
