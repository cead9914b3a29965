"""Stores the code that travels with a job: this package, local modules and their state, packages."""

from __future__ import annotations

import collections
import dataclasses
import itertools
import os
import pickle
import sys
import time
from collections.abc import Iterable

from .. import _native, _task
from .._connection import Connection
from .._errors import NotPicklable, warn
from .._on_worker._parcels import Pointer
from .._options import Options
from .._stored import LARGE_BYTES, Packer, Stored, cached
from . import _constant, _layout, _local_state, _modules, _packages, _remote, _source
from ._pickler import ResultPickler

# A loop of `submit` looks at the files of local modules this often, in seconds.
_RESCAN = 1.0

# It surveys their globals each time. If that takes longer than this, in seconds, it surveys only after
# an assignment, and otherwise a tenth of the time.
_QUICK_SURVEY = 0.002

_MODULES_BYTES = 2 << 10


@dataclasses.dataclass
class Code:
    """The code of a job."""

    # The trees that interpreters search for modules, in that order.
    trees: tuple[Stored, ...] = ()
    # How many of them, at the end, are those of `packages`.
    package_trees: int = 0
    # The local files by their paths in the tree.
    files: dict[str, str] = dataclasses.field(default_factory=dict)
    # The sources of the user's own imported modules.
    sources: dict[str, _source.Source] = dataclasses.field(default_factory=dict)
    # The parcel of their states, and the files that it refers to.
    state: bytes = b""
    stored: tuple[Stored, ...] = ()
    workdir: Stored | None = None
    # The image and the conda environment, by the names of their inputs.
    software: dict[str, Stored] = dataclasses.field(default_factory=dict)


def _tree(connection: Connection, files: dict[str, str]) -> Stored:
    states = ((name, path, os.stat(path)) for name, path in files.items())
    key = frozenset((name, path, it.st_ctime_ns, it.st_size) for name, path, it in states)
    pairs = list(files.items())
    # A local package may hold the log of the running script.
    return cached(
        connection,
        key,
        lambda: Stored.by(connection, lambda to: to.put_files(pairs, must_be_complete=False)),
    )


def _pack_global(packer: Packer, value: object) -> bytes:
    return packer.pack(value, "a global", ResultPickler(LARGE_BYTES), keep=True)


