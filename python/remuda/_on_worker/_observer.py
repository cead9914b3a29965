"""Collects the reads of each call, and adds them to its result. See `_reads.py` for their form."""

from __future__ import annotations

import json
import os
import pathlib
import re
import sys
import threading
import types
from collections.abc import Sequence
from typing import Any

from .. import _once, _reads, _task
from .._packing import _modules
from .._reads import Link, Read
from . import _traced
from ._first_reads import FirstReads
from ._hooks import Hooks, is_ours, is_standard, stack
from ._kept_state import KeptState
from ._parcels import PACKED_BYTES, RESULT, Outcome
from ._script import Script

_NO_DATA = ("/proc/", "/sys/", "/dev/")
_WRITES = (_reads.WRITE, _reads.APPEND)

_PACKAGE = re.compile(r".*/(site|dist)-packages/\w+(?=[./]|$)")

_BOOKKEEPERS = frozenset(
    "asyncio concurrent logging multiprocessing subprocess tempfile threading warnings".split()  # noqa: SIM905
)

_KEPT = Read(_reads.UNSEEN, "what calls may keep in arrays or compiled code", _reads.READS_NO_FILES)

_UNTRACED = Read(_reads.UNSEEN, "what compiled code and child processes read", _reads.RUNS_CODE)

# The state of a file that has changed since the call has read it. It equals no other.
_CHANGING = "changing"

# What these load outlasts the call, as does what a module loads.
_LOADERS = (Script.__init__.__code__, _once.Built.__init__.__code__)


