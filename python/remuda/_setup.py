"""Packs the state of the script that calls need. See `_script.py` for the worker's side."""

from __future__ import annotations

import functools
import glob
import os
import pickle
import re
import types
from collections.abc import Iterable

from . import _bytecode, _code, _modules, _settings, _source, _task
from ._connection import local_clusters
from ._errors import warn
from ._options import Initializer, Options
from ._pickler import CallPickler, DefinitionsPickler, Needs
from ._script import Setup
from ._stored import LARGE_BYTES, Packer, Ref, cached

# Parcels travel in the submission up to these sizes. It has 32 KiB.
_DEFINITIONS_BYTES = 8 << 10
_SMALL_BYTES = 1 << 10

# Code with one of these names gets no error from a missing file.
_PROBES = frozenset(
    ("exists", "isfile", "is_file", "isdir", "is_dir", "glob", "iglob", "rglob", "walk")
)

_PATH = re.compile(r"[^\n\0]{0,200}[./*][^\n\0]{0,200}")
_SEEDING = re.compile(r"^[^#\n]*(?:random\.|\n\s*)seed\(", re.MULTILINE)


def pack(packer: Packer, options: Options, role: str, *, rescan: bool) -> tuple[bytes, _code.Code]:
    """Returns the setup for all that the packer has packed, and the code that goes with it."""
    definitions = _definitions(packer, packer.needs, role, _DEFINITIONS_BYTES)
    functions = packer.needs.functions
    initializer = (
        _initializer(packer, options.initializer, functions) if options.initializer else None
    )
    own = [it for it in functions.values() if not _modules.is_installed(it.__code__.co_filename)]
    wanted = {name for function in own for name in _bytecode.imported(function)}
    code = _code.find(packer.connection, options, wanted, rescan=rescan)
    for stored in (*code.stored, *filter(None, [code.workdir])):
        packer.refer(stored)
    setup = Setup(
        definitions,
        initializer,
        code.state,
        packer.wrap(pickle.dumps(_settings.of_script(), 5), 2 * _SMALL_BYTES),
        _variables(own, code, options, packer.connection.address),
        _paths(own),
        _is_seeded(own, code),
    )
    return pickle.dumps(tuple(setup), 5), code


def _definitions(packer: Packer, needs: Needs, role: str, inline: int) -> bytes:
    pickler = DefinitionsPickler(LARGE_BYTES, needs)
    return packer.pack((needs.objects, needs.globals), role, pickler, inline=inline)


def _initializer(
    packer: Packer, initializer: Initializer, functions: dict[int, types.FunctionType]
) -> tuple[bytes, bytes]:
    connection, needs, role = packer.connection, Needs(), "the initializer"
    # As in a pool, the arguments are pickled once.
    arguments = cached(connection, initializer, lambda: Ref(connection, initializer.arguments))
    pickler = CallPickler(LARGE_BYTES, needs)
    call = packer.pack((initializer.function, arguments), role, pickler, inline=2 * _SMALL_BYTES)
    definitions = _definitions(packer, needs, role, 2 * _SMALL_BYTES)
    functions.update(needs.functions)
    return definitions, call


def _variables(
    functions: list[types.FunctionType], code: _code.Code, options: Options, address: str
) -> list[str]:
    """Returns the script's environment variables that its functions read.

    Warns of those that have changed since the workers of a `LocalCluster` inherited them.
    """
    all_uses = (_bytecode.uses(it.__code__) for it in functions)
    names = {text for it in all_uses if it.names & {"environ", "getenv"} for text in it.texts}
    names = {it for it in names if it.isidentifier() and it.isascii()}
    inherited = local_clusters.get(address)
    if inherited is None:
        return sorted(it for it in names if it in os.environ)[:32]
    names = names.union(*(it.variables for it in code.sources.values())) - dict(options.env).keys()
    changed = sorted(it for it in names if os.environ.get(it) != inherited.get(it))
    if changed := [it for it in changed if not it.startswith(("REMUDA_", "PYTEST_"))]:
        warn(
            f"the environment variable {', '.join(changed)} has changed since the LocalCluster began, "
            f"and calls do not see that. Send it with options(env={changed!r})"
        )
    return []


def _paths(functions: list[types.FunctionType]) -> list[str]:
    """Returns the patterns of files that the script sees, and that calls may miss without an error."""
    found: set[str] = set()
    for function in functions:
        uses = _bytecode.uses(function.__code__)
        if not uses.names & _PROBES:
            continue
        found.update(filter(_PATH.fullmatch, uses.texts))
        for value in (function.__globals__.get(it[0]) for it in uses.chains):
            text = os.fspath(value) if isinstance(value, os.PathLike) else value
            if isinstance(text, str) and 0 < len(text) < 400 and "\0" not in text:
                found.add(text if "*" in text else glob.escape(text))
    whole = (it for it in sorted(found) if it.strip("./*") and "**" not in it)
    return [it for it in whole if next(glob.iglob(it), None)][:4]


@functools.lru_cache(maxsize=1)
def _script_seeds(text: str) -> bool:
    return bool(_SEEDING.search(text))


def _is_seeded(functions: Iterable[types.FunctionType], code: _code.Code) -> bool:
    seeds = [it.seeds for it in code.sources.values()]
    if _task.header or not (_script_seeds(_source.script_text()) or any(it[0] for it in seeds)):
        return False
    names = (name for it in functions for name in _bytecode.uses(it.__code__).names)
    return not (any("seed" in name for name in names) or any(it[1] for it in seeds))
