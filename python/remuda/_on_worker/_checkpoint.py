"""Asks the worker for a checkpoint of the current call. See `worker/src/checkpoint.rs` for the request."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
from typing import Callable

from .._errors import ClusterError

# The path of the worker's socket. It is empty under `Job.debug`, which saves nothing.
VARIABLE = "REMUDA_CHECKPOINT"

_is_ending = False
# The pipe into which Python writes the number of each signal, whatever its handler.
_signals: int | None = None
_was_signalled = False
# The page faults of the children that had ended at the last request.
_child_faults = 0


def defer_sigterm() -> None:
    """Lets the call go on to its next checkpoint after SIGTERM, unless it has a handler of its own."""
    global _signals
    signal.signal(signal.SIGTERM, _note_end)
    _signals, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    # A pool ends its children with SIGTERM.
    os.register_at_fork(after_in_child=_stop_deferring)


def _note_end(*_: object) -> None:
    global _is_ending
    _is_ending = True
    # A batch system signals all processes, so a child may have left its step half done.
    if _has_had_children():
        os._exit(128 + signal.SIGTERM)


def _has_got_sigterm() -> bool:
    """The worker may not know it: a batch system signals the processes one after the other."""
    global _was_signalled
    with contextlib.suppress(OSError):
        while _signals is not None and (numbers := os.read(_signals, 4096)):
            _was_signalled |= signal.SIGTERM in numbers
    return _is_ending or _was_signalled


def _has_had_children() -> bool:
    """True if there has been a child process since the last request."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return _child_faults != _count_child_faults()
    return True


def _count_child_faults() -> int:
    return resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt


def _stop_deferring() -> None:
    signal.set_wakeup_fd(-1)
    if signal.getsignal(signal.SIGTERM) is _note_end:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def steady_path(path: str, file: str) -> str:
    """Returns a path of a stored file to which a link of a checkpoint can lead.

    The worker corrects links into the call's own folders, and each attempt makes this one there.
    """
    if not os.environ.get(VARIABLE):
        return path
    link = os.path.join(os.path.dirname(os.environ["REMUDA_PROGRESS"]), file)
    with contextlib.suppress(FileExistsError):
        os.symlink(os.path.dirname(path), link)
    return os.path.join(link, os.path.basename(path))


def request(now: bool, flush: Callable[[], None]) -> bool:
    global _child_faults
    path = os.environ.get(VARIABLE)
    if path is None:
        raise RuntimeError('checkpoint() needs an interval, such as options(checkpoint="10m")')
    if not path:
        return False
    flush()
    reply = _ask(path, b"n" if now or _has_got_sigterm() else b"d")
    if reply not in ("saved", "not due"):
        raise ClusterError(f"cannot save a checkpoint: {reply or 'the worker has stopped'}")
    if reply == "saved" and _is_ending:
        os._exit(128 + signal.SIGTERM)
    _child_faults = _count_child_faults()
    return reply == "saved"


def _ask(path: str, when: bytes) -> str:
    import socket

    # The address of a socket must be short.
    folder = os.open(os.path.dirname(path), os.O_PATH)
    try:
        with socket.socket(socket.AF_UNIX) as worker, worker.makefile("rb") as reply:
            worker.settimeout(None)
            worker.connect(f"/proc/self/fd/{folder}/{os.path.basename(path)}")
            worker.sendall(when)
            return reply.read().decode()
    finally:
        os.close(folder)
