"""Reads the results of an earlier job on a worker, for the calls that take them as arguments."""

from __future__ import annotations

import bisect
import pickle
from typing import Any, NamedTuple

from .. import _task
from .._errors import CallFailed
from .._rebuild import load_result
from . import _parcels
from ._parcels import ERROR, RESULT

# The most results that one request to the worker asks for.
_WINDOW = 4096

# Each mapped array keeps a file descriptor, so a `reduce` over more results than this copies them.
_MAPPED = 256


class Source(NamedTuple):
    """A job among the iterables of a map."""

    position: int
    # For each run of items: the first item, their count, the job that has them, and its first task.
    pieces: list[tuple[int, int, str, int]]


class ArgumentFailed(Exception):
    """The call that should have returned an argument has raised. `report` is its `error.pickle`."""

    def __init__(self, report: dict[str, Any]) -> None:
        self.report = report


class Reader:
    """The results of one source."""

    def __init__(self, agent: _task.Agent, source: Source) -> None:
        self.position = source.position
        self._agent, self._pieces = agent, source.pieces
        self._first = 0
        self._window: list[dict[str, Any]] = []

    def all(self) -> list[Any]:
        count = sum(it[1] for it in self._pieces)
        return [self.result(item, maps=count <= _MAPPED) for item in range(count)]

    def result(self, item: int, maps: bool = True) -> Any:
        if not 0 <= item - self._first < len(self._window):
            job, task, end = self._place(item)
            self._window = self._agent.results(job, task, min(end, task + _WINDOW))
            self._first = item
        files = self._window[item - self._first]
        if RESULT not in files:
            raise self._failure(item, files)
        if len(files) == 1 and type(files[RESULT]) is bytes:
            return load_result(files[RESULT])
        buffers: list[Any] = []
        while (content := files.get(f"{RESULT}.{len(buffers)}")) is not None:
            if maps and type(content) is not bytes:
                buffers.append(_parcels.map_file(content))
            else:
                with _parcels.opened(content) as data:
                    buffers.append(bytearray(data))
        with _parcels.opened(files[RESULT]) as data:
            return load_result(data, buffers)

    def _place(self, item: int) -> tuple[str, int, int]:
        """Returns the job and the task of an item, and the end of the tasks that follow it."""
        first, count, job, task = self._pieces[bisect.bisect(self._pieces, (item + 1,)) - 1]
        return job, task + item - first, task + count

    def _failure(self, item: int, files: dict[str, Any]) -> Exception:
        job, task, _ = self._place(item)
        if ERROR not in files:
            return CallFailed(
                f"the argument is the result of task {task} of job {job}, which has none: it crashed, "
                f"was cancelled or is forgotten. See `remuda tasks {job}`",
                "input_failed",
            )
        with _parcels.opened(files[ERROR]) as data:
            report = pickle.loads(data)
        origin = f"It comes from task {task} of job {job}, whose result was to be the argument."
        return ArgumentFailed({**report, "hint": f"{origin} {report['hint']}".rstrip()})
