"""Values and files on the cluster's storage, and the pickling that refers to them."""

from __future__ import annotations

import dataclasses
import fnmatch
import os
import pickle
import posixpath
import threading
import weakref
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Callable, TypeVar

from . import _native
from ._connection import Connection
from ._errors import ClusterError, NotPicklable, ResultDiffers
from ._on_worker import _parcels
from ._on_worker._parcels import STORED, Pointer
from ._packing._pickler import ArgumentsPickler, Needs, Pickler, ScatterPickler

T = TypeVar("T")
Store = Callable[[_native.Files], tuple[Pointer, _native.Stamp]]

# A buffer or pickle of this size is a file of its own.
LARGE_BYTES = 1 << 20

_BLOCK_BYTES = 4 << 20
_CACHED = 64

# A pickle without these two instructions names no class and no function.
_GLOBAL = pickle.STACK_GLOBAL + pickle.MEMOIZE


class Stored:
    """A file or tree on storage. Sweeps spare it until `release`, and while a job names it."""

    def __init__(
        self,
        address: str,
        pointer: Pointer,
        stamp: _native.Stamp | None,
        again: Store | None = None,
    ) -> None:
        self.address = address
        self.pointer = pointer
        # None if the masters refer to it already.
        self.stamp = stamp
        self._again = again

    @classmethod
    def by(cls, connection: Connection, store: Store) -> Stored:
        """Stores something in a way that can be repeated."""
        return cls(connection.address, *store(connection.files), store)

    def renew(self, connection: Connection) -> None:
        """Protects it from sweeps again, and stores it anew if it is gone."""
        try:
            renewed = connection.files.keep(self.pointer)
        except ClusterError:
            if self._again is None:
                raise
            renewed = self._again(connection.files)
        if renewed[0] != self.pointer:
            raise ClusterError(
                "a value or file is no longer on the cluster, and its source has changed: "
                "scatter or upload it again",
                "deleted",
            )
        self.address = connection.address
        self.stamp = renewed[1]

    def release(self) -> None:
        """Leaves it to the job or the name that refers to it now."""
        if self.stamp:
            self.stamp.release()


def lowest_round(stamps: Iterable[_native.Stamp | None]) -> int:
    """Returns the round for a request that names data with these stamps."""
    return min((stamp.round() for stamp in stamps if stamp), default=0)


def cached(connection: Connection, key: Any, make: Callable[[], T]) -> T:
    """Returns the value that `make` gave for this key lately, or calls it."""
    cache = connection.cache
    value: T | None = cache.pop(key, None)
    cache[key] = value = make() if value is None else value
    for old in list(cache)[:-_CACHED]:
        cache.pop(old, None)
    return value


def store_bytes(data: bytes | memoryview) -> Store:
    """Returns a function that stores the data without a second copy in memory."""

    def store(files: _native.Files) -> tuple[Pointer, _native.Stamp]:
        writer, view = files.writer(), memoryview(data)
        for start in range(0, len(view), _BLOCK_BYTES):
            writer.write(view[start : start + _BLOCK_BYTES].tobytes())
        return writer.finish()

    return store


def read_pieces(connection: Connection, content: bytes | Pointer) -> Iterator[bytes]:
    """Yields bytes that are at hand, or those of a stored file."""
    if isinstance(content, bytes):
        yield content
        return
    file, length, _ = content
    for start in range(0, length, 8 * _BLOCK_BYTES):
        yield connection.files.read(file, start, min(start + 8 * _BLOCK_BYTES, length))


def read_whole(connection: Connection, content: bytes | Pointer) -> bytes:
    """Returns what `read_pieces` yields, in one piece."""
    return b"".join(read_pieces(connection, content))


_local = threading.local()


def active_packer() -> Packer | None:
    return getattr(_local, "packer", None)


def current_packer(value: object) -> Packer:
    """Returns the packer that is pickling `value`."""
    packer = active_packer()
    if packer is None:
        raise TypeError(f"a {type(value).__name__} can be pickled only as an argument of a call")
    return packer


def _refuse(buffer: pickle.PickleBuffer) -> bool:
    if buffer.raw().nbytes >= LARGE_BYTES:
        raise BufferError
    return True


def plain_parcel(value: object) -> bytes | None:
    """Returns the standard library's pickle of a value, if there is a small one."""
    try:
        # Without a packer a Ref fails here, and so does a large buffer.
        data = pickle.dumps(value, 5, buffer_callback=_refuse)
    except Exception:
        return None
    return data if len(data) < LARGE_BYTES else None


