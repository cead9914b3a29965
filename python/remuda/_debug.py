"""Runs one call of a job in this process, with the runner that a worker uses.

The runner replaces `__main__`, the job's modules and some settings. All that is taken back afterwards.
"""

from __future__ import annotations

import atexit
import contextlib
import filecmp
import os
import pickle
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import _draws, _native, _runner, _scope, _task
from ._batch_runner import runner_of
from ._connection import Connection, local_clusters
from ._errors import CallFailed, ClusterError, warn
from ._on_worker import _checkpoint, _script
from ._on_worker._imports import Imports, imports
from ._on_worker._parcels import RESULT
from ._on_worker._upstream import ArgumentFailed
from ._packing import _modules, _settings
from ._packing._pickler import ResultPickler
from ._released._results import load_result

# This process's variables that a call keeps: those that a worker gives of its own, and those that
# clients, libraries and debuggers need here.
_KEPT = re.compile(
    "PATH|HOME|USER|LOGNAME|LANG|TZ|LD_LIBRARY_PATH|CUDA_DEVICE_ORDER|(CUDA|ROCR)_VISIBLE_DEVICES"
    "|(REMUDA|XDG|PYDEVD|DEBUGPY)_.*|PYTHON(HOME|PATH|BREAKPOINT)|TERM|DISPLAY|XAUTHORITY"
)

# The variables that Python and the C library read when a process starts.
_READ_AT_START = re.compile("(PYTHON|LD_|LC_).*|LANG")


class _Agent:
    """Stands for the worker. Its files stay until the process ends, for a debugger after the fact."""

    def __init__(self, connection: Connection, job: str, index: int) -> None:
        self._connection, self._folder = connection, tempfile.mkdtemp(prefix="remuda-debug-")
        atexit.register(shutil.rmtree, self._folder, ignore_errors=True)
        self.job, self.index, self.attempt, self.has_outputs = job, index, 0, False
        self.is_spent = False
        self.hidden: list[bytes] = []
        self.scratch = os.path.join(self._folder, "scratch")
        self.outputs = os.path.join(self.scratch, "outputs")
        self.progress = os.path.join(self._folder, "progress")

    def path(self, file: str, length: int, is_tree: bool) -> str:
        path = os.path.join(self._folder, file)
        if not os.path.exists(path):
            self._connection.library.download(f"file:{file}", path)
        return path

    def results(self, job: str, start: int, end: int) -> list[dict[str, Any]]:
        reader = _native.Results(self._connection.native)
        reader.add(job, [(start, start + 1)], True)
        while (arrival := reader.next(1)) is None:
            pass
        if len(arrival) == 2:
            raise arrival[1]
        entry = arrival[2][0]
        return [{RESULT: entry} if isinstance(entry, bytes) else {it[0]: it[2] for it in entry}]

    def flush(self) -> None:
        """Nothing is saved."""

    def keep_children(self) -> None:
        """No child is killed."""

    def lend(self) -> int:
        return 0

    def reclaim(self, token: int) -> None:
        """No slot was lent."""


