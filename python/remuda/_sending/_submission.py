"""Turns a function and items into a job of calls, and submits it."""

from __future__ import annotations

import array
import contextlib
import dataclasses
import functools
import itertools
import operator
import os
import pickle
import sys
import time
import types
import zlib
from collections.abc import Iterable, Iterator, Sequence, Sized
from typing import Any, Callable, Literal

from .. import _native, _task
from .._connection import Connection
from .._earlier import _fingerprint
from .._earlier._generation import VARIABLE, generation
from .._earlier._record import differences
from .._errors import ClusterError, warn
from .._on_worker._parcels import Pointer
from .._on_worker._upstream import Source
from .._options import Options
from .._packing import _code, _setup
from .._packing._constant import ATOMS
from .._packing._pickler import CallPickler, named_function
from .._stored import LARGE_BYTES, KnownArrays, Packer, Stored, lowest_round, store_bytes

# With "count", one call gets the number of rows of each result.
Form = Literal["map", "starmap", "reduce", "count"]

# A function, and all items together, travel in the submission up to these sizes. It has 32 KiB.
FUNCTION_BYTES = 4 << 10
_ITEMS_BYTES = 8 << 10

# More files than this go into one tree, because a description has 4 KiB.
_NAMED_FILES = 32

_ATOM_ROWS = 4_096

MAX_ITEMS = 2**32

# The most items, and bytes of items, that `map` takes from iterables without a length.
MAX_UNSIZED_ITEMS = 20_000_000
MAX_UNSIZED_BYTES = 64 << 30

# `map` warns after this many seconds of reading such iterables.
_READING = 10.0

_ENDLESS = (
    "map() reads all items before it starts. Pass buffersize=N to read them as results are used, or "
    "cut them with itertools.islice"
)


@dataclasses.dataclass
class CallsJob:
    """A submission, as the native module reads it."""

    id: str
    name: str
    count: int
    options: Options
    software: dict[str, Pointer]
    program: bytes
    code: list[Pointer]
    files: list[Pointer]
    items: tuple[Pointer, Pointer] | None
    retry: tuple[str, list[tuple[int, int]]] | None
    is_repair: bool
    continues: str | None
    after: Sequence[str]
    after_each: Sequence[str]
    reused: _native.Reused | None
    round: int
    interpreter: str
    fresh: bool
    batch_size: int
    version: str = "{}.{}".format(*sys.version_info)
    client_interpreter: str = sys.executable or ""


