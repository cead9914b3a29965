"""Decides if an interpreter goes on after a call has raised. That call may have broken a loaded model."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .. import _once
from ._script import Script


class Health:
    # This outlasts a job, as a model does.
    _has_just_failed = False

    def __init__(self, header: dict[str, Any]) -> None:
        self._has_retries = bool(header.get("has_retries"))
        self._has_gpu = "gpu" in header["resources"]

    def note_success(self) -> None:
        Health._has_just_failed = False

    def note_failure(self, scripts: Iterable[Script]) -> bool:
        """Returns true if the next call needs a new interpreter, which is slow."""
        is_second = Health._has_just_failed
        Health._has_just_failed = True
        if _once.models():
            return True
        if self._has_retries:
            return self._has_gpu or any(script.may_hold_state() for script in scripts)
        return is_second and (self._has_gpu or any(not script.can_return for script in scripts))
