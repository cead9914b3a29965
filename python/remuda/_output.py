"""Turns the outputs of a task into its value or its exception.

Stored results must open in every later release. A result is the output `result.pickle`, with its
large buffers in `result.pickle.0` and so on. An exception is the pickled dict in `error.pickle`.
Warnings are a pickled list of dicts in `result.pickle.warnings`.
"""

from __future__ import annotations

import bisect
import contextlib
import dataclasses
import functools
import pathlib
import pickle
import types
from concurrent.futures import CancelledError
from typing import Any, Union

from ._connection import Connection
from ._errors import CallExited, CallFailed, RemoteError, RemoteTraceback, add_note, warn
from ._on_worker._parcels import ERROR, RESULT, Pointer, is_remudas, outputs_at
from ._records import Outcome
from ._released._results import load_result, load_with_paths
from ._stored import File, Stored, active_packer, read_pieces, read_whole, store_bytes

# The outputs of a task: its result's pickle if it left nothing else, or the path, kind and content
# of each, with True if its middle is missing.
Entry = Union[bytes, list[tuple[str, str, Union[bytes, Pointer], bool]]]


# An exception quotes this much of the end of a task's standard error.
_QUOTED_BYTES = 4000


@dataclasses.dataclass
class Failure:
    """The exception of a task, as opposed to an exception that a call returned."""

    error: BaseException


def unwrap(value: Any, returns_errors: bool) -> Any:
    """Returns a value. Raises the exception of a Failure, or returns it."""
    if not isinstance(value, Failure):
        return value
    if returns_errors:
        return value.error
    raise value.error


class TaskOutput:
    """The exit code of a task, what it printed, and the files in its folder of outputs."""

    def __init__(
        self, connection: Connection, entry: Entry, returncode: int, has_calls: bool
    ) -> None:
        outputs = [] if isinstance(entry, bytes) else entry
        self._connection = connection
        self._streams = {kind: (content, is_cut) for _, kind, content, is_cut in outputs}
        self.returncode = returncode
        self.files = {
            path: File(
                connection, it if isinstance(it, bytes) else Stored(connection.address, it, None)
            )
            for path, kind, it, _ in outputs
            if kind == "file" and not (has_calls and is_remudas(path))
        }

    @functools.cached_property
    def stdout(self) -> bytes:
        """The standard output."""
        return self._read("stdout")

    @functools.cached_property
    def stderr(self) -> bytes:
        """The first and the last 8 MiB of the standard error."""
        return self._read("stderr")

    def _read(self, stream: str) -> bytes:
        content, is_cut = self._streams.get(stream, (b"", False))
        if is_cut:
            warn(
                "incomplete",
                f"a task printed more than is kept, so the middle of its {stream} is missing",
            )
        return read_whole(self._connection, content)

    def __reduce__(self) -> tuple[Any, ...]:
        # A call gets the same attributes, with paths for the files.
        names = ("returncode", "stdout", "stderr", "files")
        return types.SimpleNamespace, (), {name: getattr(self, name) for name in names}

    def __repr__(self) -> str:
        return f"<remuda.TaskOutput returncode={self.returncode} files={list(self.files)}>"


