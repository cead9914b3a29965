"""What a call has read, in the form in which it is stored with its result.

The reads follow the end of a small result's pickle, where no unpickler looks. Any other result has them
in the output `result.pickle.reads`. They are the ID of a *link*, and then perhaps JSON: the call's own
reads, and the links that the interpreter has not yet sent in this job. A link has the reads that
count for several calls, and the ID of the link before it.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import re
import stat
from collections.abc import Iterable
from typing import Callable, NamedTuple

OUTPUT = "result.pickle.reads"
LINK_BYTES = 16

# The kinds of reads. Results store them, so they never change.
CONTENT = "content"
STATUS = "status"
TIMES = "times"
LISTING = "listing"
# A listing with the sizes and times of its files.
ENTRIES = "entries"
# Its name is that of a top-level module in a folder of installed packages.
PACKAGE = "package"
WRITE = "write"
APPEND = "append"
VARIABLE = "variable"
MACHINE = "machine"
# Something that reads past Python. Its state is one of the three below.
UNSEEN = "unseen"
READS_NO_FILES = ""
READS_FILES = "files"
RUNS_CODE = "code"

STATUSES = (STATUS, TIMES)
LISTINGS = (LISTING, ENTRIES)

# A name is an absolute path, or begins with one of these.
CODE = "code:"
UPLOAD = "upload:"
STORED = "remuda://"

ABSENT = "absent"
ALL_VARIABLES = "="

# A larger file counts by its size and its times.
_HASHED_BYTES = 16 << 20


class Read(NamedTuple):
    kind: str
    name: str
    state: str = ""


# The ID of the link before it, and its reads.
Link = tuple[str, list[Read]]


def appended(pickled: bytes, reads: bytes) -> bytes:
    # A pickle ends with a full stop.
    return pickled + reads + len(reads).to_bytes(4, "little") + b"R"


def behind(result: bytes) -> bytes:
    """Reverses `appended`. Returns nothing for a call that was not observed."""
    if not result.endswith(b"R"):
        return b""
    return result[-5 - int.from_bytes(result[-5:-1], "little") : -5]


def digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=LINK_BYTES // 2).hexdigest()


def of_names(names: Iterable[str]) -> str:
    return digest(b"/".join(sorted(os.fsencode(name) for name in names if name != "__pycache__")))


def _hash_file(path: str, version: str) -> str:
    with open(path, "rb") as file:
        return digest(file.read())


class LocalStates:
    """Says what is at local paths. Equal states mean that a read gives the same."""

    def __init__(self) -> None:
        self._hash: Callable[[str, str], str] = functools.lru_cache(4096)(_hash_file)

    def of(self, kind: str, path: str) -> str | None:
        """Returns None if this process may not look."""
        try:
            if kind == PACKAGE:
                return self._of_package(path)
            if kind == LISTING:
                return of_names(os.listdir(path))
            if kind == ENTRIES:
                names = set(os.listdir(path)) - {"__pycache__"}
                return of_names(f"{name} {self.of(TIMES, f'{path}/{name}')}" for name in names)
            if kind in STATUSES and os.path.islink(path):
                target = os.path.realpath(path)
                state = self._of_file(kind, target) if os.path.exists(target) else ABSENT
                return f"{digest(os.fsencode(os.readlink(path)))} {state}"
            return self._of_file(kind, path)
        except PermissionError:
            return None
        except (OSError, ValueError):
            return ABSENT

    def _of_package(self, path: str) -> str:
        from ._packing._modules import distributions

        site, name = os.path.split(path)
        if not (folders := distributions(site).get(name)):
            return self._of_file(CONTENT, path + ("/__init__.py" if os.path.isdir(path) else ".py"))
        lines = []
        for folder in folders:
            with contextlib.suppress(OSError), open(f"{site}/{folder}/RECORD", "rb") as record:
                # The others differ between two installations of one package.
                lines += [
                    it for it in record if b",sha" in it and not re.match(rb"\.\.|[^/]*-info/", it)
                ]
        return digest(b"".join([" ".join(folders).encode(), *sorted(lines)]))

    def _of_file(self, kind: str, path: str) -> str:
        found = os.stat(path)
        if not stat.S_ISREG(found.st_mode):
            return "no file"
        if kind == STATUS:
            return f"{found.st_size} {found.st_mode:o}"
        if kind == TIMES:
            return f"{found.st_size} {found.st_mode:o} {found.st_mtime_ns}"
        # The last part tells apart two files of equal size and time, but also two copies of one.
        stamp = f"{found.st_size} {found.st_mtime_ns}/{found.st_ctime_ns}"
        # Whoever reads the job sees the digest, and could guess a password from it.
        is_private = not found.st_mode & stat.S_IROTH or "/." in path or path.endswith(".env")
        if kind == WRITE or is_private or found.st_size > _HASHED_BYTES:
            return stamp
        return self._hash(path, f"{stamp} {found.st_ino}")