@dataclasses.dataclass
class StoredArray:
    """A large buffer on the cluster. It holds the array, so no other object gets its identity."""

    array: object
    stored: Stored


class KnownArrays(weakref.WeakValueDictionary[int, StoredArray]):
    """The arrays that packers share, by their identities. Each stays as long as a packer that used it."""


class Packer:
    """Turns values into parcels (see `_parcels.py`), and collects what these refer to.

    With `known`, each large buffer is stored once by the identity of its array. The caller must
    know that no array changes meanwhile.
    """

    def __init__(self, connection: Connection, known: KnownArrays | None = None) -> None:
        self.connection = connection
        self.stored: dict[Pointer, Stored] = {}
        self.stored_bytes = 0
        self.needs = Needs()
        # The positions of the futures among the arguments; None makes pickling wait for their results.
        self.futures: dict[Any, int] | None = None
        self._known = known
        # Those that are costly to make, by their objects.
        self.reductions: dict[object, tuple[Any, ...]] = {}
        self._arrays: list[StoredArray] = []

    def refer(self, stored: Stored) -> Pointer:
        self.stored[stored.pointer] = stored
        return stored.pointer

    def pack(
        self,
        value: object,
        role: str | int,
        pickler: Pickler,
        *,
        inline: int = LARGE_BYTES,
        keep: bool = False,
    ) -> bytes:
        """Returns a parcel of about `inline` bytes at most. `role` names the value in errors;
        a number is the position of an item.

        With `keep`, the files hold on to their bytes, so they can be stored again after a sweep.
        """
        outer, _local.packer = getattr(_local, "packer", None), self
        try:
            data, buffers = pickler.dumps(value)
        except ResultDiffers:
            raise
        except (TypeError, ValueError, AttributeError, RuntimeError, pickle.PickleError) as error:
            role = f"item {role}" if isinstance(role, int) else role
            raise NotPicklable(
                f"cannot pickle {role}: {error}. Create locks, connections and open files inside "
                "the function, and pass lists in place of generators"
            ) from error
        finally:
            _local.packer = outer
        return self.wrap(data, inline, keep, [self._store_buffer(it, keep) for it in buffers])

    def wrap(
        self, data: bytes, inline: int, keep: bool = False, buffers: Sequence[Pointer] = ()
    ) -> bytes:
        """Returns the parcel of a pickle and its stored buffers."""
        if len(data) < inline and not buffers:
            return data
        main = data if len(data) < inline else self._store_pickle(data, keep)
        return bytes([STORED]) + pickle.dumps((main, buffers), 5)

    def pack_arguments(self, value: object) -> bytes:
        """Returns the parcel for the arguments of one call."""
        data = plain_parcel(value)
        if data is None or _GLOBAL in data:
            return self.pack(value, "an argument", ArgumentsPickler(LARGE_BYTES, self.needs))
        return data

    def pack_items(self, items: Iterable[object], first: int) -> Iterator[tuple[Any, bytes]]:
        """Yields each item with its parcel. Errors count the items from `first`."""
        dumps, pickler = pickle.dumps, ArgumentsPickler(LARGE_BYTES, self.needs)
        for index, item in enumerate(items, first):
            try:
                # As `plain_parcel`, without the time of a call.
                data = dumps(item, 5, buffer_callback=_refuse)
            except Exception:
                data = _GLOBAL
            if _GLOBAL in data or len(data) >= LARGE_BYTES:
                data = self.pack(item, index, pickler)
            yield item, data

    def _store(self, data: bytes | memoryview, keep: bool) -> Stored:
        self.stored_bytes += len(data)
        store = store_bytes(data)
        return Stored(
            self.connection.address, *store(self.connection.files), store if keep else None
        )

    def _store_buffer(self, buffer: pickle.PickleBuffer, keep: bool) -> Pointer:
        if self._known is None:
            return self.refer(self._store(buffer.raw(), keep))
        array = memoryview(buffer).obj
        known = self._known.get(id(array))
        if known is None:
            known = self._known[id(array)] = StoredArray(array, self._store(buffer.raw(), True))
        self._arrays.append(known)
        return self.refer(known.stored)

    def _store_pickle(self, data: bytes, keep: bool) -> Pointer:
        if len(data) >= LARGE_BYTES:
            return self.refer(self._store(data, keep))
        return self.refer(cached(self.connection, data, lambda: self._store(data, keep=True)))


