"""Notices calls that count or collect in a variable of the script, which never gets the change.

A dict is usually a cache, and None is usually replaced by a loaded model, so these are left alone.
"""

from __future__ import annotations

import contextlib
from typing import Any

from . import _notices


def of(variables: dict[str, Any], function: object) -> dict[str, object]:
    """Returns each number, and the length of each list and set, among globals and a closure."""
    values = dict(variables)
    names = getattr(getattr(function, "__code__", None), "co_freevars", ())
    for name, cell in zip(names, getattr(function, "__closure__", None) or ()):
        with contextlib.suppress(ValueError):
            values[name] = cell.cell_contents
    return {
        name: len(it) if type(it) in (list, set) else repr(it) if type(it) is float else it
        for name, it in values.items()
        if type(it) in (int, float, list, set)
    }


def compare(before: dict[str, object], after: dict[str, object]) -> None:
    if changed := [name for name, value in before.items() if after.get(name) != value]:
        _notices.note_once(
            "copied_value",
            f"a call has changed {', '.join(changed[:5])}. It has only a copy, so the script and "
            "calls elsewhere do not see that: return the value instead",
        )
