"""Digests of values that are equal in every process.

Pickles are not. They depend on the order of sets, on which equal parts are the same object, and on
line numbers. A value is therefore first turned into a form: atoms, tuples, lists, and dicts that
stand for everything else.
"""

from __future__ import annotations

import collections
import contextvars
import copyreg
import enum
import hashlib
import marshal
import pickle
import sys
import types
from typing import Any

from .. import _draws, _reducers, _scope
from .._packing._constant import ATOMS
from . import _essence

_CONTAINERS = (tuple, list, dict)

# A larger object is not digested a second time.
_TRIED_BYTES = 16 << 20


def encoded(form: Any) -> bytes:
    # Version 2 does not look at identities.
    return marshal.dumps(form, 2)


def _hash(data: Any) -> str:
    return hashlib.blake2b(data, digest_size=16).hexdigest()


def code_form(code: types.CodeType) -> object:
    """The meaning of code, without its name and its place in the file."""
    constants = [
        code_form(it) if isinstance(it, types.CodeType) else Digester().form(it)
        for it in code.co_consts
    ]
    counts = (code.co_argcount, code.co_kwonlyargcount)
    handlers = getattr(code, "co_exceptiontable", b"")
    return code.co_code, constants, code.co_names, code.co_varnames, counts, handlers


