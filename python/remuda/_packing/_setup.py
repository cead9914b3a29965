"""Packs the state of the script that calls need. See `_script.py` for the worker's side."""

from __future__ import annotations

import dataclasses
import functools
import glob
import os
import pickle
import re
import types
from collections.abc import Mapping

import cloudpickle

from .. import _task
from .._connection import local_clusters
from .._errors import NotPicklable, silenced, warn
from .._on_worker._differences import Difference
from .._on_worker._script import Setup
from .._options import Initializer, Options
from .._stored import LARGE_BYTES, Packer, Ref, Stored, cached
from . import _accessors, _bytecode, _code, _constant, _modules, _settings, _source
from ._bytecode import Uses
from ._pickler import CallPickler, DefinitionsPickler, Needs

# Parcels travel in the submission up to these sizes. It has 32 KiB.
_DEFINITIONS_BYTES = 8 << 10
_SMALL_BYTES = 1 << 10

# Code with one of these names gets no error from a missing file.
_PROBES = frozenset(
    ("exists", "isfile", "is_file", "isdir", "is_dir", "glob", "iglob", "rglob", "walk")
)

_PATH = re.compile(r"[^\n\0]{0,200}[./*][^\n\0]{0,200}")
_SEEDING = re.compile(r"^[^#\n]*(?:random\.|\n\s*)seed\(", re.MULTILINE)


@dataclasses.dataclass
class _Definitions:
    """A parcel of definitions, and the functions in it that the user has written."""

    parcel: bytes
    stored: list[Stored]
    functions: list[types.FunctionType]
    is_constant: bool


def pack(packer: Packer, options: Options, role: str, *, rescan: bool) -> tuple[bytes, _code.Code]:
    """Returns the setup for all that the packer has packed, and the code that goes with it."""
    definitions = _definitions(packer, packer.needs, role, _DEFINITIONS_BYTES)
    own, initializer = definitions.functions, None
    if options.initializer:
        inner, call = _initializer(packer, options.initializer)
        own, initializer = own + inner.functions, (inner.parcel, call)
    uses = [_bytecode.uses(it.__code__) for it in own]
    if accessors := _packed_accessors(packer, uses):
        definitions = _definitions(packer, packer.needs, role, _DEFINITIONS_BYTES)
    wanted = {
        name for it, used in zip(own, uses) if used.imports for name in _bytecode.imported(it)
    }
    code = _code.find(packer.connection, options, wanted, rescan=rescan)
    for stored in (*code.stored, *filter(None, [code.workdir])):
        packer.refer(stored)
    # The command line may hold a secret, so it travels only if calls read it.
    settings = _settings.of_script(any(it.reads_argv for it in uses))
    variables = _variables(uses)
    inherited = local_clusters.get(packer.connection.address)
    setup = Setup(
        definitions.parcel,
        definitions.is_constant,
        initializer,
        code.state,
        packer.wrap(pickle.dumps(settings, 5), 2 * _SMALL_BYTES),
        sorted(it for it in variables if it in os.environ)[:32] if inherited is None else [],
        _paths(own),
        _is_seeded(uses, code),
        accessors,
        [] if inherited is None else _changed(variables, code, options, inherited),
        silenced(),
    )
    return pickle.dumps(tuple(setup), 5), code


def _packed_accessors(packer: Packer, uses: list[Uses]) -> list[bytes]:
    parcels = []
    for it in _accessors.named({name for used in uses for name in used.names}):
        role, pickler = f"the accessor {it[1]}", CallPickler(LARGE_BYTES, packer.needs)
        try:
            parcels.append(packer.pack(it, role, pickler, inline=_SMALL_BYTES))
        except NotPicklable as error:
            warn("other_value", str(error))
    return parcels


def _definitions(packer: Packer, needs: Needs, role: str, inline: int) -> _Definitions:
    parts = [it for key, names in needs.globals.items() for it in (key, *names.items())]
    key = _constant.key_of([*parts, *needs.objects.values()])
    if cloudpickle.list_registry_pickle_by_value():
        key = None
    # These travel as arguments, and are new for each call.
    passed = list(needs.functions.values())

    def make() -> _Definitions:
        own, needs.functions = Packer(packer.connection), {}
        value, pickler = (needs.objects, needs.globals), DefinitionsPickler(LARGE_BYTES, needs)
        parcel = own.pack(value, role, pickler, inline=inline, keep=key is not None)
        return _Definitions(
            parcel, [*own.stored.values()], [*needs.functions.values()], key is not None
        )

    made = make() if key is None else cached(packer.connection, (inline, key), make)
    for stored in made.stored:
        packer.refer(stored)
    own = [
        it for it in passed + made.functions if not _modules.is_installed(it.__code__.co_filename)
    ]
    return _Definitions(made.parcel, made.stored, own, made.is_constant)


def _initializer(packer: Packer, initializer: Initializer) -> tuple[_Definitions, bytes]:
    connection, needs, role = packer.connection, Needs(), "the initializer"
    # As in a pool, the arguments are pickled once.
    arguments = cached(connection, initializer, lambda: Ref(connection, initializer.arguments))
    pickler = CallPickler(LARGE_BYTES, needs)
    call = packer.pack((initializer.function, arguments), role, pickler, inline=2 * _SMALL_BYTES)
    return _definitions(packer, needs, role, 2 * _SMALL_BYTES), call


def _variables(uses: list[Uses]) -> set[str]:
    """Returns the texts in the script's functions that may be names of environment variables."""
    readers = (it for it in uses if "environ" in it.names or "getenv" in it.names)
    return {text for it in readers for text in it.texts if text.isidentifier() and text.isascii()}


def _changed(
    variables: set[str], code: _code.Code, options: Options, inherited: Mapping[str, str]
) -> list[Difference]:
    """Returns the variables that have changed since the workers of a `LocalCluster` inherited them."""
    names = variables.union(*(it.variables for it in code.sources.values()))
    return [
        Difference(
            name,
            f"the environment variable {name} has changed since the LocalCluster began, and calls "
            f"do not see that. Send it with options(env={[name]!r})",
        )
        for name in sorted(names - dict(options.env).keys())
        if os.environ.get(name) != inherited.get(name) and not name.startswith("REMUDA_")
    ]


def _paths(functions: list[types.FunctionType]) -> list[str]:
    """Returns the patterns of files that the script sees, and that calls may miss without an error."""
    found: set[str] = set()
    for function in functions:
        uses = _bytecode.uses(function.__code__)
        if _PROBES.isdisjoint(uses.names):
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


def _is_seeded(uses: list[Uses], code: _code.Code) -> bool:
    seeds = [it.seeds for it in code.sources.values()]
    if _task.header or not (_script_seeds(_source.script_text()) or any(it[0] for it in seeds)):
        return False
    names = (name for it in uses for name in it.names)
    return not (any("seed" in name for name in names) or any(it[1] for it in seeds))
