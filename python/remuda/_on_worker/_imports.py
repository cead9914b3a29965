"""Gives the local modules on a worker the state that they have in the script.

A module stays imported, and keeps what calls cache in it. Only the globals that differ between the
script and a fresh import are replaced, for the time of one job. See `_local_state.py` for the
script's side.
"""

from __future__ import annotations

import contextlib
import importlib.machinery
import os
import sys
import types
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Callable, NamedTuple

from .. import _draws
from .._packing import _modules, _settings
from . import _differences, _notices
from ._differences import Difference

if TYPE_CHECKING:
    from .._earlier._digest import Digester

_ABSENT = object()


class ModuleState(NamedTuple):
    """A module in the script. The keys are those of `entries`."""

    digests: dict[str, str]
    # Parcels of the values that the script has assigned.
    values: dict[str, bytes]
    removed: list[str]
    # Warnings for the case that a worker imports the module.
    remarks: list[str]
    # The environment variables that the module reads and the script has.
    variables: list[str]
    # The functions and classes that were edited after the import.
    differences: Sequence[Difference] = ()


def entries(module: types.ModuleType) -> dict[str, Any]:
    """Returns the globals of a module, and the attributes of its classes as "Class.name"."""
    found = {}
    for name, value in list(_modules.attributes(module).items()):
        if name.startswith(("__", "@")) or issubclass(type(value), types.ModuleType):
            continue
        found[name] = value
        if issubclass(type(value), type) and value.__module__ == module.__name__:
            members = ((key, it) for key, it in vars(value).items() if not key[0] == key[-1] == "_")
            found.update({f"{name}.{key}": it for key, it in members})
    return found


def digest_of(value: Any, digester: Digester | None = None) -> str:
    from .._earlier._digest import Digester

    if type(value) is types.FunctionType:
        value = (value, value.__code__.co_name, value.__defaults__, value.__kwdefaults__)
    try:
        return (digester or Digester()).digest(value)
    except Exception:
        # An object's own methods may raise anything.
        return ""


class _Loader(importlib.machinery.SourceFileLoader):
    def exec_module(self, module: types.ModuleType) -> None:
        with imports.importing(module):
            super().exec_module(module)


