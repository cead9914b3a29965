"""The handle of one run of a flow."""

from __future__ import annotations

import json
import math
import numbers
import os
import time
from typing import Any

from . import _native
from ._errors import ClusterError, say, tell


class FlowRun:
    """One run of a flow, from `Client.submit_flow` or `Client.flow_run`. It outlives this process."""

    def __init__(self, native: _native.FlowRun) -> None:
        self._native = native

    def status(self) -> dict[str, Any]:
        """Returns what `remuda status --file --json` prints."""
        return dict(json.loads(self._native.status()))

    def wait(self, timeout: float | None = None) -> dict[str, Any]:
        """Waits for all steps, and returns the status. Raises `ClusterError` unless it is done."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while not self._native.has_ended_within(min(1.0, deadline - time.monotonic())):
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the flow has not ended within {timeout} s")
        status = self.status()
        for kind, code, text in self._native.notices():
            tell(kind, code, text)
        if status["state"] != "done":
            rows = [
                f"; {row['step']} {row['row']}: {row['reason']}" for row in status["failed"][:5]
            ]
            raise ClusterError(
                f"the flow {status['flow']} is {status['state']}{''.join(rows)}", status["state"]
            )
        return status

    def fetch(self, *, overwrite: bool = False) -> None:
        """Fetches what the steps name with `get`, of all done tasks."""
        for kind, code, text in self._native.fetch(overwrite):
            if code == "fetched":
                say(code, text)
            else:
                tell(kind, code, text)

    def cancel(self) -> None:
        """Cancels all unfinished tasks. The next run takes the done ones."""
        self._native.cancel()

    def forget(self, *, only_older: bool = False) -> None:
        """Removes the flow's runs with their results, or only those before this one."""
        self._native.forget(only_older)


def variable_text(value: object) -> str:
    """Spells a value as `--set` takes it. A list means the same as in `[vars]`."""
    if isinstance(value, (str, numbers.Number, os.PathLike)):
        return str(value).lower() if isinstance(value, bool) else str(value)
    if isinstance(value, (list, tuple, range)):
        return ",".join(variable_text(member).replace(",", "\\,") for member in value)
    raise TypeError(
        f"a flow's variable is a text, a number, a bool or a list of those, not {value!r}"
    )
