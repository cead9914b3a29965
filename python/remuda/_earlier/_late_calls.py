"""Checks the calls that were running when a run took up their job. Only their results show their reads."""

from __future__ import annotations

import contextlib
import os
import time

from .._parts import Part, Run, joined
from .._reads import LISTINGS, Read
from ._observed import Group, Observed
from ._record import listed
from ._staleness import Comparison, Present


class LateCalls:
    """Make it before the done calls are compared. See `Comparison` for `base`."""

    def __init__(self, present: Present, name: str, parts: list[Part], base: str) -> None:
        self._present = present
        self._name = name
        self._parts = parts
        self._base = base
        self._taken_up_ns = time.time_ns()
        self._comparison: Comparison | None = None
        self._compared: list[Run] = []

    def problem(self) -> str:
        """Compares the calls that have ended since the last time, and says if a result is stale."""
        comparison = self._with_new_results()
        groups = [
            group for group in comparison.observed.groups if _is_whole(group, comparison.observed)
        ]
        items = [(item, item + 1) for group in groups for item in group.items]
        self._compared = joined(self._compared + items)
        verdicts = (comparison.judge(group) for group in groups if group.link)
        changes = [verdict.change for verdict in verdicts if verdict.change]
        if not changes:
            return ""
        return (
            f"results of {self._name!r} are from before a change of {listed(changes, '')}: "
            "their job was still running when this script began. Run it again to compute them anew"
        )

    def _with_new_results(self) -> Comparison:
        if not self._comparison:
            self._comparison = _ComparisonWithPast(
                self._present, self._parts, self._base, self._taken_up_ns
            )
            return self._comparison
        before = self._comparison.observed
        rest = [part.without_items(self._compared) for part in self._parts]
        self._comparison.observed = Observed(self._present.connection, rest, before.links)
        self._comparison.observed.written.update(before.written)
        return self._comparison


def _is_whole(group: Group, observed: Observed) -> bool:
    """False while the result with the shared reads of these calls has not arrived."""
    chain = observed.chain(group.link, ())
    return not group.link or (bool(chain) and not observed.links[chain[0]][0])


class _ComparisonWithPast(Comparison):
    """It passes over the files that have changed during this run, as in any run."""

    def __init__(self, present: Present, parts: list[Part], base: str, until_ns: int) -> None:
        super().__init__(present, parts, base)
        self._until_ns = until_ns

    def _has_local_file_changed(self, read: Read, ran_here: bool) -> bool:
        # Calls may list the folder into which they write.
        if read.kind in LISTINGS and read.name in map(os.path.dirname, self.observed.written):
            return False
        has_changed = super()._has_local_file_changed(read, ran_here)
        return has_changed and _last_change_ns(read.name) <= self._until_ns


def _last_change_ns(path: str) -> int:
    """A removed file has changed when its folder has."""
    with contextlib.suppress(OSError):
        return max(os.lstat(path).st_ctime_ns, os.stat(path).st_ctime_ns)
    above = os.path.dirname(path)
    return _last_change_ns(above) if above != path else 0
