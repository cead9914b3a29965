"""Compares stored folders by their entries: uploads, and the local modules of a job."""

from __future__ import annotations

import ast
import functools
import posixpath
from collections.abc import Iterator
from typing import NamedTuple

from .._connection import Connection
from .._on_worker._parcels import Pointer
from .._records import Listed
from .._stored import read_whole


class Difference(NamedTuple):
    """The paths in which two trees differ."""

    changed: set[str]
    added: set[str]
    removed: set[str]


class Trees:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._listing = functools.cache(self._list)

    def _list(self, tree: Pointer, folder: str) -> dict[str, Listed]:
        try:
            return {entry.name: entry for entry in self._connection.files.look(tree, folder)[1]}
        except (OSError, ValueError):
            return {}

    def entry(self, tree: Pointer, path: str) -> Listed | None:
        folder, name = posixpath.split(path)
        return self._listing(tree, folder).get(name) if path else Listed("", "directory", 0, "")

    def contents(self, tree: Pointer, path: str) -> Iterator[tuple[str, str]]:
        """Yields an entry and all below it, each with a text that is equal for equal ones."""
        entry = self.entry(tree, path)
        if entry and entry.kind == "file":
            # The other bits follow the umask of a checkout.
            yield path, f"{entry.uuid} {entry.mode & 0o755:o}"
        else:
            # A link may lead to any other entry, and what is not found may lie behind one.
            yield path, "" if entry and entry.kind != "link" else tree[0]
        if entry and entry.kind == "directory":
            for name in self._listing(tree, path):
                yield from self.contents(tree, posixpath.join(path, name))

    def difference(self, old: Pointer | None, new: Pointer | None) -> Difference:
        before = dict(self.contents(old, "")) if old and old != new else {}
        now = dict(self.contents(new, "")) if new and old != new else {}
        changed = {path for path in before.keys() & now.keys() if before[path] != now[path]}
        return Difference(
            changed, added=now.keys() - before.keys(), removed=before.keys() - now.keys()
        )

    def has_equal_code(self, old: Pointer, new: Pointer, path: str) -> bool:
        """True for a module that differs only in comments and layout."""
        try:
            return path.endswith(".py") and self._parsed(old, path) == self._parsed(new, path)
        except (SyntaxError, ValueError):
            return False

    def _parsed(self, tree: Pointer, path: str) -> str:
        entry, _ = self._connection.files.look(tree, path)
        return ast.dump(ast.parse(read_whole(self._connection, (entry.uuid, entry.length, False))))
