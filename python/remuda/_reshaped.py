"""The results of a job in another number. See `_on_worker/_rows.py`."""

from __future__ import annotations

import operator
from collections.abc import Iterator
from typing import Any, Generic, TypeVar

from ._errors import say
from ._on_worker._rows import FailedRow, RowsUnknown, Shape, flattened
from ._output import Failure, unwrap

T = TypeVar("T")

# The default bound of `flatten` is the larger of these. An unused task takes some microseconds.
_ROWS = 100_000
_ROWS_FOR_EACH_RESULT = 100


class Rows(Generic[T]):
    """What `Job.flatten` and `Job.successes` return. Iterate over it, or give it to `map` or `reduce`."""

    def __init__(self, job: Any, shape: Shape, up_to: int | None = None) -> None:
        self._job = job
        self._shape = shape
        self._up_to = up_to

    def flatten(self, *, up_to: int | None = None) -> Rows[Any]:
        """Works like `Job.flatten`."""
        if up_to is not None and operator.index(up_to) < 1:
            raise ValueError("up_to must be None or above 0")
        return Rows(
            self._job, self._shape._replace(depth=self._shape.depth + 1), up_to or self._up_to
        )

    def successes(self) -> Rows[T]:
        """Works like `Job.successes`."""
        return Rows(self._job, self._shape._replace(drops_failures=True), self._up_to)

    def __iter__(self) -> Iterator[T]:
        left_out = 0
        first_error = ""
        for _, decoder, first, entries in self._job._in_order():
            for task, entry in enumerate(entries, first):
                value = decoder.value(task, entry)
                is_plain_failure = (
                    isinstance(value, Failure)
                    and not isinstance(value.error, RowsUnknown)
                    and not decoder.is_done(task, entry)
                )
                if is_plain_failure and self._shape.drops_failures:
                    left_out += 1
                    first_error = first_error or f"Call {task} gave {value.error!r:.300}"
                    continue
                for row in flattened(unwrap(value, False), self._shape.depth):
                    if type(row) is FailedRow:
                        raise row.error
                    yield row
        if left_out:
            say("skipped", f"{self._job!r}: {left_out} failed calls are left out. {first_error}")

    def _bound(self) -> int:
        count: int = self._job._task_count()
        if not self._shape.depth:
            return count
        # Most tasks of a padded job are unused.
        factor = 2 if self._job._is_padded else _ROWS_FOR_EACH_RESULT
        return self._up_to or max(_ROWS, factor * count)

    def __repr__(self) -> str:
        return f"<remuda.Rows of {self._job!r}>"
