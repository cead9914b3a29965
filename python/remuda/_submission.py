"""Turns a function and items into a job of calls, and submits it."""

from __future__ import annotations

import array
import dataclasses
import itertools
import operator
import pickle
import sys
import time
import warnings
from collections.abc import Iterable, Sequence, Sized
from typing import Any, Callable

from . import _code, _fingerprint, _native, _runner, _task
from ._connection import Connection
from ._errors import ClusterError
from ._options import Options
from ._runner import Pointer
from ._stored import Packer, Stored

# A function, and all items together, travel in the submission up to these sizes. It has 32 KiB.
FUNCTION_BYTES = 4 << 10
_ITEMS_BYTES = 8 << 10

# More files than this go into one tree, because a description has 4 KiB.
_NAMED_FILES = 32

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
    program: bytes
    code: list[Pointer]
    files: list[Pointer]
    items: tuple[Pointer, Pointer] | None
    retry: tuple[str, list[tuple[int, int]]] | None
    round: int
    interpreter: str
    fresh: bool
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
    """Calls whose function, items and code are on the cluster."""

    connection: Connection
    options: Options
    code: Sequence[Stored]
    function: bytes
    items: Items
    files: list[Stored]
    numbers: range | None = None

    def __len__(self) -> int:
        return self.items.count if self.numbers is None else len(self.numbers)

    def submit(
        self,
        job: str,
        name: str = "",
        *,
        resume: dict[str, Any] | None = None,
        retry: tuple[str, list[tuple[int, int]]] | None = None,
    ) -> None:
        """Submits them, or only those that `retry` names."""
        connection, options = self.connection, self.options
        header = {
            "function": self.function,
            "numbers": self.numbers,
            "items": None if self.numbers is not None else self.items.inline,
            "code": [it.pointer for it in self.code],
            "platform": _runner.platform(),
            "owner": options.owner,
            "priority": options.priority,
            "resources": dict(options.resources),
            "resume": resume,
        }
        items = self.items.files
        stored = [*self.code, *self.files, *(items or ())]
        stale = [it for it in stored if it.address != connection.address]
        while True:
            for it in stale:
                it.renew(connection)
            submission = CallsJob(
                id=job,
                name=name,
                count=sum(end - start for start, end in retry[1]) if retry else len(self),
                options=options,
                program=pickle.dumps(header, 4),
                code=[it.pointer for it in self.code],
                files=self._named_files(),
                items=items and (items[0].pointer, items[1].pointer),
                retry=retry,
                round=min((it.round for it in stored if it.round is not None), default=0),
                interpreter=options.python,
                fresh=options.fresh,
            )
            try:
                return connection.jobs.submit_calls(submission)
            except ClusterError as error:
                if error.code != "lapsed":
                    raise
            stale = stored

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
    if _task.agent and (shared := parent["resources"].keys() & dict(options.resources).keys()):
        raise ValueError(
            f"this call holds the resource {min(shared)!r}, so calls that need it too might wait for "
            "ever: submit them from the script, or from a call without it"
        )
    # Deeper calls run first, so that few calls wait at a time.
    priority = min(max(options.priority, parent["priority"] + 1), 2**31 - 1)
    return dataclasses.replace(options, owner=parent["owner"], priority=priority)


def pack_function(packer: Packer, function: Callable[..., Any]) -> bytes:
    if not callable(function):
        raise TypeError(f"the first argument must be a function, not a {type(function).__name__}")
    role = f"the function {getattr(function, '__qualname__', type(function).__name__)}"
    return packer.pack(function, role, inline=FUNCTION_BYTES)


def _is_endless(iterable: object) -> bool:
    if isinstance(iterable, itertools.repeat):
        return operator.length_hint(iterable, -1) < 0
    return isinstance(iterable, (itertools.count, itertools.cycle))


def prepare_map(
    connection: Connection,
    options: Options,
    function: Callable[..., Any],
    iterables: Sequence[Iterable[Any]],
    digest: _fingerprint.Items | None = None,
) -> Calls:
    """Pickles and stores all that a map needs. `digest` gets each item."""
    if all(map(_is_endless, iterables)):
        raise ValueError(f"the items are endless, and {_ENDLESS}")
    # No code of the user's runs between two items of these, so no array changes meanwhile.
    is_fixed = all(type(it) in (list, tuple, range, itertools.repeat) for it in iterables)
    packer = Packer(connection, known={} if is_fixed else None)
    parcel, items = pack_function(packer, function), Items(connection)
    numbers = iterables[0] if len(iterables) == 1 and type(iterables[0]) is range else None
    if numbers is None:
        _pack_items(packer, iterables, items, digest)
    elif numbers[MAX_ITEMS:]:
        raise ValueError(f"a map has at most {MAX_ITEMS:,} items; pass buffersize=N for more")
    elif digest:
        digest.add(numbers, pickle.dumps(numbers, 5))
    # Pickling and generators may have imported more modules.
    code = _code.trees(connection, options, rescan=True)
    return Calls(connection, options, code, parcel, items, list(packer.stored.values()), numbers)


def _pack_items(
    packer: Packer,
    iterables: Sequence[Iterable[Any]],
    items: Items,
    digest: _fingerprint.Items | None,
) -> None:
    is_sized = any(isinstance(it, Sized) for it in iterables)
    warn_at = None if is_sized else time.monotonic() + _READING
    parcels: list[bytes] = []
    size = 0
    for item, parcel in packer.pack_items(zip(*iterables)):
        if digest:
            digest.add(item, parcel)
        parcels.append(parcel)
        size += len(parcel)
        if size >= 1 << 20:
            items.extend(parcels)
            parcels, size = [], 0
        if is_sized:
            continue
        if warn_at and time.monotonic() > warn_at:
            warnings.warn(f"{items.count + len(parcels):,} items so far: {_ENDLESS}", stacklevel=5)
            warn_at = None
        if items.count > MAX_UNSIZED_ITEMS or items.bytes + packer.stored_bytes > MAX_UNSIZED_BYTES:
            raise ValueError(
                f"the items exceed the limit for an iterator ({MAX_UNSIZED_ITEMS:,} items, "
                f"{MAX_UNSIZED_BYTES >> 30} GiB), and {_ENDLESS}"
            )
    items.extend(parcels)
    items.finish()
