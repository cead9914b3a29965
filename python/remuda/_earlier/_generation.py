"""Decides which jobs may share interpreters, and so the models that modules have loaded.

Workers share an interpreter only among jobs with equal variables, so each job carries the token of
its generation in one. Each run of a script begins a generation. So does a map whose data is known to
have changed, because a notebook is one long run.
"""

from __future__ import annotations

import contextlib
import os
import time
import uuid
from collections.abc import Iterable

from .._on_worker._parcels import Pointer
from ._record import Record

# See also `client/src/jobs/whole/versions.rs`, for which this variable makes no new version.
VARIABLE = "_REMUDA_GENERATION"


class Generation:
    """The current generation of this process."""

    def __init__(self) -> None:
        # The calls of a call belong to the generation of its script.
        self._token = os.environ.get(VARIABLE) or uuid.uuid4().hex
        # The time from which an interpreter may have read files. None until the first job.
        self._used_since_ns: int | None = None
        # The last content of each uploaded path, and the paths that had another in this generation.
        self._uploads: dict[str, Pointer] = {}
        self._replaced: set[str] = set()
        # The last record of each named map in this generation.
        self._records: dict[str, Record] = {}

    def use(self) -> str:
        """Returns the token for a new job."""
        self._used_since_ns = self._used_since_ns or time.time_ns()
        return self._token

    def note_upload(self, path: str, content: Pointer) -> None:
        if self._uploads.get(path, content) != content:
            self._replaced.add(path)
        self._uploads[path] = content

    def check_uploads(self, used: set[Pointer]) -> None:
        """Begins anew if one of these files has replaced an earlier upload."""
        if any(self._uploads[path] in used for path in list(self._replaced)):
            self.begin()

    def check_named_map(self, name: str, record: Record, files: Iterable[str]) -> None:
        """Begins anew if the map or its files have changed.

        Its results are stored under their present state, so they must not come from an earlier one.
        """
        changes = record.changes(self._records.get(name, record))
        if changes or any(map(self._has_changed, files)):
            self.begin()
        self._records[name] = record

    def _has_changed(self, path: str) -> bool:
        if self._used_since_ns is not None:
            with contextlib.suppress(OSError):
                # A link may have got another target. No copy keeps these times.
                changed_ns = max(os.stat(path).st_ctime_ns, os.lstat(path).st_ctime_ns)
                return changed_ns > self._used_since_ns
        return False

    def begin(self) -> None:
        self._token = uuid.uuid4().hex
        self._used_since_ns = None
        self._replaced.clear()
        self._records.clear()


generation = Generation()
