"""The counts of a job's tasks."""

from __future__ import annotations

import dataclasses
import functools
from typing import Callable

from ._display import _notebook
from ._errors import RemudaError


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
    _obstacles: Callable[[], str] = dataclasses.field(default=str, repr=False, compare=False)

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
        return f"{self.name}: {self.state}, {counts}{self._why}"

    def __repr__(self) -> str:
        fields = (
            f"{it.name}={getattr(self, it.name)!r}" for it in dataclasses.fields(self) if it.repr
        )
        return f"Status({', '.join(fields)}){self._why}"

    @functools.cached_property
    def _why(self) -> str:
        try:
            why = "" if self.has_ended or self.running else self._obstacles()
        except RemudaError:
            # The counts outlast the connection.
            return ""
        return why and f"; it cannot start: {why}"

    def _repr_html_(self) -> str:
        names = ("name", "state", "total", "done", "failed", "running")
        table = _notebook.table({name: getattr(self, name) for name in names})
        try:
            reasons = self.reasons
        except RemudaError as error:
            reasons = str(error)
        return table + _notebook.bar(self.done + self.failed, self.total) + _notebook.text(reasons)
