"""Rebuilds on a worker as much of a script as its calls need. See `_setup.py` for the script's side.

A job never sees the globals and classes of another job. Only an initializer's globals last.
"""

from __future__ import annotations

import os
import pickle
import sys
import types
from collections.abc import Sequence
from typing import Any, Callable, NamedTuple

from .. import _draws, _scope, _task
from .._packing import _accessors, _constant, _settings
from . import _differences, _notices, _parcels
from ._differences import Difference
from ._imports import imports
from ._parcels import Pointer, unpack

_KEPT_FUNCTIONS = 64


class Setup(NamedTuple):
    """The state of a script when it submitted. The bytes are parcels."""

    # Shared objects by their tokens, and globals by the keys of their namespaces.
    definitions: bytes
    # True if these have no state; see `_constant.py`.
    is_constant: bool
    # The definitions of the initializer, and the initializer with its arguments.
    initializer: tuple[bytes, bytes] | None
    modules: bytes
    settings: bytes
    # The environment variables, and the patterns of paths, that the code names and the script has.
    variables: list[str]
    paths: list[str]
    # True if the script seeds a global random generator, and its calls do not.
    is_seeded: bool
    accessors: list[bytes]
    # The variables that have changed since a `LocalCluster` began, and the codes in `REMUDA_SILENCE`.
    differences: Sequence[Difference] = ()
    waived: Sequence[str] = ()


def _define(scope: _scope.Scope, parcel: bytes) -> None:
    objects, namespaces = unpack(parcel)
    for token, value in objects.items():
        scope.objects.setdefault(token, value)
    for key, names in namespaces.items():
        scope.namespaces.setdefault(key, {}).update(names)


class _Initialized:
    """What an initializer has left. The jobs of this interpreter all have that initializer."""

    def __init__(self, parcels: tuple[bytes, bytes], scope: _scope.Scope) -> None:
        self.parcels, self.scope = parcels, scope
        self.paths: dict[Pointer, str] = {}
        with _parcels.noting(self.paths):
            _define(scope, parcels[0])
            function, arguments = unpack(parcels[1])
        _draws.loaded.clear()
        settings, folder = _settings.of_script(True), os.getcwd()
        awaited(function(*arguments))
        self.settings = _settings.changes(settings)
        # The folder that it has entered. One below the call's own is relative.
        self.folder = (os.getcwd() + os.sep).removeprefix(folder + os.sep)
        _task.keep_children()
        self.names = set(vars(scope.main))
        self._objects = dict(scope.objects)
        self._namespaces = {key: dict(it) for key, it in scope.namespaces.items()}

    def define(self, parcel: bytes) -> None:
        """Replaces the definitions of the last job by those of another."""
        for kept in (self.scope.objects, *self.scope.namespaces.values()):
            kept.clear()
        self.scope.objects.update(self._objects)
        self._put_back()
        _define(self.scope, parcel)
        self._put_back()

    def _put_back(self) -> None:
        for key, names in self._namespaces.items():
            self.scope.namespaces[key].update(names)


_initialized: _Initialized | None = None


