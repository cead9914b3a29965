"""Finds and stores the code that travels with a job: this package, local modules, packages."""

from __future__ import annotations

import importlib.util
import os
import sys
import sysconfig
import time
from collections.abc import Iterable, Iterator
from typing import Any

from . import _packages, _task
from ._connection import Connection
from ._options import Options
from ._stored import Stored, cached

# Every job carries these, so they are not local modules.
_RUNTIME = ("remuda", "cloudpickle")

# A loop of `submit` looks at the files of local modules this often, in seconds.
_RESCAN = 1.0

_STANDARD = tuple(sysconfig.get_path(it) + os.sep for it in ("stdlib", "platstdlib"))

# By the file of a module.
_is_local: dict[str, bool] = {}


def attributes(module: object) -> dict[str, Any]:
    """Returns the globals of a module without loading a lazy one."""
    try:
        found: dict[str, Any] = object.__getattribute__(module, "__dict__")
    except AttributeError:
        return {}
    return found


def _is_local_file(path: str) -> bool:
    if path not in _is_local:
        is_installed = path.startswith(_STANDARD) or any(map(_packages.is_site, path.split(os.sep)))
        _is_local[path] = not is_installed and os.path.isfile(path)
    return _is_local[path]


def local_file(name: str) -> str | None:
    """Returns the file of an imported module that is neither installed nor the script."""
    path = attributes(sys.modules.get(name)).get("__file__")
    if not isinstance(path, str) or not _is_local_file(path):
        return None
    is_own = name.partition(".")[0] in (*_RUNTIME, "__main__", "__mp_main__")
    return None if is_own else path


def _walk(folder: str, inside: str, above: frozenset[str]) -> Iterator[tuple[str, str]]:
    """Yields the files of a package. Follows links, except those that lead in a circle."""
    real = os.path.realpath(folder)
    if real in above or os.path.exists(os.path.join(folder, "pyvenv.cfg")):
        return
    for entry in os.scandir(folder):
        if entry.name.startswith(".") or entry.name == "__pycache__":
            continue
        if entry.is_dir():
            yield from _walk(entry.path, f"{inside}/{entry.name}", above | {real})
        elif entry.is_file():
            yield f"{inside}/{entry.name}", entry.path


def files_of(modules: dict[str, str]) -> dict[str, str]:
    """Maps paths in a tree to local files. A module brings its whole package."""
    files: dict[str, str] = {}
    packages: list[str] = []
    for name, path in sorted(modules.items()):
        if any(name.startswith(package) for package in packages):
            continue
        inside, base = name.replace(".", "/"), os.path.basename(path)
        if os.path.isdir(path) or base.startswith("__init__."):
            packages.append(f"{name}.")
            folder = path if os.path.isdir(path) else os.path.dirname(path)
            files.update(_walk(folder, inside, frozenset()))
        else:
            files[inside + (base[base.index(".") :] if base.endswith(".so") else ".py")] = path
    return files


def find(names: Iterable[str]) -> dict[str, str]:
    """Returns the file or folder of the top-level module of each name, without importing it."""
    found = {}
    for name in {name.partition(".")[0] for name in names}:
        spec = importlib.util.find_spec(name)
        folders = list(spec.submodule_search_locations or ()) if spec else []
        path = folders[0] if folders else spec and spec.has_location and spec.origin
        if not path:
            raise ModuleNotFoundError(
                f"modules=[{name!r}]: this Python has no file for it", name=name
            )
        found[name] = path
    return found


def _tree(connection: Connection, files: dict[str, str]) -> Stored:
    states = ((name, path, os.stat(path)) for name, path in files.items())
    key = frozenset((name, path, it.st_mtime_ns, it.st_size) for name, path, it in states)
    pairs = list(files.items())
    return cached(connection, key, lambda: Stored.by(connection, lambda to: to.put_files(pairs)))


class Code:
    """The trees of one connection's jobs with the same modules and packages."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._trees: tuple[Stored, ...] = ()
        self._modules: dict[str, str] = {}
        self._state: object = None
        self._scanned = 0.0

    def _module_state(self) -> object:
        # A reloaded module has a new spec.
        specs = (attributes(sys.modules.get(name)).get("__spec__") for name in self._modules)
        return len(sys.modules), tuple(map(id, specs))

    def trees(self, connection: Connection, rescan: bool) -> tuple[Stored, ...]:
        is_recent = time.monotonic() - self._scanned < _RESCAN
        if rescan or not is_recent or self._state != self._module_state():
            paths = ((name, local_file(name)) for name in list(sys.modules))
            modules = {name: path for name, path in paths if path}
            local = files_of({**modules, **find(self._options.modules)})
            runtime = cached(
                connection, "runtime", lambda: _tree(connection, files_of(find(_RUNTIME)))
            )
            own = [_tree(connection, local)] if local else []
            self._trees = (runtime, *own, *_packages.trees(connection, self._options.packages))
            self._modules = modules
            self._state, self._scanned = self._module_state(), time.monotonic()
        return self._trees


def trees(connection: Connection, options: Options, *, rescan: bool) -> tuple[Stored, ...]:
    """Returns the trees that a job's interpreters search for modules, in that order."""
    if _task.header:
        # The calls of a call get its own code.
        pointers = tuple(_task.header["code"])
        address = connection.address
        return cached(
            connection, pointers, lambda: tuple(Stored(address, it, None) for it in pointers)
        )
    code = cached(connection, ("code", options.modules, options.packages), lambda: Code(options))
    return code.trees(connection, rescan)
