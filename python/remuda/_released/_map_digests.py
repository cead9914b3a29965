"""The digests of release 0.2.0, by which its named maps are found and resumed.

They must stay exactly as they are. See `_fingerprint.py` for those of new maps.
"""

from __future__ import annotations

import abc
import functools
import hashlib
import pickle
import sys
import types
from concurrent import futures
from typing import Any

import cloudpickle

from .._packing import _layout, _modules
from .._stored import File, Ref, plain_parcel

_SIMPLE = frozenset({int, float, str, bytes, bool, tuple, list, dict, type(None)})

# The pickle of a set, or of a value from the script, has one of these.
_UNSTABLE = (pickle.EMPTY_SET, pickle.FROZENSET, b"__main__", b"cloudpickle", b"remuda")

_METHODS: tuple[type, ...] = (
    types.FunctionType,
    staticmethod,
    classmethod,
    property,
    functools.cached_property,
)


class _Digest:
    """A file that hashes what is written to it."""

    def __init__(self) -> None:
        self.hash = hashlib.blake2b(digest_size=16)

    def write(self, data: Any) -> None:
        self.hash.update(data.raw() if isinstance(data, pickle.PickleBuffer) else data)


def _names(code: types.CodeType) -> set[str]:
    inner = (it for it in code.co_consts if isinstance(it, types.CodeType))
    return set(code.co_names).union(*map(_names, inner))


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Replaces each unstable part by the digest of its meaning."""

    def __init__(self, digest: _Digest, seen: dict[int, tuple[object, str]]) -> None:
        super().__init__(digest, protocol=5)
        self._seen = seen

    def persistent_id(self, value: Any) -> str | None:
        if type(value) in _SIMPLE:
            return None
        if id(value) in self._seen:
            return self._seen[id(value)][1]
        if isinstance(value, (set, frozenset)):
            return "set " + _digest(sorted(_digest(it, self._seen) for it in value), self._seen)
        parts = self._parts(value)
        if parts is None:
            return None
        # A function may refer to itself.
        self._seen[id(value)] = (value, getattr(value, "__qualname__", ""))
        self._seen[id(value)] = (value, _digest(parts, self._seen))
        return self._seen[id(value)][1]

    def _parts(self, value: Any) -> object:
        if isinstance(value, types.CodeType):
            counts = (value.co_argcount, value.co_kwonlyargcount)
            handlers = getattr(value, "co_exceptiontable", b"")
            return (
                value.co_code,
                value.co_consts,
                value.co_names,
                value.co_varnames,
                counts,
                handlers,
            )
        if isinstance(value, types.FunctionType):
            return _function_parts(value)
        if isinstance(value, type) and _modules.is_own(value.__module__):
            # Python's own attributes, such as __firstlineno__, begin and end with an underscore.
            kept = [
                (name, _or_type(member))
                for name, member in sorted(vars(value).items())
                if isinstance(member, _METHODS) or not name[0] == name[-1] == "_"
            ]
            return value.__qualname__, [it for it in value.__bases__ if it is not abc.ABC], kept
        if isinstance(value, Ref):
            return "ref", value._value
        if isinstance(value, File):
            return "file", value._stored().pointer, value._inside
        if isinstance(value, functools.cached_property):
            return value.func
        if type(value).__module__ == "functools" and hasattr(value, "__wrapped__"):
            return "cached", value.__wrapped__
        if isinstance(value, futures.Future):
            return "future", value.result()
        if type(value).__module__.startswith("remuda."):
            # A client or a job.
            return type(value).__name__, str(getattr(value, "id", ""))
        return None


def _function_parts(function: types.FunctionType) -> object:
    # A decorator from a library gives its wrapper the module of the wrapped function.
    if not _modules.is_own(function.__module__):
        return function.__module__, function.__qualname__, _cells(function, only_simple=True)
    parts = [function.__code__, function.__defaults__, function.__kwdefaults__, _cells(function)]
    if not _modules.is_own(function.__globals__.get("__name__")):
        return [function.__qualname__, getattr(function, "__wrapped__", None)]
    names = sorted(_names(function.__code__))
    imported = {name: sys.modules[name] for name in names if _modules.local_file(name)}
    return [*parts, _used({**imported, **function.__globals__}, names, set())]


def _cells(function: types.FunctionType, only_simple: bool = False) -> list[object]:
    values = []
    for cell in function.__closure__ or ():
        try:
            value = cell.cell_contents
        except ValueError:
            continue
        if not only_simple or isinstance(value, (int, float, str, types.FunctionType)):
            values.append(_or_type(value))
    return values


def _used(space: dict[str, Any], names: list[str], entered: set[int]) -> list[object]:
    """The named globals. For a local module among them, its named globals."""
    used: list[object] = []
    for name in names:
        if name not in space or name == "__file__":
            continue
        value = space[name]
        if not isinstance(value, types.ModuleType):
            # Only the script's globals are pickled for the workers.
            used.append((name, value if space.get("__name__") == "__main__" else _or_type(value)))
        elif _modules.local_file(value.__name__) and id(value) not in entered:
            used.append((name, _used(vars(value), names, entered | {id(value)})))
        else:
            used.append((name, value.__name__))
    return used


def _or_type(value: Any) -> object:
    """The value, or the name of its type if it cannot be pickled, as a lock of a module."""
    if not isinstance(value, (*_METHODS, type)):
        try:
            _Plain(_Digest(), protocol=5).dump(value)
        except Exception:
            return type(value).__qualname__
    return value


class _Plain(cloudpickle.Pickler):  # type: ignore[misc]
    """Tries whether a value can be pickled."""

    def persistent_id(self, value: object) -> str | None:
        return "stored" if isinstance(value, (Ref, File, futures.Future)) else None


def _digest(value: object, seen: dict[int, tuple[object, str]]) -> str:
    digest = _Digest()
    _Pickler(digest, seen).dump(value)
    return digest.hash.hexdigest()


def of_function(function: object, modules: tuple[str, ...]) -> str:
    """Covers the function's code, all own code and values that it names, and the files of `modules`."""
    contents = []
    for name, path in sorted(_layout.of_named(modules).items()):
        with open(path, "rb") as file:
            contents.append((name, hashlib.sha256(file.read()).digest()))
    return _digest((function, contents, sys.version_info[:2]), {})


class Items:
    """The digest of the items of a map."""

    def __init__(self) -> None:
        self._hash = hashlib.blake2b(digest_size=16)
        self._classes: dict[int, tuple[object, str]] = {}

    def add(self, item: object) -> None:
        parcel = plain_parcel(item)
        if parcel is None or any(part in parcel for part in _UNSTABLE):
            parcel = _digest(item, self._classes).encode()
            if len(self._classes) > 1000:
                self._classes.clear()
        self._hash.update(parcel)

    def digest(self) -> str:
        return self._hash.hexdigest()
