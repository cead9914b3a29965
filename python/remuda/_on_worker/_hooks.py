"""Reports the reads and writes that Python shows, with their stacks. `_traced.py` finds the others.

The hooks stay for good, so only maps with reuse or resume get them, in interpreters of their own.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pathlib
import sys
import threading
import types
from typing import Any, Callable, Protocol

from .. import _reads
from .._packing import _modules
from .._reads import Read

_NETWORK = Read(_reads.UNSEEN, "what comes over the network", _reads.READS_NO_FILES)

# A child process inherits all variables.
_STARTS_CHILD = ("subprocess.Popen", "os.system", "os.posix_spawn", "os.fork")

# The uses that the worker logs for each event, and for each function that has none.
_USES = {
    "open": ("open", "update", "write"),
    "os.listdir": ("open", "list"),
    "os.scandir": ("open", "list"),
    "os.mkdir": ("update",),
    **dict.fromkeys(("stat", "lstat", "access", "readlink"), ("look",)),
}

# The functions of the standard library that show their caller a file's times.
_GIVE_TIMES = ("stat", "lstat", "getmtime", "getctime")

# These read source files only to quote a line in a message. Code counts by its own digest.
_QUOTE_SOURCE = ("traceback", "warnings", "_py_warnings")

# Reading one of these as a path runs none of the user's code. `None` is the working folder.
_PLAIN_PATHS = (str, bytes, pathlib.PurePath, type(None))

# It stays without a hook.
_read_link = os.readlink

_PACKAGE = os.path.dirname(os.path.dirname(__file__)) + os.sep

# It gets the frame of the caller, and the arguments of the event.
Handler = Callable[..., None]


class Listener(Protocol):
    # True if the path of the last `on_path` did not exist.
    was_absent: bool
    # True once a call has made a symbolic link.
    has_made_link: bool

    def on_path(self, kind: str, path: str, caller: types.FrameType) -> None: ...
    def share(self, read: Read) -> None: ...


def stack(frame: types.FrameType | None) -> list[types.FrameType]:
    frames = []
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames


def is_ours(frame: types.FrameType) -> bool:
    return frame.f_code.co_filename.startswith(_PACKAGE)


def is_users(frame: types.FrameType) -> bool:
    return _modules.is_users(str(frame.f_globals.get("__name__")))


def is_standard(frame: types.FrameType) -> bool:
    file = frame.f_code.co_filename
    return file.startswith("<frozen") or (_modules.is_installed(file) and "-packages/" not in file)


def _imports_library(caller: types.FrameType) -> bool:
    return any(
        frame.f_code.co_name == "<module>" and not is_users(frame) for frame in stack(caller)
    )


def _looks_for_source(kind: str, caller: types.FrameType) -> bool:
    """True for Python's own looks at the files of the stack, which `import torch` makes."""
    frame: types.FrameType | None = caller
    while frame and is_standard(frame):
        module = frame.f_globals.get("__name__")
        if module in _QUOTE_SOURCE or (module == "inspect" and kind == _reads.STATUS):
            return True
        frame = frame.f_back
    return False


def _positional(arguments: tuple[Any, ...], keywords: dict[str, Any]) -> tuple[Any, ...]:
    """Returns the arguments of a function of `os`, with a path that starts at the folder of a `dir_fd`."""
    arguments += tuple(keywords[name] for name in ("path", "flags") if name in keywords)
    if (descriptor := keywords.get("dir_fd")) is not None:
        # The function itself reports wrong arguments.
        with contextlib.suppress(OSError, TypeError, IndexError):
            folder = _read_link(f"/proc/self/fd/{descriptor}")
            return os.path.join(folder, os.fsdecode(arguments[0])), *arguments[1:]
    return arguments


