"""Finds what the script has changed in its local modules. Workers import these from their files.

Each global of a module gets a digest, which a worker compares with its own after the import. If the
script has certainly made the difference, the value travels too. Any other difference may be due to the
machine, and gives a warning. See `_imports.py` for the worker's side.
"""

from __future__ import annotations

import functools
import glob
import os
import re
import sys
import time
import types
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Callable

from .._earlier._digest import Digester, code_form, encoded
from .._on_worker._differences import Difference
from .._on_worker._imports import ModuleState, digest_of, entries
from .._scope import MAIN, look_up
from . import _modules, _source
from ._constant import ATOMS

# A larger value is probably a loaded model, which workers load by themselves.
_SENT_BYTES = 16 << 20

# Between two surveys, a loop of `submit` sees changes among this many parts of each global.
_VIEWED = 200

# Linux's number. Some builds of Python lack the name.
_CLOCK_BOOTTIME = 7

_ASSIGNMENT = re.compile(r"(\w+)\.(\w+)\s*[-+*/|]?=(?!=)")


def _started() -> float:
    """Returns the time at which this process began, rounded down."""
    with open("/proc/self/stat", "rb") as file:
        ticks = int(file.read().rpartition(b")")[2].split()[19])
    age = time.clock_gettime(_CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
    return time.time() - age - 1


_STARTED = _started()


@functools.lru_cache(maxsize=1)
def _assignments(script: str) -> set[tuple[str, str]]:
    return set(_ASSIGNMENT.findall(script))


def _assigned_by_script(name: str) -> set[str]:
    """Returns the globals of a module that the script's source assigns to."""
    module, last = sys.modules[name], name.rpartition(".")[2]
    found = _assignments(_source.script_text())
    return {it for owner, it in found if owner == last or look_up(owner, MAIN) is module}


def _source_of(name: str) -> _source.Source | None:
    path = _modules.local_file(name)
    return _source.of(name, path) if path else None


def assigned(name: str) -> dict[str, Any]:
    """Returns the globals of an imported module that have another value than its file gives them."""
    source = _source_of(name)
    if source is None:
        return {}
    by_script, found = _assigned_by_script(name), {}
    for key, value in entries(sys.modules[name]).items():
        if key in source.literals:
            literal = source.literals[key]
            is_assigned = type(value) is not type(literal) or digest_of(value) != digest_of(literal)
        elif key in source.bindings:
            origin = source.borrowed.get(key, name)
            other = _source_of(origin) if origin != name else None
            is_assigned = key in by_script or (other is not None and key in other.literals)
        else:
            # Libraries add attributes to classes, and `import *` binds any name.
            # A module may also make classes of its own through `globals()`.
            is_own = issubclass(type(value), type) and value.__module__ == name
            is_assigned = key in by_script or not ("." in key or "*" in source.bindings or is_own)
        if is_assigned:
            found[key] = value
    return found


def _functions(module: types.ModuleType) -> Iterator[tuple[str, types.FunctionType]]:
    own = entries(module)
    for name, value in list(own.items()):
        if issubclass(type(value), type) and value.__module__ == module.__name__:
            own.update({f"{name}.{key}": it for key, it in vars(value).items()})
    for name, value in own.items():
        for _ in range(8):
            if type(value) is types.FunctionType and value.__code__.co_filename == module.__file__:
                yield name, value
            if issubclass(type(value), (staticmethod, classmethod, property)):
                value = value.fget if isinstance(value, property) else value.__func__
            else:
                value = _modules.attributes(value).get("__wrapped__")


@functools.lru_cache(maxsize=256)
def _compiled(source: _source.Source) -> set[tuple[str, bytes]]:
    try:
        code = source.code
    except (SyntaxError, ValueError):
        return set()
    return {(it.co_name, encoded(code_form(it))) for it in _modules.nested_code(code)}


def _edited(name: str, source: _source.Source) -> list[str]:
    """Returns the functions of a module that its file no longer has."""
    module = sys.modules[name]
    # pytest changes the code of the modules that it imports.
    if os.stat(str(module.__file__)).st_ctime < _STARTED or "@pytest_ar" in vars(module):
        return []
    known = _compiled(source)
    codes = ((key, it.__code__) for key, it in _functions(module))
    return sorted({key for key, it in codes if (it.co_name, encoded(code_form(it))) not in known})


def edited_source(name: str) -> _source.Source | None:
    """Returns the source of a local module if its code was edited after the import."""
    source = _source_of(name)
    return source if source and _edited(name, source) else None


def _left_behind(path: str, source: _source.Source, sent: set[str]) -> list[str]:
    """Returns the files near a module that its source names, and that do not travel."""
    folder, found = os.path.dirname(path), []
    for text in sorted(source.texts_near_file):
        if text.strip("./") and "\0" not in text:
            for up in ("", "..", "../.."):
                pattern = os.path.join(glob.escape(folder), up, text.lstrip("/"))
                if matches := glob.glob(pattern):
                    found += [os.path.abspath(it) for it in matches[:3]]
                    break
    return [
        it
        for it in dict.fromkeys(found)
        if it not in sent and not any(file.startswith(it + os.sep) for file in sent)
    ]


def survey(name: str, sent: set[str], pack: Callable[[object], bytes]) -> ModuleState | None:
    """Returns the state of a module. `sent` are the files that travel, and `pack` makes parcels."""
    source = _source_of(name)
    if source is None:
        return None
    module, certain = sys.modules[name], assigned(name)
    state = ModuleState({}, {}, [], [], sorted(source.variables & os.environ.keys()))
    now = entries(module)
    for key, value in now.items():
        # The value of an installed package is not this module's state.
        is_foreign = key in source.borrowed and not _modules.is_own(source.borrowed[key])
        if key not in certain and (
            is_foreign or key in source.volatile or _is_starred(key, source)
        ):
            continue
        digester = Digester()
        digest = digest_of(value, digester)
        is_machinery = digester.has_machinery and type(value) not in (dict, list)
        if key not in certain and (not digest or digester.unstable or is_machinery):
            # It would differ on a worker also if the script has not touched it.
            continue
        state.digests[key] = digest
        if key in certain and digester.size < _SENT_BYTES:
            try:
                state.values[key] = pack(value)
            except Exception:
                # The worker notices if its own value differs.
                continue
    state.removed.extend(sorted(source.literals.keys() - now.keys()))
    if edited := _edited(name, source):
        text = (
            f"the file of the module {name} was edited after the script imported it. Calls run the "
            f"new {', '.join(edited[:5])}, and the script runs the old: use importlib.reload({name})"
        )
        # No code names the function that a class calls by itself, such as `__init__`.
        owners = (key.partition(".")[0] for key in edited)
        state = state._replace(differences=[Difference(owner, text) for owner in owners])
    # A call's own calls get all its files.
    if sent and (missing := _left_behind(str(module.__file__), source, sent)):
        state.remarks.append(
            f"the module {name} looks for {missing[0]} beside its own file, and calls do not find "
            "it there. Put the module and its data into one package, or pass client.upload(PATH)"
        )
    return state


def _is_starred(key: str, source: _source.Source) -> bool:
    return "*" in source.bindings and key.partition(".")[0] not in source.bindings


def views(module: types.ModuleType) -> list[Iterable[object]]:
    """Returns live views of a module's globals, and of the small containers and objects in them."""
    found: list[Iterable[object]] = [vars(module).values()]
    for value in entries(module).values():
        waiting, room = [value], _VIEWED
        while waiting and room > 0:
            part = waiting.pop()
            inner = part if type(part) in (dict, list, set, tuple) else _modules.attributes(part)
            if inner is not part and type(part) in (types.ModuleType, types.FunctionType, *ATOMS):
                continue
            room -= len(inner) + 1
            if room > 0:
                found.append(inner.values() if isinstance(inner, Mapping) else inner)
                waiting += () if issubclass(type(part), type) else found[-1]
    return found
