"""Finds the done calls of a resumed map that must run again, because what they have read has changed."""

from __future__ import annotations

from .. import _native
from .._parts import Part
from .._stored import Stored, store_bytes
from ._observed import Group
from ._record import Record, input_of
from ._staleness import Comparison, Present
from ._survey import FINGERPRINT_BYTES, HIDDEN


class Renewal:
    def __init__(
        self, present: Present, parts: list[Part], call_count: int, keeps_all: bool
    ) -> None:
        self._connection = present.connection
        self._first_job = parts[0].job
        self._call_count = call_count
        # The user has accepted the code of earlier parts with resume="anyway", so the last one is the base.
        comparison = Comparison(present, [] if keeps_all else parts, parts[-1].job)
        present.context.links.update(comparison.context.links)
        self._observed = comparison.observed
        self.caveats = comparison.caveats
        self.changes: list[str] = []
        self.stale_count = 0
        self._kept: list[Group] = []
        self._is_opaque = False
        for group in comparison.observed.groups:
            verdict = comparison.judge(group)
            self._is_opaque |= verdict.is_opaque
            # Results that were not observed get a warning, as they did in earlier releases.
            if verdict.change and group.link:
                self.changes.append(verdict.change)
                self.stale_count += len(group.items)
            else:
                comparison.keep(group)
                self._kept.append(group)

    def keeps_nothing(self) -> bool:
        return bool(self.changes) and not self._kept

    def unexplained(self, record: Record, before: Record) -> list[str]:
        """Returns the changes of the surroundings that may matter to the kept results."""
        changes = record.other_changes(before)
        explained = set(self._observed.written)
        if self._is_opaque:
            changes += record.new_inputs(before)
        else:
            explained |= self._observed.read
        return [change for change in changes if input_of(change) not in explained]

    def take(self, job: str) -> _native.Reused | None:
        """Stores the kept results for a new job."""
        if not self._kept:
            return None
        # The items are equal, so a call is known by its position alone.
        equal = bytes(FINGERPRINT_BYTES)
        usable = bytearray(HIDDEN * self._call_count)
        for group in self._kept:
            for item in group.items:
                usable[item * FINGERPRINT_BYTES : (item + 1) * FINGERPRINT_BYTES] = equal
        stored = Stored.by(self._connection, store_bytes(memoryview(usable)))
        earlier = [(self._first_job, stored.pointer[0], None)]
        return _native.Reuse(self._connection.native).take(
            job, equal * self._call_count, "tasks", earlier
        )
