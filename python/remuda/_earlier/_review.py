"""Finds the stale results of an earlier job with equal code. Reuse and resume share this rule.

A result is stale if something that its call has read has changed. Calls may also read the files that
a map names past Python, so a change of those counts unless the observed reads and writes explain it.
"""

from __future__ import annotations

import functools
from collections.abc import Container

from ._observed import Group
from ._staleness import Comparison, Context, first_in_words
from ._trees import Difference


def _is_below(name: str, folders: Container[str]) -> bool:
    while name and name not in folders:
        name = name.rpartition("/")[0]
    return bool(name)


class Review:
    """`of_function` and `of_items` are the names of the entries of uploads that these have."""

    def __init__(
        self,
        comparison: Comparison,
        now: Context,
        of_function: Container[str] = (),
        of_items: Container[str] = (),
    ) -> None:
        self._comparison = comparison
        self._before = comparison.context
        # A job without stamps has the named files in its record or its fingerprints.
        self._now = now if comparison.context.named else comparison.context
        self._observed = observed = comparison.observed
        self._change_at = functools.cache(
            lambda path: first_in_words(set[str]().union(*self._difference(path)))
        )
        named = self._difference("")
        for kind, names in zip(named, comparison.uploads):
            kind.update(name for name in names if _is_below(name, of_function))
        # Compiled code may read a file beside its own, such as an index. Other items count for themselves.
        beside = (name for name in comparison.uploads.changed if not _is_below(name, of_items))
        self._for_opaque = first_in_words(set(beside).union(*named))
        # Where calls use Python's files, they would have been seen to look for a new one.
        folders = {name.rpartition("/")[0] for name in (*observed.read, *observed.written)}
        unexplained = (named.changed | named.removed) - observed.read - folders
        unexplained.update(name for name in named.added if not _is_below(name, folders))
        self._for_all = first_in_words(unexplained)

    def _difference(self, path: str) -> Difference:
        written = self._observed.written
        before, now = (
            {
                file: stamp
                for file, stamp in context.named.get(path, {}).items()
                if file not in written
            }
            for context in (self._before, self._now)
        )
        changed = {file for file in before.keys() & now.keys() if before[file] != now[file]}
        return Difference(
            changed, added=now.keys() - before.keys(), removed=before.keys() - now.keys()
        )

    def change_of(self, group: Group) -> str:
        """Returns the change that makes all results of a group stale, or else keeps their links."""
        verdict = self._comparison.judge(group)
        change = verdict.change or (self._for_opaque if verdict.is_opaque else self._for_all)
        if not change:
            self._comparison.keep(group)
        return change

    def changes_by_call(self) -> dict[bytes, str]:
        """Returns the changes of the files that items name, by the fingerprints of their calls."""
        changes = {}
        for context in (self._before, self._now):
            for call, paths in context.named_by.items():
                if change := next(filter(None, map(self._change_at, paths)), ""):
                    changes[bytes.fromhex(call)] = change
        return changes

    def change_for_unfinished(self) -> str:
        """Returns a change of the files that the unfinished calls would use, or may have read."""
        replaced = (self._difference(path).changed for path in self._before.named)
        return first_in_words(
            self._comparison.code.changed.union(*self._comparison.uploads, *replaced)
        )
