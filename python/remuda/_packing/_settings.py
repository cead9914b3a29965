"""The settings of a Python process that change results or messages.

Each job brings those of its script. A worker also takes back what the calls of earlier jobs have set.
"""

from __future__ import annotations

import builtins
import contextlib
import functools
import importlib
import os
import re
import sys
import time
import warnings
from collections.abc import Iterable, Iterator
from typing import Any, Callable

from .._on_worker import _differences

_NUMPY_ERRORS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}

_LOWEST_RECURSION = 1000

# The environment, the search path and the filters of warnings, without the changes of any call.
_variables: dict[bytes, bytes] = dict(os.environb)
_path = list(sys.path)
_filters = list(warnings.filters)

# The loggers whose levels the last job has set, with the levels before.
_levels: dict[str, int] = {}


def of_script(with_argv: bool) -> dict[str, Any]:
    """Returns this process's settings as plain data."""
    found: dict[str, Any] = {"recursion": sys.getrecursionlimit()}
    found["argv"] = sys.argv[:] if with_argv else sys.argv[:1]
    found["warnings"] = tuple(
        (action, _pattern(text), _names(kind), _pattern(module), line)
        for action, text, kind, module, line in warnings.filters
    )
    if decimal := sys.modules.get("decimal"):
        context = decimal.getcontext().copy()
        context.clear_flags()
        if repr(context) != repr(decimal.Context()):
            found["decimal"] = context
    if hasattr(numpy := sys.modules.get("numpy"), "geterr"):
        errors = {k: v for k, v in numpy.geterr().items() if v not in ("call", "log")}  # type: ignore[union-attr]
        if errors != _NUMPY_ERRORS:
            found["numpy"] = errors
    if (logging := sys.modules.get("logging")) and logging.root.handlers:
        loggers = [("", logging.root), *list(logging.root.manager.loggerDict.items())]
        found["logging"] = {name: it.level for name, it in loggers if getattr(it, "level", 0)}
    return found


def _names(kind: Any) -> tuple[tuple[str, str], ...]:
    kinds = kind if isinstance(kind, tuple) else (kind,)
    return tuple((it.__module__, it.__qualname__) for it in kinds)


class _ByName(type):
    """Stands for a class of warnings in a filter, so that its module need not be imported."""

    def __subclasscheck__(cls, other: type) -> bool:
        return _names(cls)[0] in _names(other.__mro__)


def changes(before: dict[str, Any]) -> dict[str, Any]:
    """Returns the settings that differ from an earlier result of `of_script`. None is the default."""
    now = of_script(True)
    found = {
        key: now.get(key) for key in {*now, *before} if repr(now.get(key)) != repr(before.get(key))
    }
    return {
        **found,
        "warnings": tuple(it for it in now["warnings"] if it not in before["warnings"]),
    }


def changed(settings: dict[str, Any], by: dict[str, Any]) -> dict[str, Any]:
    """Returns settings with a result of `changes`."""
    both = {**settings, **by, "warnings": by["warnings"] + settings["warnings"]}
    return {key: it for key, it in both.items() if it is not None}


def _pattern(pattern: Any) -> str:
    return "" if pattern is None else getattr(pattern, "pattern", pattern)


@contextlib.contextmanager
def kept() -> Iterator[None]:
    """Keeps the changes in the block for later jobs. An import or an initializer runs only once."""
    variables, path, filters = dict(os.environb._data), list(sys.path), list(warnings.filters)  # type: ignore[attr-defined]
    try:
        yield
    finally:
        _variables.update(os.environb._data.items() - variables.items())  # type: ignore[attr-defined]
        for name in variables.keys() - os.environb._data.keys():  # type: ignore[attr-defined]
            _variables.pop(name, None)
        _path[:] = [it for it in sys.path if it in _path or it not in path]
        _filters[:0] = [it for it in warnings.filters if it not in filters and it not in _filters]


@functools.lru_cache(maxsize=16)
def _filter_list(filters: tuple[tuple[Any, ...], ...], kept_actions: tuple[str, ...]) -> list[Any]:
    """The script takes the other actions, when it raises a warning again."""
    return [
        (
            action if action in kept_actions else "default",
            re.compile(text, re.IGNORECASE) if text else None,
            getattr(builtins, name)
            if owner == "builtins" and hasattr(builtins, name)
            else _ByName(name, (Warning,), {"__module__": owner}),
            re.compile(module) if module else None,
            line,
        )
        for action, text, kinds, module, line in filters
        for owner, name in kinds
    ]


def raises_warnings(settings: dict[str, Any]) -> bool:
    return any(it[0] == "error" for it in settings["warnings"])


