"""The functions that pickles call. See `_pickler.py` for the other half.

Stored results name these functions, so their names and arguments never change.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import linecache
import pickle
import sys
import types
import weakref
from collections.abc import Iterator
from typing import Any, Callable, Optional

from . import _scope
from ._errors import warn
from ._packing import _modules

# A class's token, its name in the script, its qualified name, whether the script sent it, and the
# result of `fields_of`.
ClassKey = tuple[str, Optional[str], str, bool, tuple[str, ...]]

# The classes that were made, and do not have their attributes yet.
_empty: weakref.WeakSet[type] = weakref.WeakSet()

# The classes that came with results, because this process had no class of its own for them.
copies: weakref.WeakSet[type] = weakref.WeakSet()


def sent(token: str) -> Any:
    """Returns an object of the job's definitions."""
    return _scope.current.objects[token]


def namespace(key: str, basics: dict[str, Any]) -> dict[str, Any]:
    """Returns the globals that the functions of one module share."""
    found = _scope.current.namespaces.setdefault(key, {})
    found.update(basics)
    return found


def fields_of(kind: type) -> tuple[str, ...]:
    """Returns the fields of a class whose instances are pickled by position."""
    if issubclass(kind, tuple):
        return tuple(getattr(kind, "_fields", ()))
    return tuple(getattr(kind, "__dataclass_fields__", ())) if "__slots__" in vars(kind) else ()


def _own_class(key: ClassKey) -> type | None:
    """Returns this process's class for one in a result."""
    token, name, qualified_name, was_sent, fields = key
    found = _scope.look_up(name)
    if isinstance(found, type) and fields_of(found) == fields:
        return found
    known: type | None = _scope.current.objects.get(token)
    if known is not None or not was_sent:
        return known
    candidates = [found] if isinstance(found, type) else []
    if name is None:
        # A function of the script made the class, in an earlier run.
        candidates = [it for it in _scope.namesakes(token, qualified_name) if it not in copies]
        if len(alike := [it for it in candidates if fields_of(it) == fields]) == 1:
            _scope.current.objects[token] = alike[0]
            return alike[0]
    if candidates:
        warn(
            "older_class",
            f"a result has a class {qualified_name} from an earlier run. The script has "
            f"{'changed its fields' if len(candidates) == 1 else 'several with that name'}, "
            "so the result is not an instance of the script's class",
        )
    return None


@contextlib.contextmanager
def _without_own_hooks(metaclass: type, bases: tuple[Any, ...]) -> Iterator[None]:
    """Hides the user's code that runs when a class is made. It has run in the script already."""
    parents = [it for base in types.resolve_bases(bases) for it in base.__mro__]
    hooks = [(it, "__init_subclass__") for it in parents]
    hooks += [
        (it, name) for it in metaclass.__mro__ for name in ("__new__", "__init__", "__prepare__")
    ]
    hidden = {
        (owner, name): vars(owner)[name]
        for owner, name in hooks
        if name in vars(owner) and (owner in _scope.origins or _modules.is_users(owner.__module__))
    }
    for owner, name in hidden:
        type.__delattr__(owner, name)
    try:
        yield
    finally:
        for (owner, name), hook in hidden.items():
            type.__setattr__(owner, name, hook)


def makes_enum(make: Callable[..., type]) -> bool:
    """Tells cloudpickle's two makers of classes apart. They take different arguments."""
    return make.__name__ == "_make_skeleton_enum"


