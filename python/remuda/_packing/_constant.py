"""Recognises definitions that have no state, such as a function that uses only modules and numbers.

A loop of `submit` then need not pickle them again, and a worker need not load them again.
"""

from __future__ import annotations

import operator
import sys
import types
from typing import Any

from .. import _scope
from . import _bytecode

# Immutable values without parts. Stored fingerprints depend on this set; see `_digest.py`.
ATOMS = frozenset({int, float, complex, str, bytes, bool, type(None)})

# More parts than this take longer to compare than to pickle.
_PARTS = 200

# The key would keep a longer text in memory.
_TEXT_LENGTH = 4096


def key_of(values: list[Any]) -> tuple[object, ...] | None:
    """Returns a key that is equal as long as the values are. Returns None if one of them has state."""
    # A function also needs those imported submodules that it names.
    key: list[object] = [len(sys.modules)]
    seen: set[object] = set()
    while values:
        value = values.pop()
        kind = type(value)
        if len(key) + len(values) > _PARTS:
            return None
        if kind in (str, bytes) and len(value) > _TEXT_LENGTH:
            return None
        if kind in ATOMS:
            # 0.0 equals -0.0.
            key.append((kind, repr(value) if kind in (float, complex) else value))
        elif kind is tuple:
            key.append(len(value))
            values += value
        elif kind in (types.ModuleType, types.CodeType) or _is_imported(value):
            key.append((id(value), value))
        elif kind is not types.FunctionType or has_attributes(value) or value.__closure__:
            return None
        else:
            key.append((value, id(value.__code__), value.__code__))
            if value not in seen:
                seen.add(value)
                uses, namespace = _bytecode.uses(value.__code__), value.__globals__
                if uses.hides_globals or value.__kwdefaults__:
                    return None
                values += [
                    value.__defaults__,
                    *value.__annotations__.values(),
                    *(namespace.get(name, types) for name in uses.globals),
                ]
    return tuple(key)


def are_same(now: list[object], before: list[object]) -> bool:
    return len(now) == len(before) and all(map(operator.is_, now, before))


def has_attributes(value: object) -> bool:
    return type(value) is types.FunctionType and bool(vars(value))


def _is_imported(value: Any) -> bool:
    if type(value) not in (types.FunctionType, types.BuiltinFunctionType, type):
        return False
    module = str(value.__module__)
    return module not in _scope.SCRIPT and _scope.look_up(value.__qualname__, module) is value
