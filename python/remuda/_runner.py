"""Unpickles, calls and pickles in an interpreter on a worker.

This package travels with each job, so a job is read by the version that wrote it. Results are read
by any later version; see `_output.py`.
"""

from __future__ import annotations

import gc
import os
import sys
import types
from pickle import dumps, loads
from typing import TYPE_CHECKING, Any, Callable, NamedTuple

from . import _draws, _once, _task
from ._errors import NotPicklable
from ._on_worker import _checkpoint, _differences, _notices, _parcels, _script, _tally
from ._on_worker._folder import Folder
from ._on_worker._health import Health
from ._on_worker._imports import imports
from ._on_worker._parcels import (
    CALL,
    ERROR,
    PACKED_BYTES,
    PICKLE,
    RESULT,
    WARNINGS,
    Outcome,
    unpack,
)
from ._on_worker._rows import Unused
from ._on_worker._script import Script
from ._packing import _settings
from ._packing._constant import ATOMS

if TYPE_CHECKING:
    from ._on_worker._returned import OutputPickler
    from ._on_worker._upstream import Reader

# The calls of `submit` in one job may come from several states of the script.
_KEPT_SCRIPTS = 8

# A job's globals refer to each other, so only the garbage collector frees them. It takes tens of
# milliseconds, and runs between two jobs if the interpreter has grown by this much.
_GROWTH_BYTES = 32 << 20
_collected_bytes = 0


class _Job(NamedTuple):
    """What an interpreter keeps of a job."""

    # By their setups.
    scripts: dict[bytes, Script]
    # A job that has come back takes turns with others, so it keeps its scripts while they run.
    has_returned: bool


# The latest jobs, the current one last.
_recent: dict[str, _Job] = {}
_RECENT_JOBS = 4


def _scripts_of(job: str, setup: bytes) -> dict[bytes, Script]:
    """Returns the scripts that a job need not load again, by their setups."""
    spare = _end_turn(setup)
    has_returned = job in _recent
    scripts = _recent.pop(job).scripts if has_returned else {}
    scripts = {key: it for key, it in scripts.items() if it.can_return}
    _recent[job] = _Job(scripts, has_returned)
    for old in list(_recent)[:-_RECENT_JOBS]:
        del _recent[old]
    if spare and not has_returned and spare.begin_again():
        scripts[setup] = spare
    else:
        del spare
        _forget_last_job()
    return scripts


def _end_turn(setup: bytes) -> Script | None:
    """Drops the scripts of the last job, unless it takes turns. Returns the dropped one for `setup`."""
    last = next(reversed(_recent.values()), None)
    if last is None or last.has_returned:
        return None
    spare = last.scripts.get(setup)
    last.scripts.clear()
    return spare


def _forget_last_job() -> None:
    global _collected_bytes
    now = _script.resident_bytes()
    if _collected_bytes and now > _collected_bytes + _GROWTH_BYTES:
        _script.leave()
        gc.collect()
        now = _collected_bytes = _script.resident_bytes()
    _collected_bytes = min(now, _collected_bytes or now)


