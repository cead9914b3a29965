"""Turns results into the rows of a later stage, for `flatten` and `successes`.

A job's number of tasks is fixed, so such a stage has a bound, like the pieces of a flow. Its tasks beyond
the last row are *unused*. Their result is a pickle of None, followed by the number of rows.
"""

from __future__ import annotations

import array
import itertools
from collections.abc import Iterable, Mapping, Set
from typing import Any, NamedTuple

from .._errors import RemudaError

_NONE = b"\x80\x05N."


class Shape(NamedTuple):
    """How results become rows."""

    # How often lists are taken apart.
    depth: int = 0
    drops_failures: bool = False


class FailedRow(NamedTuple):
    error: BaseException


class RowsUnknown(RemudaError):
    """A stage could not count its rows. `successes` does not pass over this."""


class Unused(Exception):
    """The task lies beyond the last row."""

    def __init__(self, row_count: int) -> None:
        self.row_count = row_count

    def result(self) -> bytes:
        return _NONE + self.row_count.to_bytes(8, "little") + b"U"


def row_count_in(result: object) -> int | None:
    """Returns None unless this is the result of an unused task."""
    if type(result) is bytes and result.endswith(b"U"):
        return int.from_bytes(result[len(_NONE) : -1], "little")
    return None


def as_list(value: Any, who: str) -> list[Any]:
    """Refuses what has no order, or would give its letters, keys or columns."""
    if type(value) is list:
        return value
    is_wrong = isinstance(value, (str, bytes, Mapping, Set)) or hasattr(value, "columns")
    if is_wrong or not isinstance(value, Iterable):
        raise TypeError(
            f"{who} needs a list, and the function has returned a {type(value).__name__}"
        )
    return list(value)


def flattened(result: Any, depth: int) -> list[Any]:
    """Returns the rows of one result."""
    rows = [result]
    try:
        for _ in range(depth):
            rows = [inner for row in rows for inner in as_list(row, "flatten()")]
    except TypeError as error:
        return [FailedRow(error)]
    return rows


def count_rows(counts: list[int]) -> array.array[int]:
    """Returns the first row of each result, and the number of all rows."""
    return array.array("Q", itertools.accumulate(counts, initial=0))
