"""Goes through the earlier jobs of a map with reuse, and hides the results that are stale."""

from __future__ import annotations

import collections
import os
from collections.abc import Iterator
from typing import Any

from .._errors import ClusterError, JobNotFound
from .._on_worker._parcels import Pointer
from .._parts import whole
from .._stored import Stored, read_whole, store_bytes
from ._review import Review
from ._staleness import Caveats, Comparison, Present
from ._walk import WalkForReuse

FINGERPRINT_BYTES = 16

# No call has this fingerprint.
HIDDEN = os.urandom(FINGERPRINT_BYTES)


def split(fingerprints: bytes) -> Iterator[bytes]:
    return (
        fingerprints[at : at + FINGERPRINT_BYTES]
        for at in range(0, len(fingerprints), FINGERPRINT_BYTES)
    )


class Survey:
    """`from_released` has the fingerprint of each call by the one that release 0.4.0 would give it."""

    def __init__(
        self,
        present: Present,
        walk: WalkForReuse,
        fingerprints: bytes,
        by: str,
        from_released: dict[bytes, bytes],
    ) -> None:
        self.present = present
        self.fingerprints = fingerprints
        self._walk = walk
        self._may_move = by == "rows"
        self._from_released = from_released
        # How many calls with each fingerprint there are, unless a job so far has results for all.
        self._open = collections.Counter(split(fingerprints))
        # Why the newest result of a call is stale. It is None if that call has not ended.
        self._reasons: dict[bytes, str | None] = {}
        self._stored: list[Stored] = []
        # For each job with wanted calls, the file of its fingerprints without the stale ones.
        self.usable: dict[str, Pointer] = {}
        # The jobs that have exactly these calls, none of them stale.
        self.unchanged: set[str] = set()
        self.has_changes = False
        self.caveats = Caveats()

    def add(self, job: str, mark: dict[str, Any], is_newest: bool) -> None:
        """Takes the jobs with equal code, the newest first."""
        try:
            if self._open:
                self._add(job, mark, is_newest)
        except JobNotFound:
            pass
        except ClusterError as error:
            # The loss of one old job's files must not stop all later maps. An outage does stop this one.
            if error.code != "deleted":
                raise

    def _add(self, job: str, mark: dict[str, Any], is_newest: bool) -> None:
        connection = self.present.connection
        stored = read_whole(connection, mark["prints"])
        calls = list(split(stored))
        if "context" not in mark:
            calls = [self._from_released.get(call, HIDDEN) for call in calls]
        if self._open.keys().isdisjoint(calls):
            return
        _, parts, active = whole(connection, job)
        comparison = Comparison(self.present, parts, job, is_newest)
        review = Review(comparison, self.present.context, self._walk.folders, self._walk.entries)
        # A call that ends from now on has not been compared.
        usable = [HIDDEN] * len(calls) if active else calls[:]
        is_stale = self._judge(comparison, review, calls, usable)
        if active:
            self._reasons = {**dict.fromkeys(calls), **self._reasons}
            is_stale |= bool(review.change_for_unfinished())
        self.has_changes |= is_stale
        if not is_stale and b"".join(calls) == self.fingerprints:
            self.unchanged.add(job)
        self.usable[job] = mark["prints"]
        if (joined := b"".join(usable)) != stored:
            self._stored.append(Stored.by(connection, store_bytes(joined)))
            self.usable[job] = self._stored[-1].pointer

    def _judge(
        self, comparison: Comparison, review: Review, calls: list[bytes], usable: list[bytes]
    ) -> bool:
        """Enters the done calls into `usable`. Returns true if any call is stale."""
        of_items = review.changes_by_call()
        is_stale = False
        found: list[int] = []
        for group in comparison.observed.groups:
            change = review.change_of(group)
            for item in group.items:
                call = calls[item]
                if change or call in of_items:
                    is_stale = True
                    usable[item] = HIDDEN
                    # A changed file of its own makes a changed item.
                    self._reasons.setdefault(call, "" if call in of_items else change)
                else:
                    usable[item] = call
                    found.append(item)
        if not self._may_move:
            found = [
                item
                for item in found
                if self.fingerprints.startswith(calls[item], item * FINGERPRINT_BYTES)
            ]
        for call, count in collections.Counter(map(calls.__getitem__, found)).items():
            if self._open.get(call, 0) <= count:
                self._open.pop(call, None)
        if found:
            self.caveats.add(comparison.caveats)
        return is_stale

    def changes(self) -> list[str]:
        """Returns the change for each call that runs again."""
        return list(filter(None, map(self._reasons.get, self._open.elements())))

    def running_count(self) -> int:
        return sum(self._reasons.get(call, "") is None for call in self._open.elements())
