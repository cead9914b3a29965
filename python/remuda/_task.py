"""The current call, as seen from inside it."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Callable, Protocol

from ._on_worker import _checkpoint
from ._packing._modules import attributes

if TYPE_CHECKING:
    import pathlib
    import uuid


class Agent(Protocol):
    """The worker's side of an interpreter: worker/src/runtime/calls/agent.py."""

    job: str
    index: int
    attempt: int
    outputs: str
    progress: str
    has_outputs: bool
    is_spent: bool
    hidden: list[bytes]

    def path(self, file: str, length: int, is_tree: bool) -> str: ...
    def results(self, job: str, start: int, end: int) -> list[dict[str, Any]]: ...
    def flush(self) -> None: ...
    def keep_children(self) -> None: ...
    def lend(self) -> int: ...
    def reclaim(self, token: int) -> None: ...


# The runner sets these in an interpreter of a worker. `header` is that of the current job.
agent: Agent | None = None
header: dict[str, Any] = {}
# The `Observer` in the interpreters of a map with reuse or resume.
observer: Any = None

# The folders with the code of the interpreter's jobs.
code_folders: list[str] = []

# The runner calls these before the current call ends.
before_end: set[Callable[[], None]] = set()


def keep_children() -> None:
    """Lets the present child processes outlive the current call, if there is one."""
    if agent:
        agent.keep_children()


def note_unseen(what: str, reach: str) -> None:
    """Records something that reads past the observer. See `_reads.py` for `reach`."""
    if observer:
        from ._reads import UNSEEN, Read

        observer.share(Read(UNSEEN, what, reach))


def _leave_call() -> None:
    # A forked child is an ordinary process without a slot.
    global agent
    agent = None


os.register_at_fork(after_in_child=_leave_call)


class Task:
    """A running call. `index` is the position of its item; a later `attempt` has a higher number."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self.index = agent.index
        self.attempt = agent.attempt

    @property
    def job(self) -> uuid.UUID:
        """The job's UUID."""
        import uuid

        return uuid.UUID(self._agent.job)

    @property
    def outputs(self) -> pathlib.Path:
        """A folder. Its files are stored with the result; see `TaskOutput.files`."""
        import pathlib

        self._agent.has_outputs = True
        return pathlib.Path(self._agent.outputs)

    def progress(self, done: float, text: str = "") -> None:
        """Reports the finished fraction of this call, from 0 to 1, to `remuda tasks --running`."""
        if not 0 <= done <= 1:
            raise ValueError(f"progress is a fraction from 0 to 1, not {done!r}")
        self._agent.has_outputs = True
        new = self._agent.progress + ".new"
        with open(new, "w", encoding="utf-8", errors="replace") as file:
            file.write(f"{done:f} {text}\n")
        os.replace(new, self._agent.progress)

    def checkpoint(self, now: bool = False) -> bool:
        """Saves the working folder, the outputs and both streams. The next attempt starts with them.

        Call it whenever your files are consistent. Within the interval of `options(checkpoint=...)` it
        returns False at once, unless `now` is set or the call is about to be stopped. If the save fails,
        it raises `ClusterError`, and the last checkpoint stays.
        """
        return _checkpoint.request(now, self._agent.flush)


def current_task() -> Task:
    """Returns the call that is running. Raises RuntimeError outside of a call."""
    if agent is None:
        raise RuntimeError("current_task() works only inside a call that runs on a worker")
    return Task(agent)


@functools.cache
def platform() -> str:
    """The processor and the C library, which compiled modules depend on."""
    try:
        library = os.confstr("CS_GNU_LIBC_VERSION")
    except (OSError, ValueError):
        library = None
    return f"{os.uname().machine} with {library or 'another C library'}"


def versions() -> dict[str, str]:
    """The versions of the imported libraries whose pickles other versions often cannot read."""
    names = filter(sys.modules.__contains__, ("numpy", "pandas", "scipy", "sklearn", "torch"))
    return {it: str(attributes(sys.modules[it]).get("__version__")) for it in names}


@contextlib.contextmanager
def waiting() -> Iterator[None]:
    """Lends the slot of the current call, if there is one, while it waits for other calls."""
    lender = agent
    token = lender.lend() if lender else 0
    try:
        yield
    finally:
        if lender:
            lender.reclaim(token)