class Observer:
    """An interpreter has one."""

    def __init__(self, agent: _task.Agent) -> None:
        self._states = _reads.LocalStates()
        # The folders that the worker provides, each with the start of its names, or "" if it does not count.
        self._roots: dict[str, str] = {}
        self._above_roots = {os.sep}
        self._packages: set[str] = set()
        self._shared: set[Read] = set()
        self._unlinked: list[Read] = []
        self._links: dict[str, Link] = {}
        self._unsent: dict[str, Link] = {}
        # The link of all shared reads, and the one that also has those in doubt.
        self._shared_link = ""
        self._link = ""
        self._first_reads = FirstReads()
        self._in_doubt: list[Read] = []
        # The reads of the current call by their kinds and names, and those of them that loaders have made.
        self._current: dict[tuple[str, str], Read] = {}
        self._loaded: set[tuple[str, str]] = set()
        self._kept: KeptState | None = None
        self.was_absent = False
        self.has_made_link = False
        header = _task.header
        local = _task.code_folders[1 : len(header["code"]) - header["package_trees"]]
        for folder in _task.code_folders:
            self.add_root(folder, _reads.CODE if folder in local else "")
        for path in (agent.outputs, agent.progress):
            self.add_root(os.path.dirname(path), "")
        if os.path.realpath(temporary := os.environ.get("TMPDIR", "/")) in self._roots:
            self.add_root(temporary, "")
        self.share(Read(_reads.MACHINE, "" if header["software"] else os.uname().nodename))
        # The C library reads it.
        self.share(Read(_reads.VARIABLE, "TZ"))
        self._hooks = Hooks(self)
        self._log = _traced.Log(os.path.dirname(agent.progress))
        self._attribution = _traced.Attribution()
        if not self._log.is_written:
            self.share(_UNTRACED)

    def begin_job(self) -> None:
        self._unsent = dict(self._links)
        self._first_reads.begin_job()

    def add_root(self, folder: str, prefix: str) -> None:
        if self._roots.get(folder) != prefix:
            for path in (folder, _real_path(folder)):
                self._roots[path] = prefix
                self._above_roots.update(map(str, pathlib.PurePath(path).parents))

    def add_upload(self, folder: str, label: str) -> None:
        """One without a label counts as a whole."""
        if label or folder not in self._roots:
            self.add_root(folder, label and f"{_reads.UPLOAD}{label}/")

    def share(self, read: Read) -> None:
        """Makes a read count for this call and all later ones."""
        if read not in self._shared:
            self._shared.add(read)
            self._unlinked.append(read)

    def on_path(self, kind: str, path: str, caller: types.FrameType) -> None:
        # The link may be gone before the call ends.
        if self.has_made_link and (target := os.path.realpath(path)) != path:
            self._on_path(kind, target, caller)
        self._on_path(kind, path, caller)

    def _on_path(self, kind: str, path: str, caller: types.FrameType) -> None:
        self.was_absent = False
        name = self._name_of(path)
        if not name and kind not in _WRITES:
            self._on_installed(path, kind, "importlib._bootstrap" in caller.f_code.co_filename)
        if not name or (_reads.WRITE, name) in self._current:
            return
        if kind in _reads.STATUSES and path in self._above_roots:
            return
        known = self._current.get((kind, name))
        if known and known.state == _reads.ABSENT:
            # A call that waits for a file has used the one that came.
            del self._current[kind, name]
            known = None
        if known:
            self.add(known, caller)
        elif name != path or kind in _WRITES:
            self.add(Read(kind, name), caller)
        elif (state := self._states.of(kind, path)) is not None:
            self.was_absent = state == _reads.ABSENT
            self.add(Read(kind, name, state), caller)

    def _on_installed(self, path: str, kind: str, is_import: bool = False) -> None:
        """Makes a package count by its version and content, if a call has imported it or missed it."""
        package = _PACKAGE.match(path) if is_import or kind == _reads.CONTENT else None
        if package and package[0] not in self._packages and self._root_of(path) is None:
            self._packages.add(package[0])
            state = self._states.of(_reads.PACKAGE, package[0])
            self.share(Read(_reads.PACKAGE, package[0], state or _reads.ABSENT))

    def add(self, read: Read, caller: types.FrameType) -> None:
        key = read.kind, read.name
        self._current.setdefault(key, read)
        if read.kind == _reads.CONTENT or read.kind in _reads.LISTINGS:
            self._first_reads.note(read, caller)
        if read.kind not in _WRITES and key not in self._loaded and self._is_loading(caller):
            self._loaded.add(key)

    def _root_of(self, path: str) -> str | None:
        while path and path not in self._roots:
            path = path.rpartition(os.sep)[0]
        return path or None

    def _name_of(self, path: str) -> str:
        """Returns "" for a path that does not count."""
        if folder := self._root_of(path):
            return self._roots[folder] and self._roots[folder] + path[len(folder) + 1 :]
        is_device = (path + os.sep).startswith(_NO_DATA) and not path.startswith("/dev/shm/")
        return "" if is_device or _modules.is_installed(path + os.sep) else path

    def _is_loading(self, caller: types.FrameType) -> bool:
        frames = stack(caller)
        if (main := threading.main_thread().ident) != threading.get_ident():
            frames += stack(sys._current_frames().get(main or 0))
        for frame in frames:
            if frame.f_code in _LOADERS or "importlib._bootstrap" in frame.f_code.co_filename:
                return True
        kept = self._kept = self._kept or KeptState(_once.models())
        # The lowest frames are those of the agent.
        lowest = max((at for at, frame in enumerate(frames) if is_ours(frame)), default=len(frames))
        return kept.watch([frame for frame in frames[:lowest] if _may_keep(frame)])

    def end_call(self, outcome: Outcome, item: bytes) -> Outcome:
        if not _has_failed(outcome) and self._first_reads.has_left_out_read():
            self.share(_KEPT)
        has_reads = self._current or self._log.has_uses() or self._attribution.by_name
        own = self._take_reads(item) if has_reads or self._unlinked else []
        return self._with_reads(outcome, self._link, own)

    def end_batch(
        self, outcomes: list[Outcome], rows: Sequence[Sequence[Any]], items: bytes
    ) -> list[Outcome]:
        """A file that rows name counts for those rows, and any other for all."""
        if not all(map(_has_failed, outcomes)) and self._first_reads.has_left_out_read():
            self.share(_KEPT)
        by_name: dict[str, list[Read]] = {}
        for read in self._take_reads(items):
            by_name.setdefault(read.name, []).append(read)
        if not by_name:
            return [self._with_reads(outcome, self._link, []) for outcome in outcomes]
        named = [self._names_in(row) & by_name.keys() for row in rows]
        common = sorted(set(by_name).difference(*named))
        link = self._new_link(self._link, [read for name in common for read in by_name[name]])
        return [
            self._with_reads(outcome, link, [read for name in names for read in by_name[name]])
            for outcome, names in zip(outcomes, named)
        ]

    def _names_in(self, row: Sequence[Any]) -> set[str]:
        paths = (value for value in row if isinstance(value, (str, pathlib.PurePath)))
        return {self._name_of(os.path.abspath(path)) for path in paths}

    def _take_reads(self, item: bytes) -> list[Read]:
        """Ends a call, and returns the reads that count only for it."""
        self._hooks.busy.add(threading.get_ident())
        current, self._current = self._current, {}
        has_kept = bool(self._kept and self._kept.has_changed())
        written = {name for kind, name in list(current) if kind in _WRITES}
        own = []
        for key, read in list(current.items()):
            if not (settled := self._settled(read, read.name in written)):
                continue
            if read.kind not in _WRITES and (has_kept or key in self._loaded):
                self.share(settled)
            else:
                own.append(settled)
        self._loaded.clear()
        self._kept = None
        self._first_reads.end_call(own, item)
        traced = self._traced_reads(current) if self._log.has_uses() else []
        own += [read for read in traced if read.kind in _WRITES]
        traced = [read for read in traced if read.kind not in _WRITES]
        if traced or self._attribution.by_name:
            named, shared = self._attribution.divide(traced, item)
            own += named
            for read in shared:
                self.share(read)
        self._renew_links()
        self._hooks.shown = set()
        self._log.drop_own()
        self._hooks.busy.discard(threading.get_ident())
        return own

    def _traced_reads(self, hooked: dict[tuple[str, str], Read]) -> list[Read]:
        """Returns the reads and writes of the call that the hooks have not reported."""
        logged = self._log.take()
        shown = set(self._hooks.shown)
        # A folder is listed through its descriptor, which has no links in its path.
        shown.update([(use, os.path.realpath(it)) for use, it in shown if use == _traced.LIST])
        unshown = [use for use in logged if (use.access, os.path.normpath(use.path)) not in shown]
        uses, written = _traced.without_written(unshown)
        reads = [Read(_reads.APPEND, name) for name in map(self._name_of, written) if name]
        for use in uses:
            if use.access == _traced.GAP:
                self.share(Read(_reads.UNSEEN, use.path, _reads.READS_FILES))
                continue
            kind, real = _traced.KINDS[use.access], os.path.realpath(use.path)
            given = real if ".." in use.path else os.path.normpath(use.path)
            # The call may have made a link in its own folder.
            for path in [given] if self._name_of(given) else {given, real}:
                name = self._name_of(path)
                if not name:
                    self._on_installed(path, kind)
                elif (kind, name) in hooked or (_reads.WRITE, name) in hooked:
                    continue
                elif name != path:
                    reads.append(Read(kind, name))
                elif path in self._above_roots or (use.is_provided and path == given):
                    continue
                elif state := self._state_after(use, path):
                    reads.append(Read(kind, name, state))
        return [read for read in reads if self._settled(read, is_written=False)]

    def _state_after(self, use: _traced.Use, path: str) -> str | None:
        if use.stamp == _reads.ABSENT and not os.path.islink(path):
            return _reads.ABSENT
        state = self._states.of(_traced.KINDS[use.access], path)
        return state if _traced.stamp_of(path) == use.stamp else _CHANGING

    def _renew_links(self) -> None:
        in_doubt = self._first_reads.in_doubt()
        if not self._unlinked and in_doubt == self._in_doubt:
            return
        if self._unlinked:
            unlinked, self._unlinked = self._unlinked, []
            self._shared_link = self._lasting_link(unlinked)
        self._in_doubt = in_doubt
        self._link = self._lasting_link(in_doubt) if in_doubt else self._shared_link

    def _lasting_link(self, reads: list[Read]) -> str:
        """Later jobs of this interpreter get it too."""
        name = self._new_link(self._shared_link, reads)
        self._links[name] = self._unsent[name]
        return name

    def _settled(self, read: Read, is_written: bool) -> Read | None:
        """Returns None for a temporary file, and for a look at the place of an output."""
        if is_written and (read.kind in _reads.STATUSES or read.state == _reads.ABSENT):
            return None
        if not read.name.startswith(os.sep):
            return read
        if read.kind == _reads.WRITE:
            state = self._states.of(read.kind, read.name) or _reads.ABSENT
            return None if state == _reads.ABSENT else read._replace(state=state)
        return read if read.state == _reads.ABSENT or os.path.lexists(read.name) else None

    def _new_link(self, before: str, reads: list[Read]) -> str:
        link = before, sorted(reads)
        name = _reads.digest(json.dumps(link).encode())
        self._unsent[name] = link
        return name

    def _with_reads(self, outcome: Outcome, link: str, own: list[Read]) -> Outcome:
        if _has_failed(outcome):
            return outcome
        self._first_reads.note_success()
        reads = link.encode()
        if own or self._unsent:
            reads += json.dumps([own, self._unsent], separators=(",", ":")).encode()
            self._unsent = {}
        if not isinstance(outcome, bytes):
            return False, {**outcome[1], _reads.OUTPUT: reads}
        whole = _reads.appended(outcome, reads)
        return (
            whole
            if len(whole) <= PACKED_BYTES
            else (False, {RESULT: outcome, _reads.OUTPUT: reads})
        )


def _has_failed(outcome: Outcome) -> bool:
    return not isinstance(outcome, bytes) and outcome[0]


def _may_keep(frame: types.FrameType) -> bool:
    """False for Remuda, and for the parts of the standard library whose counters and tables hold no data."""
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return not (is_ours(frame) or (package in _BOOKKEEPERS and is_standard(frame)))


def _real_path(path: str) -> str:
    """Unlike `os.path.realpath`, this looks at no folder on the way, which would count as a read."""
    descriptor = os.open(path, os.O_PATH)
    try:
        return os.readlink(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