class Items:
    """The parcels of a job: in memory while they are few, then in a file with a file of offsets."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.count = 0
        self.bytes = 0
        self.inline: list[bytes] | None = []
        self.files: tuple[Stored, Stored] | None = None
        self._writers: tuple[_native.Writer, _native.Writer] | None = None
        self._written = 0

    def extend(self, parcels: list[bytes]) -> None:
        self.count += len(parcels)
        self.bytes += sum(map(len, parcels))
        if self.inline is not None:
            self.inline += parcels
            if self.bytes + 8 * self.count <= _ITEMS_BYTES:
                return
            parcels, self.inline = self.inline, None
        if self._writers is None:
            self._writers = (self._connection.files.writer(), self._connection.files.writer())
            self._writers[1].write(bytes(8))
        ends = array.array("Q", itertools.accumulate(map(len, parcels), initial=self._written))
        self._written = ends[-1]
        self._writers[0].write(b"".join(parcels))
        self._writers[1].write(ends[1:].tobytes())

    def finish(self) -> None:
        if self._writers is not None:
            text, offsets = (Stored(self._connection.address, *it.finish()) for it in self._writers)
            self.files = (text, offsets)


@dataclasses.dataclass
class Calls:
    """Calls whose function, items and code are on the cluster. The bytes are parcels."""

    connection: Connection
    options: Options
    code: _code.Code
    setup: bytes
    function: bytes
    items: Items
    files: list[Stored]
    numbers: range | None = None
    # The jobs whose results are arguments: a list of `_upstream.Source`, and all their parts.
    sources: bytes = b""
    after: Sequence[str] = ()
    after_each: Sequence[str] = ()
    form: Form = "map"
    # True if its last tasks may be unused.
    is_padded: bool = False
    is_map: bool = False

    @functools.cached_property
    def _generation(self) -> str:
        """A repeated submission must be equal to the first."""
        return generation.use()

    def __len__(self) -> int:
        return self.items.count if self.numbers is None else len(self.numbers)

    def store(self, content: bytes) -> Pointer:
        """Stores a file that their job will keep."""
        self.files.append(Stored.by(self.connection, store_bytes(content)))
        return self.files[-1].pointer

    def submit(
        self,
        job: str,
        name: str = "",
        *,
        resume: dict[str, Any] | None = None,
        retry: tuple[str, list[tuple[int, int]]] | None = None,
        is_repair: bool = False,
        continues: str | None = None,
        reuse: dict[str, Any] | None = None,
        reused: _native.Reused | None = None,
    ) -> None:
        """Submits them, or only those that `retry` names."""
        connection, options, trees = self.connection, self.options, self.code.trees
        if "grace" in options.plain and "checkpoint" not in options.plain:
            warn(
                "ignored_option", "grace has no effect on calls: an interpreter is stopped at once"
            )
        software = {name: it.pointer for name, it in self.code.software.items()}
        is_observed = "context" in (resume or reuse or {})
        # What an interpreter has loaded counts for its calls, so such a map shares none with another.
        token = self._generation + f" {zlib.crc32(os.fsencode(name))}" * is_observed
        header = {
            "setup": self.setup,
            "function": self.function,
            "numbers": self.numbers,
            "items": None if self.numbers is not None else self.items.inline,
            "sources": self.sources,
            "form": self.form,
            "code": [it.pointer for it in trees],
            "package_trees": self.code.package_trees,
            "versions": _task.versions(),
            "software": software,
            "in_place": options.in_place,
            "workdir": self.code.workdir and self.code.workdir.pointer,
            "platform": _task.platform(),
            "owner": options.owner,
            "priority": options.priority,
            "resources": options.resources,
            "resume": resume,
            "reuse": reuse,
            "is_observed": is_observed,
            "is_padded": self.is_padded,
            "is_map": self.is_map and len(self) > 1,
            "has_retries": bool(options.plain.get("retries")),
        }
        if batch_size := (options.batch or 0) if self.form in ("map", "starmap") else 0:
            header["batch"] = batch_size
        items = self.items.files
        stored = [*trees, *self.code.software.values(), *self.files, *(items or ())]
        stale = [it for it in stored if it.address != connection.address]
        while True:
            for it in stale:
                it.renew(connection)
            submission = CallsJob(
                id=job,
                name=name,
                count=sum(end - start for start, end in retry[1]) if retry else len(self),
                options=_with_own_interpreters(options, token, is_observed),
                program=pickle.dumps(header, 4),
                code=[it.pointer for it in trees],
                files=self._named_files(),
                items=items and (items[0].pointer, items[1].pointer),
                software=software,
                retry=retry,
                is_repair=is_repair,
                continues=continues,
                after=self.after,
                after_each=self.after_each,
                reused=reused,
                batch_size=batch_size,
                round=lowest_round(it.stamp for it in stored),
                interpreter=options.python,
                fresh=options.fresh,
            )
            try:
                connection.jobs.submit_calls(submission)
                break
            except ClusterError as error:
                # After the files, the reused results have to be stored again too.
                if error.code != "lapsed" or (reused and stale is stored):
                    raise
            stale = stored
        for it in stored:
            it.release()

    def _named_files(self) -> list[Pointer]:
        pointers = [it.pointer for it in self.files]
        if len(pointers) <= _NAMED_FILES:
            return pointers
        # A tree takes small folders in, so their own tree files need entries too.
        edits = [(f"{file[:2]}/{file}", (file, length, False)) for file, length, _ in pointers]
        edits += [(f"{it[0][:2]}/{it[0]}.d", it) for it in pointers if it[2]]
        return [self.connection.files.edit(None, edits)[0]]


def nested(options: Options) -> Options:
    """Returns the options for tasks that the current call submits, if there is a current call."""
    parent = _task.header
    if not parent:
        return options
    _task.note_unseen("what inner calls read", "code")
    if _task.agent and (shared := parent["resources"].keys() & options.resources.keys()):
        raise ValueError(
            f"this call holds the resource {min(shared)!r}, so calls that need it too might wait for "
            "ever: submit them from the script, or from a call without it"
        )
    software = tuple((name[1:], f"file:{tree[0]}") for name, tree in parent["software"].items())
    return _below(options, parent["priority"], software, parent["owner"])


@functools.lru_cache(maxsize=16)
def _below(
    options: Options, priority: int, software: tuple[tuple[str, str], ...], owner: str
) -> Options:
    # Deeper calls run first, so that few calls wait at a time.
    priority = min(max(options.priority, priority + 1), 2**31 - 1)
    if not (options.image or options.conda):
        options = options.changed(dict(software))
    return dataclasses.replace(options.changed({"priority": priority}), owner=owner)


def _with_own_interpreters(options: Options, token: str, is_observed: bool) -> Options:
    """Adds variables that keep other jobs out of the interpreters. The agent reads the first."""
    own = {
        "_REMUDA_MAX_CALLS": options.max_calls,
        "_REMUDA_INITIALIZER": options.initializer and options.initializer.token,
        # A module may read files when it is imported.
        "_REMUDA_FOLDER": options.in_place or options.workdir,
        # A call with checkpoints has its own interpreter, and goes on only with equal variables.
        VARIABLE: "checkpoint" not in options.plain and token,
        # The worker then traces them.
        "_REMUDA_OBSERVE": int(is_observed),
    }
    variables = [(name, str(value)) for name, value in own.items() if value]
    return dataclasses.replace(options, env=(*options.env, *variables)) if variables else options


def name_of(function: Any) -> str:
    while isinstance(function, functools.partial):
        function = function.func
    return str(getattr(function, "__name__", type(function).__name__))


def pack_function(packer: Packer, function: Callable[..., Any]) -> tuple[bytes, str]:
    """Returns the parcel of a function, and what errors call it and the values that it uses."""
    if not callable(function):
        raise TypeError(f"the first argument must be a function, not a {type(function).__name__}")
    role = f"the function {name_of(function)}"
    if parcel := named_function(function, packer.needs):
        return parcel, role
    pickler = CallPickler(LARGE_BYTES, packer.needs)
    return packer.pack(function, role, pickler, inline=FUNCTION_BYTES), role


def _is_endless(iterable: object) -> bool:
    if isinstance(iterable, itertools.repeat):
        return operator.length_hint(iterable, -1) < 0
    return isinstance(iterable, (itertools.count, itertools.cycle))


@dataclasses.dataclass
class Arguments:
    """The arguments of the calls of a map."""

    form: Form
    # The iterables that this process reads.
    iterables: Sequence[Iterable[Any]]
    sources: Sequence[Source] = ()
    # The jobs of the sources for which each call waits by itself.
    followed: Sequence[str] = ()
    is_padded: bool = False

    def rows(self) -> Iterable[tuple[Any, ...]] | range:
        """Returns each call's arguments, or a range if that says all."""
        if self.form in ("reduce", "count"):
            return [tuple(map(list, self.iterables))]
        count = min((source.task_count() for source in self.sources), default=None)
        if count is not None:
            return itertools.islice(zip(*self.iterables), count) if self.iterables else range(count)
        if all(map(_is_endless, self.iterables)):
            raise ValueError(f"the items are endless, and {_ENDLESS}")
        first, *others = self.iterables
        return (
            first if type(first) is range and not others and self.form == "map" else self.tuples()
        )

    def tuples(self) -> Iterator[tuple[Any, ...]]:
        """Yields the arguments that come from the iterables, for one call after the other."""
        return map(tuple, self.iterables[0]) if self.form == "starmap" else zip(*self.iterables)


