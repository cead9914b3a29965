"""Keeps zarr from using a folder that a worker does not see.

zarr takes a missing file for a chunk of zeros, and makes the folders that it lacks when it writes.
"""

from __future__ import annotations

import copy
import os
import pickle
from typing import Any

from ._errors import ClusterError
from ._reducers import Reduction

# The stores of zarr 3 and 2, each with the attribute through which it reaches its files.
_WAYS = {
    "LocalStore": "root",
    "FsspecStore": "fs",
    "DirectoryStore": "path",
    "NestedDirectoryStore": "path",
    "FSStore": "map",
}


def is_store(kind: type) -> bool:
    return kind.__name__ in _WAYS and kind.__module__.startswith("zarr.")


def is_outside_process(array: Any) -> bool:
    """True for an array of zarr whose chunks are in a folder or behind a URL."""
    store = array.store if type(array).__module__.startswith("zarr.") else None
    return (is_store(type(store)) and not _has(store, "memory")) or type(
        store
    ).__name__ == "ObjectStore"


def _has(store: Any, protocol: str) -> bool:
    system = getattr(store, "fs", None)
    return system is not None and protocol in getattr(system, "sync_fs", system).protocol


def reduction(store: Any) -> Any:
    """Pickles a store so that it fails on a machine without its folder, if this machine has it."""
    folder = getattr(store, "root", None) or store.path
    if isinstance(folder, _Guard):
        folder = folder.way
    if _has(store, "memory"):
        folder = f"memory:/{folder}"
    elif (hasattr(store, "fs") and not _has(store, "file")) or not os.path.isdir(folder):
        return NotImplemented
    return _rebuilt, (pickle.dumps(store, 5), os.fspath(folder))


def _rebuilt(pickled: bytes, folder: str) -> Any:
    store = pickle.loads(pickled)
    if not os.path.isdir(folder):
        name = _WAYS[type(store).__name__]
        setattr(store, name, _Guard(getattr(store, name), folder))
    return store


class _Guard:
    """Fails only when it is used: a dataset that is loaded into memory still holds its store."""

    def __init__(self, way: Any, folder: str) -> None:
        self.way, self._folder = way, folder

    def _checked(self) -> Any:
        # A relative path may exist once the call has entered its working folder.
        if not os.path.isdir(self._folder):
            raise ClusterError(
                f"this worker does not see the zarr folder {self._folder}. Give an absolute path "
                "on a shared file system or a URL, or load the array in the script"
            )
        return self.way

    def __getattr__(self, name: str) -> Any:
        only_describes = name.startswith("__") or name in ("as_posix", "protocol", "sync_fs")
        return getattr(self.way if only_describes else self._checked(), name)

    def __fspath__(self) -> str:
        return str(self._checked())

    def __truediv__(self, key: str) -> Any:
        return self._checked() / key

    def __getitem__(self, key: str) -> Any:
        return self._checked()[key]

    def __setitem__(self, key: str, value: object) -> None:
        self._checked()[key] = value

    def __contains__(self, key: str) -> bool:
        return key in self._checked()

    def __reduce__(self) -> Reduction:
        return copy.copy, (self.way,)