def call_strictly(settings: dict[str, Any], function: Callable[[], Any]) -> Any:
    """Lets the filter "error" count in one call. The script's imports may have come before it."""
    with warnings.catch_warnings():
        warnings.filters[:0] = _filter_list(settings["warnings"], ("ignore", "error"))  # type: ignore[index]
        return function()


@contextlib.contextmanager
def lent(variables: dict[str, str], first: list[str], last: list[str]) -> Iterator[None]:
    """Lends this process to a call, with these variables and further module folders, and takes it back."""
    own, environment, path = of_script(True), dict(os.environb), list(sys.path)
    umask = os.umask(0o077)
    os.umask(umask)
    os.environ.clear()
    os.environ.update(variables)
    time.tzset()
    _variables.clear()
    _variables.update(os.environb)
    sys.path[:] = _path[:] = [*first, *map(os.path.abspath, path), *last]
    with warnings.catch_warnings(), _logging_lent():
        try:
            yield
        finally:
            _variables.clear()
            _variables.update(environment)
            _path[:] = path
            apply(own)
            time.tzset()
            os.umask(umask)
            _levels.clear()
            sys.setrecursionlimit(own["recursion"])


@contextlib.contextmanager
def _logging_lent() -> Iterator[None]:
    """Starts without a root handler, as a worker does, and takes back what the block sets up."""
    logging = importlib.import_module("logging")

    def loggers() -> list[Any]:
        named = list(logging.root.manager.loggerDict.values())
        return [logging.root, *(it for it in named if isinstance(it, logging.Logger))]

    before = {it: (it.handlers[:], it.level, it.propagate, it.disabled) for it in loggers()}
    modules, last_resort = set(sys.modules), logging.lastResort.level
    disabled_level, logging.root.handlers = logging.root.manager.disable, []
    try:
        yield
    finally:
        # A library sets its loggers up only once, at its import.
        imported = sys.modules.keys() - modules
        for it in loggers():
            if imported.isdisjoint([it.name, it.name.partition(".")[0]]):
                it.handlers, level, it.propagate, it.disabled = before.get(it, ([], 0, True, False))
                it.setLevel(level)
        logging.lastResort.setLevel(last_resort)
        logging.disable(disabled_level)


def show_packages(folders: list[str]) -> None:
    """Lets the processes that calls start find the modules and commands of `packages`."""
    with kept():
        os.environ["_REMUDA_PYTHON"] = sys.executable
        for name, own in (("PYTHONPATH", folders), ("PATH", [f"{it}/bin" for it in folders])):
            os.environ[name] = os.pathsep.join(filter(None, [*own, os.environ.get(name)]))


def apply(settings: dict[str, Any]) -> None:
    """Takes back the changes of calls, and gives this process the settings of a script."""
    if os.environb._data != _variables:  # type: ignore[attr-defined]
        os.environb.clear()
        os.environb.update(_variables)
    sys.path[:], sys.argv[:] = _path, settings["argv"]
    sys.setrecursionlimit(max(settings["recursion"], _LOWEST_RECURSION))
    warnings.resetwarnings()
    warnings.filters.extend(_filter_list(settings["warnings"], ("ignore",)) + _filters)  # type: ignore[attr-defined]
    if decimal := _module("decimal", settings):
        decimal.setcontext(settings.get("decimal", decimal.Context()).copy())
    if numpy := _module("numpy", settings):
        numpy.seterr(**settings.get("numpy", _NUMPY_ERRORS))
    if (_levels or "logging" in settings) and (logging := _module("logging", settings)):
        wanted = settings.get("logging", {})
        before = {name: _levels.get(name, logging.getLogger(name).level) for name in wanted}
        for name, level in {**_levels, **wanted}.items():
            logging.getLogger(name).setLevel(level)
        _levels.clear()
        _levels.update(before)
        # This handler prints to standard error if there is no other.
        logging.lastResort.setLevel(logging.NOTSET if wanted else logging.WARNING)


def _module(name: str, settings: dict[str, Any]) -> Any:
    """Returns a module if calls have used it, or if the script has changed its settings."""
    if name in settings:
        with contextlib.suppress(ImportError):
            importlib.import_module(name)
    return sys.modules.get(name)


def check_variables(names: Iterable[str]) -> None:
    """Notes the script's environment variables that the code names and calls do not have."""
    for name in names:
        if name not in os.environ:
            text = (
                f"the script has the environment variable {name}, and calls do not. Send it with "
                f"options(env={[name]!r})"
            )
            _differences.note(_differences.Difference(name, text, is_unset=True))