def debug(connection: Connection, job: str, task: int, fresh: bool, trust_owner: bool) -> Any:
    if _task.header:
        raise RuntimeError("debug() does not work inside a call")
    call = connection.library.debugged(job, task, trust_owner)
    if call.python != (own := "{}.{}".format(*sys.version_info)):
        raise ClusterError(f"the job's pickles need Python {call.python}, and this is {own}")
    header, notes = pickle.loads(call.program), list(call.notes)
    if "reuse" not in header:
        raise ClusterError("the job is from an earlier release: submit it again to debug it")
    agent = _Agent(connection, call.job, call.origin)
    variables = _variables(connection, dict(call.variables), notes)
    variables.update(REMUDA_OUTPUTS=agent.outputs, REMUDA_CLUSTER=connection.address)
    variables.update(REMUDA_PROGRESS=agent.progress, TMPDIR=tempfile.gettempdir())
    variables[_checkpoint.VARIABLE] = ""
    if call.checkpoint and not fresh:
        connection.library.download(f"file:{call.checkpoint}/scratch", agent.scratch)
        notes.append("the files are those of the call's last checkpoint; fresh=True leaves it out")
    os.makedirs(agent.outputs, exist_ok=True)
    trees = [agent.path(*it) for it in header["code"]]
    count = len(trees) - header["package_trees"]
    sources = _sources(trees[:count], notes)
    for note in notes:
        warn("debugging", note)
    with _settings.lent(variables, trees[:count], trees[count:]), _as_interpreter(sources, trees):
        os.chdir(agent.scratch)
        try:
            value = runner_of(agent, call.program, may_observe=False).call_here(
                call.origin, call.item
            )
        except ArgumentFailed as failure:
            text = "an argument has failed, so debug its call:\n{traceback}{hint}"
            raise CallFailed(text.format_map(failure.report), "input_failed") from None
        # The value gets this script's classes, like any result.
        data = ResultPickler(float("inf")).dumps(value)[0]
    return load_result(data)


def _variables(connection: Connection, of_job: dict[str, str], notes: list[str]) -> dict[str, str]:
    notes.extend(
        f"the job's {name} counts only at the start of a process: start Python with {name}={value}"
        for name, value in of_job.items()
        if _READ_AT_START.fullmatch(name) and os.environ.get(name) != value
    )
    own = {name: value for name, value in os.environ.items() if _KEPT.fullmatch(name)}
    return {**own, **(local_clusters.get(connection.address) or {}), **of_job}


def _sources(trees: list[str], notes: list[str]) -> dict[str, str]:
    """Returns the folder of each of the job's own modules and packages.

    A copy gives way to an equal original, so that breakpoints in the user's files work.
    """
    sources = {}
    for copy in [it for tree in trees for it in Path(tree).iterdir()]:
        name = copy.name.removesuffix(".py")
        is_module = name.isidentifier() and (name != copy.name or copy.is_dir())
        if not is_module or _modules.is_carried(name):
            continue
        sources[name] = str(copy.parent)
        local = next(
            (it for it in map(os.path.abspath, sys.path) if Path(it, copy.name).exists()), None
        )
        if local is None:
            continue
        files = [
            str(it.relative_to(copy.parent)) for it in [copy, *copy.rglob("*")] if it.is_file()
        ]
        files = [it for it in files if not it.endswith(".pyc")]
        if filecmp.cmpfiles(str(copy.parent), local, files, shallow=False)[0] == files:
            copy.rename(f"{copy}.unused")
            sources[name] = local
        else:
            notes.append(
                f"{copy.name} has changed since the job; the call runs the old one, {copy}"
            )
    return sources


@contextlib.contextmanager
def _as_interpreter(sources: dict[str, str], trees: list[str]) -> Iterator[None]:
    """Lets the runner import the job's modules anew, and then puts this script's back."""

    def take_modules() -> dict[str, Any]:
        names = [it for it in list(sys.modules) if it.partition(".")[0] in sources]
        return {name: sys.modules.pop(name) for name in names}

    own = {**{it: sys.modules[it] for it in _scope.SCRIPT if it in sys.modules}, **take_modules()}
    scope, folder = _scope.current, os.getcwd()
    _task.code_folders[:] = {*trees, *sources.values()}
    imports.install(_task.code_folders)
    try:
        with _draws.globals_kept():
            yield
    finally:
        sys.meta_path.remove(imports)
        vars(imports).update(vars(Imports()))
        take_modules()
        for name in _scope.SCRIPT:
            sys.modules.pop(name, None)
        sys.modules.update(own)
        _scope.current, _script._initialized = scope, None
        _task.agent, _task.header, _task.code_folders[:] = None, {}, []
        _runner._recent.clear()
        os.chdir(folder)
