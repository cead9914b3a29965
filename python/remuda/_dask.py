"""Keeps the steps of Dask that share a disk or memory in the script's process.

Dask takes every executor for local, and lets shuffles meet in a temporary folder, through the package
`partd`. It may choose that before an executor exists, so a setting of Remuda's would come too late.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Callable, TypeVar

from . import _zarr
from ._display._notebook import Daemon
from ._future import Future

T = TypeVar("T")

# The key of the step that makes the folder.
_FOLDER_KEY = re.compile(r"\W*z?partd-")

_STORE_KEY = re.compile(r"\bstore-map-")


def is_local(function: object, args: tuple[Any, ...]) -> bool:
    """True for a batch of Dask's steps of which one makes the folder, takes it, or fills an array."""
    name = getattr(function, "__module__", ""), getattr(function, "__name__", "")
    return name == ("dask.local", "batch_execute_tasks") and any(
        _is_local_step(str(key), *loads(step)) for key, step, _, loads, *_ in args[0]
    )


def _is_local_step(key: str, task: object, data: dict[Any, Any]) -> bool:
    if _FOLDER_KEY.match(key) or any(map(_is_folder, data.values())):
        return True
    if stores := list(_stores(task, data)):
        # The copy of a target in memory would swallow what a worker writes, and that of a lock is void.
        return any(lock or not _zarr.is_outside_process(target) for target, lock in stores)
    # Older versions of Dask build their steps in another way.
    return bool(_STORE_KEY.search(key))


def _stores(task: Any, scope: dict[Any, Any]) -> Iterator[tuple[object, object]]:
    """Yields the arrays that a step fills with their locks, also if Dask has fused it with others."""
    name = getattr(getattr(task, "func", None), "__name__", "")
    if name == "load_store_chunk":
        yield _value(task.args[1], scope), task.kwargs.get("lock", True)
    elif name == "_execute_subgraph":
        steps, _, names, *values = task.args
        inner = {**steps, **{key: _value(it, scope) for key, it in zip(names, values)}}
        for step in steps.values():
            yield from _stores(step, inner)


def _value(node: Any, scope: dict[Any, Any]) -> object:
    if type(node).__name__ == "TaskRef":
        node = scope.get(node.key)
    return node.value if type(node).__name__ == "DataNode" else node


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
