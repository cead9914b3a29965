"""Tells the user's own modules from installed ones, and finds their files without importing them."""

from __future__ import annotations

import contextlib
import functools
import importlib.machinery
import importlib.util
import os
import sys
import sysconfig
import types
from collections.abc import Iterator
from typing import Any

from .._scope import SCRIPT

# Every job carries these, so they are not local modules.
RUNTIME = ("remuda", "cloudpickle")

_STANDARD = tuple(sysconfig.get_path(it) + os.sep for it in ("stdlib", "platstdlib"))


def attributes(module: object) -> dict[str, Any]:
    """Returns the globals of a module without loading a lazy one."""
    try:
        found: dict[str, Any] = object.__getattribute__(module, "__dict__")
    except AttributeError:
        return {}
    return found


def is_site(name: str) -> bool:
    """True for the name of a folder that packages are installed into."""
    return name in ("site-packages", "dist-packages")


@functools.lru_cache(maxsize=1 << 14)
def is_installed(path: str) -> bool:
    return path.startswith(_STANDARD) or any(map(is_site, path.split(os.sep)))


@functools.cache
def _is_local_file(path: str) -> bool:
    return not is_installed(path) and os.path.isfile(path)


def is_carried(name: str) -> bool:
    """True for the script, and for the modules that every job carries."""
    return name.partition(".")[0] in (*RUNTIME, *SCRIPT)


def local_file(name: str) -> str | None:
    """Returns the file of an imported module that is neither installed nor the script."""
    path = attributes(sys.modules.get(name)).get("__file__")
    return path if isinstance(path, str) and _is_local_file(path) and not is_carried(name) else None


def local_modules() -> dict[str, str]:
    """Returns the file of each imported local module."""
    return {name: path for name in list(sys.modules) if (path := local_file(name))}


def is_own(module: str | None) -> bool:
    """True for the script, a notebook, or a local module."""
    return module in SCRIPT or module not in sys.modules or bool(local_file(module))


def is_users(module: str) -> bool:
    """True for the script, and for a local module that is not a library."""
    file = local_file(module)
    return module in SCRIPT or (file is not None and not is_library(module, file))


def root_of(name: str, file: str) -> str:
    """Returns the folder of `sys.path` that a module's file is in."""
    depth = name.count(".") + os.path.basename(file).startswith("__init__.")
    return os.path.normpath(os.path.join(os.path.dirname(file), *[os.pardir] * depth))


def is_library(name: str, file: str) -> bool:
    """True for a module that pip has installed outside `site-packages`, as with `--target`."""
    folders = distributions(root_of(name, file)).get(name.partition(".")[0], [])
    return any(folder.endswith(".dist-info") for folder in folders)


def distributions(root: str) -> dict[str, list[str]]:
    """Returns the folders of metadata for each top-level module that is installed in `root`.

    A namespace package, such as `google`, has several.
    """
    try:
        return _distributions(root, os.stat(root).st_mtime_ns)
    except OSError:
        return {}


@functools.lru_cache(maxsize=64)
def _distributions(root: str, version: int) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for folder in sorted(it for it in os.listdir(root) if it.endswith((".dist-info", ".egg-info"))):
        for listing in ("top_level.txt", "RECORD"):
            with (
                contextlib.suppress(OSError),
                open(os.path.join(root, folder, listing), "rb") as file,
            ):
                tops = {line.split(b"/")[0].split(b".")[0].strip() for line in file}
                for top in tops:
                    found.setdefault(os.fsdecode(top), []).append(folder)
                break
    return found


def locate(name: str) -> tuple[str | None, list[str]]:
    """Returns the file of a module, and the folders of a package. Both are empty if there is none."""
    if name in sys.modules:
        own = attributes(sys.modules[name])
        file, folders = own.get("__file__"), own.get("__path__")
    else:
        parent, _, last = name.rpartition(".")
        try:
            spec = (
                importlib.machinery.PathFinder.find_spec(last, locate(parent)[1])
                if parent
                else importlib.util.find_spec(name)
            )
        except (ImportError, ValueError):
            spec = None
        file = spec.origin if spec and spec.has_location else None
        # The list of a namespace package would search again, under the short name.
        folders = spec and spec.submodule_search_locations
        folders = getattr(folders, "_path", folders)
    try:
        return file if isinstance(file, str) else None, [str(it) for it in folders or ()]
    except (TypeError, KeyError):
        # Some packages put objects of their own into `sys.modules`.
        return None, []


def absolute(name: str | None, level: int, package: str | None) -> str:
    """Resolves the name in an import statement. Returns "" if it leads nowhere."""
    try:
        return importlib.util.resolve_name("." * level + (name or ""), package)
    except (ImportError, ValueError):
        return ""


def nested_code(code: types.CodeType) -> Iterator[types.CodeType]:
    """Yields a code object, and those of the functions and classes in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from nested_code(constant)