class Digester:
    """Knows functions, classes and modules by their names. The order of a dict counts if `is_ordered`."""

    def __init__(self, is_ordered: bool = True) -> None:
        self.is_ordered = is_ordered
        # The bytes that were hashed.
        self.size = 0
        # The classes whose objects will have other digests in another process.
        self.unstable: list[str] = []
        # True if a library's object has parts without a value, as a registry or a logger has.
        self.has_machinery = False
        # The digests, in their own order, of the dicts whose order has not counted.
        self.ignored_orders: set[str] = set()
        self._lock_count = 0
        self._tried: set[int] = set()
        self._open: set[int] = set()
        self._known: dict[int, tuple[object, object]] = {}

    def digest(self, value: object) -> str:
        return self.hash(self.whole_form(value))

    def hash(self, form: object) -> str:
        data = encoded(form)
        self.size += len(data)
        return _hash(data)

    def whole_form(self, value: object) -> object:
        """Returns the form of a value that may have changed since the last call."""
        try:
            return self.form(value)
        except RecursionError:
            # The pickler gets deeper, because it is compiled.
            self.has_machinery = True
            return {"pickle": _hash(pickle.dumps(value, 5))}
        finally:
            self._known.clear()

    def form(self, value: Any) -> object:
        kind = type(value)
        if kind in ATOMS or (kind in (tuple, list) and ATOMS.issuperset(map(type, value))):
            return value
        key = id(value)
        if key in self._known:
            return self._known[key][1]
        if key in self._open:
            return {"circle": kind.__name__}
        self._open.add(key)
        try:
            # A hash keeps the form small, however often a part is shared.
            form = {kind.__name__ if kind in _CONTAINERS else "": self.hash(self._parts(value))}
        finally:
            self._open.discard(key)
        self._known[key] = (value, form)
        return form

    def _parts(self, value: Any) -> object:
        kind = type(value)
        if kind is dict:
            return self._pairs(value.items(), self.is_ordered)
        if kind in _CONTAINERS:
            return list(map(self.form, value))
        if issubclass(kind, (_reducers.DEFINITIONS, types.ModuleType)):
            return self.definition(value)
        return self.other(value)

    def _pairs(self, items: Any, is_ordered: bool) -> list[tuple[object, object]]:
        pairs = [(self.form(key), self.form(value)) for key, value in items]
        if is_ordered or len(pairs) < 2:
            return pairs
        self.ignored_orders.add(_hash(encoded(pairs)))
        return sorted(pairs, key=lambda pair: encoded(pair[0]))

    def definition(self, value: Any) -> object:
        """Returns the form of a function, a class or a module."""
        if isinstance(value, types.ModuleType):
            return value.__name__
        module = _scope.MAIN if value.__module__ in _scope.SCRIPT else str(value.__module__)
        return module, getattr(value, "__qualname__", "")

    def other(self, value: Any) -> object:
        """Returns the form of an object of any other type."""
        kind = type(value)
        if isinstance(value, (set, frozenset)):
            return self.form(kind), sorted(encoded(self.form(it)) for it in value)
        if kind in (bytearray, memoryview, pickle.PickleBuffer):
            view = memoryview(value)
            self.size += view.nbytes
            is_whole = view.contiguous and view.nbytes
            return kind.__name__, _hash(
                pickle.PickleBuffer(view).raw() if is_whole else view.tobytes()
            )
        if kind is types.CodeType:
            return code_form(value)
        if kind is types.MappingProxyType:
            return self.form(dict(value))
        if kind is types.MethodType:
            return self.form((value.__func__, value.__self__))
        if isinstance(value, (staticmethod, classmethod)):
            return kind.__name__, self.form(value.__func__)
        if isinstance(value, property):
            return self.form((value.fget, value.fset, value.fdel))
        if isinstance(value, enum.Enum):
            return self.form((kind, value.name, value.value))
        if kind is contextvars.ContextVar and value in contextvars.copy_context():
            return self.form((kind, value.name, value.get()))
        if _draws.is_generator(kind) and (module := _draws.module_of_global(value)):
            return module
        if kind is getattr(sys.modules.get("numpy"), "ndarray", None):
            # Equal arrays may lie in memory in different ways.
            value = value.astype(value.dtype, order="C", copy=False)
        if kind is getattr(sys.modules.get("pandas"), "DataFrame", None):
            # So may the columns of equal tables.
            columns = [column.array for _, column in value.items()]
            return self.form((kind, value.columns, value.index, columns, value.attrs))
        if (essence := _essence.of(value)) is not NotImplemented:
            return self.form((kind, essence))
        # The first object of each class is tried twice.
        is_first, lock_count, unstable = (
            id(kind) not in self._tried,
            self._lock_count,
            len(self.unstable),
        )
        self._tried.add(id(kind))
        size, form = self.size, self._reduced(value, is_first)
        if self._lock_count > lock_count:
            self.has_machinery |= _essence.is_of_library(kind)
        elif is_first and len(self.unstable) == unstable and self.size - size < _TRIED_BYTES:
            size, again = self.size, encoded(self._reduced(value, False))
            # The first look may fill an object's caches, in the same way in each process.
            if again != encoded(form) and again != encoded(self._reduced(value, False)):
                self.unstable.append(kind.__qualname__)
            self.size = size
        return form

    def _reduced(self, value: Any, is_first: bool) -> object:
        kind = type(value)
        reducer = _reducers.BY_TYPE.get(kind) or copyreg.dispatch_table.get(kind)
        try:
            reduction: Any = reducer(value) if reducer else NotImplemented
            reduction = value.__reduce_ex__(5) if reduction is NotImplemented else reduction
        except Exception:
            self._lock_count += 1
            # A lock or an open file has no value. An object may refuse because it holds one.
            return self.form((kind, getattr(value, "__dict__", None) if _is_plain(kind) else None))
        if isinstance(reduction, str):
            return self.form((kind, reduction))
        make, arguments, state, items, pairs = (*reduction, None, None, None)[:5]
        state = _essence.without_addresses(value, state)
        if is_first and _essence.looks_new(value, arguments, state):
            self.unstable.append(kind.__qualname__)
        is_ordered = self.is_ordered or isinstance(value, collections.OrderedDict)
        return (
            self.form((make, arguments, state, list(items or ()))),
            self._pairs(pairs or (), is_ordered),
        )


def _is_plain(kind: type) -> bool:
    """True for a class that is written in Python from its base up."""
    return all(it is object or "__module__" in vars(it) for it in kind.__mro__)