class Runner:
    """Runs the calls of one job. `program` is the pickled header from `_submission.py`."""

    def __init__(self, agent: _task.Agent, program: bytes, may_observe: bool = True) -> None:
        header = loads(program)
        if not _task.code_folders:
            _task.code_folders += sys.path[: len(header["code"])]
            if header["package_trees"]:
                _settings.show_packages(_task.code_folders[-header["package_trees"] :])
            imports.install(_task.code_folders)
            imports.after("multiprocessing.spawn", _script.pass_to_children)
        _task.agent, _task.header = agent, header
        _notices.begin_job()
        if may_observe and header.get("is_observed"):
            from ._on_worker._observer import Observer

            observer = _task.observer = _task.observer or Observer(agent)
            observer.begin_job()
            # Other jobs pay nothing, and have no cycle that would keep their globals.
            vars(self)["call"] = lambda index, item: observer.end_call(
                Runner.call(self, index, item), item if self._items is None else self._items[index]
            )
        if os.environ.get(_checkpoint.VARIABLE):
            # The interpreter has one call, and a checkpoint may have brought outputs.
            agent.has_outputs = True
            _checkpoint.defer_sigterm()
            _task.note_unseen("what calls have read before a checkpoint", "code")
        self._agent, self._header = agent, header
        self._numbers: range | None = header["numbers"]
        self._items: list[bytes] | None = header["items"]
        self._folder = Folder(agent, header["in_place"], header["workdir"])
        self._scripts = _scripts_of(agent.job, setup := header["setup"])
        self._readers: list[Reader] | None = None
        self._pickler: OutputPickler | None = None
        # The function, if calls need nothing but to share it. The first call is a careful one.
        self._function: Callable[..., Any] | None = None
        self._shared: Callable[..., Any] | None = None
        self._is_first = True
        self._health = Health(header)
        # True once a careful call has its arguments.
        self._has_begun = False
        # Imports happen here, so that they do not count against the first call's time limit.
        try:
            script = self._script(setup)
            function, is_plain = script.function(header["function"])
            if type(function) is _once.Once:
                is_plain = True
                function.get()
        except BaseException:
            # Each call tries again and reports the error.
            return
        needs_care = header["sources"] or script.folder or script.raises_warnings
        if is_plain and self._folder.is_empty and not needs_care:
            self._shared = function

    def call(self, index: int, item: bytes) -> Outcome:
        """Returns a small pickle, or whether the call failed and the files to write."""
        try:
            if self._items is not None:
                item = self._items[index]
            function = self._function
            if function is None or (item and item[0] == CALL):
                value = self._call_carefully(index, item)
            elif self._numbers is not None:
                value = function(self._numbers[index])
            else:
                args = loads(item) if item[0] == PICKLE else unpack(item)
                value = _watched(function, args, {}) if _draws.loaded else function(*args)
            if type(value) is types.CoroutineType:
                value = _script.awaited(value)
            if _differences.has_news:
                _differences.check([function], imports.local_modules())
            while _task.before_end:
                _task.before_end.pop()()
            if type(value) in ATOMS:
                data = dumps(value, 5)
                return data if len(data) <= PACKED_BYTES else (False, {RESULT: data})
            return self._pickled(value)
        except BaseException as error:
            if self._function or self._has_begun:
                self._agent.is_spent = self._health.note_failure(self._scripts.values())
            # The next call is a careful one, which notes its success.
            self._function = None
            return self._failed(error)

    def _failed(self, error: BaseException) -> Outcome:
        if type(error) is Unused:
            return error.result()
        from ._on_worker._report import report

        return True, {ERROR: report(error)}

    def call_here(self, index: int, item: bytes) -> Any:
        """Returns the value of a call, or lets its exception pass."""
        try:
            return self._call_carefully(index, item if self._items is None else self._items[index])
        finally:
            while _task.before_end:
                _task.before_end.pop()()

    def last_files(self) -> dict[str, bytes]:
        """Returns more files for a call that has any output but a small result."""
        self._folder.warn_of_files_left()
        warnings = _notices.take()
        return {WARNINGS: warnings} if warnings else {}

    def _script(self, setup: bytes) -> Script:
        script = self._scripts.get(setup)
        if script is None or not script.take_up():
            if len(self._scripts) >= _KEPT_SCRIPTS or not all(
                it.can_return for it in self._scripts.values()
            ):
                self._scripts.clear()
            self._folder.enter_to_import()
            script = self._scripts[setup] = Script(setup)
        return script

    def _call_carefully(self, index: int, item: bytes) -> Any:
        header, kwargs = self._header, {}
        self._has_begun = False
        is_submitted = bool(item) and item[0] == CALL
        setup, own, arguments, results = (
            loads(item[1:]) if is_submitted else (None, None, item, None)
        )
        script = self._script(setup or header["setup"])
        function = script.function(own or header["function"])[0]
        if is_submitted:
            _parcels.future_results[:] = unpack(results) if results else ()
            args, kwargs = unpack(arguments)
            _parcels.future_results.clear()
        else:
            args = self._arguments(index, item)
        return self._call_in(script, function, args, kwargs)

    def _arguments(self, index: int, item: bytes) -> Any:
        """Returns those of a call of a map."""
        if self._items is not None:
            item = self._items[index]
        if self._header["sources"]:
            return self._with_results(index, [] if self._numbers else list(unpack(item)))
        return (self._numbers[index],) if self._numbers else unpack(item)

    def _call_in(
        self, script: Script, function: Callable[..., Any], args: Any, kwargs: dict[str, Any]
    ) -> Any:
        self._folder.enter(script.folder)
        before = _tally.of(script.variables(), function) if self._is_first else None
        attributes = (
            _tally.attributes_of(function)
            if self._is_first and self._header.get("is_map")
            else None
        )
        self._has_begun = True
        try:
            if script.raises_warnings:
                value = _settings.call_strictly(
                    script.settings, lambda: _watched(function, args, kwargs)
                )
            else:
                value = _watched(function, args, kwargs)
            self._health.note_success()
        except BaseException:
            # A difference may explain the exception.
            _differences.warn()
            raise
        finally:
            draws = script.watch.check()
            if before:
                _tally.compare(before, _tally.of(script.variables(), function))
            if attributes is not None:
                _tally.check_loaded(attributes, function)
            self._is_first, self._function = False, None if script.watch else self._shared
        _refuse(draws)
        _differences.check([function, args, kwargs], imports.local_modules())
        return value

    def _with_results(self, index: int, args: list[Any]) -> Any:
        """Adds the results of earlier jobs to the arguments of a call."""
        if self._readers is None:
            from ._on_worker._upstream import Reader

            self._readers = [Reader(self._agent, it) for it in unpack(self._header["sources"])]
        form = self._header["form"]
        if form == "count":
            return [self._readers[0].counts()]
        errors: list[Exception] = []
        for reader in self._readers:
            try:
                args.insert(
                    reader.position, reader.all() if form == "reduce" else reader.result(index)
                )
            except Exception as error:
                errors.append(error)
        if errors:
            # As with `zip`, the shortest source ends the rows.
            raise min(errors, key=lambda error: getattr(error, "row_count", float("inf")))
        return tuple(args[0]) if form == "starmap" else args

    def _pickled(self, value: Any) -> Outcome:
        if self._pickler is None:
            from ._on_worker._returned import OutputPickler

            self._pickler = OutputPickler(self._agent)
        try:
            data, buffers = self._pickler.dumps(value)
        except Exception as error:
            raise NotPicklable(
                f"cannot pickle the result of the call ({type(value).__name__}): {error}. Return "
                "plain data, such as a list in place of a generator"
            ) from error
        if len(data) <= PACKED_BYTES and not buffers:
            return data
        files = {f"{RESULT}.{number}": buffer.raw() for number, buffer in enumerate(buffers)}
        return False, {RESULT: data, **files}


def _watched(function: Callable[..., Any], args: Any, kwargs: dict[str, Any]) -> Any:
    """Calls a function, and raises if it draws from a generator that came with this call."""
    if not _draws.loaded:
        return _script.awaited(function(*args, **kwargs))
    watch = _draws.Watch().take()
    value = _script.awaited(function(*args, **kwargs))
    _refuse(watch.check(sets_back=False))
    return value


def _refuse(draws: dict[str, str]) -> None:
    for code, text in draws.items():
        if code == "copied_value":
            _differences.refuse(code, text)
        else:
            # Only the script's text suggests that it has seeded the global generator.
            _notices.note_once(code, text)
