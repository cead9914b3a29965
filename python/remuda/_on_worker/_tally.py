"""Notices calls that count or collect in a variable of the script, which never gets the change.

A dict is usually a cache, and None is usually replaced by a loaded model, so these are left alone.
"""

from __future__ import annotations

import contextlib
import functools
from typing import Any

from .._packing import _modules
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


def attributes_of(function: object) -> set[str] | None:
    """Returns the attributes that hold something, if the function is an object of the user's."""
    while isinstance(function, functools.partial):
        function = function.func
    owner = getattr(function, "__self__", function)
    if not _modules.is_users(type(owner).__module__):
        return None
    plain = (type(None), bool, int, float, str)
    return {name for name, value in _modules.attributes(owner).items() if type(value) not in plain}


def check_loaded(before: set[str], function: object) -> None:
    if loaded := sorted((attributes_of(function) or set()) - before):
        _notices.note_once(
            "copied_value",
            f"a call has set self.{loaded[0]}, but each call gets a new copy of its object. To load a "
            "model once, give remuda.once(CLASS, ARGUMENTS) as the function",
        )
