"""Hides secrets in the exceptions and warnings of a call, which are stored with its results."""

from __future__ import annotations

import os
import pickle
from typing import Any

from .. import _task


def masked(report: Any) -> Any:
    """Returns a report without secrets. Bytes in it are pickles."""
    hidden = _task.agent.hidden if _task.agent else []
    if not hidden:
        return report
    if isinstance(report, dict):
        return {key: masked(it) for key, it in report.items()}
    if isinstance(report, (list, tuple)):
        return type(report)(map(masked, report))
    if isinstance(report, str):
        for text in hidden:
            report = report.replace(os.fsdecode(text), "*" * len(text))
    elif isinstance(report, bytes):
        for text in hidden:
            report = report.replace(text, b"*" * len(text))
        try:
            pickle.loads(report)
        except Exception:
            # The value was part of a class's name. The script then shows the texts.
            return None
    return report
