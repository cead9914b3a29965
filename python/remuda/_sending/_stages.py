"""Finds the jobs among the iterables of a map whose results the workers can read by themselves."""

from __future__ import annotations

import inspect
import operator
from collections.abc import Iterable
from typing import Any

from .._errors import say, warn
from .._job import Job
from .._on_worker._rows import Shape, count_rows
from .._on_worker._upstream import Source
from .._padded_job import PaddedJob, are_unused_tasks_cheap
from .._parts import pieces_of
from .._reshaped import Rows
from ._stream import MapClient
from ._submission import Arguments

# The masters let a job wait for this many others.
_AWAITED_JOBS = 128

# The counting of rows must unpickle them, so it keeps the other options of its stage.
_FOR_COUNTING = {"gpus": 0, "hold": False, "initializer": None, "time_limit": None, "at_most": None}


def with_sources(
    client: MapClient, arguments: Arguments, resumes: bool
) -> tuple[Arguments, list[Job[Any]]]:
    """Returns the arguments with such jobs as sources, and those jobs. This process reads the rest."""
    is_map = arguments.form != "reduce"
    found: dict[int, Rows[Any]] = {}
    for position, iterable in enumerate(arguments.iterables):
        rows = iterable._rows() if isinstance(iterable, Job) else iterable
        if isinstance(rows, Rows) and _is_source(client, rows, is_map, resumes):
            found[position] = rows
    if (
        sum(len(rows._job._parts) + (rows._shape != Shape()) for rows in found.values())
        > _AWAITED_JOBS
    ):
        found = {}
    sources = []
    for position, rows in found.items():
        source = Source(position, pieces_of(rows._job._current_parts()), rows._shape)
        if is_map and rows._shape != Shape():
            options = client._options.changed(_FOR_COUNTING)
            counting = client._map(count_rows, Arguments("count", [], [source]), None, options)
            source = source._replace(counting_job=str(counting.id), bound=rows._bound())
        sources.append(source)
    plain = [rows._job for rows in found.values() if rows._shape == Shape()]
    changed = Arguments(
        arguments.form,
        [
            iterable
            for position, iterable in enumerate(arguments.iterables)
            if position not in found
        ],
        sources,
        followed=_followed(plain) if client._options.after_each and is_map else (),
        is_padded=is_map and any(map(_has_unknown_length, found.values())),
    )
    return changed, [rows._job for rows in found.values()]


def _has_unknown_length(rows: Rows[Any]) -> bool:
    return rows._shape != Shape() or isinstance(rows._job, PaddedJob)


def _is_source(client: MapClient, rows: Rows[Any], is_map: bool, resumes: bool) -> bool:
    job = rows._job
    if not (
        job._parts and job._has_calls and job._connection.address == client._connection().address
    ):
        return False
    if not _has_unknown_length(rows):
        # A map that resumes knows a job by its key. Without one, only the results say if the job is the same.
        return bool(job._key) or not resumes
    # Rows move when a call before them changes, so only their values say which are the same.
    if resumes or client._options.reuse:
        return False
    has_default_bound = not rows._up_to and (rows._shape.depth or isinstance(job, PaddedJob))
    return not (is_map and has_default_bound) or are_unused_tasks_cheap(client._options)


def warn_of_single_result(arguments: Arguments) -> None:
    iterables = arguments.iterables if arguments.form == "map" else ()
    if any(type(it) is Job and len(it) == 1 for it in iterables) and any(
        operator.length_hint(it) > 1 or inspect.isgenerator(it) for it in iterables
    ):
        warn(
            "map_items",
            "a job among the iterables has one result, so the map ends after one call, as zip does. To "
            "give that result to every call, pass it as a keyword: total=job.result()",
        )


def _followed(sources: Iterable[Job[Any]]) -> list[str]:
    """Returns the jobs whose tasks have the positions of their results."""
    followed = set()
    for it in sources:
        if len(it._parts) == 1 and it._connection.jobs.describe(it._parts[0].job)[1] is None:
            followed.add(it._parts[0].job)
        elif not it.status().has_ended:
            say(
                "part_of_job",
                f"{it!r} has been retried or resumed, so the next stage waits for all of it",
            )
    return sorted(followed)
