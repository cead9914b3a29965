"""Collects the warnings of a call on a worker. See `_echo.py` for the script's side."""

from __future__ import annotations

import contextlib
import os
import pickle
import sys
import warnings
from typing import Any

from .. import _task
from .._errors import RemudaWarning
from ._masks import masked

# The most warnings that one call passes on.
_MOST = 100

_pending: list[dict[str, Any]] = []

# Remuda's own warnings in the current job.
_noted: set[str] = set()


def begin_job() -> None:
    _noted.clear()
    warnings.showwarning = _show


def note_once(code: str, text: str, key: str = "") -> None:
    """Sends the script a warning, past the filters here. Texts with the same `key` count as one."""
    if (key or text) not in _noted and len(_noted) < _MOST:
        _noted.add(key or text)
        warning = RemudaWarning(text)
        warning.code = code
        _show(warning, RemudaWarning, "remuda", 0, key=key)


def _show(
    message: Warning | str,
    category: type[Warning],
    filename: str,
    lineno: int,
    file: Any = None,
    line: str | None = None,
    key: str = "",
) -> None:
    printed = warnings.formatwarning(message, category, filename, lineno, line)
    with contextlib.suppress(AttributeError, OSError, ValueError):
        (file or sys.stderr).write(printed)
    if _task.agent is None or len(_pending) >= _MOST:
        return
    from .._packing._pickler import ErrorPickler

    frame: Any = sys._getframe()
    while frame and frame.f_code.co_filename != filename:
        frame = frame.f_back
    try:
        pickled = ErrorPickler().dumps(message)[0]
    except Exception:
        pickled = b""
    _task.agent.has_outputs = True
    _pending.append(
        {
            "pickle": pickled,
            "type": category.__name__,
            "text": str(message),
            "file": filename,
            "line": lineno,
            "module": frame and frame.f_globals.get("__name__"),
            "printed": printed,
            "key": key or (category.__name__, str(message), os.path.basename(filename), lineno),
        }
    )


def take() -> bytes | None:
    """Returns the pickled warnings of the call, if it had any."""
    if not _pending:
        return None
    data = pickle.dumps(masked(_pending), 5)
    _pending.clear()
    # Python then forgets which warnings it has shown, so the next call reports its own.
    warnings.simplefilter("default", RemudaWarning)
    return data
