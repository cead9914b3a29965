"""The file system `remuda://NAME/path` for fsspec, and so for pandas and others.

NAME is a name of the cluster, and points to a file or a folder. Stored files never change: a write
makes a new version of the folder and moves the name to it, unless another writer was faster.
"""

from __future__ import annotations

import errno
import os
from typing import Any, Union

import fsspec
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem
from fsspec.transaction import Transaction

from . import _native
from ._client import Client
from ._runner import Pointer
from ._stored import read_pieces

__all__ = ["RemudaFileSystem"]

# A path, its new content (a file, True for a folder, False for nothing), and the content's round.
_Change = tuple[str, Union[Pointer, bool], Union[int, None]]


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), f"remuda://{path}")


class _Transaction(Transaction):
    """Moves each name once for all files."""

    def complete(self, commit: bool = True) -> None:
        fs, files = self.fs, list(self.files)
        self.files.clear()
        super().complete(commit)
        if commit:
            for file in files:
                file.close()
            fs._apply([file.change for file in files], [it.path for it in files if it.is_exclusive])


class RemudaFileSystem(AbstractFileSystem):
    """The names of a cluster as top-level files and folders. `cluster` is as for `Client`."""

    protocol = "remuda"
    root_marker = ""
    transaction_type = _Transaction
    # The default cluster may be another one at the next use.
    cachable = False

    def __init__(
        self, cluster: str | None = None, client: Client | None = None, **kwargs: Any
    ) -> None:
        super().__init__(**kwargs)
        self._client = client or Client(cluster)

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        stripped = super()._strip_protocol(path)
        return stripped if isinstance(stripped, list) else stripped.lstrip("/")

    @property
    def _files(self) -> _native.Files:
        return self._client._connection().files

    def _look(self, path: str) -> tuple[dict[str, Any], list[dict[str, Any]]]:
        """Returns the details of a path, and of its entries."""
        path = self._strip_protocol(path)
        name, _, inside = path.partition("/")
        if not name:
            names = self._files.names()
            entries = [
                (key, "directory", 0, "") if it[2] else (key, "file", it[1], it[0])
                for key, it in names
            ]
            own = ("", "directory", 0, "")
        else:
            try:
                own, entries = self._files.look(self._files.name(name)[0], inside)
            except (FileNotFoundError, ValueError):
                raise _error(errno.ENOENT, path) from None
        details = [
            {"name": f"{path}/{entry}".strip("/"), "type": kind, "size": size, "uuid": file}
            for entry, kind, size, file in (own, *entries)
        ]
        return details[0], details[1:]

    def info(self, path: str, **kwargs: Any) -> dict[str, Any]:
        return self._look(path)[0]

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        own, entries = self._look(path)
        listed = entries if own["type"] == "directory" else [own]
        return listed if detail else [entry["name"] for entry in listed]

    def _pointer(self, path: str) -> Pointer:
        details = self.info(path)
        if details["type"] != "file":
            raise _error(errno.EISDIR if details["type"] == "directory" else errno.ELOOP, path)
        return details["uuid"], details["size"], False

    def _apply(self, changes: list[_Change], exclusive: list[str] | None = None) -> None:
        by_name: dict[str, list[_Change]] = {}
        for path, content, round in changes:
            name, _, inside = self._strip_protocol(path).partition("/")
            by_name.setdefault(name, []).append((inside, content, round))
        for name, own in by_name.items():
            while not self._move(name, own, exclusive or []):
                pass

    def _move(self, name: str, changes: list[_Change], exclusive: list[str]) -> bool:
        """Makes a new version and moves the name to it. Returns false if the name moved meanwhile."""
        files = self._files
        root: Pointer | None
        try:
            root, version = files.name(name)
        except FileNotFoundError:
            root, version = None, 0
        for path in exclusive:
            if path.partition("/")[0] == name and self.exists(path):
                raise _error(errno.EEXIST, path)
        rounds = [round for _, _, round in changes if round is not None]
        edits = []
        for inside, content, _ in changes:
            if inside or content is True:
                edits.append((inside, content))
            else:
                root, edits = content or None, []
        if edits:
            try:
                if root and not root[2]:
                    raise FileNotFoundError
                root, round = files.edit(root, edits)
            except FileNotFoundError:
                raise _error(errno.ENOTDIR, f"{name}/{edits[0][0]}") from None
            rounds.append(round)
        return files.set_name(name, root, min(rounds, default=0), version)

    def mkdir(self, path: str, create_parents: bool = True, **kwargs: Any) -> None:
        if not create_parents and not self.isdir(self._parent(path)):
            raise _error(errno.ENOENT, self._parent(path))
        self.makedirs(path)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not self.exists(path):
            self._apply([(path, True, None)])
        elif not (exist_ok and self.isdir(path)):
            raise _error(errno.EEXIST, path)

    def rmdir(self, path: str) -> None:
        own, entries = self._look(path)
        if entries or own["type"] != "directory":
            raise _error(errno.ENOTEMPTY if entries else errno.ENOTDIR, path)
        self._apply([(path, False, None)])

    def rm_file(self, path: str) -> None:
        self.rm(path)

    def rm(
        self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None
    ) -> None:
        paths = self.expand_path(
            path, recursive=recursive and maxdepth is not None, maxdepth=maxdepth
        )
        kinds = {it: self.info(it)["type"] for it in paths}
        folders = [it for it, kind in kinds.items() if kind == "directory"]
        if folders and not recursive:
            raise _error(errno.EISDIR, folders[0])
        # With a depth, deeper files stay, and so do their folders.
        self._apply([(it, False, None) for it in paths if maxdepth is None or it not in folders])

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
        else:
            self._refuse_folder(path2)
            self._apply([(path2, *self._files.keep(self._pointer(path1)))])

    def _refuse_folder(self, path: str) -> None:
        if self.isdir(path):
            raise _error(errno.EISDIR, path)

    def _open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **kwargs: Any,
    ) -> _File:
        if mode not in ("rb", "wb", "xb"):
            raise OSError(errno.EROFS, "stored files never change: write the whole file", path)
        pointer = self._pointer(path) if mode == "rb" else None
        if mode == "xb" and self.exists(path):
            raise _error(errno.EEXIST, path)
        if pointer is None:
            self._refuse_folder(path)
        return _File(self, path, mode, block_size, autocommit, cache_options, pointer)

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any
    ) -> bytes:
        if start is not None or end is not None:
            data: bytes = super().cat_file(path, start, end)
            return data
        return b"".join(read_pieces(self._client._connection(), self._pointer(path)))


