"""The counts of a job's tasks."""

from __future__ import annotations

import dataclasses
import functools
import html
from typing import Callable


@dataclasses.dataclass
class Status:
    """A job at one moment. `state` is "queued", "running", "done", "failed" or "cancelled"."""

    name: str
    state: str
    total: int
    done: int
    failed: int
    running: int
    _explain: Callable[[], str] = dataclasses.field(repr=False, compare=False)

    @property
    def has_ended(self) -> bool:
        """True if no more tasks will run."""
        return self.state in ("done", "failed", "cancelled")

    @functools.cached_property
    def reasons(self) -> str:
        """Why tasks wait, as `remuda explain` says it. Empty if the job has ended."""
        return "" if self.has_ended else self._explain().strip()

    def __str__(self) -> str:
        counts = f"{self.done} of {self.total} done, {self.failed} failed, {self.running} running"
        return f"{self.name}: {self.state}, {counts}"

    def _repr_html_(self) -> str:
        names = ("name", "state", "total", "done", "failed", "running")
        head = "".join(f"<th>{name}</th>" for name in names)
        row = "".join(f"<td>{html.escape(str(getattr(self, name)))}</td>" for name in names)
        reasons = f"<pre>{html.escape(self.reasons)}</pre>" if self.reasons else ""
        return f"<table><tr>{head}</tr><tr>{row}</tr></table>{reasons}"