def prepare_map(
    connection: Connection,
    options: Options,
    function: Callable[..., Any],
    arguments: Arguments,
    digests: Sequence[Callable[[Any], None]] = (),
) -> Calls:
    """Pickles and stores all that a map needs. Each of `digests` gets each item."""
    iterables = arguments.iterables
    # No code of the user's runs between two items of these, so no array changes meanwhile.
    is_fixed = all(type(it) in (list, tuple, range, itertools.repeat) for it in iterables)
    packer = Packer(connection, KnownArrays() if is_fixed else None)
    (parcel, role), items = pack_function(packer, function), Items(connection)
    of_function = set(packer.stored)
    if not isinstance(rows := arguments.rows(), range):
        is_sized = bool(arguments.sources) or any(isinstance(it, Sized) for it in iterables)
        with _unchanged(function, iterables):
            if is_fixed and is_sized and not digests:
                rows = _pack_atoms(iter(rows), items)
            _pack_items(packer, rows, is_sized, items, digests)
    elif rows[MAX_ITEMS:]:
        raise ValueError(f"a map has at most {MAX_ITEMS:,} items; pass buffersize=N for more")
    else:
        for add in digests:
            add(rows)
    of_items = packer.stored.keys() - of_function
    # Pickling and generators may have imported more modules.
    setup, code = _setup.pack(packer, options, role, rescan=True)
    # A loop may upload each batch of items from one path, and keeps its model meanwhile. But an item
    # may be the model too, so that does not hold if later runs will take the results.
    generation.check_uploads(set(packer.stored) if digests else packer.stored.keys() - of_items)
    sources = arguments.sources and packer.wrap(pickle.dumps(arguments.sources, 5), 1 << 10)
    return Calls(
        connection,
        options,
        code,
        setup,
        parcel,
        items,
        list(packer.stored.values()),
        rows if isinstance(rows, range) else None,
        sources or b"",
        sorted({job for source in arguments.sources for job in source.jobs()}),
        arguments.followed,
        arguments.form,
        arguments.is_padded,
        is_map=True,
    )