class Ref:
    """A value from `Client.scatter`. A call gets the value wherever the Ref is in its arguments."""

    def __init__(self, connection: Connection, value: object) -> None:
        packer = Packer(connection)
        pickler = ScatterPickler(LARGE_BYTES, packer.needs)
        self._parcel = packer.pack(value, "the value", pickler, inline=1 << 10, keep=True)
        self._stored = list(packer.stored.values())
        self._classes = list(packer.needs.objects.values())
        self._value = value

    def __reduce__(self) -> tuple[Any, ...]:
        packer = current_packer(self)
        for stored in self._stored:
            packer.refer(stored)
        # The classes come first, because the parcel names them only by their tokens.
        return _parcels.unpack_after, (self._classes, self._parcel)

    def __deepcopy__(self, memo: object) -> Ref:
        return self

    def __repr__(self) -> str:
        return f"<remuda.Ref to a {type(self._value).__name__}>"


class File:
    """A file or folder on the cluster. A call gets a read-only `pathlib.Path` in its place.

    `folder / "name"` is an entry of a folder.
    """

    def __init__(
        self, connection: Connection, content: Stored | bytes, inside: str = "", label: str = ""
    ) -> None:
        self._connection = connection
        self._content = content
        self._inside = inside
        # The name of the folder, by which reuse pairs it with that of an earlier run.
        self._label = label

    @property
    def name(self) -> str:
        """The last part of its path."""
        return posixpath.basename(self._inside) or self._label

    def __truediv__(self, path: str | os.PathLike[str]) -> File:
        inside = posixpath.normpath(posixpath.join(self._inside, os.fspath(path)))
        if inside.startswith("/") or inside.split("/")[0] == "..":
            raise ValueError(f"{os.fspath(path)!r} leads out of the folder")
        return File(self._connection, self._content, "" if inside == "." else inside, self._label)

    def glob(self, pattern: str) -> list[File]:
        """Returns the entries that match a pattern such as "**/*.jpg", sorted by their paths.

        As in a shell, `*` passes over hidden names, and a last `/` means only folders.
        """
        if (
            pattern.startswith("/")
            or ".." in pattern.split("/")
            or not (parts := [it for it in pattern.split("/") if it not in ("", ".")])
        ):
            raise ValueError(f'{pattern!r} is no pattern inside the folder, such as "*.txt"')
        if self._resolve() is not None:
            raise NotADirectoryError(f"{self!r} is a file")
        matches = self._matches("", parts)
        paths = {path for path, is_folder in matches if is_folder or not pattern.endswith("/")}
        return [self / path for path in sorted(paths)]

    def _matches(self, folder: str, parts: list[str]) -> Iterator[tuple[str, bool]]:
        part, *rest = parts
        if part == "**":
            yield from self._matches(folder, rest or ["*"])
            rest = parts
        for entry in self._connection.files.look(self._stored().pointer, (self / folder)._inside)[
            1
        ]:
            if not fnmatch.fnmatchcase(entry.name, part) or (entry.name[0] == "." != part[0]):
                continue
            path = posixpath.join(folder, entry.name)
            if not rest:
                yield path, entry.kind == "directory"
            elif entry.kind == "directory":
                yield from self._matches(path, rest)

    def __lt__(self, other: File) -> bool:
        return self._inside < other._inside

    def read_bytes(self) -> bytes:
        """Fetches the whole file."""
        content = self._resolve()
        if content is None:
            raise IsADirectoryError(f"{self!r} is a folder or a link: use Client.download")
        return read_whole(self._connection, content)

    def _resolve(self) -> bytes | Pointer | None:
        """The bytes or the pointer of a file; None for anything else."""
        if isinstance(self._content, bytes):
            return self._content
        found, _ = self._connection.files.look(self._content.pointer, self._inside)
        return (found.uuid, found.length, False) if found.kind == "file" else None

    def _stored(self) -> Stored:
        if isinstance(self._content, bytes):
            self._content = Stored.by(self._connection, store_bytes(self._content))
        return self._content

    def __reduce__(self) -> tuple[Any, ...]:
        return _parcels.path_of, (
            current_packer(self).refer(self._stored()),
            self._inside,
            self._label,
        )

    def __deepcopy__(self, memo: object) -> File:
        return self

    def __repr__(self) -> str:
        if isinstance(self._content, bytes):
            return f"<remuda.File of {len(self._content)} bytes>"
        return f"<remuda.File {posixpath.join(self._content.pointer[0], self._inside).rstrip('/')}>"
