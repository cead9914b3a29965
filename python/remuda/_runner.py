"""Unpickles, calls and pickles in an interpreter on a worker.

This package travels with each job, so a job is read by the version that wrote it. Results are read
by any later version; see `_output.py`.
"""

from __future__ import annotations

import mmap
import os
import sys
import types
from pickle import PickleBuffer, dumps, loads
from typing import TYPE_CHECKING, Any, Callable

from . import _task

if TYPE_CHECKING:
    import pathlib

Pointer = tuple[str, int, bool]

# The first byte of a parcel. It is a pickle; or STORED and a pickle of (the pickle or its pointer,
# pointers of buffers); or, for `submit`, CALL and a pickle of the parcels of (function or None,
# arguments, results of futures or None).
PICKLE, STORED, CALL = b"\x80SC"

RESULT, ERROR = "result.pickle", "error.pickle"

# A larger result, and a larger buffer in a result, is a file of its own.
PACKED_BYTES = 64 << 10

# Functions without state by their parcels, the oldest first.
_functions: dict[bytes, Callable[..., Any]] = {}
_KEPT_FUNCTIONS = 64

# Counts the references to stored files that were handed to the user's code.
_references = 0

# The results of the futures among the arguments that are being unpickled.
_future_results: list[Any] = []


def _path(pointer: Pointer) -> str:
    if _task.agent is None:
        raise RuntimeError("a Ref or File can be unpickled only in a call")
    return _task.agent.path(*pointer)


