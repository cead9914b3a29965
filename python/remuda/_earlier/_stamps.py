"""Tells if a file that a map names has changed: a local one, or one at `remuda://`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

from .. import _reads
from .._connection import Connection
from .._reads import STORED
from . import _essence

# The most files to look at in the folders that one item, or the function, names.
_FOLDER_FILES = 20_000


class Stamps:
    def __init__(self, connection: Connection) -> None:
        self._files = connection.files
        # The local files that have got a stamp.
        self.local_files: set[str] = set()
        # For each stored folder, the UUID of each file, and an empty text for each other entry.
        self._listed: dict[str, dict[str, str]] = {}

    def of(self, path: str) -> str | None:
        """Returns None if the path names no file."""
        if not path.startswith(STORED):
            if stamp := _essence.stamp(path):
                self.local_files.add(path)
            return stamp
        folder, _, name = path[len(STORED) :].rpartition("/")
        return self._entries(folder).get(name) or None

    def exact(self, paths: Iterable[str]) -> dict[str, str]:
        """Returns stamps that also tell apart two files of equal size and time, by their full paths."""
        found = {}
        for path in paths:
            if (stamp := self.of(path)) and path.startswith(STORED):
                found[path] = stamp
            elif stamp:
                with contextlib.suppress(OSError):
                    found[os.path.abspath(path)] = f"{stamp} {os.stat(path).st_ino}"
        return found

    def at(self, path: str) -> dict[str, str]:
        """Returns the exact stamps of a file, or of those in a folder."""
        return self.exact([path]) or self.exact(self.listings([path], [os.getcwd()]).get(path, ()))

    def state(self, kind: str, path: str) -> str:
        """Returns the state of a stored path, as `fsspec.py` records it for a read."""
        inside = path[len(STORED) :]
        if kind == _reads.LISTING:
            return _reads.of_names(self._entries(inside))
        folder, _, name = inside.rpartition("/")
        return self._entries(folder).get(name, _reads.ABSENT) if inside else ""

    def listings(self, paths: list[str], own: list[str]) -> dict[str, list[str]]:
        """Lists the files in the folders among `paths`, but not in one that has a path of `own` inside."""
        found = _essence.listings(paths, own, _FOLDER_FILES)
        for path in paths:
            if path.startswith(STORED) and not self.of(path):
                inside = [path[len(STORED) :].strip("/")]
                for folder in inside:
                    if folder and len(inside) < _FOLDER_FILES and not self.of(STORED + folder):
                        inside += [os.path.join(folder, it) for it in self._entries(folder)]
                found[path] = [STORED + it for it in inside[1:]]
        return found

    def _entries(self, folder: str) -> dict[str, str]:
        if folder not in self._listed:
            name, _, inside = folder.partition("/")
            try:
                if name:
                    listed = self._files.look(self._files.name(name)[0], inside)[1]
                    entries = {it[0]: it[3] if it[1] == "file" else "" for it in listed}
                else:
                    entries = {key: "" if it[2] else it[0] for key, it in self._files.names()}
            except (FileNotFoundError, ValueError):
                entries = {}
            self._listed[folder] = entries
        return self._listed[folder]
