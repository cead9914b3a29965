"""Run Python functions on many machines, and lose none of the work.

>>> with LocalCluster() as cluster:
...     list(cluster.client.map(abs, [-1, -2]))
[1, 2]
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._released import _module_names

if TYPE_CHECKING:
    from ._client import Client
    from ._errors import (
        CallExited,
        CallFailed,
        ClusterError,
        ClusterNotFound,
        FunctionChanged,
        JobNotFound,
        LockLost,
        NotPicklable,
        RemoteError,
        RemudaError,
        RemudaWarning,
        ResultDiffers,
    )
    from ._executor import Executor
    from ._flow import FlowRun
    from ._future import Future, as_completed, gather, wait
    from ._job import Job
    from ._local import LocalCluster
    from ._lock import Lock
    from ._native import VERSION as __version__  # noqa: F401
    from ._once import Once, once
    from ._output import TaskOutput
    from ._reshaped import Rows
    from ._slurm import SlurmCluster
    from ._status import Status
    from ._stored import File, Ref
    from ._task import Task, current_task

__all__ = [
    "CallExited",
    "CallFailed",
    "Client",
    "ClusterError",
    "ClusterNotFound",
    "Executor",
    "File",
    "FlowRun",
    "FunctionChanged",
    "Future",
    "Job",
    "JobNotFound",
    "LocalCluster",
    "Lock",
    "LockLost",
    "NotPicklable",
    "Once",
    "Ref",
    "RemoteError",
    "RemudaError",
    "RemudaWarning",
    "ResultDiffers",
    "Rows",
    "SlurmCluster",
    "Status",
    "Task",
    "TaskOutput",
    "as_completed",
    "current_task",
    "gather",
    "once",
    "wait",
]

# Each name is imported at its first use, because an interpreter on a worker needs few of them. The
# exceptions are in `_errors`.
_MODULES = {
    "Client": "._client",
    "Executor": "._executor",
    "File": "._stored",
    "FlowRun": "._flow",
    "Future": "._future",
    "Job": "._job",
    "LocalCluster": "._local",
    "Lock": "._lock",
    "Once": "._once",
    "Ref": "._stored",
    "Rows": "._reshaped",
    "SlurmCluster": "._slurm",
    "Status": "._status",
    "Task": "._task",
    "TaskOutput": "._output",
    "as_completed": "._future",
    "current_task": "._task",
    "gather": "._future",
    "once": "._once",
    "wait": "._future",
}

_module_names.install()

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        from importlib import import_module

        if name == "__version__":
            return import_module("._native", __name__).VERSION
        if name not in __all__:
            raise AttributeError(f"module 'remuda' has no attribute {name!r}")
        value = getattr(import_module(_MODULES.get(name, "._errors"), __name__), name)
        globals()[name] = value
        return value

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
