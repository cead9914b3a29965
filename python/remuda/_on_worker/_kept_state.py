"""Tells if a call has kept something for later calls, as a loader with a cache does.

It watches the objects that the running functions can reach through globals. If one of them has changed
when the call ends, later calls may use what this one has read.
"""

from __future__ import annotations

import collections
import gc
import operator
import sys
import types
from collections.abc import Iterable
from typing import Any

from .._packing import _modules
from .._packing._constant import ATOMS
from .._reducers import CACHED

# The search goes in breadth, so these cut off only the inside of large objects.
_MOST_OBJECTS = 2_000
_MOST_MEMBERS = 64
_DEPTH = 5

_SIZED = (dict, list, tuple, set, frozenset, collections.deque)


def _members(value: Any) -> list[Any]:
    """Returns what an object refers to, without running any of its methods."""
    kind = type(value)
    if issubclass(kind, type):
        return [member for name, member in vars(value).items() if name != "__slotnames__"]
    if base := next((base for base in _SIZED if issubclass(kind, base)), None):
        length = base.__len__(value)
        if length <= _MOST_MEMBERS:
            return gc.get_referents(value)
        newest = [next(reversed(dict.values(value)))] if base is dict else []
        return [sys.intern(str(length)), *newest]
    return [*_modules.attributes(value).values()] or gc.get_referents(value)


class KeptState:
    """The state at the reads of one call."""

    def __init__(self, models: Iterable[object]) -> None:
        self._globals: dict[tuple[int, str], tuple[dict[str, Any], object]] = {}
        self._objects: dict[int, tuple[object, list[Any]]] = {}
        self._waiting = collections.deque((model, 0) for model in models)
        self._functions: set[types.CodeType] = set()
        # The code of the functions under `lru_cache`.
        self._cached: set[object] = set()

    def watch(self, frames: list[types.FrameType]) -> bool:
        """Adds what these frames reach. Returns true if one of them fills an `lru_cache`."""
        for frame in frames:
            self._add_function(frame.f_code, frame.f_globals)
        while self._waiting and len(self._objects) < _MOST_OBJECTS:
            self._add_object(*self._waiting.popleft())
        return any(frame.f_code in self._cached for frame in frames)

    def has_changed(self) -> bool:
        for (_, name), (namespace, value) in self._globals.items():
            if namespace.get(name) is not value:
                return True
        for value, before in self._objects.values():
            now = _members(value)
            if len(now) != len(before) or not all(map(operator.is_, now, before)):
                return True
        return False

    def _add_function(self, code: types.CodeType, namespace: dict[str, Any]) -> None:
        if code in self._functions:
            return
        self._functions.add(code)
        is_users = _modules.is_users(str(namespace.get("__name__")))
        codes = _modules.nested_code(code) if is_users else [code]
        names = {name for inner in codes for name in inner.co_names}
        # A function reaches itself, and a method its class.
        names.add(getattr(code, "co_qualname", code.co_name).partition(".")[0])
        imported = map(sys.modules.get, filter(_modules.local_file, names if is_users else ()))
        for reached in (namespace, *map(_modules.attributes, imported)):
            self._add_globals(reached, names, set())

    def _add_globals(self, namespace: dict[str, Any], names: set[str], seen: set[int]) -> None:
        seen.add(id(namespace))
        for name in names:
            value = namespace.get(name)
            self._globals.setdefault((id(namespace), name), (namespace, value))
            if not issubclass(type(value), types.ModuleType):
                self._waiting.append((value, 0))
                continue
            inner = _modules.attributes(value)
            is_package = "__path__" in inner and not inner.get("__file__")
            if id(inner) not in seen and (is_package or _modules.is_users(inner["__name__"])):
                self._add_globals(inner, names, seen)

    def _add_object(self, value: Any, depth: int) -> None:
        kind = type(value)
        if kind in ATOMS or id(value) in self._objects or depth > _DEPTH:
            return
        if issubclass(kind, types.ModuleType) or str(kind.__module__).startswith(
            ("logging", "_io")
        ):
            return
        if kind is CACHED:
            self._cached.add(getattr(value.__wrapped__, "__code__", None))
            inner = [value.__wrapped__]
        elif kind is types.FunctionType:
            # A library's decorator has the module of the function that it wraps.
            if not _modules.is_users(str(value.__module__)):
                return
            self._add_function(value.__code__, value.__globals__)
            inner = [
                vars(value),
                value.__defaults__,
                value.__kwdefaults__,
                *(value.__closure__ or ()),
            ]
        elif issubclass(kind, type) and not _modules.is_users(str(value.__module__)):
            return
        else:
            members = _members(value)
            self._objects[id(value)] = value, members
            inner = [*members, kind, *(value.__bases__ if issubclass(kind, type) else ())]
            if kind in (staticmethod, classmethod):
                inner.append(value.__func__)
        self._waiting.extend((member, depth + 1) for member in inner)
