"""Shows in the script what calls print and warn of. See `_notices.py` for the worker's side."""

from __future__ import annotations

import collections
import pickle
import re
import threading
import warnings
from typing import Any

from .._connection import Connection
from .._errors import RemudaWarning, print_line, say, warn
from .._on_worker._parcels import ERROR, WARNINGS, Pointer
from .._on_worker._report import printed
from .._output import Entry
from .._packing._modules import local_file
from .._released._results import load_result
from .._stored import read_whole

# One map shows this many different lines, of this length, and this many different warnings.
_LINES = 200
_LINE_LENGTH = 1000
_WARNINGS = 100

# It looks at this much of each stream, and counts repeats among this many lines.
_STREAM_BYTES = 256 << 10
_COUNTED = 100_000

# The summary quotes this many of the repeated lines.
_QUOTED = 3

# A running call's warning comes again, as a warning, when the call ends.
_PRINTED_WARNING = re.compile(r"^\S.*:\d+: \w*Warning: .*\n(?:  .*\n)?", re.MULTILINE)

_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")

Stream = tuple[str, int, str]


class Echo:
    """The output of one map, or of the submitted calls of one function. `label` marks its lines."""

    def __init__(self, label: str, shows_output: bool) -> None:
        self._label = label
        self.shows_output = shows_output
        self._lock = threading.Lock()
        self._shown: set[str] = set()
        self._repeats: collections.Counter[str] = collections.Counter()
        self._count = 0
        self._ended: set[tuple[str, int]] = set()
        # What was shown of the streams of running calls.
        self._begun: dict[Stream, bytes] = {}
        self._warned: set[object] = set()

    def offsets(self) -> dict[Stream, int]:
        with self._lock:
            return {stream: len(shown) for stream, shown in self._begun.items()}

    def running(self, stream: Stream, data: bytes) -> None:
        """Shows the complete lines that a running call has added to a stream."""
        data = data[: max(data.rfind(b"\n"), data.rfind(b"\r")) + 1]
        with self._lock:
            shown = self._begun.get(stream, b"")
            if stream[:2] not in self._ended and len(shown) < _STREAM_BYTES:
                self._begun[stream] = shown + data
                text = data.decode(errors="replace")
                self._show(stream[0], stream[1], _PRINTED_WARNING.sub("", text))

    def ended(
        self, connection: Connection, job: str, task: int, entry: Entry, is_new: bool
    ) -> None:
        """Raises the warnings of a call again. Shows its output too, if it `is_new`."""
        if isinstance(entry, bytes):
            return
        files = {path: content for path, kind, content, _ in entry if kind == "file"}
        raised = pickle.loads(read_whole(connection, files[WARNINGS])) if WARNINGS in files else []
        # The script gets these as warnings and as an exception.
        told = [it["printed"] for it in raised]
        if is_new and self.shows_output:
            if ERROR in files:
                told.append(printed(pickle.loads(read_whole(connection, files[ERROR]))))
            streams = [(kind, it) for _, kind, it, _ in entry if kind in ("stdout", "stderr")]
            self._show_rest(connection, job, task, streams, told)
        for warning in raised:
            if warning["key"] not in self._warned and len(self._warned) < _WARNINGS:
                _warn_again(warning)
                self._warned.add(warning["key"])

    def _show_rest(
        self,
        connection: Connection,
        job: str,
        task: int,
        streams: list[tuple[str, bytes | Pointer]],
        told: list[str],
    ) -> None:
        with self._lock:
            if (job, task) in self._ended or not streams:
                return
            self._ended.add((job, task))
            for kind, content in streams:
                if not isinstance(content, bytes):
                    content = (content[0], min(content[1], _STREAM_BYTES), False)
                data = read_whole(connection, content)
                text = data.removeprefix(self._begun.pop((job, task, kind), b"")).decode(
                    errors="replace"
                )
                for known in told:
                    text = text.replace(known, "", 1)
                self._count += 1
                self._show(job, task, text + "\n…" * (len(data) == _STREAM_BYTES))

    def _show(self, job: str, task: int, text: str) -> None:
        for line in text.split("\n"):
            # A progress bar overwrites its line.
            line = _COLOUR.sub("", line.rstrip().rpartition("\r")[2])
            if not line or not self.shows_output:
                continue
            line = _CONTROL.sub(lambda it: repr(it[0])[1:-1], line)
            line = line if len(line) <= _LINE_LENGTH else f"{line[:_LINE_LENGTH]}…"
            self._count += 1
            if line in self._shown:
                self._repeats[line] += 1
            elif len(self._shown) < _LINES:
                self._shown.add(line)
                print_line(f"[{self._label}, task {task}] {line}")
            else:
                self._count = _COUNTED
            if self._count >= _COUNTED:
                break
        if self._count >= _COUNTED and self.shows_output:
            self.shows_output = False
            say(
                "more_entries",
                f"the calls of {self._label} print more than is shown here: see `remuda logs {job}`",
            )

    def sum_up(self) -> None:
        """Says how many lines were left out as repeats."""
        with self._lock:
            repeats, self._repeats = self._repeats, collections.Counter()
        if repeats:
            quoted = ", ".join(
                f"{line[:60]!r} ({n} more)" for line, n in repeats.most_common(_QUOTED)
            )
            others = f", and {len(repeats) - _QUOTED} other lines" if len(repeats) > _QUOTED else ""
            say("more_entries", f"the calls of {self._label} repeated {quoted}{others}")


def _warn_again(raised: dict[str, Any]) -> None:
    try:
        warning = load_result(raised["pickle"])
    except Exception:
        warning = None
    if not isinstance(warning, Warning):
        warning = UserWarning(f"{raised['type']}: {raised['text']}")
    if isinstance(warning, RemudaWarning) and not raised["line"]:
        warn(warning.code, raised["text"])
        return
    module = raised["module"] or "remuda"
    file = local_file(module) or raised["file"]
    warnings.warn_explicit(warning, type(warning), file, raised["line"], module)