class Finder:
    """Finds the code of one connection's jobs with the same modules and packages."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._code = Code()
        self._wanted: frozenset[str] = frozenset()
        self._imported: object = None
        self._scanned = self._survey_due = 0.0
        self._views: list[Iterable[object]] = []
        self._bindings: list[object] = []
        self._with_code: list[tuple[object, bytes]] = []
        self._has_warned = False

    def find(self, connection: Connection, wanted: set[str], rescan: bool) -> Code:
        """Returns the code. `wanted` are the modules that the script's functions import."""
        code, is_recent = self._code, time.monotonic() - self._scanned < _RESCAN
        if rescan or not (
            is_recent and wanted <= self._wanted and self._imported == self._specs(code)
        ):
            self._wanted |= wanted
            code = self._scan(connection, rescan)
            self._imported, self._scanned = self._specs(code), time.monotonic()
            self._survey_due = 0.0
        if (code.sources or not code.state) and not self._can_skip_survey(connection):
            code = self._survey(connection, code)
        self._code = code
        return code

    def _specs(self, code: Code) -> object:
        # A reloaded module has a new spec.
        specs = (
            _modules.attributes(sys.modules.get(name)).get("__spec__") for name in code.sources
        )
        return len(sys.modules), tuple(map(id, specs))

    def _scan(self, connection: Connection, rescan: bool) -> Code:
        options = self._options
        code = Code(software=_remote.software(connection, options, rescan=rescan))
        for name, path in _modules.local_modules().items():
            if _modules.is_users(name) and (source := _source.of(name, path)):
                code.sources[name] = source
        if folder := options.workdir:
            code.workdir = Stored.by(
                connection, lambda to: _put_workdir(to, folder, options.include)
            )
        if _task.header:
            # The calls of a call get its own code.
            pointers, address = tuple(_task.header["code"]), connection.address
            code.trees = cached(
                connection, pointers, lambda: tuple(Stored(address, it, None) for it in pointers)
            )
            code.package_trees = _task.header["package_trees"]
            return code
        named = _layout.of_named(options.modules, options.exclude)
        code.files = {**_layout.of_local(self._wanted, options.exclude), **named}
        self._warn_if_large({k: v for k, v in code.files.items() if k not in named})
        runtime = cached(
            connection, "runtime", lambda: _tree(connection, _layout.of_named(_modules.RUNTIME))
        )
        own = [_tree(connection, code.files)] if code.files else []
        packages = _packages.trees(connection, options.packages)
        code.trees, code.package_trees = (runtime, *own, *packages), len(packages)
        return code

    def _warn_if_large(self, files: dict[str, str]) -> None:
        sizes: collections.Counter[str] = collections.Counter()
        for name, path in files.items():
            for cut in range(name.count("/") + 2):
                sizes["/".join(name.split("/")[:cut])] += os.path.getsize(path)
        if sizes[""] > _layout.LARGE_CODE_BYTES and not self._has_warned:
            self._has_warned = True
            # The innermost folder that has most of the largest package.
            most = max(size for name, size in sizes.items() if name)
            large = [name for name, size in sizes.items() if name and 2 * size > most]
            inner = [it for it in large if it not in files and "/" in it] or large
            folder = max(inner, key=lambda it: (it.count("/"), sizes[it]))
            warn(
                "large_code",
                f"{sizes[''] >> 20} MiB of local modules travel with the job, and {folder} has "
                f"{sizes[folder] >> 20} MiB of them. If calls do not need it, leave it out with "
                f"options(exclude=[{folder!r}])",
            )

    def _viewed(self) -> list[object]:
        return list(itertools.chain.from_iterable(self._views))

    def _can_skip_survey(self, connection: Connection) -> bool:
        """True if no survey is due, and a quick look finds the modules as the last survey did."""
        if time.monotonic() >= self._survey_due:
            return False
        packer = Packer(connection)
        try:
            return _constant.are_same(self._viewed(), self._bindings) and all(
                _pack_global(packer, value) == parcel for value, parcel in self._with_code
            )
        except NotPicklable:
            return False

    def _survey(self, connection: Connection, code: Code) -> Code:
        """Returns the code with the present state of its modules."""
        began = time.monotonic()
        packer, sent = Packer(connection), set(code.files.values())
        with_code: list[tuple[object, bytes]] = []

        def pack(value: object) -> bytes:
            parcel = _pack_global(packer, value)
            # A function or class of the script brings globals along that no view shows.
            if b"cloudpickle" in parcel:
                with_code.append((value, parcel))
            return parcel

        found, self._views = {}, []
        for name in filter(sys.modules.__contains__, code.sources):
            try:
                found[name] = _local_state.survey(name, sent, pack)
                self._views += _local_state.views(sys.modules[name])
            except Exception as error:
                warn(
                    "other_value",
                    f"cannot tell what the script has changed in the module {name} ({error!r}), so "
                    "calls may see it as its file defines it",
                )
        states = pickle.dumps({name: it for name, it in found.items() if it}, 5)
        state = packer.wrap(states, _MODULES_BYTES, keep=True)
        took = time.monotonic() - began
        self._survey_due = time.monotonic() + 10 * took if took > _QUICK_SURVEY else 0.0
        self._with_code = with_code
        self._bindings = self._viewed()
        return dataclasses.replace(code, state=state, stored=tuple(packer.stored.values()))


def _put_workdir(
    files: _native.Files, folder: str, included: tuple[str, ...]
) -> tuple[Pointer, _native.Stamp]:
    stored, notes = files.put_workdir(folder, included)
    for text in notes:
        warn("upload", text)
    return stored


def find(connection: Connection, options: Options, wanted: set[str], *, rescan: bool) -> Code:
    key = (
        "code",
        options.modules,
        options.packages,
        options.exclude,
        options.workdir,
        options.include,
        options.image,
        options.conda,
    )
    return cached(connection, key, lambda: Finder(options)).find(connection, wanted, rescan)
