"""Values and files on the cluster's storage, and the pickling that refers to them."""

from __future__ import annotations

import os
import pickle
import posixpath
import threading
from collections.abc import Iterable, Iterator
from typing import Any, Callable, TypeVar

import cloudpickle

from . import _native, _runner
from ._connection import Connection
from ._errors import ClusterError, NotPicklable
from ._runner import Pointer

T = TypeVar("T")
Store = Callable[[_native.Files], tuple[Pointer, int]]

# A buffer or pickle of this size is a file of its own.
LARGE_BYTES = 1 << 20

_BLOCK_BYTES = 4 << 20
_CACHED = 64


class Stored:
    """A file or tree on storage. Sweeps delete it some time after `round` unless a job names it."""

    def __init__(
        self, address: str, pointer: Pointer, round: int | None, again: Store | None = None
    ) -> None:
        self.address = address
        self.pointer = pointer
        # None if the masters refer to it already.
        self.round = round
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
        self.address, self.round = connection.address, renewed[1]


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

    def store(files: _native.Files) -> tuple[Pointer, int]:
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


_local = threading.local()


def current_packer(value: object) -> Packer:
    """Returns the packer that is pickling `value`."""
    packer: Packer | None = getattr(_local, "packer", None)
    if packer is None:
        raise TypeError(f"a {type(value).__name__} can be pickled only as an argument of a call")
    return packer


def _refuse(buffer: pickle.PickleBuffer) -> bool:
    if buffer.raw().nbytes >= LARGE_BYTES:
        raise BufferError
    return True


class Packer:
    """Turns values into parcels (see `_runner.py`), and collects the files that these refer to.

    With `known`, each large buffer is stored once by the identity of its array. The caller must
    know that no array changes meanwhile.
    """

    def __init__(self, connection: Connection, known: dict[int, Any] | None = None) -> None:
        self.connection = connection
        self.stored: dict[Pointer, Stored] = {}
        self.stored_bytes = 0
        # The positions of the futures among the arguments; None makes pickling wait for their results.
        self.futures: dict[Any, int] | None = None
        self._known = known
        self._has_registry = bool(cloudpickle.list_registry_pickle_by_value())
        self._buffers: list[pickle.PickleBuffer] = []

    def refer(self, stored: Stored) -> Pointer:
        self.stored[stored.pointer] = stored
        return stored.pointer

    def pack(
        self, value: object, role: str | int, *, inline: int = LARGE_BYTES, keep: bool = False
    ) -> bytes:
        """Returns a parcel of about `inline` bytes at most. `role` names the value in errors;
        a number is the position of an item.

        With `keep`, the files hold on to their bytes, so they can be stored again after a sweep.
        """
        outer, _local.packer = getattr(_local, "packer", None), self
        try:
            try:
                data = pickle.dumps(value, 5, buffer_callback=self._keep_in_band)
            except Exception:
                data = b"__main__"
            # Workers cannot import the script, so its functions and classes travel by value.
            if b"__main__" in data or self._has_registry:
                data = self._pickled_by_value(value, role)
        finally:
            _local.packer = outer
        if len(data) < inline and not self._buffers:
            return data
        buffers, self._buffers = self._buffers, []
        pointers = [self._store_buffer(buffer, keep) for buffer in buffers]
        main = data if len(data) < inline else self._store_pickle(data, keep)
        return bytes([_runner.STORED]) + pickle.dumps((main, pointers), 5)

    def pack_items(self, items: Iterable[object]) -> Iterator[tuple[Any, bytes]]:
        """Yields each item with its parcel. Plain items take a third of the time of `pack`."""
        dumps = pickle.dumps
        for index, item in enumerate(items):
            try:
                # Without a packer a Ref fails here, and so does a large buffer.
                data = dumps(item, 5, buffer_callback=_refuse)
            except Exception:
                data = b"__main__"
            if b"__main__" in data or len(data) >= LARGE_BYTES or self._has_registry:
                data = self.pack(item, index)
            yield item, data

    def _pickled_by_value(self, value: object, role: str | int) -> bytes:
        self._buffers = []
        try:
            data: bytes = cloudpickle.dumps(value, 5, buffer_callback=self._keep_in_band)
        except (TypeError, ValueError, AttributeError, RuntimeError, pickle.PickleError) as error:
            role = f"item {role}" if isinstance(role, int) else role
            raise NotPicklable(
                f"cannot pickle {role}: {error}. Create locks, connections and open files inside "
                "the function, and pass lists in place of generators"
            ) from error
        return data

    def _keep_in_band(self, buffer: pickle.PickleBuffer) -> bool:
        if buffer.raw().nbytes < LARGE_BYTES:
            return True
        self._buffers.append(buffer)
        return False

    def _store(self, data: bytes | memoryview, keep: bool) -> Stored:
        self.stored_bytes += len(data)
        store = store_bytes(data)
        return Stored(
            self.connection.address, *store(self.connection.files), store if keep else None
        )

    def _store_buffer(self, buffer: pickle.PickleBuffer, keep: bool) -> Pointer:
        if self._known is None:
            return self.refer(self._store(buffer.raw(), keep))
        # The entry holds the array, so no other object gets its identity.
        array = memoryview(buffer).obj
        if id(array) not in self._known:
            self._known[id(array)] = (array, self._store(buffer.raw(), keep=True))
        return self.refer(self._known[id(array)][1])

    def _store_pickle(self, data: bytes, keep: bool) -> Pointer:
        if len(data) >= LARGE_BYTES:
            return self.refer(self._store(data, keep))
        return self.refer(cached(self.connection, data, lambda: self._store(data, keep=True)))


