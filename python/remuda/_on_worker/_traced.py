"""Finds the reads that Python does not show: those of compiled code and of child processes.

The worker traces the interpreter, and logs each path. `worker/src/spawn/observer/log.rs` has the format.
"""

from __future__ import annotations

import mmap
import os
import stat
import threading
from collections.abc import Iterator
from typing import NamedTuple

from .. import _reads
from .._reads import Read
from ._first_reads import texts_in

LOOK, OPEN, LIST, UPDATE, WRITE, GAP = "look", "open", "list", "update", "write", "gap"
KINDS = {LOOK: _reads.STATUS, OPEN: _reads.CONTENT, UPDATE: _reads.CONTENT, LIST: _reads.LISTING}

_FILLED = ord("+")


class Use(NamedTuple):
    access: str
    thread: int
    # True for a path in the worker's own folders.
    is_provided: bool
    # The `stamp_of` the path before the use.
    stamp: str
    path: str


def stamp_of(path: str) -> str:
    try:
        found = os.stat(path)
    except OSError:
        return _reads.ABSENT
    if not stat.S_ISREG(found.st_mode):
        return "other"
    return f"{found.st_ino}:{found.st_size}:{found.st_mtime_ns}"


class _LogFile:
    def __init__(self, folder: str) -> None:
        path = os.path.join(folder, ".log")
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        os.unlink(path)
        os.write(self._descriptor, b"\0")
        self.head = mmap.mmap(self._descriptor, 1, prot=mmap.PROT_READ)

    def activate(self) -> None:
        os.access(f"/proc/self/fd/{self._descriptor}/remuda-log", os.F_OK)

    def take(self) -> Iterator[Use]:
        if self.head[0] != _FILLED:
            return
        content = os.pread(self._descriptor, os.fstat(self._descriptor).st_size, 1)
        os.ftruncate(self._descriptor, 1)
        for record in os.fsdecode(content).split("\0")[:-1]:
            access, thread, is_provided, stamp, path = record.split(" ", 4)
            yield Use(access, int(thread), is_provided == "1", stamp, path)


class Log:
    """The worker writes into one of two files, while this process reads the other."""

    def __init__(self, folder: str) -> None:
        self._active, self._idle = _LogFile(folder), _LogFile(folder)
        self._left: list[Use] = []
        self._active.activate()
        self.is_written = self._active.head[0] != 0

    def has_uses(self) -> bool:
        return self._active.head[0] == _FILLED or bool(self._left)

    def take(self) -> list[Use]:
        self._active, self._idle = self._idle, self._active
        self._active.activate()
        left, self._left = self._left, []
        return [*left, *self._idle.take()]

    def drop_own(self) -> None:
        """Forgets what this thread has used since `take`."""
        if self.has_uses():
            own = threading.get_native_id()
            self._left = [use for use in self.take() if use.thread != own]


def without_written(uses: list[Use]) -> tuple[list[Use], set[str]]:
    """Returns the last read of each kind and path, and the paths that were written instead."""
    written = {
        use.path
        for use in uses
        if use.access == WRITE or (use.access == UPDATE and stamp_of(use.path) != use.stamp)
    }
    reads: dict[tuple[str, str], Use] = {}
    for use in uses:
        above = use.path
        while above and above not in written:
            above = above.rpartition(os.sep)[0]
        key = KINDS.get(use.access, GAP), use.path
        # A call that waits for a file has used the one that came.
        if not above and (key not in reads or reads[key].stamp == _reads.ABSENT):
            reads[key] = use
    return list(reads.values()), written


class Attribution:
    """Says for which calls such reads count.

    No stack tells if a cache keeps what was read. So it counts for all later calls too, unless the item
    names the file or its folder. Then it does so only once a later item names that too.
    """

    def __init__(self) -> None:
        # The reads that have counted only for their own calls, by the name or folder that the item has.
        self.by_name: dict[str, set[Read]] = {}

    def divide(self, reads: list[Read], item: bytes) -> tuple[list[Read], list[Read]]:
        """Returns the reads that count for this call alone, and those that count from now on."""
        texts = {text.rstrip(os.sep) for text in texts_in(item)}
        names = {*map(os.path.basename, texts), *(it for it in texts if it.startswith(os.sep))}
        own: dict[str, set[Read]] = {}
        shared = []
        for read in reads:
            name = os.path.basename(read.name)
            above = read.name
            while name not in names and above:
                name = above = above.rpartition(os.sep)[0]
            if name and name in names:
                own.setdefault(name, set()).add(read)
            else:
                shared.append(read)
        for name in names & self.by_name.keys():
            # Files in different folders may have one name.
            has_read_anew = not name.startswith(os.sep) and any(
                read.kind == _reads.CONTENT for read in own.get(name, ())
            )
            if not has_read_anew:
                shared += self.by_name.pop(name)
        for name, named in own.items():
            self.by_name.setdefault(name, set()).update(named)
        return [read for named in own.values() for read in named], shared