class Hooks:
    """Making it installs them."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        # The threads that are inside the listener, whose own reads do not count.
        self.busy: set[int] = set()
        # The uses and paths that Python has shown, also those that do not count.
        self.shown: set[tuple[str, str]] = set()
        handlers: dict[str, Handler] = {
            "open": self._on_open,
            "os.listdir": self._on_listing,
            "os.scandir": self._on_scan,
            "os.mkdir": lambda caller, path, *_: self._on_path(_reads.WRITE, caller, path),
            "os.rename": lambda caller, _, path, *__: self._on_path(_reads.WRITE, caller, path),
            "os.link": lambda caller, path, *_: self._on_path(_reads.CONTENT, caller, path),
            "os.symlink": lambda *_: setattr(listener, "has_made_link", True),
            "import": self._on_import,
            "socket.connect": self._on_connection,
            **dict.fromkeys(_STARTS_CHILD, self._on_all_variables),
        }

        def audit(event: str, arguments: tuple[Any, ...]) -> None:
            if event in handlers:
                self._report(handlers[event], arguments, event)

        sys.addaudithook(audit)
        # Python has no events for these.
        for name in ("stat", "lstat", "access", "readlink"):
            self._wrap(name, functools.partial(self._on_status, name), self._on_found)
        # Its event lacks `dir_fd`.
        self._wrap("open", self._on_descriptor)
        # Only an import that the other finders have failed comes here.
        find_spec = staticmethod(self._wrapped(lambda *_, **__: None, self._on_missing))
        sys.meta_path.append(type("MissingModules", (), {"find_spec": find_spec})())
        variables: Any = type(os.environ)
        variables.__getitem__ = self._wrapped(variables.__getitem__, self._on_variable)
        variables.__iter__ = self._wrapped(variables.__iter__, self._on_all_variables)

    def _report(self, handler: Handler, arguments: tuple[Any, ...], event: str = "") -> None:
        if event in _USES and arguments and isinstance(arguments[0], _PLAIN_PATHS):
            # The working folder may be gone.
            with contextlib.suppress(OSError):
                path = os.path.abspath(os.fsdecode(arguments[0] or os.curdir))
                self.shown.update((use, path) for use in _USES[event])
        thread = threading.get_ident()
        if thread in self.busy:
            return
        self.busy.add(thread)
        try:
            hook = sys._getframe(1)
            caller = hook.f_back or hook
            # The runner calls a function such as `os.listdir` itself.
            if not is_ours(caller) or caller.f_globals["__name__"] == "remuda._runner":
                handler(caller, *arguments)
        except Exception as error:
            # The call must not fail for it. A read of an unknown kind counts as changed.
            self._listener.share(Read("error", f"a read that was not understood ({error!r})"))
        finally:
            self.busy.discard(thread)

    def _wrapped(
        self, original: Callable[..., Any], handler: Handler, on_success: Handler | None = None
    ) -> Any:
        @functools.wraps(original)
        def wrapper(*arguments: Any, **keywords: Any) -> Any:
            reported = _positional(arguments, keywords) if keywords else arguments
            self._report(handler, reported, original.__name__)
            result = original(*arguments, **keywords)
            if on_success and result:
                self._report(on_success, (handler, *reported))
            return result

        return wrapper

    def _wrap(self, name: str, handler: Handler, on_success: Handler | None = None) -> None:
        import glob

        original = getattr(os, name)
        wrapper = self._wrapped(original, handler, on_success)
        wrapper.__module__ = "os"
        setattr(os, name, wrapper)
        for able in (
            os.supports_dir_fd,
            os.supports_fd,
            os.supports_follow_symlinks,
            os.supports_effective_ids,
        ):
            if original in able:
                able.add(wrapper)
        # Before Python 3.11, pathlib keeps the functions that it has found at its import.
        accessor = getattr(pathlib, "_normal_accessor", None)
        if getattr(accessor, name, None) is original:
            setattr(accessor, name, wrapper)
        # From Python 3.13, so does the search of `Path.glob`.
        for globber in (getattr(glob, it, None) for it in ("_Globber", "_StringGlobber")):
            if getattr(globber, name, None) is original:
                setattr(globber, name, staticmethod(wrapper))

    def _on_path(self, kind: str, caller: types.FrameType, path: Any = None, *_: object) -> None:
        if isinstance(path, (str, bytes, os.PathLike)) and not _looks_for_source(kind, caller):
            path = os.fsdecode(path)
            # After a link, `..` leads elsewhere than the text says.
            absolute = os.path.realpath(path) if ".." in path else os.path.abspath(path)
            self._listener.on_path(kind, absolute, caller)

    def _on_status(self, function: str, caller: types.FrameType, *arguments: object) -> None:
        asker = caller
        while asker.f_back and is_standard(asker):
            function = asker.f_code.co_name
            asker = asker.f_back
        has_times = function in _GIVE_TIMES and is_users(asker)
        self._on_path(_reads.TIMES if has_times else _reads.STATUS, caller, *arguments)

    def _on_found(self, caller: types.FrameType, handler: Handler, *arguments: object) -> None:
        # The file has come after the listener's look, and the call has seen it.
        if self._listener.was_absent:
            handler(caller, *arguments)

    def _on_scan(self, caller: types.FrameType, path: Any) -> None:
        # An entry gives its file's status without an event. `glob` and `os.walk` take only the names.
        self._on_listing(caller, path, _reads.LISTING if is_standard(caller) else _reads.ENTRIES)

    def _on_open(self, caller: types.FrameType, path: Any, mode: object, flags: int) -> None:
        if isinstance(path, str) and "/__pycache__/" in path:
            # Bytecode stands for its source.
            folder, _, name = path.rpartition("/__pycache__/")
            path = f"{folder}/{name.partition('.')[0]}.py"
            flags = os.O_RDONLY
        if flags & os.O_ACCMODE != os.O_WRONLY and not flags & (os.O_TRUNC | os.O_EXCL):
            self._on_path(_reads.CONTENT, caller, path)
        if flags & os.O_ACCMODE != os.O_RDONLY:
            self._on_path(_reads.APPEND if flags & os.O_APPEND else _reads.WRITE, caller, path)

    def _on_descriptor(
        self, caller: types.FrameType, path: Any = None, flags: int = 0, *_: object
    ) -> None:
        self._on_open(caller, path, None, flags)

    def _on_listing(self, caller: types.FrameType, path: Any, kind: str = _reads.LISTING) -> None:
        if "importlib._bootstrap" not in caller.f_code.co_filename:
            self._on_path(kind, caller, "." if path is None else path)

    def _on_import(self, caller: types.FrameType, name: str, file: str | None, *_: object) -> None:
        if name.startswith("multiprocessing.popen"):
            self._listener.share(Read(_reads.VARIABLE, _reads.ALL_VARIABLES))
        # Only a compiled module comes with its file.
        if file:
            self._on_path(_reads.CONTENT, caller, file)

    def _on_missing(
        self, caller: types.FrameType, name: str, folders: Any = None, *_: object
    ) -> None:
        if not _imports_library(caller):
            last = name.rpartition(".")[2]
            for folder in sys.path if folders is None else folders:
                for entry in (last, f"{last}.py"):
                    self._on_path(_reads.STATUS, caller, os.path.join(folder, entry))

    def _on_connection(self, caller: types.FrameType, *_: object) -> None:
        # Libraries look at the machine when they are imported.
        if not _imports_library(caller):
            self._listener.share(_NETWORK)

    def _on_variable(self, caller: types.FrameType, _: object, name: str | bytes) -> None:
        reader = caller
        while reader.f_back and reader.f_globals.get("__name__") in ("os", "collections.abc"):
            # `_on_all_variables` has seen these.
            if reader.f_code.co_name in ("copy", "__iter__"):
                return
            reader = reader.f_back
        if not is_ours(reader) and isinstance(name, (str, bytes)):
            self._listener.share(Read(_reads.VARIABLE, os.fsdecode(name), "own" * is_users(reader)))

    def _on_all_variables(self, caller: types.FrameType, *_: object) -> None:
        if not _imports_library(caller):
            self._listener.share(Read(_reads.VARIABLE, _reads.ALL_VARIABLES))
