"""Finds the done calls of a resumed map that must run again. See `_review.py` for the rule."""

from __future__ import annotations

from collections.abc import Sequence

from .. import _native
from .._parts import Part
from .._stored import Stored, store_bytes
from ._fingerprint import call_at
from ._review import Review
from ._staleness import Comparison, Present
from ._survey import FINGERPRINT_BYTES, HIDDEN


class Renewal:
    def __init__(
        self, present: Present, parts: list[Part], call_count: int, is_active: bool
    ) -> None:
        self._connection = present.connection
        self._first_job = parts[0].job
        self._call_count = call_count
        # The user has accepted the code of earlier parts with resume="anyway", so the last one is the base.
        comparison = Comparison(present, parts, parts[-1].job)
        present.context.links.update(comparison.context.links)
        self.caveats = comparison.caveats
        review = Review(comparison, present.context)
        of_items = review.changes_by_call()
        # The change for each done call that is stale.
        self.changes: list[str] = []
        self._kept: list[Sequence[int]] = []
        for group in comparison.observed.groups:
            if change := review.change_of(group):
                self.changes += [change] * len(group.items)
            elif of_items:
                self.changes += filter(None, map(of_items.get, map(call_at, group.items)))
                self._kept.append([item for item in group.items if call_at(item) not in of_items])
            else:
                self._kept.append(group.items)
        self.change_for_unfinished = review.change_for_unfinished() if is_active else ""

    def take(self, job: str) -> _native.Reused | None:
        """Stores the kept results for a new job."""
        if not any(self._kept):
            return None
        # The items are equal, so a call is known by its position alone.
        equal = bytes(FINGERPRINT_BYTES)
        usable = bytearray(HIDDEN * self._call_count)
        for items in self._kept:
            for item in items:
                usable[item * FINGERPRINT_BYTES : (item + 1) * FINGERPRINT_BYTES] = equal
        stored = Stored.by(self._connection, store_bytes(memoryview(usable)))
        earlier = [(self._first_job, stored.pointer[0], None)]
        return _native.Reuse(self._connection.native).take(
            job, equal * self._call_count, "tasks", earlier
        )
