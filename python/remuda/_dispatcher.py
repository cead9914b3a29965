"""Sends the calls of `submit` in jobs, and completes their futures.

One thread sends: all calls that came during a submission form the next job, so a single call waits
for no timer. Another thread reads results. Both end when they have had nothing to do for a while.
"""

from __future__ import annotations

import atexit
import collections
import contextlib
import dataclasses
import functools
import os
import pickle
import threading
import uuid
import weakref
from concurrent.futures import CancelledError
from typing import Any, Callable

from . import _code, _native, _runner, _task
from ._connection import Connection
from ._errors import ClusterError, ClusterNotFound
from ._future import Future
from ._options import Options
from ._output import Decoder, Entry, Failure
from ._stored import Packer, Stored
from ._submission import Calls, Items, nested, pack_function

_JOB_CALLS = 10_000
_IDLE_SECONDS = 5.0

# Jobs have consecutive UUIDs in blocks. The masters forget a block once it is read and two newer ones
# exist, so a loop of `submit` does not push other jobs out, and `remuda logs` shows the latest calls.
BLOCK_JOBS = 250

_dispatchers: weakref.WeakSet[Dispatcher] = weakref.WeakSet()


class Call:
    """A pickled call. It leaves exactly once: by `begin`, or by being cancelled."""

    def __init__(
        self,
        connection: Connection,
        options: Options,
        call: tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]],
        known: dict[int, Any] | None = None,
    ) -> None:
        self.packer = packer = Packer(connection, known)
        self.function = pack_function(packer, call[0])
        packer.futures = {}
        self.arguments = packer.pack(call[1:], "an argument")
        self.waits_for: list[Future[Any]] = list(packer.futures)
        packer.futures = None
        # One call's failures must not cancel the other calls of its job.
        options = nested(options)
        self.options = (
            dataclasses.replace(options, max_fails=None)
            if options.max_fails is not None
            else options
        )
        self.code = _code.trees(connection, options, rescan=False)
        self.future: Future[Any] = Future()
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
        if self.begin() and not self.future.done():
            if isinstance(value, Failure):
                self.future.set_exception(value.error)
            else:
                self.future.set_result(value)

    def parcel(self, job_function: bytes) -> bytes:
        values = [future.result() for future in self.waits_for]
        results = self.packer.pack(values, "the result of a future") if values else None
        own = None if self.function == job_function else self.function
        return bytes([_runner.CALL]) + pickle.dumps((own, self.arguments, results), 5)


def _notify_waiters(once: threading.Lock, future: Future[Any]) -> None:
    # `wait` and `as_completed` see a cancelled future only after this.
    if future.cancelled() and once.acquire(blocking=False):
        future.set_running_or_notify_cancel()


@dataclasses.dataclass
class _Block:
    first: int
    owner: str
    used: int = 0
    unread: int = 0


@dataclasses.dataclass
class _Sent:
    calls: dict[int, Call]
    block: _Block
    decoder: Decoder
    loan: contextlib.ExitStack


