"""The keywords of the plain options.

Generated from `api/src/options/declarations.rs`, by `UPDATE_EXPECT=1 make test-rust TESTS=keywords`.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Mapping
from typing import TypedDict


class LimitArguments(TypedDict, total=False):
    """The options that a retry may change."""

    # CPUs for each task, from 0.001 on
    # with `all`, a task is alone on its worker [default: 1]
    cpus: float | str | None
    # Memory limit of a task, in bytes or such as 512M or 4G
    # a task that exceeds it is killed
    # with two sizes, as in 4G,32G, it then runs again with the second [default: none]
    mem: int | str | tuple[int | str, int | str] | None
    # A GPU, amount or label that a task needs, such as gpu=1 or a100
    resources: Mapping[str, int]
    # Time limit of each attempt, such as 90s or 1h30m [default: none]
    time_limit: float | str | datetime.timedelta | None
    # Start a task only on a worker that has this much time left [default: the time limit
    # with checkpoints, two intervals]
    time_request: float | str | datetime.timedelta | None
    # Time between SIGTERM and SIGKILL of a program, at the time limit or a cancellation [default: 10s]
    grace: float | str | datetime.timedelta | None
    # Let tasks save their files with `remuda checkpoint`, at most this often
    # the next attempt goes on from there [default: none]
    checkpoint: float | str | datetime.timedelta | None
    # Run at most this many tasks at once: of this job, or of all jobs that use the same name
    at_most: int | Mapping[str, int] | None
    # Run a failed task again up to this many times [default: 0]
    retries: int | None
    # Wait this long before a task's first retry
    # the wait doubles up to 64 times that [default: none]
    retry_delay: float | str | datetime.timedelta | None
    # Start a second attempt of a task that has run this many times as long as the median
    # the first outcome counts [default: 0, never]
    duplicate_after: int | None


class JobArguments(LimitArguments, total=False):
    """The options of every job."""

    # Give tasks this secret as a variable
    # see `remuda secret`
    secrets: Iterable[str]
    # Let tasks use a closed cluster in your name, for example to submit jobs
    access: bool
    # Number of storage nodes that keep a copy of the uploads and outputs [default: the cluster's]
    replicas: int | None
    # Start no task before the job is released
    hold: bool
    # Jobs with a higher priority start first [default: 0]
    priority: int | None
    # Stop running tasks, and queue them again, if a job with a higher priority needs the room
    preemptible: bool
    # Stop the job when more than this many tasks have failed [default: never]
    max_fails: int | None
    # Fail a task after its worker has died this often while running it [default: 5]
    max_crashes: int | None


class ProgramArguments(TypedDict, total=False):
    """The options that only programs have."""

    # Of the files that match such a pattern, keep only those that the task has made or changed
    only_changed: bool
    # Refuse an {input:NAME} in arguments that names no input
    # one that does is always its path
    input_paths: bool
    # Let each task change its inputs
    # the changes are private and end with the task
    writable_inputs: bool
    # Keep each task's working folder on its worker
    keep_scratch: bool
    # Save checkpoints unasked, at the interval and after a stop
    # for programs that write their own restart files
    autosave: bool
    # A register that tasks use
    # they prefer a machine with a copy of it
    registers: Iterable[int]


FORMS = {
    "secrets": "texts",
    "access": "switch",
    "outputs": "texts",
    "only_changed": "switch",
    "input_paths": "switch",
    "writable_inputs": "switch",
    "keep_scratch": "switch",
    "autosave": "switch",
    "registers": "wholes",
    "replicas": "whole",
    "hold": "switch",
    "priority": "whole",
    "preemptible": "switch",
    "max_fails": "whole",
    "max_crashes": "whole",
    "cpus": "number",
    "mem": "size",
    "resources": "amounts",
    "time_limit": "number",
    "time_request": "number",
    "grace": "number",
    "checkpoint": "number",
    "at_most": "amounts",
    "retries": "whole",
    "retry_delay": "number",
    "duplicate_after": "whole",
}
