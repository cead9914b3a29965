"""The digests that a named job keeps of its code and its surroundings, and how two runs differ in them."""

from __future__ import annotations

import dataclasses
import os
import re

from .._reads import STORED

FUNCTION = "the function"

# The keys of a `Record` begin with these. Jobs store them, so they are codes, and never change.
FILE = "the file "
VERSION = "the version of "
INPUT = "the input "
LISTING = "the files in "
DOCSTRING = "the docstring of "
SCRIPT = "the script"
KEYWORD = "the keyword "
ORDER = "the order of a dict in an item"
_RESOURCES = ("the option cpus", "the option resources")

# The files that travel, but count only if a call has read them.
_ONLY_IF_READ = re.compile(
    r".*(\.py|\.pyi|\.md|\.rst|\.ipynb|/(README|LICENSE)[^/]*|\.(dist|egg)-info/.*)"
)

# A message names this many changes.
_NAMED = 6


@dataclasses.dataclass
class Record:
    """Digests by what they stand for. A named job stores these two dicts."""

    fingerprint: dict[str, str]
    surroundings: dict[str, str]

    def changes(self, before: Record, has_stamps: bool = False) -> list[str]:
        """Returns the changes after which all calls run again.

        For a job that `has_stamps`, that leaves out the files which `Review` compares.
        """

        def counts(key: str) -> bool:
            if key.startswith(FILE):
                return not (_ONLY_IF_READ.fullmatch(key) if has_stamps else key.endswith(".py"))
            return key not in (SCRIPT, *_RESOURCES) and not (
                has_stamps and key.startswith((INPUT, LISTING))
            )

        # A script may import a package in one run and not in the next, and older jobs lack the rest.
        optional = (VERSION, DOCSTRING, KEYWORD, ORDER)
        others = _differences(self.surroundings, before.surroundings, optional)
        return self._changes_of_code(before) + list(filter(counts, others))

    def _changes_of_code(self, before: Record) -> list[str]:
        """Names the parts of the fingerprint that differ."""
        # Releases before 0.4.0 recorded no docstrings.
        found = _differences(self.fingerprint, before.fingerprint, (DOCSTRING,))
        if FUNCTION in found:
            others = _differences(self.surroundings, before.surroundings, (KEYWORD,))
            at = found.index(FUNCTION)
            found[at : at + 1] = [key for key in others if key.startswith(KEYWORD)] or [FUNCTION]
        return found


def input_of(key: str) -> str:
    """Returns the full path in a key of a `Record`, or "" if it has none."""
    path = key.removeprefix(INPUT) if key.startswith(INPUT) else ""
    return os.path.abspath(path) if path and not path.startswith(STORED) else path


def _differences(now: dict[str, str], then: dict[str, str], optional: tuple[str, ...]) -> list[str]:
    """Works like `differences`. A key with one of the `optional` prefixes may be on one side only."""
    found = differences(now, then)
    return [it for it in found if (it in now and it in then) or not it.startswith(optional)]


def differences(now: dict[str, str], then: dict[str, str]) -> list[str]:
    """Returns the keys with other values, then those that only one side has."""
    changed = [key for key in now if key in then and now[key] != then[key]]
    return changed + sorted(now.keys() ^ then.keys())


def listed(changes: list[str], function: str) -> str:
    names = [f"{it} {function}" if it == FUNCTION else it for it in dict.fromkeys(changes)]
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return ", ".join(names[:_NAMED]) + more
