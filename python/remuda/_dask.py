"""Keeps the steps of Dask that share a disk or memory in the script's process.

Dask takes every executor for local, and lets shuffles meet in a temporary folder, through the package
`partd`. It may choose that before an executor exists, so a setting of Remuda's would come too late.
"""

from __future__ import annotations

import contextlib
import re
import types
from typing import Any, Callable, TypeVar

import cloudpickle

from ._future import Future
from ._notebook import Daemon

T = TypeVar("T")

# The key of the step that makes the folder.
_FOLDER_KEY = re.compile(r"\W*z?partd-")

_STORE_KEY = re.compile(r"\bstore-map-")


def is_local(function: object, args: tuple[Any, ...]) -> bool:
    """True for a batch of Dask's steps of which one makes the folder, takes it, or fills an array."""
    name = getattr(function, "__module__", ""), getattr(function, "__name__", "")
    return name == ("dask.local", "batch_execute_tasks") and any(
        _FOLDER_KEY.match(str(key))
        or (_STORE_KEY.search(str(key)) and not _has_zarr(loads(step)))
        or any(map(_is_folder, loads(step)[1].values()))
        for key, step, _, loads, *_ in args[0]
    )


class _ZarrSearch(cloudpickle.Pickler):  # type: ignore[misc]
    has_found = False

    def persistent_id(self, part: object) -> None:
        self.has_found |= type(part).__module__.partition(".")[0] == "zarr"


def _has_zarr(step: object) -> bool:
    """The copy of any other target would swallow what a worker writes to it."""
    search = _ZarrSearch(types.SimpleNamespace(write=id))
    with contextlib.suppress(Exception):
        search.dump(step)
    return search.has_found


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