class Ref:
    """A value from `Client.scatter`. A call gets the value wherever the Ref is in its arguments."""

    def __init__(self, connection: Connection, value: object) -> None:
        packer = Packer(connection)
        self._parcel = packer.pack(value, "the value", inline=1 << 10, keep=True)
        self._stored = list(packer.stored.values())
        self._value = value

    def __reduce__(self) -> tuple[Any, ...]:
        packer = current_packer(self)
        for stored in self._stored:
            packer.refer(stored)
        return _runner.unpack, (self._parcel,)

    def __deepcopy__(self, memo: object) -> Ref:
        return self

    def __repr__(self) -> str:
        return f"<remuda.Ref to a {type(self._value).__name__}>"


class File:
    """A file or folder on the cluster. A call gets a read-only `pathlib.Path` in its place.

    `folder / "name"` is an entry of a folder.
    """

    def __init__(self, connection: Connection, content: Stored | bytes, inside: str = "") -> None:
        self._connection = connection
        self._content = content
        self._inside = inside

    def __truediv__(self, path: str | os.PathLike[str]) -> File:
        inside = posixpath.normpath(posixpath.join(self._inside, os.fspath(path)))
        if inside.startswith("/") or inside.split("/")[0] == "..":
            raise ValueError(f"{os.fspath(path)!r} leads out of the folder")
        return File(self._connection, self._content, "" if inside == "." else inside)

    def read_bytes(self) -> bytes:
        """Fetches the whole file."""
        content = self._resolve()
        if content is None:
            raise IsADirectoryError(f"{self!r} is a folder or a link: use Client.download")
        return b"".join(read_pieces(self._connection, content))

    def _resolve(self) -> bytes | Pointer | None:
        """The bytes or the pointer of a file; None for anything else."""
        if isinstance(self._content, bytes):
            return self._content
        (_, kind, length, file), _ = self._connection.files.look(
            self._content.pointer, self._inside
        )
        return (file, length, False) if kind == "file" else None

    def _stored(self) -> Stored:
        if isinstance(self._content, bytes):
            self._content = Stored.by(self._connection, store_bytes(self._content))
        return self._content

    def __reduce__(self) -> tuple[Any, ...]:
        return _runner.path_of, (current_packer(self).refer(self._stored()), self._inside)

    def __deepcopy__(self, memo: object) -> File:
        return self

    def __repr__(self) -> str:
        if isinstance(self._content, bytes):
            return f"<remuda.File of {len(self._content)} bytes>"
        return f"<remuda.File {posixpath.join(self._content.pointer[0], self._inside).rstrip('/')}>"
