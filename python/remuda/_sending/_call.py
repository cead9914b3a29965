"""One call of `submit`, from its pickling to its future. See `_dispatcher.py` for how it is sent."""

from __future__ import annotations

import collections
import contextlib
import functools
import pickle
import threading
import weakref
from concurrent import futures
from concurrent.futures import CancelledError, InvalidStateError
from typing import Any, Callable

from .._connection import Connection
from .._display import _lookout
from .._future import Future
from .._on_worker._parcels import CALL
from .._options import Options
from .._output import Failure
from .._packing import _setup
from .._packing._pickler import Needs, ResultPickler
from .._stored import LARGE_BYTES, KnownArrays, Packer
from ._submission import name_of, nested, pack_function

# Each thread's calls that are about to fail because of their arguments.
_doomed = threading.local()


class Call:
    """A pickled call. It leaves exactly once: by `begin`, or by being cancelled."""

    def __init__(
        self,
        connection: Connection,
        options: Options,
        call: tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]],
        known: KnownArrays | None = None,
        name: str = "",
    ) -> None:
        self.packer = packer = Packer(connection, known)
        self.function, role = pack_function(packer, call[0])
        self.name = name or name_of(call[0])
        packer.futures = {}
        self.arguments = packer.pack_arguments(call[1:])
        self.waits_for: list[Future[Any]] = list(packer.futures)
        packer.futures = None
        self.options = options = nested(options.for_futures)
        self.setup, self.code = _setup.pack(packer, options, role, rescan=False)
        packer.needs = Needs()
        # Its job once it is sent.
        self.job = ""
        self.future: Future[Any] = Future()
        self.future._call = weakref.ref(self)
        # True if `cancel` spares it once it runs, as in a pool.
        self.runs_to_its_end = False
        self.has_started = False
        # True if it may start, or have run, before a cancellation reaches its worker.
        self.is_near_start = False
        self._once = threading.Lock()
        self._is_running = False
        self.future.add_done_callback(functools.partial(_notify_waiters, self._once))

    def begin(self) -> bool:
        """Marks the future as running. Returns false if it was cancelled."""
        if self._once.acquire(blocking=False):
            self._is_running = self.future.set_running_or_notify_cancel()
        return self._is_running

    def complete(self, value: Any) -> None:
        # Ctrl-C may complete it from another thread.
        with contextlib.suppress(InvalidStateError):
            if self.begin() and not self.future.done():
                if isinstance(value, Failure):
                    self.future.set_exception(value.error)
                else:
                    self.future.set_result(value)

    def fail_with_argument(self, error: BaseException) -> None:
        """Fails the call. A chain of them fails in a loop, because it may be deeper than the stack."""
        queue = vars(_doomed).setdefault("queue", collections.deque())
        queue.append((self, error))
        if len(queue) > 1:
            return
        try:
            while queue:
                call, error = queue[0]
                call.complete(Failure(error))
                queue.popleft()
        finally:
            queue.clear()

    def runs(self) -> bool:
        """True once a worker has been seen to run it."""
        dispatcher = self.packer.connection.dispatcher
        if self.job and dispatcher and not self.has_started:
            dispatcher.find_started()
        return self.has_started

    def cancel(self) -> bool:
        if self.runs_to_its_end and not self._is_running and (self.runs() or self.is_near_start):
            self.begin()
        if is_cancelled := futures.Future.cancel(self.future):
            self._drop()
        return is_cancelled

    def interrupt(self) -> None:
        """Cancels the call although it runs."""
        if not futures.Future.cancel(self.future):
            self.complete(Failure(CancelledError("Ctrl-C has cancelled the call")))
        self._drop()

    def _drop(self) -> None:
        if dispatcher := self.packer.connection.dispatcher:
            dispatcher.drop_unwanted()

    def obstacles(self) -> str:
        call: Any = self
        while call and not call.job:
            call = next((it._call() for it in call.waits_for if not it.done()), None)
        return _lookout.obstacles(call.packer.connection, call.job) if call else ""

    def parcel(self, first: Call) -> bytes:
        """Returns the item for a job that has the function and the setup of `first`."""
        values = [future.result() for future in self.waits_for]
        role = "the result of a future"
        results = self.packer.pack(values, role, ResultPickler(LARGE_BYTES)) if values else None
        setup = None if self.setup == first.setup else self.setup
        function = None if self.function == first.function else self.function
        return bytes([CALL]) + pickle.dumps((setup, function, self.arguments, results), 5)


def _notify_waiters(once: threading.Lock, future: Future[Any]) -> None:
    # `wait` and `as_completed` see a cancelled future only after this.
    if future.cancelled() and once.acquire(blocking=False):
        future.set_running_or_notify_cancel()
