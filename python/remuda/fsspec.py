"""The file system `remuda://NAME/path` for fsspec, and so for pandas and others.

NAME is a name of the cluster, and points to a file or a folder. Stored files never change: a write
makes a new version of the folder and moves the name to it, unless another writer was faster.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from glob import has_magic
from pathlib import Path, PurePosixPath
from typing import Any, Union

import fsspec
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.implementations.local import make_path_posix
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem
from fsspec.transaction import Transaction

from . import _native, _reads, _task
from ._client import Client
from ._errors import warn
from ._on_worker._parcels import Pointer
from ._records import Listed
from ._stored import lowest_round, read_whole

__all__ = ["RemudaFileSystem"]

# A path, its new content (a file, True for a folder, False for nothing), and the content's stamp.
_Change = tuple[str, Union[Pointer, bool], Union[_native.Stamp, None]]

# Options that ask for what happens anyway, or that libraries pass to every file system.
_HARMLESS = {
    "auto_mkdir",
    "callback",
    "size",
    "use_listings_cache",
    "listings_expiry_time",
    "max_paths",
}


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), f"remuda://{path}")


def _observe(kind: str, path: str, state: str) -> None:
    if _task.observer:
        _task.observer.add(_reads.Read(kind, _reads.STORED + path, state), sys._getframe())


def _warn_of_ignored(options: dict[str, Any]) -> None:
    for name in options.keys() - _HARMLESS:
        if options[name]:
            warn("ignored_option", f"the option {name} has no effect on remuda:// files")


def _current_error() -> BaseException | None:
    """Returns the exception that is being handled, unless it is the usual end of a loop or generator."""
    error = sys.exc_info()[1]
    return None if isinstance(error, (StopIteration, GeneratorExit)) else error


class _Transaction(Transaction):
    """Moves each name once for all files."""

    def complete(self, commit: bool = True) -> None:
        fs, files = self.fs, list(self.files)
        self.files.clear()
        super().complete(commit)
        if commit:
            for file in files:
                file.close()
            files = [file for file in files if file.change]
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
        _warn_of_ignored(kwargs)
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
                Listed(key, "directory", 0, "") if it[2] else Listed(key, "file", it[1], it[0])
                for key, it in names
            ]
            own = Listed("", "directory", 0, "")
        else:
            try:
                own, entries = self._files.look(self._files.name(name)[0], inside)
            except (FileNotFoundError, ValueError):
                _observe(_reads.CONTENT, path, _reads.ABSENT)
                raise _error(errno.ENOENT, path) from None
        _observe(_reads.STATUS, path, own.uuid)
        details = [
            {
                "name": f"{path}/{it.name}".strip("/"),
                "type": it.kind,
                "size": it.length,
                "uuid": it.uuid,
            }
            for it in (own, *entries)
        ]
        return details[0], details[1:]

    def info(self, path: str, **kwargs: Any) -> dict[str, Any]:
        return self._look(path)[0]

    # fsspec's own versions of these four take an outage for a missing file.

    def _kind(self, path: str) -> str | None:
        try:
            return str(self.info(path)["type"])
        except FileNotFoundError:
            return None

    def exists(self, path: str, **kwargs: Any) -> bool:
        return self._kind(path) is not None

    def isdir(self, path: str) -> bool:
        return self._kind(path) == "directory"

    def isfile(self, path: str) -> bool:
        return self._kind(path) == "file"

    def walk(
        self,
        path: str,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        **kwargs: Any,
    ) -> Iterator[Any]:
        def omit_missing(error: OSError) -> None:
            if not isinstance(error, FileNotFoundError):
                raise error

        handler = omit_missing if on_error == "omit" else on_error
        walked: Iterator[Any] = super().walk(path, maxdepth, topdown, handler, **kwargs)
        return walked

    def _is_literal(self, path: Any) -> bool:
        """True for a path that looks like a pattern, and exists."""
        return (
            isinstance(path, (str, os.PathLike)) and has_magic(str(path)) and self.exists(str(path))
        )

    def expand_path(
        self,
        path: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        assume_literal: bool = False,
        withdirs: bool = True,
        **kwargs: Any,
    ) -> list[str]:
        """As fsspec's, but the name of a file that exists is never a pattern."""
        paths = [path] if isinstance(path, (str, os.PathLike)) else list(path)
        literal = [it for it in paths if self._is_literal(it)]
        named = [it for it in literal if withdirs or not recursive or self.isfile(str(it))]
        found = set(self._strip_protocol(named))
        for it in literal if recursive else ():
            found.update(self.find(it, maxdepth=maxdepth, withdirs=withdirs))
        # Older releases of fsspec lack this parameter.
        if not withdirs:
            kwargs["withdirs"] = False
        if others := [it for it in paths if it not in literal]:
            try:
                found.update(super().expand_path(others, recursive, maxdepth, **kwargs))
            except FileNotFoundError:
                if not found:
                    raise
        if literal and not found:
            raise FileNotFoundError(path)
        return sorted(found)

    def _pairs(
        self, source: Any, target: Any, is_folder: bool, recursive: bool, maxdepth: int | None
    ) -> tuple[Any, Any]:
        """Lists what a copy of a literal path copies. fsspec would place it as a pattern's matches."""
        if not self._is_literal(source):
            return source, target
        root, place = self._strip_protocol(source), os.fspath(target)
        paths = self.expand_path(source, recursive, maxdepth)
        if (is_folder or place.endswith("/")) and not str(source).endswith("/"):
            place = f"{place.rstrip('/')}/{root.rpartition('/')[2]}"
        paths = [it for it in paths if recursive or not self.isdir(it)]
        return paths, [place + it[len(root) :] for it in paths]

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **kwargs: Any,
    ) -> None:
        is_folder = isinstance(path2, str) and self._is_literal(path1) and self.isdir(path2)
        pairs = self._pairs(path1, path2, is_folder, recursive, maxdepth)
        super().copy(*pairs, recursive, maxdepth, on_error, **kwargs)

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        is_folder = not isinstance(lpath, list) and os.path.isdir(lpath)
        pairs = self._pairs(rpath, lpath, is_folder, recursive, maxdepth)
        super().get(*pairs, recursive, callback, maxdepth, **kwargs)

    def put(self, lpath: Any, rpath: Any, *args: Any, **kwargs: Any) -> None:
        """As fsspec's, but leaves out keys and the folders of clusters."""
        named = [lpath] if isinstance(lpath, (str, os.PathLike)) else lpath
        # The folders above do not count, because a call's own files lie in that of its worker.
        above = {it for path in named for it in Path(make_path_posix(os.fspath(path))).parents}
        super().put(lpath, rpath, *args, _above=above, **kwargs)

    def put_file(self, lpath: Any, rpath: Any, *args: Any, **kwargs: Any) -> None:
        path = Path(lpath).absolute()
        above = kwargs.pop("_above", path.parents)
        for it in (*reversed(path.parents), path):
            if it not in above and _native.holds_keys(str(it)):
                return warn("upload", f"{it} holds keys or data of a cluster, and was left out")
        super().put_file(lpath, rpath, *args, **kwargs)

    def mv(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Moves all at once. fsspec's own would list the sources again, and remove the new copies too."""
        plan = _PlannedCopy(client=self._client)
        plan.copy(path1, path2, recursive, maxdepth, on_error="raise", **kwargs)
        if recursive and isinstance(path1, list) and isinstance(path2, list):
            # fsspec does not look into the folders of two lists.
            for source, target in [it for it in plan.pairs if self.isdir(it[0])]:
                inside = self.find(source, maxdepth=maxdepth, withdirs=True)
                plan.pairs += [(it, target + it[len(source) :]) for it in inside]
            plan.pairs = list(dict.fromkeys(plan.pairs))
        if not recursive and not isinstance(path1, list) and self.isdir(path1):
            raise _error(errno.EISDIR, path1)
        if not isinstance(path1, list) and _tidy(path1) == _tidy(path2):
            return
        changes: dict[str, _Change] = {}
        removed = []
        for source, target in (it for it in plan.pairs if it[0] != it[1]):
            if target.startswith(f"{source}/"):
                raise _error(errno.EINVAL, target)
            if self.isdir(source):
                # With a depth, deeper files stay, and so do their folders.
                removed += [source] if recursive and maxdepth is None else []
                if self.isfile(target):
                    raise _error(errno.ENOTDIR, target)
                if not self.exists(target):
                    changes[target] = (target, True, None)
                continue
            if target in changes:
                raise _error(errno.EEXIST, target)
            self._refuse_folder(target)
            changes[target] = (target, *self._files.keep(self._pointer(source)))
            removed.append(source)
        kept = {str(it) for _, to in plan.pairs for it in (to, *PurePosixPath(to).parents)}
        removals = [(it, False, None) for it in sorted(removed, reverse=True) if it not in kept]
        self._apply([*changes.values(), *removals])

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        own, entries = self._look(path)
        names = (entry["name"].rpartition("/")[2] for entry in entries)
        _observe(_reads.LISTING, own["name"], _reads.of_names(names))
        listed = entries if own["type"] == "directory" else [own]
        return listed if detail else [entry["name"] for entry in listed]

    def _pointer(self, path: str) -> Pointer:
        details = self.info(path)
        if details["type"] != "file":
            raise _error(errno.EISDIR if details["type"] == "directory" else errno.ELOOP, path)
        _observe(_reads.CONTENT, details["name"], details["uuid"])
        return details["uuid"], details["size"], False

    def _apply(self, changes: list[_Change], exclusive: list[str] | None = None) -> None:
        by_name: dict[str, list[_Change]] = {}
        for path, content, stamp in changes:
            name, _, inside = self._strip_protocol(path).partition("/")
            by_name.setdefault(name, []).append((inside, content, stamp))
            written = self._strip_protocol(path)
            # The folders above it come with it.
            while written:
                _observe(_reads.WRITE, written, "")
                written = written.rpartition("/")[0]
        for name, own in by_name.items():
            while not self._move(name, own, exclusive or []):
                pass
        for _, _, stamp in changes:
            if stamp:
                stamp.release()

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
        stamps = [stamp for _, _, stamp in changes]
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
                root, stamp = files.edit(root, edits)
            except FileNotFoundError:
                raise _error(errno.ENOTDIR, f"{name}/{edits[0][0]}") from None
            stamps.append(stamp)
        return files.set_name(name, root, lowest_round(stamps), version)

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
        if self.info(path)["type"] == "directory":
            raise _error(errno.EISDIR, path)
        self._apply([(path, False, None)])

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
        cache = {
            "cache_type": kwargs.pop("cache_type", "readahead"),
            "cache_options": cache_options,
        }
        _warn_of_ignored(kwargs)
        return _File(self, path, mode, block_size, autocommit, cache, pointer)

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any
    ) -> bytes:
        if start is not None or end is not None:
            data: bytes = super().cat_file(path, start, end)
            return data
        return read_whole(self._client._connection(), self._pointer(path))


