"""Pickles values that may hold functions and classes of the script, which workers cannot import.

cloudpickle takes these apart. The picklers here decide where the parts go:

- `CallPickler` writes only references, and collects what they need. `DefinitionsPickler` writes all
  of that once for a job. A worker loads it once, so the calls share globals and classes.
- `ResultPickler` writes the script's name for each, and a copy for readers that lack the name.
- `Pickler` writes copies.
"""

from __future__ import annotations

import dis
import enum
import functools
import linecache
import pickle
import sys
import types
import weakref
from typing import Any

import cloudpickle

from .. import _arrow, _draws, _rebuild, _reducers, _scope, _zarr
from .._errors import ResultDiffers, silenced
from .._reducers import Reduction
from . import _bytecode, _modules

_TABLE = cloudpickle.Pickler.dispatch_table.maps[0]


class _Call:
    """Is unpickled as the result of a call."""

    def __init__(self, function: Any, *arguments: Any) -> None:
        self._reduction = (function, arguments)

    def __reduce__(self) -> Reduction:
        return self._reduction


class Pickler(pickle.Pickler):
    """Copies functions and classes. Buffers of `large_bytes` or more stay out of the pickle."""

    def __init__(self, large_bytes: float = float("inf")) -> None:
        chunks: list[bytes] = []
        buffers: list[pickle.PickleBuffer] = []

        def keep_in_band(buffer: pickle.PickleBuffer) -> bool:
            if is_large := buffer.raw().nbytes >= large_bytes:
                buffers.append(buffer)
            return not is_large

        file = types.SimpleNamespace(write=chunks.append)
        super().__init__(file, 5, buffer_callback=keep_in_band)
        self._chunks, self._buffers = chunks, buffers
        self._ordinary: set[type] = set()
        self._cloud: Any = None

    def dumps(self, value: object) -> tuple[bytes, list[pickle.PickleBuffer]]:
        """Returns the pickle of a value, and its large buffers."""
        try:
            self.dump(value)
            return b"".join(self._chunks), self._buffers[:]
        finally:
            self.memo, self._cloud = {}, None
            self._chunks.clear()
            self._buffers.clear()

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if kind in self._ordinary:
            return NotImplemented
        if issubclass(kind, _reducers.DEFINITIONS):
            return self._definition(value)
        if kind is types.CodeType:
            return self._code(value)
        if kind is object:
            return self._marker(value)
        if issubclass(kind, BaseException):
            return self._exception(value)
        if issubclass(kind, enum.Enum):
            return _reducers.enum_member(value)
        if _draws.is_generator(kind):
            module = _draws.module_of_global(value)
            return (_rebuild.global_generator, (module,)) if module else self._generator(value)
        if reducer := _reducers.BY_TYPE.get(kind) or _TABLE.get(kind):
            return reducer(value)
        if kind.__name__ in ("ndarray", "memmap") and kind.__module__ == "numpy":
            while type(value).__name__ == "ndarray":
                value = value.base
            if type(value).__name__ == "memmap":
                self._memmap(value)
            return NotImplemented
        if _arrow.is_data(kind):
            return _arrow.reduction(value)
        if _zarr.is_store(kind):
            return self._zarr_store(value)
        self._ordinary.add(kind)
        return NotImplemented

    def _definition(self, value: Any) -> Any:
        module = getattr(value, "__module__", None)
        if module not in _scope.SCRIPT:
            is_there = _scope.look_up(getattr(value, "__qualname__", None), str(module)) is value
            if is_there and not cloudpickle.list_registry_pickle_by_value():
                return NotImplemented
            if isinstance(value, _reducers.CACHED):
                if is_there:
                    return NotImplemented
            elif cloudpickle.cloudpickle._should_pickle_by_reference(value):
                return NotImplemented
            elif isinstance(value, type) and module == "builtins":
                return cloudpickle.cloudpickle._class_reduce(value)
        return self._reference(value) or self._copy(value)

    def _reference(self, value: Any) -> Reduction | None:
        """Returns a reduction in place of the copy of a function or class."""
        return None

    def _copy(self, value: Any) -> Reduction:
        if isinstance(value, type):
            return _class(value, _rebuild.copy_class)
        if isinstance(value, _reducers.CACHED):
            return _reducers.cached(value)
        if value.__code__ is _reducers.DISPATCH_CODE:
            return _reducers.dispatcher(value)
        self._cloud = self._cloud or cloudpickle.Pickler(types.SimpleNamespace(write=None))
        make, (code, basics, *rest), state, *end = self._cloud._dynamic_function_reduce(value)
        used = state[1]["__globals__"]
        if value.__module__ in _scope.SCRIPT:
            used.update(_bytecode.hidden_globals(value), **_bytecode.formula_globals(value))
        return make, (code, self._globals(value, basics, used), *rest), state, *end

    def _globals(self, function: Any, basics: dict[str, Any], used: dict[str, Any]) -> object:
        """Returns the namespace for the copy of a function, which then adds `used` to it."""
        return basics

    def _code(self, code: types.CodeType) -> Reduction:
        return types.CodeType, _code_arguments(code)

    def _marker(self, marker: object) -> Any:
        """A plain `object()` has only its identity, so it needs a name."""
        for module in map(sys.modules.__getitem__, _modules.local_modules()):
            for name, value in list(vars(module).items()):
                if value is marker:
                    return getattr, (module, name)
        for name, value in [
            *vars(sys.modules[_scope.MAIN]).items(),
            *_scope.current.markers.items(),
        ]:
            if value is marker:
                return self._named_marker(name, marker)
        return NotImplemented

    def _named_marker(self, name: str, marker: object) -> Any:
        return _rebuild.find_marker, (name,)

    def _memmap(self, array: Any) -> None:
        pass

    def _zarr_store(self, store: Any) -> Any:
        return NotImplemented

    def _generator(self, generator: Any) -> Any:
        return NotImplemented

    def _exception(self, error: BaseException) -> Any:
        has_own = isinstance(type(error).__reduce__, types.FunctionType)
        return NotImplemented if has_own else _reducers.exception(error, lambda it: it)


