"""Looks at the cluster while the script waits: at what calls print, and at why none can start."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Mapping
from typing import Any

from .. import _task
from .._connection import Connection
from .._errors import RemudaError, say
from ._echo import Echo
from ._notebook import Daemon

# The seconds before the first look at running calls, and before the first question to the masters.
FIRST_LOOK = 1.0
_FIRST_QUESTION = 3.0
_LONGEST_PAUSE = 60.0

# Looks take at most this share of the time, because each asks all workers.
_SHARE = 0.05

# A look asks about this many jobs, and waits this many seconds for each answer.
_QUESTIONS = 4
_ANSWER = 3

# The reasons of `remuda explain` that end only if somebody acts.
_OBSTACLES = ("no_worker", "too_large", "no_time", "no_folder", "no_balancer", "held")


def _explanation(connection: Connection, job: str) -> Any:
    try:
        return json.loads(connection.library.explain(job, _ANSWER)[0])
    except (RemudaError, OSError, ValueError):
        return {"reasons": []}


def obstacles(connection: Connection, job: str) -> str:
    """Says why no task of a job can start. Returns "" if tasks run, or wait only for their turn."""
    said = _explanation(connection, job)
    reasons = said["reasons"]
    if any(it["reason"] == "running" for it in reasons):
        return ""
    if pools := said.get("pools"):
        parts = ([f"it waits for pool {it['name']}", it["text"], it["error"]] for it in pools)
        return "; ".join(": ".join(filter(None, it)) for it in parts)
    found = (it for it in reasons if it["reason"] in _OBSTACLES)
    sentences = (it["words"] + (f" ({it['advice']})" if it["advice"] else "") for it in found)
    return "; ".join(dict.fromkeys(sentences))


class Lookout:
    """Looks on a thread of its own, so that a silent worker delays no result."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._due = time.monotonic() + FIRST_LOOK
        # For each job: when it was first seen, and when to ask about it next.
        self._questions: dict[str, tuple[float, float]] = {}
        self._said: set[str] = set()
        self._waiting_for_storage: set[str] = set()

    def is_due(self) -> bool:
        # Many calls may wait at a time, and their script looks out for them.
        return time.monotonic() >= self._due and not _task.header

    def look(self, jobs: Mapping[str, Echo]) -> None:
        """Begins a look at the jobs that the script waits for."""
        self._due = float("inf")
        # Python 3.12 starts no thread while it exits.
        with contextlib.suppress(RuntimeError):
            Daemon("remuda-look", self._look, jobs).start()

    def _look(self, jobs: Mapping[str, Echo]) -> None:
        began = time.monotonic()
        # The reader of the results reports a cluster that is gone.
        with contextlib.suppress(RemudaError, OSError):
            self._ask(jobs, began)
            began = time.monotonic()
            shown = {job: echo for job, echo in jobs.items() if echo.shows_output}
            offsets = {k: v for echo in set(shown.values()) for k, v in echo.offsets().items()}
            for stream, data in (
                self._connection.jobs.printed(list(shown), offsets) if shown else ()
            ):
                shown[stream[0]].running(stream, data)
        now = time.monotonic()
        self._due = now + min(max((now - began) / _SHARE, FIRST_LOOK), _LONGEST_PAUSE)

    def _ask(self, jobs: Mapping[str, Echo], now: float) -> None:
        first = (now - FIRST_LOOK, now - FIRST_LOOK + _FIRST_QUESTION)
        self._questions = {job: self._questions.get(job, first) for job in jobs}
        due = [job for job, (_, at) in self._questions.items() if at <= now]
        for job in due[:_QUESTIONS]:
            since = self._questions[job][0]
            self._questions[job] = (since, now + min(now - since, _LONGEST_PAUSE))
            summary = self._connection.jobs.status(job)
            if job not in self._said and (trouble := self._connection.jobs.trouble(job)):
                self._said.add(job)
                say(
                    "lost_attempts", f"the job {summary.name or job} has lost an attempt: {trouble}"
                )
            waits = summary.is_active and not summary.running
            if waits and (why := obstacles(self._connection, job)) and why not in self._said:
                self._said.add(why)
                say("stuck", f"the job {summary.name or job} cannot start: {why}")
            if summary.is_active and job not in self._waiting_for_storage:
                reasons = _explanation(self._connection, job)["reasons"]
                if waiting := [told["words"] for told in reasons if told["reason"] == "storage"]:
                    self._waiting_for_storage.add(job)
                    say(
                        "waiting",
                        f"the job {summary.name or job} has finished calls whose {waiting[0]}",
                    )