class _File(AbstractBufferedFile):
    """A reader keeps the version that it opened."""

    def __init__(
        self,
        fs: RemudaFileSystem,
        path: str,
        mode: str,
        block_size: int | None,
        autocommit: bool,
        cache_options: dict[str, Any] | None,
        pointer: Pointer | None,
    ) -> None:
        self._pointer = pointer
        self.is_exclusive = mode == "xb"
        self._has_failed = False
        size = pointer and pointer[1]
        super().__init__(
            fs, path, mode, block_size, autocommit, cache_options=cache_options, size=size
        )

    def _fetch_range(self, start: int, end: int) -> bytes:
        assert self._pointer is not None
        end, step = min(end, self._pointer[1]), 32 << 20
        read = self.fs._files.read
        return b"".join(
            read(self._pointer[0], at, min(at + step, end)) for at in range(start, end, step)
        )

    def __exit__(self, kind: object, *_: object) -> None:
        # A half-written file must not replace a whole one.
        self._has_failed = kind is not None
        self.close()

    def _initiate_upload(self) -> None:
        self._writer = self.fs._files.writer()

    def _upload_chunk(self, final: bool = False) -> bool:
        if self._has_failed:
            return True
        self._writer.write(self.buffer.getvalue())
        if final:
            self.change: _Change = (self.path, *self._writer.finish())
            if self.autocommit:
                self.commit()
        return True

    def commit(self) -> None:
        self.fs._apply([self.change], [self.path] if self.is_exclusive else [])


fsspec.register_implementation("remuda", RemudaFileSystem, clobber=True)