def _code_arguments(code: types.CodeType) -> tuple[Any, ...]:
    # cloudpickle 3.1.3 drops the name of the file.
    arguments = _TABLE[types.CodeType](code)[1]
    return tuple(code.co_filename if it == "<dynamic-code>" else it for it in arguments)


def _class_key(kind: type) -> _rebuild.ClassKey:
    token, name = _scope.origin(kind)
    return token, name, kind.__qualname__, _scope.was_sent(token), _rebuild.fields_of(kind)


def _class(kind: Any, rebuild: Any) -> Reduction:
    make, arguments, attributes, _, _, fill = cloudpickle.cloudpickle._dynamic_class_reduce(kind)
    arguments, members = list(arguments), {}
    if issubclass(kind, enum.Enum):
        # cloudpickle leaves out aliases, and what the constructor gave each member.
        arguments[3] = {name: it.value for name, it in kind.__members__.items()}
        for name, member in kind.__members__.items():
            attributes[0].pop(name, None)
            members[name] = {k: v for k, v in vars(member).items() if not k[0] == k[-1] == "_"}
    else:
        arguments[3]["__qualname__"] = kind.__qualname__
        # cloudpickle leaves out an attribute that has the value of the base class's.
        for name, value in vars(kind).items():
            if not name.startswith("__") and not isinstance(value, types.MemberDescriptorType):
                attributes[0].setdefault(name, value)
        if vars(kind).get("__slots__") and not issubclass(kind, tuple):
            arguments[3]["__slots__"] = kind.__slots__
    # Without its own token, cloudpickle shares the class with no other job.
    arguments[-2] = None
    state = (fill, attributes, members)
    return (
        rebuild,
        (_class_key(kind), make, tuple(arguments)),
        state,
        None,
        None,
        _rebuild.fill_class,
    )


class ResultPickler(Pickler):
    """Pickles for a reader that may have the script's functions and classes, and may not."""

    def __init__(self, large_bytes: float = float("inf")) -> None:
        super().__init__(large_bytes)
        self._copies: weakref.WeakKeyDictionary[Any, bytes | str] = weakref.WeakKeyDictionary()

    def _reference(self, value: Any) -> Reduction | None:
        if isinstance(value, type):
            return _rebuild.find_class, (_class_key(value), self._pickled_copy(value))
        name = _scope.name_in_script(value)
        return (_rebuild.find_global, (name, self._pickled_copy(value))) if name else None

    def _pickled_copy(self, value: Any) -> bytes | str:
        if value not in self._copies:
            try:
                self._copies[value] = Pickler().dumps(value)[0]
            except Exception as error:
                self._copies[value] = str(error)
        return self._copies[value]


class ErrorPickler(ResultPickler):
    """Keeps all attributes of an exception, and replaces those that cannot be pickled."""

    def _exception(self, error: BaseException) -> Any:
        return _reducers.exception(error, self._attribute)

    def _attribute(self, value: object) -> object:
        try:
            if not isinstance(value, BaseException):
                pickle.loads(ResultPickler().dumps(value)[0])
        except Exception:
            return _rebuild.StandIn(str(value), repr(value))
        return value


class Needs:
    """What the pickles of one job refer to, and the functions that travel in them."""

    def __init__(self) -> None:
        self.objects: dict[str, Any] = {}
        self.globals: dict[str, dict[str, Any]] = {}
        # One function for each code object.
        self.functions: dict[int, types.FunctionType] = {}


def _namespace_key(namespace: dict[str, Any]) -> str:
    name = namespace.get("__name__")
    is_script = namespace is vars(sys.modules[_scope.MAIN]) or name == _scope.SCRIPT[1]
    return _scope.MAIN if is_script else f"{name} {id(namespace)}"


