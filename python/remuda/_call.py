"""One call of `submit`, from its pickling to its future. See `_dispatcher.py` for how it is sent."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import pickle
import threading
import weakref
from concurrent.futures import CancelledError, InvalidStateError
from typing import Any, Callable

from . import _lookout, _setup
from ._connection import Connection
from ._future import Future, interrupt
from ._options import Options
from ._output import Failure
from ._parcels import CALL
from ._pickler import Needs, ResultPickler
from ._stored import LARGE_BYTES, KnownArrays, Packer
from ._submission import name_of, nested, pack_function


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
        # One call's failures must not cancel the other calls of its job.
        options = nested(options)
        self.options = (
            dataclasses.replace(options, max_fails=None)
            if options.max_fails is not None
            else options
        )
        self.setup, self.code = _setup.pack(packer, options, role, rescan=False)
        packer.needs = Needs()
        # Its job once it is sent, and its position among the items of its first job.
        self.job, self.index = "", 0
        self.future: Future[Any] = Future()
        self.future._call = weakref.ref(self)
        # True if the future counts as running, and cannot be cancelled, once the call is sent.
        self.runs_when_sent = False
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

    def interrupt(self) -> None:
        """Cancels the call although it runs, and the calls that it waits for."""
        if not self.future.done():
            if not self.future.cancel():
                self.complete(Failure(CancelledError("Ctrl-C has cancelled the call")))
            if dispatcher := self.packer.connection.dispatcher:
                dispatcher.drop_unwanted()
            interrupt(self.waits_for)

    def obstacles(self) -> str:
        if self.job:
            return _lookout.obstacles(self.packer.connection, self.job)
        earlier = next((it._call() for it in self.waits_for if not it.done()), None)
        return earlier.obstacles() if earlier else ""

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
