"""Opens parcels on a worker. A parcel is a pickle whose large parts may be stored files.

See `Packer` in `_stored.py` for the script's side.
"""

from __future__ import annotations

import contextlib
import mmap
import sys
from collections.abc import Iterator
from pickle import loads
from typing import TYPE_CHECKING, Any, Union

from .. import _task
from . import _checkpoint

if TYPE_CHECKING:
    import pathlib

Pointer = tuple[str, int, bool]

# The end of a call: a small pickle, or whether it has failed and the files to write.
Outcome = Union[bytes, tuple[bool, dict[str, Any]]]

# The first byte of a parcel. It is a pickle; or STORED and a pickle of (the pickle or its pointer,
# pointers of buffers); or, for `submit`, CALL and a pickle of the parcels of (setup or None,
# function or None, arguments, results of futures or None).
PICKLE, STORED, CALL = b"\x80SC"

# The tree of all outputs, if a call has very many. See `TREE_OUTPUT` in `proto/src/segment.rs`.
TREE = "stdout/outputs"
RESULT, ERROR, WARNINGS = "result.pickle", "error.pickle", "result.pickle.warnings"

# A larger result, and a larger buffer in a result, is a file of its own.
PACKED_BYTES = 64 << 10

# The results of the futures among the arguments that are being unpickled.
future_results: list[Any] = []

# The stored files and trees that calls have got, by their paths.
provided: dict[str, Pointer] = {}

# The open blocks of `noting`.
_notes: list[dict[Pointer, str]] = []


@contextlib.contextmanager
def noting(paths: dict[Pointer, str]) -> Iterator[None]:
    """Adds to `paths` the stored files that the block hands to the user's code."""
    _notes.append(paths)
    try:
        yield
    finally:
        _notes.pop()


def are_there(paths: dict[Pointer, str]) -> bool:
    """Keeps noted files for the current call. Returns false if the worker has removed one meanwhile."""
    return all(_path(pointer) == path for pointer, path in paths.items())


def _path(pointer: Pointer) -> str:
    if _task.agent is None:
        raise RuntimeError("a Ref or File can be unpickled only in a call")
    return _task.agent.path(*pointer)


def _lasting_path(pointer: Pointer) -> str:
    path = _path(pointer)
    for paths in _notes[-1:]:
        paths[pointer] = path
    return path


def map_file(pointer: Pointer) -> mmap.mmap:
    """Maps a file. All calls on a machine share its pages until they write to them."""
    with open(_lasting_path(pointer), "rb") as file:
        try:
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
        except OSError:
            # Linux refuses a private writable map that is larger than the machine's memory.
            print("remuda: an array is larger than the memory, so it is read-only", file=sys.stderr)
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


@contextlib.contextmanager
def opened(content: bytes | Pointer) -> Iterator[Any]:
    """Provides bytes that are at hand, or those of a stored file."""
    if isinstance(content, bytes):
        yield content
        return
    with (
        open(_path(content), "rb") as file,
        mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data,
    ):
        yield data


def unpack(parcel: bytes) -> Any:
    """Returns the value in a parcel."""
    if parcel[0] == PICKLE:
        return loads(parcel)
    main, pointers = loads(parcel[1:])
    with opened(main) as data:
        return loads(data, buffers=[map_file(pointer) for pointer in pointers])


def unpack_after(classes: list[type], parcel: bytes) -> Any:
    """A `Ref` is pickled as a call of this function."""
    return unpack(parcel)


def path_of(pointer: Pointer, inside: str, label: str = "") -> pathlib.Path:
    """A `File` is pickled as a call of this function."""
    import pathlib

    root = _checkpoint.steady_path(_lasting_path(pointer), pointer[0])
    provided[root] = pointer
    if _task.observer:
        _task.observer.add_upload(root, label)
    return pathlib.Path(root, inside)


def is_remudas(output: str) -> bool:
    """True for the name of an output that the runner has written."""
    ending = output.removeprefix(RESULT + ".")
    is_further = ending != output and (ending.isdigit() or ending in ("warnings", "reads"))
    return is_further or output in (RESULT, ERROR, TREE)


def outputs_at(files: dict[str, Any], name: str) -> dict[str, Any]:
    """Returns the user's output with this name, or those below it."""
    if name in files:
        return {name: files[name]}
    start = "" if name == "." else name + "/"
    return {
        path: content
        for path, content in files.items()
        if path.startswith(start) and not is_remudas(path)
    }


def future_result(position: int) -> Any:
    """A `Future` is pickled as a call of this function."""
    return future_results[position]
