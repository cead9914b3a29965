"""The handle of a stage whose number of rows was not known at its start. See `_on_worker/_rows.py`."""

from __future__ import annotations

import dataclasses
from collections.abc import Generator, Iterator
from typing import Any, TypeVar

from ._job import Chunk, Deadline, Job
from ._on_worker._parcels import RESULT
from ._on_worker._rows import row_count_in
from ._options import Options, StrPath
from ._output import Entry
from ._parts import Part
from ._status import Status

T = TypeVar("T")


def are_unused_tasks_cheap(options: Options) -> bool:
    """False if each takes a new interpreter, or a turn under a limit."""
    is_limited = "at_most" in options.plain and not options.batch
    return not (options.fresh or options.max_calls or is_limited or "checkpoint" in options.plain)


def _row_count_in(entry: Entry) -> int | None:
    if isinstance(entry, bytes):
        return row_count_in(entry)
    return next((row_count_in(content) for path, _, content, _ in entry if path == RESULT), None)


class PaddedJob(Job[T]):
    """A job whose last tasks may be unused. The handle hides those."""

    _row_count: int | None = None
    _has_all_rows = False
    _is_padded = True

    def __len__(self) -> int:
        if self._row_count is None:
            count = self._task_count()
            last = [part.only_items([(count - 1, count)]) for part in self._whole_parts()]
            if any(self._arrived(self._read(last, True), Deadline(None))):
                self._row_count = count
        return self._row_count or 0

    def _whole_parts(self) -> list[Part]:
        super().status()
        return self._parts

    def _read(self, parts: list[Part], in_order: bool) -> Generator[Chunk | None, None, None]:
        for chunk in super()._read(parts, in_order):
            if chunk and (row_count := _row_count_in(chunk[3][-1])) is not None:
                self._row_count = row_count
            if chunk is None or self._row_count is None:
                yield chunk
                continue
            item, decoder, task, entries = chunk
            if item < self._row_count:
                yield item, decoder, task, entries[: self._row_count - item]
            if in_order and item + len(entries) >= self._row_count:
                return

    def _chunks(self, in_order: bool) -> Iterator[Chunk | None]:
        yield from self._read(self._current_parts(), in_order)
        self._has_all_rows = True
        self._end_listening()
        self._tell_notices()

    def status(self) -> Status:
        status = super().status()
        if status.state not in ("done", "failed"):
            return status
        unused = status.total - len(self)
        return dataclasses.replace(status, total=len(self), done=status.done - unused)

    def table(self) -> list[dict[str, Any]]:
        return super().table()[: self.status().total]

    def lay_out(self, *paths: StrPath, overwrite: bool = False) -> None:
        if self._has_all_rows:
            # Only unused tasks are left, which would count as unfinished.
            self.wait()
        super().lay_out(*paths, overwrite=overwrite)