class Imports:
    """The finder in `sys.meta_path` that sees local modules being imported."""

    def __init__(self) -> None:
        self._states: dict[str, ModuleState] = {}
        self._unpack: Callable[[bytes], Any] = bytes
        # What to do after the import of an installed module.
        self._hooks: dict[str, Callable[[types.ModuleType], None]] = {}
        # The digests of each module right after its import.
        self._fresh: dict[str, dict[str, str]] = {}
        self._new: list[types.ModuleType] = []
        self._depth = 0
        self._adjusted: set[str] = set()
        # The owner and the name of each replaced value, and the value that it does not have now.
        self._replaced: list[tuple[Any, str, Any]] = []
        self._code_folders: tuple[str, ...] = ()

    def install(self, code_folders: list[str]) -> None:
        if not self._code_folders:
            self._code_folders = tuple(it + os.sep for it in code_folders)
            sys.meta_path.insert(sys.meta_path.index(importlib.machinery.PathFinder), self)

    def has_local_modules(self) -> bool:
        return bool(self._fresh)

    def local_modules(self) -> Iterator[object]:
        return map(sys.modules.get, self._fresh)

    def after(self, name: str, hook: Callable[[types.ModuleType], None]) -> None:
        """Calls `hook` with a module once it is imported."""
        self._hooks[name] = hook
        if name in sys.modules:
            hook(sys.modules[name])

    def find_spec(self, name: str, path: Any, target: Any = None) -> Any:
        spec = importlib.machinery.PathFinder.find_spec(name, path, target)
        if spec and spec.origin and type(spec.loader) is importlib.machinery.SourceFileLoader:
            is_local = spec.origin.startswith(self._code_folders) and not _modules.is_carried(name)
            if (is_local and not _modules.is_library(name, spec.origin)) or name in self._hooks:
                spec.loader = _Loader(name, spec.origin)
        return spec

    @contextlib.contextmanager
    def importing(self, module: types.ModuleType) -> Iterator[None]:
        """Lets a module see the others as their files define them, as it did in the script."""
        if module.__name__ in self._hooks:
            yield
            self._hooks[module.__name__](module)
            return
        if self._depth == 0:
            self._swap()
        self._depth += 1
        try:
            with _settings.kept():
                yield
            self._new.append(module)
        finally:
            self._depth -= 1
            if self._depth == 0:
                new, self._new = self._new, []
                for it in new:
                    self._fresh[it.__name__] = {k: digest_of(v) for k, v in entries(it).items()}
                self._swap()
                self._adjust_all()

    def begin(
        self, states: dict[str, ModuleState], unpack: Callable[[bytes], Any], keeps_caches: bool
    ) -> None:
        """Takes back the last script's changes, and makes those of this one."""
        self._swap()
        if not keeps_caches and self._assigned(states) != self._assigned(self._states):
            self._empty_caches()
        self._replaced, self._adjusted = [], set()
        self._states, self._unpack = states, unpack
        self._adjust_all()

    def _assigned(self, states: dict[str, ModuleState]) -> set[tuple[str, str, str]]:
        return {
            (name, key, state.digests[key])
            for name, state in states.items()
            for key in state.values
            if name in self._fresh and state.digests[key] != self._fresh[name].get(key)
        }

    def _empty_caches(self) -> None:
        """Their content may come from the values that another job has assigned."""
        for name, fresh in self._fresh.items():
            own = _modules.attributes(sys.modules.get(name))
            for key, value in list(own.items()):
                if hasattr(type(value), "cache_clear"):
                    value.cache_clear()
                elif fresh.get(key) == digest_of(None):
                    own[key] = None
                elif type(value) is dict and fresh.get(key) == digest_of({}):
                    value.clear()

    def _swap(self) -> None:
        self._replaced = [
            (it, name, _exchange(it, name, other)) for it, name, other in self._replaced
        ]

    def _adjust_all(self) -> None:
        for name in list(self._fresh):
            if name in self._states and name in sys.modules and name not in self._adjusted:
                self._adjusted.add(name)
                self._adjust(sys.modules[name], self._states[name], self._fresh[name])

    def _adjust(self, module: types.ModuleType, state: ModuleState, fresh: dict[str, str]) -> None:
        now, different = entries(module), []
        for key in fresh.keys() & state.removed:
            self._replace(module, key, _ABSENT)
        for key, digest in state.digests.items():
            if digest == fresh.get(key):
                continue
            try:
                self._replace(module, key, self._unpack(state.values[key]))
            except Exception:
                if key not in now or digest != digest_of(now[key]):
                    different.append(key)
        for key, value in entries(module).items():
            if key in state.digests and _draws.is_generator(type(value)):
                _draws.loaded.append(value)
        for key in different:
            text = (
                f"calls see another value of {module.__name__}.{key} than the script has, because "
                "workers import that module from its file. Pass the value as an argument, or set it "
                "in an initializer"
            )
            _differences.note(Difference(key.rpartition(".")[2], text))
        for difference in state.differences:
            _differences.note(difference)
        for remark in state.remarks:
            _notices.note_once("other_value", remark)
        _settings.check_variables(state.variables)

    def _replace(self, module: types.ModuleType, key: str, value: object) -> None:
        kind, _, name = key.rpartition(".")
        owner = getattr(module, kind) if kind else module
        before = _exchange(owner, name, value)
        self._replaced.append((owner, name, before))


def _exchange(owner: Any, name: str, value: object) -> object:
    before = vars(owner).get(name, _ABSENT)
    if value is not _ABSENT:
        setattr(owner, name, value)
    elif before is not _ABSENT:
        delattr(owner, name)
    return before


imports = Imports()
