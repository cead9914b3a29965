"""Named maps: finds the jobs of earlier starts, and submits only the missing tasks.

The UUIDs of a map's jobs follow from the user, the name, the items and a counter. Two starts at the
same moment therefore make one job. Each job's header has the digest of its function.
"""

from __future__ import annotations

import dataclasses
import itertools
import pickle
import uuid
import warnings
from typing import Any

from ._connection import Connection
from ._errors import ClusterError, FunctionChanged, JobNotFound
from ._parts import Part, joined
from ._submission import Calls

_NAMESPACE = uuid.UUID("7c0f0b5e-52f4-4d0b-9a53-1f6f0d7c2e91")

_FINAL = ("done", "failed", "cancelled")


@dataclasses.dataclass
class History:
    """The jobs since the last start from scratch, and the counter of the next job."""

    parts: list[Part]
    counter: int
    function: str | None


def _job_id(key: str, counter: int) -> str:
    return str(uuid.uuid5(_NAMESPACE, f"{key} {counter}"))


def _mark(program: bytes | None) -> dict[str, Any] | None:
    mark: dict[str, Any] | None = pickle.loads(program)["resume"] if program else None
    return mark


def _history(connection: Connection, key: str, last: int | None = None) -> History:
    parts: list[Part] = []
    function, since = None, 0
    for counter in itertools.count() if last is None else range(last + 1):
        job = _job_id(key, counter)
        try:
            _, _, _, count, _, _, _, submitted = connection.jobs.status(job)
            program, items = connection.jobs.describe(job)
        except JobNotFound as error:
            if error.code != "forgotten" and last is None:
                break
            # Its results are gone, and later jobs hold only the rest.
            parts = []
            continue
        if items is None:
            parts = [Part.of(job, [(0, count)])]
        elif parts and submitted >= since:
            parts = [*(part.without_items(items) for part in parts), Part.of(job, items)]
        else:
            continue
        function, since = (_mark(program) or {}).get("function"), submitted
    return History(parts, counter, function)


def parts_of(connection: Connection, job: str, program: bytes | None) -> list[Part]:
    """Returns all parts of the resumed map that `job` continues; none if it continues none."""
    mark = _mark(program)
    if mark is None or _job_id(mark["key"], mark["counter"]) != job:
        return []
    return _history(connection, mark["key"], mark["counter"]).parts


def submit(calls: Calls, name: str, items: str, function: str, resume: bool | str) -> list[Part]:
    """Submits a named map, or its missing tasks. `items` and `function` are digests."""
    connection = calls.connection
    # A user keeps their work when they log in to another machine.
    key = repr((calls.options.owner.partition("@")[0], name, items))
    while True:
        history = _history(connection, key)
        parts = history.parts if resume else []
        if resume and not parts:
            _warn_of_namesake(connection, name)
        if parts and history.function != function:
            if resume != "anyway":
                raise FunctionChanged(
                    f"the function, or a value that it uses, has changed since the job {name!r} "
                    'began. Give another name or resume=False to start anew, or resume="anyway" to '
                    "keep the finished results and compute the rest with the new function"
                )
            for part in parts:
                connection.jobs.cancel(part.job)
        missing = joined([run for part in parts for run in _missing(connection, part).items()])
        if parts and not missing:
            return parts
        job = _job_id(key, history.counter)
        mark = {"key": key, "counter": history.counter, "function": function}
        try:
            calls.submit(job, name, resume=mark, retry=(parts[0].job, missing) if parts else None)
        except ClusterError as error:
            # Another process took this counter first.
            if error.code not in ("job_differs", "forgotten"):
                raise
            continue
        earlier = [part.without_items(missing) for part in parts]
        return [*earlier, Part.of(job, missing or [(0, len(calls))])]


def _missing(connection: Connection, part: Part) -> Part:
    """The tasks that failed, and those that will not run any more."""
    has_ended = connection.jobs.status(part.job)[2] in _FINAL
    unfinished = ("cancelled", "queued", "running") if has_ended else ()
    return part.in_states(connection, ("failed", *unfinished))


def _warn_of_namesake(connection: Connection, name: str) -> None:
    try:
        job, found, *_ = connection.jobs.status(name)
    except (JobNotFound, ValueError):
        return
    if found == name:
        message = (
            f"the job {name!r} ({job}) has other items, another owner or forgotten parts, "
            "so this map starts anew"
        )
        warnings.warn(message, stacklevel=4)
