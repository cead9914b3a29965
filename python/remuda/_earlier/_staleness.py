"""Decides which results of an earlier job come from code, files or variables that have changed since.

A job has compared all results that it took over with its own code, uploads and variables. So those
are the base for all its results, whichever job has computed them.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import os
import pickle
import posixpath
from collections.abc import Iterable
from typing import NamedTuple

from .. import _reads
from .._connection import Connection, local_clusters
from .._on_worker._parcels import Pointer
from .._parts import Part
from .._reads import Link, Read
from .._sending._submission import Calls
from .._stored import read_whole
from ._observed import Group, Observed
from ._record import listed
from ._stamps import Stamps
from ._trees import Difference, Trees
from ._variables import Variables

_OF_SYSTEM = ("/usr/", "/etc/", "/lib", "/bin/", "/sbin/", "/run/")


@dataclasses.dataclass
class Context:
    """What a job keeps for this comparison, as JSON."""

    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    links: dict[str, Link] = dataclasses.field(default_factory=dict)
    # The folders that count by their entries, by their labels.
    uploads: dict[str, Pointer] = dataclasses.field(default_factory=dict)
    # The stamps of the files at each path that an item names. Those of the function are under "".
    named: dict[str, dict[str, str]] = dataclasses.field(default_factory=dict)
    # Those paths by the fingerprints of their calls. A resumed map has `call_at` for these.
    named_by: dict[str, list[str]] = dataclasses.field(default_factory=dict)

    def encoded(self) -> bytes:
        return json.dumps(vars(self)).encode()


class Present:
    """The state of the run that is about to be submitted."""

    def __init__(self, calls: Calls, context: Context) -> None:
        self.connection: Connection = calls.connection
        self.context = context
        self.code = _own_tree([tree.pointer for tree in calls.code.trees], calls.code.package_trees)
        self.trees = Trees(self.connection)
        inherited = local_clusters.get(self.connection.address)
        self.knows_variables = inherited is not None
        sent = {*dict(calls.options.env), *calls.options.secrets}
        self.variables = Variables(os.environ if inherited is None else inherited, sent)
        context.variables = self.variables.digests
        self.local_state = functools.cache(_reads.LocalStates().of)
        self.stored = Stamps(self.connection)


def _own_tree(trees: list[Pointer], package_trees: int) -> Pointer | None:
    return trees[1] if len(trees) - package_trees > 1 else None


class Caveats:
    """What the user of old results must know. Its text is the end of a line."""

    def __init__(self) -> None:
        self.unseen: set[str] = set()
        self.altered_outputs: set[str] = set()

    def add(self, other: Caveats) -> None:
        self.unseen |= other.unseen
        self.altered_outputs |= other.altered_outputs

    def __str__(self) -> str:
        lists = {
            "not compared": self.unseen,
            "changed or removed, and not written again": self.altered_outputs,
        }
        return "".join(
            f"; {head}: {listed(sorted(names), '')}" for head, names in lists.items() if names
        )


class Verdict(NamedTuple):
    # The first thing that has changed.
    change: str = ""
    # True if the call may have read files past Python.
    is_opaque: bool = False
    ran_here: bool = False


class Comparison:
    """One earlier job beside the present. `base` is the part whose code and context count."""

    def __init__(
        self, present: Present, parts: list[Part], base: str, is_newest: bool = True
    ) -> None:
        connection = present.connection
        self._present = present
        self._is_newest = is_newest
        header = pickle.loads(connection.jobs.describe(base)[0] or b"")
        stored = (header.get("reuse") or header["resume"]).get("context")
        self.context = (
            Context(**json.loads(read_whole(connection, stored))) if stored else Context()
        )
        self._submitted_ns = connection.jobs.status(base).submitted_us * 1000
        self.observed = Observed(connection, parts, self.context.links)
        self.code = self._code_difference(_own_tree(header["code"], header.get("package_trees", 0)))
        self.uploads = self._upload_difference()
        self._sent_changes = set[str]().union(*self.code, *self.uploads)
        self._changed_listings = {
            posixpath.dirname(name)
            for sent in (self.code, self.uploads)
            for name in sent.added | sent.removed
        }
        self.caveats = Caveats()
        self._of_links = {"": Verdict()}

    def _code_difference(self, old: Pointer | None) -> Difference:
        trees = self._present.trees
        new = self._present.code
        found = trees.difference(old, new)
        if old and new:
            found.changed.difference_update(
                [path for path in found.changed if trees.has_equal_code(old, new, path)]
            )
        return Difference(*({_reads.CODE + path for path in paths if path} for paths in found))

    def _upload_difference(self) -> Difference:
        names = Difference(set(), set(), set())
        for label, (file, length, is_tree) in self.context.uploads.items():
            found = self._present.trees.difference(
                (file, length, is_tree), self._present.context.uploads.get(label)
            )
            for kind, paths in zip(names, found):
                kind.update(f"{_reads.UPLOAD}{label}/{path}" for path in paths)
        return names

    def judge(self, group: Group) -> Verdict:
        if not group.link:
            unseen = Read(_reads.UNSEEN, "what unobserved calls have read", _reads.RUNS_CODE)
            return self._with(Verdict(), [unseen])
        lost = Verdict("the record of what calls have read")
        for link in self.observed.chain(group.link, self._of_links):
            before, reads = self.observed.links[link]
            self._of_links[link] = self._with(self._of_links.get(before, lost), reads)
        return self._with(self._of_links.get(group.link, lost), group.own)

    def keep(self, group: Group) -> None:
        """Lets the new job keep the links of results that it may take over."""
        kept = self._present.context.links
        kept.update(
            {link: self.observed.links[link] for link in self.observed.chain(group.link, kept)}
        )

    def _with(self, verdict: Verdict, reads: list[Read]) -> Verdict:
        change, is_opaque, ran_here = verdict
        ran_here = ran_here or Read(_reads.MACHINE, os.uname().nodename) in reads
        for read in reads:
            if read.kind == _reads.UNSEEN:
                self.caveats.unseen.add(read.name)
                is_opaque |= read.state != _reads.READS_NO_FILES
                if read.state == _reads.RUNS_CODE:
                    change = change or first_in_words(
                        name for name in self.code.changed if name.endswith(".py")
                    )
            elif not change and self._has_changed(read, ran_here):
                change = in_words(read.name, read.kind)
        return Verdict(change, is_opaque, ran_here)

    def _has_changed(self, read: Read, ran_here: bool) -> bool:
        kind, name, state = read
        if kind in (_reads.MACHINE, _reads.APPEND):
            return False
        if kind == _reads.VARIABLE:
            return self._has_variable_changed(name, is_own=bool(state))
        if kind == _reads.PACKAGE:
            return self._has_package_changed(read, ran_here)
        if kind not in (_reads.CONTENT, *_reads.STATUSES, *_reads.LISTINGS, _reads.WRITE):
            return True
        if name.startswith((_reads.CODE, _reads.UPLOAD)):
            return self._has_sent_file_changed(kind, name)
        if kind == _reads.WRITE:
            return self._is_output_replaced(read, ran_here)
        # A call has only looked if the place of an output is free.
        if name in self.observed.written and (kind in _reads.STATUSES or state == _reads.ABSENT):
            return False
        if name.startswith(_reads.STORED):
            return self._present.stored.state(kind, name) != state
        return self._has_local_file_changed(read, ran_here)

    def _has_variable_changed(self, name: str, is_own: bool) -> bool:
        variables = self._present.variables
        if not variables.counts(name, is_own):
            return False
        if is_own and not self._present.knows_variables:
            self.caveats.unseen.add(f"the workers' variable {name}")
        has_changed = variables.has_changed(name, self.context.variables)
        if has_changed is None:
            self.caveats.unseen.add("the variables that libraries read")
        return is_own if has_changed is None else has_changed

    def _has_package_changed(self, read: Read, ran_here: bool) -> bool:
        if self._present.local_state(read.kind, read.name) == read.state:
            return False
        # On another machine, that folder may be another one than here.
        with contextlib.suppress(OSError):
            if ran_here or os.stat(os.path.dirname(read.name)).st_ctime_ns > self._submitted_ns:
                return True
        self.caveats.unseen.add("the workers' packages")
        return False

    def _has_sent_file_changed(self, kind: str, name: str) -> bool:
        if kind == _reads.ENTRIES and any(
            posixpath.dirname(changed) == name.rstrip("/") for changed in self.uploads.changed
        ):
            return True
        # Searches for metadata list the top of the code.
        if (
            kind in _reads.LISTINGS
            and name != _reads.CODE
            and name.rstrip("/") in self._changed_listings
        ):
            return True
        # A part of the path may be a link.
        while name and name not in self._sent_changes:
            name = posixpath.dirname(name)
        return bool(name)

    def _is_output_replaced(self, read: Read, ran_here: bool) -> bool:
        """An output is no input. But going back to an older job must not leave the files of a newer one."""
        if not read.name.startswith("/"):
            return not self._is_newest
        now = self._present.local_state(read.kind, read.name)
        if (
            now == read.state
            or self.observed.written[read.name] > 1
            or (now == _reads.ABSENT and not ran_here)
        ):
            return False
        if self._is_newest or now == _reads.ABSENT:
            self.caveats.altered_outputs.add(read.name)
            return False
        return True

    def _has_local_file_changed(self, read: Read, ran_here: bool) -> bool:
        kind, path, state = read
        now = self._present.local_state(kind, path)
        if now is not None and ran_here:
            return now != state
        if now is not None and now.partition("/")[0] == state.partition("/")[0]:
            return False
        # The path may mean another file on this machine.
        is_surely_other = now in (None, _reads.ABSENT)
        if not is_surely_other and (state == _reads.ABSENT or path.startswith(_OF_SYSTEM)):
            with contextlib.suppress(OSError):
                is_surely_other = os.stat(path).st_ctime_ns < self._submitted_ns
        if is_surely_other and state != _reads.ABSENT and not path.startswith(_OF_SYSTEM):
            self.caveats.unseen.add(f"the workers' {path}")
        return not is_surely_other


def in_words(name: str, kind: str = _reads.CONTENT) -> str:
    if kind == _reads.VARIABLE:
        return "the environment" if name == _reads.ALL_VARIABLES else f"the variable {name}"
    if kind == _reads.PACKAGE:
        return f"the package {os.path.basename(name)}"
    path = name.removeprefix(_reads.CODE).removeprefix(_reads.UPLOAD)
    starts = {**dict.fromkeys(_reads.LISTINGS, "the files in"), _reads.WRITE: "the output"}
    return f"{starts.get(kind, 'the file' if name.startswith(_reads.CODE) else 'the input')} {path}"


def first_in_words(names: Iterable[str]) -> str:
    first = min(names, default="")
    return first and in_words(first)