@contextlib.contextmanager
def _unchanged(function: Callable[..., Any], iterables: Sequence[Any]) -> Iterator[None]:
    """Warns if a generator function changes what the function uses. Calls see only one state of it."""
    generators = (it for it in iterables if isinstance(it, types.GeneratorType))
    if all(it.gi_code.co_name == "<genexpr>" for it in generators):
        yield
        return
    before = _fingerprint.of_function(function)
    yield
    if changed := differences(_fingerprint.of_function(function), before):
        warn(
            "map_items",
            f"reading the items has changed {changed[0]}, which calls use. map() reads all items "
            "before the first call: pass the changing value as an item",
        )


def _pack_atoms(rows: Iterator[tuple[Any, ...]], items: Items) -> Iterator[tuple[Any, ...]]:
    """Packs rows of numbers and short texts, thousands at a time. Returns the remaining rows."""
    while some := list(itertools.islice(rows, _ATOM_ROWS)):
        values = list(itertools.chain.from_iterable(some))
        is_plain = ATOMS.issuperset(map(type, values))
        if not is_plain or sum(map(sys.getsizeof, values)) >= LARGE_BYTES:
            break
        items.extend(list(map(pickle.dumps, some, itertools.repeat(5))))
    return itertools.chain(some, rows)


def _pack_items(
    packer: Packer,
    rows: Iterable[tuple[Any, ...]],
    is_sized: bool,
    items: Items,
    digests: Sequence[Callable[[Any], None]],
) -> None:
    warn_at = None if is_sized else time.monotonic() + _READING
    parcels: list[bytes] = []
    size = 0
    for item, parcel in packer.pack_items(rows, items.count):
        if digests:
            for add in digests:
                add(item)
        parcels.append(parcel)
        size += len(parcel)
        if size >= 1 << 20:
            items.extend(parcels)
            parcels, size = [], 0
        if is_sized:
            continue
        if warn_at and time.monotonic() > warn_at:
            warn("map_items", f"{items.count + len(parcels):,} items so far: {_ENDLESS}")
            warn_at = None
        if items.count > MAX_UNSIZED_ITEMS or items.bytes + packer.stored_bytes > MAX_UNSIZED_BYTES:
            raise ValueError(
                f"the items exceed the limit for an iterator ({MAX_UNSIZED_ITEMS:,} items, "
                f"{MAX_UNSIZED_BYTES >> 30} GiB), and {_ENDLESS}"
            )
    items.extend(parcels)
    items.finish()