class ScatterPickler(Pickler):
    """Pickles a value for later jobs. Each of them brings the classes as they are then."""

    def __init__(self, large_bytes: float, needs: Needs) -> None:
        super().__init__(large_bytes)
        self._needs = needs

    def _reference(self, value: Any) -> Reduction | None:
        if not isinstance(value, type):
            return None
        token = _scope.origin(value)[0]
        self._needs.objects[token] = value
        return _rebuild.sent, (token,)

    def _memmap(self, array: Any) -> None:
        if (
            array.mode in ("r+", "w+")
            and array.flags.writeable
            and "copied_value" not in silenced()
        ):
            raise ResultDiffers(
                f"calls get a copy of the memmap of {array.filename}, so what they write does not reach "
                'the file. Return the values, or open it with mode="r" if calls only read',
                "copied_value",
            )

    def _zarr_store(self, store: Any) -> Any:
        return _zarr.reduction(store)

    def _generator(self, generator: Any) -> Any:
        return _draws.watched(generator)


class CallPickler(ScatterPickler):
    """Pickles a function, or its arguments."""

    def _reference(self, value: Any) -> Reduction | None:
        if isinstance(value, type):
            return super()._reference(value)
        name = _scope.name_in_script(value)
        if name and "." not in name and self._need(_scope.MAIN, {name: value}):
            return _scope.look_up, (name,)
        return self._shared(value) if isinstance(value, _reducers.CACHED) else None

    def _shared(self, value: object) -> Reduction:
        token = f"object {id(value)}"
        self._needs.objects[token] = value
        return _rebuild.sent, (token,)

    def _need(self, key: str, used: dict[str, Any]) -> bool:
        """Adds globals to the definitions. Returns false if one of them had another value before."""
        known = self._needs.globals.setdefault(key, {})
        return all(known.setdefault(name, value) is value for name, value in used.items())

    def _globals(self, function: Any, basics: dict[str, Any], used: dict[str, Any]) -> object:
        self._needs.functions[id(function.__code__)] = function
        key = _namespace_key(function.__globals__)
        if not self._need(key, used):
            return basics
        used.clear()
        return _Call(_rebuild.namespace, key, basics)

    def _code(self, code: types.CodeType) -> Reduction:
        return self._shared(code)

    def _named_marker(self, name: str, marker: object) -> Any:
        return (
            (_scope.look_up, (name,)) if self._need(_scope.MAIN, {name: marker}) else NotImplemented
        )


def named_function(function: object, needs: Needs) -> bytes | None:
    """Returns what a `CallPickler` gives for a function at the top of the script, in less time."""
    name = _scope.name_in_script(function) if type(function) is types.FunctionType else None
    if not name or "." in name:
        return None
    needs.globals.setdefault(_scope.MAIN, {})[name] = function
    return _pickled_name(name)


@functools.lru_cache(maxsize=256)
def _pickled_name(name: str) -> bytes:
    return pickle.dumps(_Call(_scope.look_up, name), 5)


class ArgumentsPickler(CallPickler):
    """Pickles arguments. A generator for one call alone is the right way to draw numbers."""

    def _generator(self, generator: Any) -> Any:
        return _draws.watched(generator) if _draws.was_sent_before(generator) else NotImplemented


class DefinitionsPickler(ScatterPickler):
    """Pickles `Needs.objects` and `Needs.globals`, with the source lines of all code."""

    def __init__(self, large_bytes: float, needs: Needs) -> None:
        super().__init__(large_bytes, needs)
        self._lines: set[tuple[str, int]] = set()

    def _reference(self, value: Any) -> Reduction | None:
        return _class(value, _rebuild.define_class) if isinstance(value, type) else None

    def _globals(self, function: Any, basics: dict[str, Any], used: dict[str, Any]) -> object:
        self._needs.functions[id(function.__code__)] = function
        return _Call(_rebuild.namespace, _namespace_key(function.__globals__), basics)

    def _named_marker(self, name: str, marker: object) -> Any:
        return NotImplemented

    def _code(self, code: types.CodeType) -> Reduction:
        file = code.co_filename
        lines = {n: it for n, it in _lines(code, file).items() if (file, n) not in self._lines}
        self._lines.update((file, number) for number in lines)
        return _rebuild.code, (_code_arguments(code), lines)


@functools.lru_cache(maxsize=1024)
def _lines(code: types.CodeType, file: str) -> dict[int, str]:
    """Returns the source of code by the numbers of its lines, unless workers have that file."""
    if _modules.is_installed(file):
        return {}
    starts = (n for it in _modules.nested_code(code) for _, n in dis.findlinestarts(it) if n)
    numbers = range(code.co_firstlineno, max(starts, default=0) + 1)
    return {number: line for number in numbers if (line := linecache.getline(file, number))}