class _PlannedCopy(RemudaFileSystem):
    """Lists what `copy` would copy, and where to."""

    def __init__(self, client: Client) -> None:
        super().__init__(client=client)
        self.pairs: list[tuple[str, str]] = []

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        self.pairs.append((_tidy(path1), _tidy(path2)))


def _tidy(path: Any) -> str:
    return os.path.normpath(str(RemudaFileSystem._strip_protocol(path)))


class _File(AbstractBufferedFile):
    """A reader keeps the version that it opened."""

    def __init__(
        self,
        fs: RemudaFileSystem,
        path: str,
        mode: str,
        block_size: int | None,
        autocommit: bool,
        cache: dict[str, Any],
        pointer: Pointer | None,
    ) -> None:
        self._pointer = pointer
        self.is_exclusive = mode == "xb"
        self.change: _Change | None = None
        self._has_failed = False
        self._earlier_error = _current_error()
        size = pointer and pointer[1]
        super().__init__(fs, path, mode, block_size, autocommit, size=size, **cache)

    def _fetch_range(self, start: int, end: int) -> bytes:
        assert self._pointer is not None
        end, step = min(end, self._pointer[1]), 32 << 20
        read = self.fs._files.read
        return b"".join(
            read(self._pointer[0], at, min(at + step, end)) for at in range(start, end, step)
        )

    def __exit__(self, kind: object, *_: object) -> None:
        self._has_failed |= kind is not None
        self._earlier_error = _current_error()
        self.close()

    def close(self) -> None:
        """Stores what was written, unless the writer has failed: half a file must not replace a whole one.

        Text wrappers, `fsspec.open` and pandas close the file in the same way after an error. The
        only sign is the exception that Python is handling meanwhile.
        """
        error, earlier, self._earlier_error = _current_error(), self._earlier_error, None
        is_new = error is not None and error is not earlier
        self._close(f"it was closed because of {type(error).__name__}" if is_new else "")

    def __del__(self) -> None:
        if not self.closed:
            # Nothing says whether the writer came to its end.
            is_replacing = self.mode != "rb" and self.fs.exists(self.path)
            self._close("it was never closed, and would replace another" if is_replacing else "")

    def _dealloc_warn(self, wrapper: object) -> None:
        """A text wrapper that was never closed calls this before it closes the file."""
        if self.mode != "rb" and self.fs.exists(self.path):
            self.__del__()

    def _close(self, objection: str) -> None:
        is_dropped = objection and self.mode != "rb" and not (self.closed or self._has_failed)
        self._has_failed |= bool(objection)
        super().close()
        if is_dropped:
            warn("upload", f"the file remuda://{self.path} is not stored: {objection}")

    def _initiate_upload(self) -> None:
        self._writer = self.fs._files.writer()

    def _upload_chunk(self, final: bool = False) -> bool:
        if self._has_failed:
            return True
        # If the write raises, the file lacks a piece.
        self._has_failed = True
        self._writer.write(self.buffer.getvalue())
        self._has_failed = False
        if final:
            self.change = (self.path, *self._writer.finish())
            if self.autocommit:
                self.commit()
        return True

    def commit(self) -> None:
        if self.change:
            self.fs._apply([self.change], [self.path] if self.is_exclusive else [])


fsspec.register_implementation("remuda", RemudaFileSystem, clobber=True)
