"""Keeps the steps of Dask's shuffles through a disk in the script's process.

Dask takes every executor for local, and lets these steps meet in a temporary folder, through the package
`partd`. It may choose that before an executor exists, so a setting of Remuda's would come too late.
"""

from __future__ import annotations

import re
from typing import Any, Callable, TypeVar

from ._future import Future
from ._notebook import Daemon

T = TypeVar("T")

# The key of the step that makes the folder.
_FOLDER_KEY = re.compile(r"\W*z?partd-")


def uses_local_disk(function: object, args: tuple[Any, ...]) -> bool:
    """True for a batch of Dask's steps of which one makes the folder, or takes it as an argument."""
    name = getattr(function, "__module__", ""), getattr(function, "__name__", "")
    return name == ("dask.local", "batch_execute_tasks") and any(
        _FOLDER_KEY.match(str(key)) or any(map(_is_folder, loads(step)[1].values()))
        for key, step, _, loads, *_ in args[0]
    )


def _is_folder(value: object) -> bool:
    return type(value).__module__.startswith("partd.")


def run_here(function: Callable[..., T], args: tuple[Any, ...]) -> Future[T]:
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function(*args))
        except BaseException as error:
            future.set_exception(error)

    Daemon("remuda-shuffle", run).start()
    return future