def _new_class(key: ClassKey, make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
    if makes_enum(make):
        kind = make(*arguments)
    else:
        metaclass, _, bases, *_ = arguments
        with _without_own_hooks(metaclass, bases):
            kind = make(*arguments)
    _scope.current.objects[key[0]] = kind
    _scope.origins[kind] = key[:2]
    _empty.add(kind)
    return kind


def define_class(key: ClassKey, make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
    """Returns a class of the job's definitions."""
    kind: type = _scope.current.objects.get(key[0]) or _new_class(key, make, arguments)
    if key[1] and "." not in key[1]:
        vars(_scope.current.main).setdefault(key[1], kind)
    return kind


def copy_class(key: ClassKey, make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
    """Returns this process's class for the key, or a new one."""
    kind = _own_class(key)
    if kind is None:
        kind = _new_class(key, make, arguments)
        copies.add(kind)
    return kind


def fill_class(kind: Any, state: tuple[Callable[[type, Any], None], Any, dict[str, Any]]) -> None:
    """Gives a new class its attributes, and those of its enum members. Leaves any other class."""
    if kind in _empty:
        _empty.discard(kind)
        fill, attributes, members = state
        fill(kind, attributes)
        for name, own in members.items():
            vars(kind[name]).update(own)


def find_class(key: ClassKey, copy: bytes | str) -> Any:
    """Returns this process's class for the key. `copy` is its pickle, or why there is none."""
    found = _own_class(key)
    return _load_copy(key[2], copy) if found is None else found


def find_global(name: str, copy: bytes | str) -> Any:
    """Returns a function of the script. `copy` is as for `find_class`."""
    found = _scope.look_up(name)
    return _load_copy(name, copy) if found is None else found


def find_marker(name: str) -> object:
    """Returns the script's plain `object()` with this name, or this process's stand-in for it."""
    found = _scope.look_up(name)
    return found if type(found) is object else _scope.current.markers.setdefault(name, object())


def _load_copy(name: str, copy: bytes | str) -> Any:
    if isinstance(copy, str):
        raise pickle.UnpicklingError(f"define {name} in this script: it cannot be pickled ({copy})")
    return pickle.loads(copy)


def code(arguments: tuple[Any, ...], lines: dict[int, str]) -> types.CodeType:
    """Makes a code object, and lets tracebacks show its lines."""
    made = types.CodeType(*arguments)
    if lines:
        entry = linecache.cache.get(made.co_filename, ())
        known = list(entry[2]) if len(entry) == 4 else []
        known += ["\n"] * (max(lines) - len(known))
        for number, line in lines.items():
            known[number - 1] = line
        # Without a time, `linecache` never replaces the entry by this machine's file.
        linecache.cache[made.co_filename] = (0, None, known, made.co_filename)
    return made


def cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def fill_dispatcher(dispatcher: Any, state: tuple[dict[type, Any], dict[str, Any]]) -> None:
    """Registers the functions of a `singledispatch` function or method."""
    for kind, function in state[0].items():
        dispatcher.register(kind, function)
    vars(dispatcher).update(state[1])


def exception(base: type[BaseException], kind: type[BaseException], *arguments: Any) -> Any:
    """Makes an exception without its constructor, which may take anything."""
    return base.__new__(kind, *arguments)


def fill_exception(error: BaseException, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    for name, value in state[0].items():
        if name == "args":
            # A class may hide them behind a property without a setter.
            vars(BaseException)[name].__set__(error, value)
        else:
            object.__setattr__(error, name, value)
    vars(error).update(state[1])


class StandIn:
    """Replaces an attribute of an exception that cannot be pickled, and prints as it did."""

    def __init__(self, text: str, representation: str) -> None:
        self._text, self._representation = text, representation

    def __str__(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return self._representation


# Set while a result is loaded whose files are at hand. It takes the arguments of `returned_path`.
path_opener: contextvars.ContextVar[Any] = contextvars.ContextVar("path_opener", default=None)


def returned_path(text: str, stored: tuple[str, int, bool] | None, name: str) -> Any:
    """A path inside a stored input of the call, or else inside its outputs."""
    import pathlib

    opener = path_opener.get()
    return opener(text, stored, name) if opener else pathlib.Path(text)


def global_generator(module: str) -> Any:
    """Returns the generator behind the functions of `random` or `numpy.random`."""
    __import__(module)
    return sys.modules[module].random.__self__
