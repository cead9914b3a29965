"""Says how to pickle the objects of the standard library that cloudpickle refuses or changes."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import functools
import operator
import types
import typing
from typing import Any, Callable

from . import _rebuild

Reduction = tuple[Any, ...]

CACHED = type(functools.lru_cache(abs))

# The types of what `def` and `class` make.
DEFINITIONS: tuple[type, ...] = (type, types.FunctionType, CACHED)

DISPATCH_CODE = functools.singledispatch(abs).__code__  # type: ignore[attr-defined]


def cached(function: Any) -> Reduction:
    """An `lru_cache` function, without the content of its cache."""
    own = {name: it for name, it in vars(function).items() if name != "cache_parameters"}
    return _rebuild.cached, (function.__wrapped__, function.cache_parameters()), own


def dispatcher(function: Any) -> Reduction:
    made = ("register", "dispatch", "registry", "_clear_cache")
    own = {name: it for name, it in vars(function).items() if name not in made}
    state = (dict(function.registry), own)
    arguments = (function.__wrapped__,)
    return functools.singledispatch, arguments, state, None, None, _rebuild.fill_dispatcher


def _dispatch_method(method: Any) -> Reduction:
    state: Any = (dict(method.dispatcher.registry), {})
    return type(method), (method.func,), state, None, None, _rebuild.fill_dispatcher


def exception(error: BaseException, checked: Callable[[Any], Any]) -> Any:
    """An exception with all its attributes. `checked` may replace each of them."""
    kind: Any = type(error)
    base = kind
    while base.__module__ != "builtins":
        base = base.__base__
    is_group = hasattr(base, "exceptions")
    arguments = (getattr(error, "message"), list(getattr(error, "exceptions"))) if is_group else ()  # noqa: B009
    try:
        _rebuild.exception(base, kind, *arguments)
    except TypeError:
        # A compiled class knows best.
        return NotImplemented
    slots = {"args": tuple(map(checked, error.args))}
    for owner in kind.__mro__:
        is_builtin = owner.__module__ == "builtins"
        for name, member in vars(owner).items():
            # AttributeError's `obj` may be any large object.
            if is_builtin and (name == "obj" or hasattr(owner, "exceptions")):
                continue
            if isinstance(member, types.MemberDescriptorType):
                with contextlib.suppress(AttributeError):
                    if (value := member.__get__(error)) is not None or not is_builtin:
                        slots[name] = checked(value)
    state = (slots, {name: checked(value) for name, value in vars(error).items()})
    return _rebuild.exception, (base, kind, *arguments), state, None, None, _rebuild.fill_exception


def enum_member(member: enum.Enum) -> Any:
    """By its name, so that it stays the same member if the script changes the values."""
    is_named = type(member).__members__.get(member.name) is member
    return (operator.getitem, (type(member), member.name)) if is_named else NotImplemented


def _script_type(value: Any, *arguments: Any) -> Any:
    return (type(value), arguments) if value.__module__ == "__main__" else NotImplemented


BY_TYPE: dict[Any, Callable[[Any], Any]] = {
    functools.singledispatchmethod: _dispatch_method,
    functools.partialmethod: lambda it: (type(it), (it.func,), vars(it)),
    functools.cached_property: lambda it: (type(it), (it.func,), {"attrname": it.attrname}),
    type(dataclasses.MISSING): lambda _: (getattr, (dataclasses, "MISSING")),
    typing.NewType: lambda it: _script_type(it, it.__name__, it.__supertype__),
    getattr(typing, "TypeAliasType", None): lambda it: _script_type(it, it.__name__, it.__value__),
}
