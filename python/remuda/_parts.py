"""The jobs behind one `Job`. There is one for each retry, and each resumed start that missed tasks.

The native module decides which of them has an item's result. Runs are ascending (start, end) pairs.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

from ._connection import Connection
from ._records import Summary

Run = tuple[int, int]


def split(runs: list[Run], others: list[Run]) -> Iterator[tuple[int, int, bool]]:
    """Cuts `runs` at the borders of `others`. The flag is true for the pieces inside `others`."""
    at = 0
    for start, end in runs:
        while start < end:
            while at < len(others) and others[at][1] <= start:
                at += 1
            low, high = others[at] if at < len(others) else (end, end)
            is_inside = low <= start
            stop = min(end, high if is_inside else low)
            yield start, stop, is_inside
            start = stop


@dataclasses.dataclass
class Part:
    """One job. Each piece is (first task, count, first item) of tasks whose results count."""

    job: str
    pieces: list[tuple[int, int, int]]

    @classmethod
    def of(cls, job: str, items: list[Run]) -> Part:
        """A job whose tasks stand for these items."""
        pieces, task = [], 0
        for start, end in items:
            pieces.append((task, end - start, start))
            task += end - start
        return cls(job, pieces)

    def tasks(self) -> list[Run]:
        return [(task, task + count) for task, count, _ in self.pieces]

    def _keep(self, runs: list[Run], others: list[Run], inside: bool) -> Part:
        # `runs` has one entry for each piece.
        pieces, at = [], 0
        for start, end, is_inside in split(runs, others):
            while runs[at][1] <= start:
                at += 1
            if is_inside == inside:
                task, _, item = self.pieces[at]
                skipped = start - runs[at][0]
                pieces.append((task + skipped, end - start, item + skipped))
        return Part(self.job, pieces)

    def items(self) -> list[Run]:
        return [(item, item + count) for _, count, item in self.pieces]

    def without_items(self, items: list[Run]) -> Part:
        return self._keep(self.items(), items, inside=False)

    def only_items(self, items: list[Run]) -> Part:
        return self._keep(self.items(), items, inside=True)

    def in_states(self, connection: Connection, states: tuple[str, ...]) -> Part:
        """The tasks that have one of these states now."""
        found: list[Run] = []
        at, end = 0, self.tasks()[-1][1] if self.pieces else 0
        while at < end and (page := connection.jobs.outcomes(self.job, at)):
            found += [(it.start, it.end) for it in page if it.state in states]
            at = page[-1].end
        return self._keep(self.tasks(), found, inside=True)


def whole(connection: Connection, job: str) -> tuple[Summary, list[Part], list[str]]:
    """Returns the status of a job with its retries, its parts, and those that have not ended."""
    summary, parts = connection.jobs.whole(job)
    active = [it.id for it, _ in parts if it.is_active]
    return summary, [Part(it.id, pieces) for it, pieces in parts], active


def joined(runs: list[Run]) -> list[Run]:
    """Sorts runs, and joins those that touch."""
    result: list[Run] = []
    for start, end in sorted(runs):
        if result and result[-1][1] == start:
            start = result.pop()[0]
        result.append((start, end))
    return result


def pieces_of(parts: list[Part]) -> list[tuple[int, int, str, int]]:
    """Returns the first item, the count, the job and the first task of each piece, by their items."""
    return sorted((item, count, it.job, task) for it in parts for task, count, item in it.pieces)
