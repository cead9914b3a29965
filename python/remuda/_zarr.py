"""Keeps zarr from reading a folder that a worker does not see.

zarr takes a missing file for a chunk of zeros, and makes the folders that it lacks when it writes.
"""

from __future__ import annotations

import copy
import os
import pickle
from typing import Any

from ._errors import ClusterError
from ._reducers import Reduction

# The stores of zarr 3 and 2, each with its attribute for the folder.
_ATTRIBUTES = {"LocalStore": "root", "DirectoryStore": "path", "NestedDirectoryStore": "path"}


def is_store(kind: type) -> bool:
    return kind.__name__ in _ATTRIBUTES and kind.__module__.startswith("zarr.")


def reduction(store: Any) -> Reduction | Any:
    """Pickles a store so that it fails on a machine without its folder, if this machine has it."""
    attribute = _ATTRIBUTES[type(store).__name__]
    folder = getattr(store, attribute, None)
    if isinstance(folder, _UnseenFolder) or not folder or not os.path.isdir(folder):
        return NotImplemented
    return _rebuilt, (pickle.dumps(store, 5), attribute)


def _rebuilt(pickled: bytes, attribute: str) -> Any:
    store = pickle.loads(pickled)
    if not os.path.isdir(folder := getattr(store, attribute)):
        setattr(store, attribute, _UnseenFolder(folder))
    return store


class _UnseenFolder:
    """Fails only when it is used: a dataset that is loaded into memory still holds its store."""

    def __init__(self, path: Any) -> None:
        self._path = path

    def _seen(self) -> Any:
        # A relative path may exist once the call has entered its working folder.
        if not os.path.isdir(self._path):
            raise ClusterError(
                f"this worker does not see the zarr folder {self._path}. Give an absolute path on "
                "a shared file system or a URL, or load the array in the script"
            )
        return self._path

    def __fspath__(self) -> str:
        return str(self._seen())

    def __truediv__(self, key: str) -> Any:
        return self._seen() / key

    def __getattr__(self, name: str) -> Any:
        is_harmless = name.startswith("_") or name == "as_posix"
        return getattr(self._path if is_harmless else self._seen(), name)

    def __reduce__(self) -> Reduction:
        return copy.copy, (self._path,)
