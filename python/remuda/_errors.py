"""The exceptions and warnings of the package."""

from __future__ import annotations

import contextlib
import functools
import os
import pickle
import sys
import warnings
from typing import Any


class RemudaError(Exception):
    """The base of all exception classes of this package."""


class RemudaWarning(UserWarning):
    """Calls may give another result than the script would, or lose something.

    `kind` is the subject of a note about a submission, such as "program" or "files", or else "".
    `code` is its name in the manual's catalogue of notes, with which `REMUDA_SILENCE` turns it off.
    """

    kind = ""
    code = "other"


class ClusterNotFound(RemudaError, ConnectionError):
    """No cluster was found, or its masters do not answer."""


class ClusterError(RemudaError, RuntimeError):
    """The cluster refused a request, or could not carry it out. `code` names the reason."""

    def __init__(self, message: str, code: str = "other") -> None:
        super().__init__(message)
        self.code = code


class JobNotFound(ClusterError, LookupError):
    """The cluster has no such job, or has forgotten it."""


class CallFailed(RemudaError, RuntimeError):
    """A task failed without a Python exception.

    `cause` is "exit", "signal", "memory_limit", "time_limit", "not_started" or another cause that
    `remuda tasks` shows.
    """

    def __init__(self, message: str, cause: str = "", returncode: int = 0) -> None:
        super().__init__(message)
        self.cause = cause
        self.returncode = returncode


class CallExited(CallFailed):
    """A call raised SystemExit, which must not end the script. `code` is the argument of `sys.exit`."""

    def __init__(self, message: str, code: object = None) -> None:
        super().__init__(message, "exit", code if isinstance(code, int) else int(code is not None))
        self.code = code


class RemoteError(RemudaError, RuntimeError):
    """A call raised an exception that this process cannot rebuild."""

    def __init__(self, message: str, type_name: str = "", traceback: str = "") -> None:
        super().__init__(message)
        self.type_name = type_name
        self.traceback = traceback


class RemoteTraceback(RemudaError):
    """The traceback on the worker. It is the last `__cause__` of a call's exception."""


class NotPicklable(RemudaError, pickle.PicklingError, TypeError):
    """A function, an argument or a result cannot be pickled."""


class FunctionChanged(RemudaError, RuntimeError):
    """`resume=True` found results of other code or data, or a map took up calls that had read older data."""


class ResultDiffers(RemudaError, RuntimeError):
    """A call gives another result than the script would. `REMUDA_SILENCE` with its `code` accepts that."""

    def __init__(self, message: str, code: str = "other") -> None:
        super().__init__(message)
        self.code = code


class LockLost(RemudaError, RuntimeError):
    """A lock could not be renewed in time, so another client may hold it."""


def silenced() -> list[str]:
    """Workers run this package without its native module, so it reads the variable itself."""
    return os.environ.get("REMUDA_SILENCE", "").replace("-", "_").replace(",", " ").split()


def warn(code: str, text: str, kind: str = "") -> None:
    """Issues a `RemudaWarning` for the line of the user's code that called this package."""
    if code in silenced():
        return
    frame: Any = sys._getframe()
    level, own = 1, (os.path.dirname(__file__) + os.sep, contextlib.__file__, functools.__file__)
    while frame.f_back and frame.f_code.co_filename.startswith(own):
        frame, level = frame.f_back, level + 1
    warning = RemudaWarning(text)
    warning.kind = kind
    warning.code = code
    if frame.f_globals.get("__name__") == "threading":
        # A thread of this package has no such line.
        warnings.warn_explicit(warning, RemudaWarning, "remuda", 0)
    else:
        warnings.warn(warning, stacklevel=level)


def tell(kind: str, code: str, text: str) -> None:
    """Passes on a note of the library. One that only says what happens is no warning."""
    if kind in ("reuse", "retry", "cluster"):
        say(code, text)
    else:
        warn(code, text, kind)


def say(code: str, text: str) -> None:
    """Prints a note that is no warning."""
    if code not in silenced():
        print_line(f"remuda: {text}")


def print_line(line: str) -> None:
    """Prints a line to standard error. A closed or missing one must not cost a result."""
    with contextlib.suppress(AttributeError, OSError, ValueError):
        sys.stderr.write(f"{line}\n")
        sys.stderr.flush()


def add_note(error: BaseException, note: str) -> None:
    """Adds a line that tracebacks show from Python 3.11 on."""
    vars(error).setdefault("__notes__", []).append(note)


def from_native(kind: str, text: str) -> Exception:
    """Returns the exception for an error of the native module."""
    if kind == "no_cluster":
        return ClusterNotFound(
            f"{text}. Start a cluster with remuda.LocalCluster() or `remuda dev --detach`, or name "
            'one with Client("tcp://HOST:PORT")'
        )
    if kind == "unreachable":
        return ClusterNotFound(
            f"{text}. Check the cluster with `remuda health`, or wait longer with "
            "Client(connect_timeout=SECONDS). Accepted jobs go on when it is back"
        )
    if kind in ("not_found", "forgotten"):
        return JobNotFound(text, kind)
    if kind == "no_file":
        return FileNotFoundError(text)
    if kind == "invalid":
        return ValueError(text)
    return ClusterError(text, kind)
