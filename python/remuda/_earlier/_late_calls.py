"""Checks the calls that were running when a run took up their job. Only their results show their reads."""

from __future__ import annotations

import contextlib
import os
import time

from .._parts import Part
from .._reads import Read
from ._record import listed
from ._staleness import Comparison, Present


class LateCalls:
    """Make it before the done calls are compared."""

    def __init__(self, present: Present, name: str) -> None:
        self._present = present
        self._name = name
        self._taken_up_ns = time.time_ns()

    def problem(self, parts: list[Part], base: str) -> str:
        """Says which results are stale, once these parts have ended. See `Comparison` for `base`."""
        comparison = _ComparisonWithPast(self._present, parts, base, self._taken_up_ns)
        changes = []
        count = 0
        for group in comparison.observed.groups:
            if group.link and (change := comparison.judge(group).change):
                changes.append(change)
                count += len(group.items)
        if not count:
            return ""
        return (
            f"{count} results of {self._name!r} are from before a change of {listed(changes, '')}: "
            "their job was still running when this script began. Run it again to compute them anew"
        )


class _ComparisonWithPast(Comparison):
    """It passes over the files that have changed during this run, as in any run."""

    def __init__(self, present: Present, parts: list[Part], base: str, until_ns: int) -> None:
        super().__init__(present, parts, base)
        self._until_ns = until_ns

    def _has_local_file_changed(self, read: Read, ran_here: bool) -> bool:
        has_changed = super()._has_local_file_changed(read, ran_here)
        return has_changed and _last_change_ns(read.name) <= self._until_ns


def _last_change_ns(path: str) -> int:
    """A removed file has changed when its folder has."""
    with contextlib.suppress(OSError):
        return max(os.lstat(path).st_ctime_ns, os.stat(path).st_ctime_ns)
    above = os.path.dirname(path)
    return _last_change_ns(above) if above != path else 0
