"""Reads the results of an earlier job on a worker, for the calls that take them as arguments."""

from __future__ import annotations

import bisect
import contextlib
import copy
import pickle
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from .. import _task
from .._errors import CallFailed
from .._released._results import load_result, load_with_paths
from . import _parcels
from ._parcels import ERROR, RESULT
from ._returned import Inbox
from ._rows import FailedRow, RowsUnknown, Shape, Unused, flattened, row_count_in

# The most results that one request to the worker asks for.
_WINDOW = 4096

# Each mapped array keeps a file descriptor, so a `reduce` over more results than this copies them.
_MAPPED = 256


class Source(NamedTuple):
    """A job among the iterables of a map."""

    position: int
    # For each run of items: the first item, their count, the job that has them, and its first task.
    pieces: list[tuple[int, int, str, int]]
    shape: Shape = Shape()
    # For a map over another shape: the job of `count_rows`, and the most rows.
    counting_job: str = ""
    bound: int = 0

    def task_count(self) -> int:
        return self.bound or sum(piece[1] for piece in self.pieces)

    def jobs(self) -> list[str]:
        return [piece[2] for piece in self.pieces] + [self.counting_job] * bool(self.bound)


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
        self._source = source
        self._first_rows: Sequence[int] | RowsUnknown | None = None
        # The last result that was taken apart: its item, its rows and its files.
        self._split: tuple[int, list[Any], Inbox | None] = -1, [], None

    def all(self) -> list[Any]:
        found: list[Any] = []
        for rows, inbox in self._each_result():
            found += map(_unless_failed, rows)
            if inbox:
                inbox.provide_all()
        return found

    def counts(self) -> list[int]:
        return [len(rows) for rows, _ in self._each_result()]

    def result(self, task: int) -> Any:
        if self._source.bound:
            return self._row(task)
        value, inbox = self._load(task, maps=True)
        if inbox:
            inbox.provide_all()
        return value

    def _each_result(self) -> Iterator[tuple[list[Any], Inbox | None]]:
        count = self._source.task_count()
        with contextlib.suppress(Unused):
            for item in range(count):
                yield self._rows_of(item, maps=count <= _MAPPED)

    def _rows_of(self, item: int, maps: bool) -> tuple[list[Any], Inbox | None]:
        shape = self._source.shape
        try:
            value, inbox = self._load(item, maps)
        except (ArgumentFailed, CallFailed) as error:
            kind = error.report["type"] if isinstance(error, ArgumentFailed) else ""
            is_dropped = shape.drops_failures and not kind.endswith(RowsUnknown.__name__)
            return [] if is_dropped else [FailedRow(error)], None
        return flattened(value, shape.depth), inbox

    def _row(self, task: int) -> Any:
        first_rows = self._first_rows = self._first_rows or self._read_first_rows()
        if isinstance(first_rows, RowsUnknown):
            # The first task speaks for all.
            raise Unused(1) if task else first_rows
        if task >= first_rows[-1]:
            raise Unused(first_rows[-1])
        item = bisect.bisect(first_rows, task) - 1
        if self._split[0] != item:
            self._split = item, *self._rows_of(item, maps=False)
        _, rows, inbox = self._split
        row = _unless_failed(rows[task - first_rows[item]])
        # Rows may share their parts, and a call may change its argument.
        return inbox.provide(row) if inbox else copy.deepcopy(row)

    def _read_first_rows(self) -> Sequence[int] | RowsUnknown:
        job = self._source.counting_job
        try:
            first_rows: Sequence[int] = Reader(self._agent, Source(0, [(0, 1, job, 0)])).result(0)
        except (ArgumentFailed, CallFailed):
            return RowsUnknown(f"the rows could not be counted: see `remuda report {job}`")
        if first_rows[-1] > self._source.bound:
            return RowsUnknown(
                f"there are {first_rows[-1]:,} rows, and the stage takes up to {self._source.bound:,}: "
                "raise that with flatten(up_to=N)"
            )
        return first_rows

    def _load(self, item: int, maps: bool) -> tuple[Any, Inbox | None]:
        if not 0 <= item - self._first < len(self._window):
            job, task, end = self._place(item)
            self._window = self._agent.results(job, task, min(end, task + _WINDOW))
            self._first = item
        files = self._window[item - self._first]
        if RESULT not in files:
            raise self._failure(item, files)
        result = files[RESULT]
        if (row_count := row_count_in(result)) is not None:
            raise Unused(row_count)
        if len(files) == 1 and type(result) is bytes and b"returned_path" not in result:
            return load_result(result), None
        buffers: list[Any] = []
        while (content := files.get(f"{RESULT}.{len(buffers)}")) is not None:
            if maps and type(content) is not bytes:
                buffers.append(_parcels.map_file(content))
            else:
                with _parcels.opened(content) as data:
                    buffers.append(bytearray(data))
        inbox = Inbox(self._agent, f"{self.position}-{item}", files)
        with _parcels.opened(result) as data:
            return load_with_paths(data, buffers, inbox.open), inbox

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


def _unless_failed(row: Any) -> Any:
    if type(row) is FailedRow:
        raise row.error
    return row