class ReturnedFile(File):
    """An output whose path a call has returned. It also acts as that path."""

    def __init__(
        self, connection: Connection, path: str, name: str, files: dict[str, bytes | Pointer]
    ) -> None:
        self._connection = connection
        self._inside = "" if name == "." else name
        self._label = ""
        self._path = pathlib.Path(path)
        self._files = files

    @functools.cached_property
    def _content(self) -> Stored:  # type: ignore[override]
        """A tree, in which the files keep their names."""
        small = {
            name: Stored.by(self._connection, store_bytes(content))
            for name, content in self._files.items()
            if isinstance(content, bytes)
        }
        edits: list[tuple[str, Pointer | bool]] = [
            (name, small[name].pointer if isinstance(content, bytes) else content)
            for name, content in self._files.items()
        ]
        folder = [(self._inside, True)] if self._inside else []
        return Stored.by(self._connection, lambda files: files.edit(None, edits or folder))

    def _resolve(self) -> bytes | Pointer | None:
        return self._files.get(self._inside)

    def read_text(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return self.read_bytes().decode(encoding, errors)

    def exists(self) -> bool:
        return True

    def is_file(self) -> bool:
        return self._inside in self._files

    def is_dir(self) -> bool:
        return not self.is_file()

    def __reduce__(self) -> tuple[Any, ...]:
        return super().__reduce__() if active_packer() else (pathlib.Path, (str(self._path),))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._path, name) if name[0] != "_" else object.__getattribute__(self, name)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Makes `isinstance(it, pathlib.Path)` true."""
        return type(self._path)

    def __fspath__(self) -> str:
        return str(self._path)

    __str__ = __fspath__

    def __eq__(self, other: object) -> bool:
        if isinstance(other, ReturnedFile):
            # The calls of one slot have the same folder.
            return (self._path, self._files) == (other._path, other._files)
        return self._path == other

    def __hash__(self) -> int:
        return hash(self._path)

    def __repr__(self) -> str:
        return f"<remuda.File {self._inside} of a call>"


class Decoder:
    """Decodes the entries of one job. `label` names the job in errors."""

    def __init__(self, connection: Connection, job: str, label: str, has_calls: bool) -> None:
        self.connection = connection
        self._job = job
        self._label = label
        self.has_calls = has_calls
        self._outcomes: list[Outcome] = []

    def _outcome(self, task: int, entry: Entry) -> tuple[str, str, int]:
        """The state, the cause and the exit code."""
        paths = [RESULT] if isinstance(entry, bytes) else [it[0] for it in entry]
        if self.has_calls and (RESULT in paths or ERROR in paths):
            return ("failed", "none", 1) if ERROR in paths else ("done", "none", 0)
        at = bisect.bisect(self._outcomes, (task + 1,)) - 1
        if (
            at < 0
            or task >= self._outcomes[at].end
            or self._outcomes[at].state in ("queued", "running")
        ):
            self._outcomes, at = self.connection.jobs.outcomes(self._job, task), 0
        return self._outcomes[at][2:] if self._outcomes else ("cancelled", "none", 0)

    def is_done(self, task: int, entry: Entry) -> bool:
        return self._outcome(task, entry)[0] == "done"

    def output(self, task: int, entry: Entry) -> TaskOutput:
        state, _, returncode = self._outcome(task, entry)
        if state not in ("done", "failed"):
            raise self._cancelled(task)
        if isinstance(entry, bytes):
            entry = [(RESULT, "file", entry, False)]
        return TaskOutput(self.connection, entry, returncode, self.has_calls)

    def _cancelled(self, task: int) -> CancelledError:
        return CancelledError(
            f"task {task} of {self._label} did not run: it was cancelled, or the job reached max_fails"
        )

    def read(self, task: int, entry: Entry, returns_errors: bool = False) -> Any:
        """As `value` with `unwrap`, and quicker for a small result."""
        if type(entry) is bytes and self.has_calls:
            try:
                # No class fits into so few bytes.
                return pickle.loads(entry) if len(entry) < 100 else load_result(entry)
            except Exception:
                # `value` tries again and explains the error.
                pass
        return unwrap(self.value(task, entry), returns_errors)

    def value(self, task: int, entry: Entry) -> Any:
        """Returns the call's value, the program's TaskOutput, or a Failure."""
        state, cause, returncode = self._outcome(task, entry)
        if state not in ("done", "failed"):
            return Failure(self._cancelled(task))
        if state == "done" and not self.has_calls:
            return self.output(task, entry)
        contents: dict[str, bytes | Pointer] = (
            {RESULT: entry} if isinstance(entry, bytes) else {path: it for path, _, it, _ in entry}
        )
        if state == "done":
            files = (
                contents
                if isinstance(entry, bytes)
                else {path: it for path, kind, it, _ in entry if kind == "file"}
            )
            return self._result(task, files)
        if self.has_calls and ERROR in contents:
            return Failure(self._exception(task, self._fetch(contents[ERROR])))
        if cause == "none":
            cause = "exit"
        how = f"exit code {returncode}" if cause == "exit" else cause.replace("_", " ")
        said = self._fetch(contents.get("stderr", b""))[-_QUOTED_BYTES:].decode(errors="replace")
        message = f"task {task} of {self._label} failed ({how})\n{said}".rstrip()
        return Failure(CallFailed(message, cause, returncode))

    def _fetch(self, content: bytes | Pointer) -> bytearray:
        data = bytearray()
        for piece in read_pieces(self.connection, content):
            data += piece
        return data

    def _result(self, task: int, contents: dict[str, Any]) -> Any:
        buffers: list[bytearray] = []
        while (name := f"{RESULT}.{len(buffers)}") in contents:
            buffers.append(self._fetch(contents[name]))
        data = self._fetch(contents[RESULT])

        def open_path(path: str, stored: Pointer | None, name: str) -> object:
            if stored:
                return pathlib.Path(path)
            return ReturnedFile(self.connection, path, name, outputs_at(contents, name))

        try:
            return load_with_paths(data, buffers, open_path)
        except Exception as cause:
            error = pickle.UnpicklingError(
                f"cannot rebuild the result of task {task} of {self._label} in this process: "
                f"{cause!r}. Install the packages that the workers have, or return plain data"
            )
            error.__cause__ = cause
            return Failure(error)

    def _exception(self, task: int, content: bytearray) -> BaseException:
        report = pickle.loads(content)
        error = last = _rebuilt(report, report["traceback"])
        if isinstance(error, SystemExit):
            text = f"task {task} of {self._label} called sys.exit({_code_text(error.code)})"
            error = last = CallExited(text, error.code)
        while last.__cause__ is not None:
            last = last.__cause__
        # Notes need Python 3.11, so the cause has the hint too.
        cause = RemoteTraceback(f"\n{report['traceback']}{report['hint']}".rstrip())
        BaseException.__setattr__(last, "__cause__", cause)
        add_note(error, f"Raised by task {task} of {self._label}. {report['hint']}".rstrip())
        return error


def _code_text(code: object) -> str:
    return "" if code is None else repr(code)


def _printable(error: BaseException, text: str) -> BaseException | None:
    """Gives an exception the text that it had on the worker, if it lacks an attribute for that."""
    with contextlib.suppress(Exception):
        str(error)
        return error
    with contextlib.suppress(Exception):
        kind = type(error)
        own = {"__module__": kind.__module__, "__slots__": (), "__str__": lambda _: text}
        error.__class__ = type(kind.__name__, (kind,), own)
        return error
    return None


def _rebuilt(report: dict[str, Any], traceback: str) -> BaseException:
    """Returns the exception of a report, with its cause and its context."""
    error: object = None
    with contextlib.suppress(Exception):
        error = load_result(report["pickle"])
    if report["text"] and isinstance(error, BaseException):
        error = _printable(error, report["text"])
    if not isinstance(error, BaseException):
        error = RemoteError(f"{report['type']}: {report['text']}", report["type"], traceback)
    for key in ("cause", "context"):
        if key in report:
            BaseException.__setattr__(error, f"__{key}__", _rebuilt(report[key], traceback))
    return error