class Dispatcher:
    """The calls of one connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._process = os.getpid()
        self._changed = threading.Condition()
        self._queues: dict[tuple[Options, tuple[Stored, ...]], collections.deque[Call]] = {}
        self._sent: dict[str, _Sent] = {}
        self._to_cancel: list[str] = []
        self._blocks: list[_Block] = []
        self._results = _native.Results(connection.native)
        self._threads: set[str] = set()
        self._is_sending = False
        self._is_abandoned = False
        _dispatchers.add(self)

    @classmethod
    def of(cls, connection: Connection) -> Dispatcher:
        with connection.lock:
            connection.dispatcher = connection.dispatcher or cls(connection)
            return connection.dispatcher

    def add(self, call: Call) -> None:
        """Sends a call once the futures among its arguments have their results."""
        left = set(call.waits_for)
        if _task.agent:
            # The interpreter may end with the current call.
            _task.before_end.add(self.flush)

        def on_done(future: Any) -> None:
            error = (
                CancelledError("an argument was cancelled")
                if future.cancelled()
                else future.exception()
            )
            with self._changed:
                left.discard(future)
                is_last = not left
            if error is not None:
                call.complete(Failure(error))
            elif is_last and not call.future.done():
                self._enqueue(call)

        if not left:
            self._enqueue(call)
        for future in list(left):
            future.add_done_callback(on_done)

    def _enqueue(self, call: Call) -> None:
        with self._changed:
            self._queues.setdefault((call.options, call.code), collections.deque()).append(call)
            self._start(self._send_all)
            self._changed.notify_all()

    def _start(self, work: Callable[[], None]) -> None:
        if work.__name__ not in self._threads:
            threading.Thread(target=work, name=f"remuda{work.__name__}", daemon=True).start()
            self._threads.add(work.__name__)

    def _send_all(self) -> None:
        while True:
            with self._changed:
                self._is_sending = False
                self._changed.notify_all()
                if not self._changed.wait_for(
                    lambda: self._queues or self._to_cancel, _IDLE_SECONDS
                ):
                    self._threads.remove("_send_all")
                    return
                self._is_sending = True
                to_cancel, self._to_cancel = self._to_cancel, []
                calls = self._take_calls()
            self._send(calls)
            del calls
            # The jobs then run to their end, or stay until the masters' retention ends.
            with contextlib.suppress(ClusterError, ClusterNotFound):
                for job in to_cancel:
                    self._connection.jobs.cancel(job)
                self._forget_read()

    def _take_calls(self) -> list[Call]:
        if not self._queues:
            return []
        key = next(iter(self._queues))
        queue = self._queues.pop(key)
        calls = [queue.popleft() for _ in range(min(len(queue), _JOB_CALLS))]
        if queue:
            self._queues[key] = queue
        return calls

    def _send(self, calls: list[Call]) -> None:
        is_alone = len(calls) == 1 and not calls[0].runs_when_sent
        calls = [call for call in calls if (not call.future.done() if is_alone else call.begin())]
        parcels, packed = [], []
        for call in calls:
            try:
                parcels.append(call.parcel(calls[0].function))
                packed.append(call)
            except Exception as error:
                call.complete(Failure(error))
        if not packed:
            return
        try:
            self._submit(calls[0], packed, parcels)
        except Exception as error:
            for call in packed:
                call.complete(Failure(error))

    def _submit(self, first: Call, calls: list[Call], parcels: list[bytes]) -> None:
        connection, items = self._connection, Items(self._connection)
        self._check_open()
        for start in range(0, len(parcels), 100):
            items.extend(parcels[start : start + 100])
        items.finish()
        files = {pointer: it for call in calls for pointer, it in call.packer.stored.items()}
        block = self._block(first.options.owner)
        job = str(uuid.UUID(int=block.first + block.used))
        block.used += 1
        Calls(
            connection, first.options, first.code, first.function, items, list(files.values())
        ).submit(job)
        loan = contextlib.ExitStack()
        try:
            # The caller may wait in any way, so its slot is lent as long as these calls are open.
            loan.enter_context(_task.waiting())
        except RuntimeError:
            connection.jobs.cancel(job)
            raise
        for call in calls:
            call.arguments, call.waits_for = b"", []
        with self._changed:
            self._check_open()
            block.unread += 1
            decoder = Decoder(connection, job, f"job {job}", has_calls=True)
            self._sent[job] = _Sent(dict(enumerate(calls)), block, decoder, loan)
            self._results.add(job, [(0, len(calls))], False)
            self._start(self._receive_all)
        if len(calls) == 1:
            calls[0].future.add_done_callback(functools.partial(self._cancel, job))

    def _check_open(self) -> None:
        if self._is_abandoned:
            raise ClusterNotFound("the LocalCluster was closed before the call ended")

    def _cancel(self, job: str, future: Any) -> None:
        if future.cancelled():
            with self._changed:
                self._to_cancel.append(job)
                self._start(self._send_all)
                self._changed.notify_all()

    def _block(self, owner: str) -> _Block:
        last = self._blocks[-1] if self._blocks else None
        if last is None or last.used == BLOCK_JOBS or last.owner != owner:
            self._blocks.append(_Block(uuid.uuid4().int & ~0xFFFF, owner))
        return self._blocks[-1]

    def _forget_read(self) -> None:
        for block in [block for block in self._blocks[:-2] if not block.unread]:
            self._blocks.remove(block)
            ends = (str(uuid.UUID(int=it)) for it in (block.first, block.first + block.used - 1))
            self._connection.jobs.forget_read(block.owner, *ends)

    def _receive_all(self) -> None:
        while True:
            arrival = self._results.next(_IDLE_SECONDS)
            if arrival is None:
                with self._changed:
                    if not self._sent:
                        self._threads.remove("_receive_all")
                        return
            elif len(arrival) == 2:
                self._fail(*arrival)
            else:
                self._receive(*arrival)
            del arrival

    def _receive(self, job: str, first: int, entries: list[Entry]) -> None:
        with self._changed:
            sent = self._sent.get(job)
            if sent is None:
                return
            calls = [sent.calls.pop(task) for task in range(first, first + len(entries))]
            is_last = not sent.calls
            if is_last:
                del self._sent[job]
        if is_last:
            sent.loan.close()
        for task, (call, entry) in enumerate(zip(calls, entries), first):
            try:
                value = sent.decoder.value(task, entry)
                call.future._get_output = functools.partial(
                    sent.decoder.output, task, entry if isinstance(entry, list) else b""
                )
            except BaseException as error:
                value = Failure(error)
            call.complete(value)
        with self._changed:
            sent.block.unread -= is_last

    def _fail(self, jobs: list[str], error: BaseException) -> None:
        with self._changed:
            failed = [self._sent.pop(job) for job in jobs if job in self._sent]
        for sent in failed:
            sent.loan.close()
            for call in sent.calls.values():
                call.complete(Failure(error))

    def abandon(self) -> None:
        """Fails all open calls."""
        with self._changed:
            self._is_abandoned = True
            jobs = list(self._sent)
        self._fail(jobs, ClusterNotFound("the LocalCluster was closed before the call ended"))

    def flush(self) -> None:
        """Waits until the masters have every call that waits for no other."""
        if self._process == os.getpid():
            with self._changed:
                self._changed.wait_for(
                    lambda: not (self._queues or self._to_cancel or self._is_sending)
                )


@atexit.register
def _flush_all() -> None:
    for dispatcher in list(_dispatchers):
        dispatcher.flush()
