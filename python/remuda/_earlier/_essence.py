"""Separates what an object means from what is new in each process: addresses and random names."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import sys
from typing import Any, Callable

from .._packing import _modules

_RANDOM_NAME = re.compile(r"[\w.<>-]{0,80}[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

_BUSY_FOLDERS = ("/tmp/", "/var/tmp/", "/dev/", "/dev/shm/", "/proc/", "/proc/self/", "/sys/")

# Lower addresses are equal in each run, or cannot be told from numbers.
_LOWEST_ADDRESS = 1 << 40


def stamp(path: Any) -> str | None:
    """Returns the size and the time of a file, or None if the value names none."""
    with contextlib.suppress(OSError, ValueError, TypeError):
        if stat.S_ISREG((state := os.stat(os.fspath(path))).st_mode):
            return f"{state.st_size} {state.st_mtime_ns}"
    return None


def listings(paths: list[str], own: list[str], most: int) -> dict[str, list[str]]:
    """Lists the data in the folders among `paths`, but not in one that has a path of `own` inside."""
    found: dict[str, list[str]] = {}
    for folder in filter(os.path.isdir, paths):
        inside = os.path.join(os.path.abspath(folder), "")
        if any(os.path.join(it, "").startswith(inside) for it in own) or inside in _BUSY_FOLDERS:
            continue
        files = found[folder] = []
        for parent, folders, names in os.walk(folder):
            folders[:] = sorted(filter(_is_data, folders))
            files += [os.path.join(parent, it) for it in sorted(filter(_is_data, names))[:most]]
            if (most := most - len(names) - 1) <= 0:
                return found
    return found


def _is_data(name: str) -> bool:
    return not name.startswith((".", "__pycache__")) and not name.endswith(".log")


def _of_numba(function: Any) -> object:
    states = function._reduce_states()
    # Unless it is frozen, it gains a signature with each new type of argument.
    passing = ("uuid",) if states.get("frozen", True) else ("uuid", "siglist")
    return {name: it for name, it in states.items() if name not in passing}


def _of_storage(storage: Any) -> object:
    import torch

    return torch.empty(0, dtype=torch.uint8).set_(storage.cpu()).numpy()


def _of_open_file(manager: Any) -> object:
    return manager._opener, manager._args, manager._kwargs, [stamp(it) for it in manager._args]


def _of_search(search: Any) -> object:
    scores = {
        name: it
        for name, it in search.cv_results_.items()
        if not name.endswith(("fit_time", "score_time"))
    }
    return {**vars(search), "refit_time_": None, "cv_results_": scores}


def _of_config(config: Any) -> object:
    # Hydra leaves the time of the run there. Other configs keep the digests of earlier releases.
    if not config._get_root()._metadata.resolver_cache:
        return NotImplemented
    return sys.modules["omegaconf"].OmegaConf.to_container(config, resolve=True)


# By the package and the name of a class. The pickles of these differ from process to process.
_RULES: dict[tuple[str, str], Callable[[Any], object]] = {
    ("dask", "DelayedLeaf"): lambda it: (it._obj, it._nout),
    ("dask", "SerializableLock"): lambda _: None,
    ("numba", "ReduceMixin"): _of_numba,
    ("numba", "Type"): str,
    ("omegaconf", "BaseContainer"): _of_config,
    ("scipy", "cKDTree"): lambda it: (it.data, it.indices, it.leafsize, it.boxsize),
    ("sklearn", "BaseSearchCV"): _of_search,
    ("statsmodels", "GLM"): lambda it: {**vars(it), "_tmp_like_exog": None},
    ("torch", "TypedStorage"): vars,
    ("torch", "UntypedStorage"): _of_storage,
    ("xarray", "CachingFileManager"): _of_open_file,
    ("xarray", "SerializableLock"): lambda _: None,
}
_PACKAGES = {package for package, _ in _RULES}


def _package(kind: type) -> str:
    return str(kind.__module__).partition(".")[0]


def of(value: object) -> Any:
    """Returns all that counts of a library's object, or NotImplemented if its pickle says that."""
    # A subclass of the user's may have more state.
    if _package(kind := type(value)) in _PACKAGES:
        for rule in filter(None, (_RULES.get((_package(it), it.__name__)) for it in kind.__mro__)):
            # Another version of the library may lack an attribute.
            with contextlib.suppress(Exception):
                return rule(value)
    return NotImplemented


def is_of_library(kind: type) -> bool:
    """True for a class of an installed package, but not of Python itself."""
    file = _modules.attributes(sys.modules.get(_package(kind))).get("__file__")
    return isinstance(file, str) and "-packages/" in file


def without_addresses(value: object, state: Any) -> Any:
    """Leaves out the attributes that hold the address of the object, or of another attribute."""
    if type(state) is not dict or not any(map(_is_large, state.values())):
        return state
    addresses = {id(value), *map(id, state.values())}
    return {name: it for name, it in state.items() if not (_is_large(it) and it in addresses)}


def _is_large(value: Any) -> bool:
    return type(value) is int and value >= _LOWEST_ADDRESS


def looks_new(value: object, arguments: Any, state: Any) -> bool:
    """True if the parts of a pickle have the object's address, or a random name of a library's."""
    parts = [
        *arguments,
        *(state.values() if type(state) is dict else state if type(state) is tuple else [state]),
    ]
    is_named = any(type(it) is str and _RANDOM_NAME.fullmatch(it) for it in parts)
    return any(_is_large(it) and it == id(value) for it in parts) or (
        is_named and is_of_library(type(value))
    )