def _map(pointer: Pointer) -> mmap.mmap:
    """Maps a file. All calls on a machine share its pages until they write to them."""
    global _references
    _references += 1
    with open(_path(pointer), "rb") as file:
        try:
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
        except OSError:
            # Linux refuses a private writable map that is larger than the machine's memory.
            print("remuda: an array is larger than the memory, so it is read-only", file=sys.stderr)
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def unpack(parcel: bytes) -> Any:
    """Returns the value in a parcel. A `Ref` is pickled as a call of this function."""
    if parcel[0] == PICKLE:
        return loads(parcel)
    main, pointers = loads(parcel[1:])
    buffers = [_map(pointer) for pointer in pointers]
    if isinstance(main, bytes):
        return loads(main, buffers=buffers)
    with open(_path(main), "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
        return loads(data, buffers=buffers)


def path_of(pointer: Pointer, inside: str) -> pathlib.Path:
    """A `File` is pickled as a call of this function."""
    import pathlib

    global _references
    _references += 1
    return pathlib.Path(_path(pointer), inside)


def future_result(position: int) -> Any:
    """A `Future` is pickled as a call of this function."""
    return _future_results[position]


def _load_function(parcel: bytes) -> tuple[Callable[..., Any], bool]:
    """Returns a function, and whether calls may share it."""
    if parcel in _functions:
        return _functions[parcel], True
    references = _references
    function = unpack(parcel)
    if isinstance(function, types.FunctionType):
        is_plain = function.__closure__ is None
    elif isinstance(function, types.BuiltinFunctionType):
        is_plain = isinstance(function.__self__, (types.ModuleType, type(None)))
    else:
        is_plain = isinstance(function, type)
    # The worker shows a function's files only as long as its job is the current one.
    if is_plain and references == _references:
        _functions[parcel] = function
        if len(_functions) > _KEPT_FUNCTIONS:
            del _functions[next(iter(_functions))]
    return function, is_plain


class Runner:
    """Runs the calls of one job. `program` is the pickled header from `_submission.py`."""

    def __init__(self, agent: _task.Agent, program: bytes) -> None:
        header = loads(program)
        _task.agent, _task.header = agent, header
        self._parcel: bytes = header["function"]
        self._numbers: range | None = header["numbers"]
        self._items: list[bytes] | None = header["items"]
        self._buffers: list[PickleBuffer] = []
        self._function: Callable[..., Any] | None = None
        # Imports happen here, so that they do not count against the first call's time limit.
        try:
            function, is_plain = _load_function(self._parcel)
        except BaseException:
            # Each call tries again and reports the error.
            return
        self._function = function if is_plain else None

    def call(self, index: int, item: bytes) -> bytes | tuple[bool, dict[str, Any]]:
        """Returns a small pickle, or whether the call failed and the files to write."""
        try:
            if self._items is not None:
                item = self._items[index]
            function = self._function
            if item and item[0] == CALL:
                own, arguments, results = loads(item[1:])
                _future_results[:] = unpack(results) if results else ()
                if own is not None or function is None:
                    function = _load_function(own or self._parcel)[0]
                args, kwargs = unpack(arguments)
                _future_results.clear()
                value = function(*args, **kwargs)
            else:
                if function is None:
                    function = unpack(self._parcel)
                if self._numbers is not None:
                    value = function(self._numbers[index])
                else:
                    value = function(*(loads(item) if item[0] == PICKLE else unpack(item)))
            while _task.before_end:
                _task.before_end.pop()()
            return self._pickled(value)
        except BaseException as error:
            self._buffers = []
            return True, {ERROR: _report(error)}

    def _keep_in_band(self, buffer: PickleBuffer) -> bool:
        if buffer.raw().nbytes <= PACKED_BYTES:
            return True
        self._buffers.append(buffer)
        return False

    def _pickled(self, value: Any) -> bytes | tuple[bool, dict[str, Any]]:
        try:
            data = dumps(value, 5, buffer_callback=self._keep_in_band)
        except Exception:
            data = self._pickled_by_value(value)
        if len(data) <= PACKED_BYTES and not self._buffers:
            return data
        buffers, self._buffers = self._buffers, []
        files = {f"{RESULT}.{number}": buffer.raw() for number, buffer in enumerate(buffers)}
        return False, {RESULT: data, **files}

    def _pickled_by_value(self, value: Any) -> bytes:
        import cloudpickle

        from ._errors import NotPicklable

        self._buffers = []
        try:
            data: bytes = cloudpickle.dumps(value, 5, buffer_callback=self._keep_in_band)
        except Exception as error:
            raise NotPicklable(
                f"cannot pickle the result of the call ({type(value).__name__}): {error}. Return "
                "plain data, such as a list in place of a generator"
            ) from error
        return data


def _report(error: BaseException) -> bytes:
    """Prints the traceback, and returns the content of ERROR."""
    import contextlib
    import traceback

    import cloudpickle

    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals is globals():
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    hint = _hint(error)
    with contextlib.suppress(OSError, ValueError):
        print(text + hint, end="\n" if hint else "", file=sys.__stderr__, flush=True)
    try:
        pickled = cloudpickle.dumps(error)
        loads(pickled)
    except Exception:
        pickled = None
    try:
        message = str(error)
    except Exception:
        message = ""
    kind = type(error)
    name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    return dumps(
        {"type": name, "text": message, "traceback": text, "hint": hint, "pickle": pickled}
    )


def _hint(error: BaseException) -> str:
    if isinstance(error, ModuleNotFoundError):
        name = (error.name or "NAME").partition(".")[0]
        return (
            f"The worker's Python ({sys.executable}) has no module {error.name!r}. Send your "
            'installed packages with options(packages="mine"), some of them with '
            f'options(packages=["..."]), or a module of your own with options(modules=["{name}"]).'
        )
    built_for = _task.header["platform"]
    if isinstance(error, ImportError) and built_for != platform():
        return f"The job's packages come from {built_for}, and this worker has {platform()}."
    return ""


def platform() -> str:
    """The processor and the C library, which compiled modules depend on."""
    try:
        library = os.confstr("CS_GNU_LIBC_VERSION")
    except (OSError, ValueError):
        library = None
    return f"{os.uname().machine} with {library or 'another C library'}"