class Script:
    """The globals and classes of one setup. Making it makes it the interpreter's `__main__`."""

    def __init__(self, setup: bytes) -> None:
        global _initialized
        self._setup = own = Setup(*pickle.loads(setup))
        self.settings, self._modules = unpack(own.settings), unpack(own.modules)
        self._paths: dict[Pointer, str] = {}
        self._functions: dict[bytes, Callable[..., Any]] = {}
        # With an initializer, the next script changes this one's scope.
        self.can_return = own.initializer is None
        base = _initialized
        if base and (base.parcels != own.initializer or not _parcels.are_there(base.paths)):
            base = _initialized = None
        self._scope = base.scope if base else _scope.Scope({})
        if not base:
            _draws.reseed_globals()
        with _parcels.noting(self._paths):
            self._enter()
            with _settings.kept():
                if own.initializer:
                    base = _initialized = base or _Initialized(own.initializer, self._scope)
                    base.define(own.definitions)
                else:
                    _define(self._scope, own.definitions)
                _accessors.register(own.accessors)
        if base:
            self.settings = _settings.changed(self.settings, base.settings)
            _settings.apply(self.settings)
        self.folder = base.folder if base else ""
        self.raises_warnings = _settings.raises_warnings(self.settings)
        self._paths.update(base.paths if base else {})
        # A value that the script has assigned in a module may have brought a class.
        has_state = base or any(isinstance(it, type) for it in self._scope.objects.values())
        self._loaded = self._values() if own.is_constant and not has_state else None
        self._begin_checks()

    def _values(self) -> list[object]:
        spaces = (self._scope.objects, *self._scope.namespaces.values())
        return [it for space in spaces for pair in space.items() for it in pair]

    def _begin_checks(self) -> None:
        self.watch = _draws.Watch(self._setup.is_seeded).take()
        _check_paths(self._setup.paths)

    def begin_again(self) -> bool:
        """Makes this the script of another job with the same setup, if no call has left a trace."""
        values = self._values()
        is_same = self._loaded is not None and _constant.are_same(values, self._loaded)
        if not is_same or self._paths or any(map(_constant.has_attributes, values)):
            return False
        self._functions.clear()
        _draws.reseed_globals()
        self._enter()
        self._begin_checks()
        return True

    def _enter(self) -> None:
        _scope.enter(self._scope)
        _settings.apply(self.settings)
        _differences.begin(self._setup.waived)
        for difference in self._setup.differences:
            _differences.note(difference)
        _settings.check_variables(self._setup.variables)
        imports.begin(self._modules, unpack, keeps_caches=not self.can_return)

    def take_up(self) -> bool:
        """Makes this the current script again. Returns false if it must be loaded anew."""
        if self._paths and not _parcels.are_there(self._paths):
            return False
        if _scope.current is not self._scope:
            self._enter()
            self.watch.forget_draws()
        return True

    def may_hold_state(self) -> bool:
        """False if neither its globals nor a local module can have a loaded model."""
        is_as_loaded = self._loaded is not None and _constant.are_same(self._values(), self._loaded)
        return not is_as_loaded or imports.has_local_modules()

    def variables(self) -> dict[str, Any]:
        """Returns the script's globals, except those that an initializer keeps."""
        kept = _initialized.names if _initialized and not self.can_return else ()
        return {name: it for name, it in vars(self._scope.main).items() if name not in kept}

    def function(self, parcel: bytes) -> tuple[Callable[..., Any], bool]:
        """Returns a function, and whether calls may share it."""
        if parcel in self._functions:
            return self._functions[parcel], True
        paths: dict[Pointer, str] = {}
        with _parcels.noting(paths):
            function = unpack(parcel)
        if isinstance(function, types.FunctionType):
            is_plain = function.__closure__ is None
        elif isinstance(function, types.BuiltinFunctionType):
            is_plain = isinstance(function.__self__, (types.ModuleType, type(None)))
        else:
            is_plain = isinstance(function, type)
        if is_plain and len(self._functions) < _KEPT_FUNCTIONS:
            self._functions[parcel] = function
            self._paths.update(paths)
            self.watch.take()
        return function, is_plain


def leave() -> None:
    """Drops this module's references to the last script."""
    _scope.enter(_scope.Scope({}))


def _check_paths(patterns: list[str]) -> None:
    if patterns:
        import glob

        if missing := [it for it in patterns if next(glob.iglob(it), None) is None]:
            _notices.note_once(
                "unseen_file",
                f"the code names {missing[0]!r}, which the script sees and calls do not. {FILES_HINT}",
            )


FILES_HINT = (
    "A call starts in an empty working folder on a worker. Pass client.upload(PATH) as an argument, "
    'give each call a copy of a folder with options(workdir="."), or use options(in_place=True) if '
    "the workers see your folder"
)

_loop: Any = None


def awaited(value: Any) -> Any:
    """Runs a coroutine to its end. All share one event loop, to which cached objects may be bound."""
    global _loop
    if not isinstance(value, types.CoroutineType):
        return value
    import asyncio

    if _loop is None or _loop.is_closed():
        _loop = asyncio.new_event_loop()
    if _loop.is_running():
        value.close()
        raise TypeError("once() cannot await its factory inside an async function: use a plain one")
    before = asyncio.all_tasks(_loop)
    try:
        return _loop.run_until_complete(value)
    finally:
        if left := asyncio.all_tasks(_loop) - before:
            for task in left:
                task.cancel()
            _loop.run_until_complete(asyncio.wait(left))


def pass_to_children(spawn: Any) -> None:
    """Gives the children that `multiprocessing` spawns this `__main__`. They cannot import it."""
    prepare = spawn.get_preparation_data
    if prepare.__module__ == __name__:
        return

    import tempfile

    def get_preparation_data(name: str) -> dict[str, Any]:
        data: dict[str, Any] = prepare(name)
        data.pop("init_main_from_path", None)
        data["init_main_from_name"] = "remuda._spawned"
        with tempfile.NamedTemporaryFile(delete=False) as file:
            file.write(_pickled_main())
        data["sys_argv"] = [*sys.argv, file.name]
        return data

    spawn.get_preparation_data = get_preparation_data


def _pickled_main() -> bytes:
    from .._packing._pickler import DefinitionsPickler, Needs

    pickler = DefinitionsPickler(float("inf"), Needs())
    names = {k: v for k, v in vars(sys.modules[_scope.MAIN]).items() if not k.startswith("__")}
    try:
        return pickler.dumps(names)[0]
    except Exception:
        # An initializer may have made locks and connections.
        for name in list(names):
            try:
                pickler.dumps(names[name])
            except Exception:
                del names[name]
        return pickler.dumps(names)[0]


def resident_bytes() -> int:
    with open("/proc/self/statm", "rb", buffering=0) as file:
        return int(file.read(100).split()[1]) * os.sysconf("SC_PAGESIZE")
