"""Compares the packages that a map sends with those that an earlier job has sent.

The text of `packages` says little, because a file of requirements changes under its name. Each job
keeps its installed packages as trees, so this also works for the jobs of earlier releases.
"""

from __future__ import annotations

import dataclasses
import functools
import pickle
import re

from .._connection import Connection
from .._on_worker._parcels import Pointer
from .._packing import _modules
from .._packing._code import Code
from .._stored import read_whole

# The lines of a RECORD that differ between two installations of one wheel: commands, which name
# their Python, the installer's own notes, and bytecode.
_INCIDENTAL = re.compile(rb"\.\./|bin/|[^/]*\.dist-info/|.*\.pyc,")


@dataclasses.dataclass(frozen=True)
class _Installed:
    """The folder with a package's metadata. Its name has the version."""

    tree: Pointer
    folder: str


class SentPackages:
    """The packages of a map that is about to be submitted."""

    def __init__(self, connection: Connection, code: Code) -> None:
        self._connection = connection
        self._trees = [tree.pointer for tree in code.trees[len(code.trees) - code.package_trees :]]
        self._files = functools.cache(self._read_files)

    def changes_since(self, job: str) -> list[str]:
        """Returns the packages that differ, in words for a message."""
        earlier_trees = self._trees_of(job) if self._trees else []
        # If only one side has packages, the option itself has changed, which the record shows.
        if not earlier_trees or earlier_trees == self._trees:
            return []
        now = self._installed(self._trees)
        before = self._installed(earlier_trees)
        return [
            f"the package {name}"
            for name in sorted(now.keys() | before.keys())
            if name not in now or name not in before or not self._are_equal(now[name], before[name])
        ]

    def _trees_of(self, job: str) -> list[Pointer]:
        program, _ = self._connection.jobs.describe(job)
        header = pickle.loads(program) if program else {}
        count = header.get("package_trees")
        return list(header["code"][-count:]) if count else []

    def _installed(self, trees: list[Pointer]) -> dict[str, _Installed]:
        found: dict[str, _Installed] = {}
        for tree in trees:
            _, entries = self._connection.files.look(tree, "")
            for entry in entries:
                name = entry.name.partition("-")[0].lower()
                # An upgrade of Remuda must not cost the stored results.
                if (
                    entry.name.endswith((".dist-info", ".egg-info"))
                    and name not in _modules.RUNTIME
                ):
                    # As for an import, the first folder wins.
                    found.setdefault(name, _Installed(tree, entry.name))
        return found

    def _are_equal(self, one: _Installed, other: _Installed) -> bool:
        # A local project or a branch changes without a new version.
        return one.folder == other.folder and self._files(one) == self._files(other)

    def _read_files(self, package: _Installed) -> set[bytes]:
        """Returns a line with the path and the hash of each file, as the installer recorded them."""
        _, entries = self._connection.files.look(package.tree, package.folder)
        for entry in entries:
            if entry.name == "RECORD" and entry.kind == "file":
                lines = read_whole(self._connection, (entry.uuid, entry.length, False)).splitlines()
                return {line for line in lines if not _INCIDENTAL.match(line)}
        return set()
