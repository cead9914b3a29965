"""Sends the calls of `submit` in jobs, and completes their futures.

One thread sends: all calls that came during a submission form the next job, so a single call waits
for no timer. Another thread reads results. Both start and end together, because Python 3.12
starts no thread while it exits.
"""

from __future__ import annotations

import atexit
import collections
import contextlib
import dataclasses
import functools
import math
import os
import threading
import time
import uuid
import weakref
from collections.abc import Iterable, Iterator
from concurrent.futures import CancelledError
from typing import Any

from .. import _native, _task
from .._connection import Connection
from .._display import _lookout
from .._display._echo import Echo
from .._display._notebook import Daemon
from .._errors import ClusterError, ClusterNotFound
from .._future import interrupt
from .._job import interrupt_jobs, was_interrupted
from .._options import Options
from .._output import Decoder, Entry, Failure
from .._parts import joined
from .._stored import Stored
from ._call import Call
from ._submission import Calls, Items

_JOB_CALLS = 10_000

# The threads end after this many ticks without a call. A tick is in seconds.
_TICK = 0.5
_IDLE_TICKS = 10

# The least seconds between two questions for running calls.
_LOOK_PAUSE = 0.05

# Jobs have consecutive UUIDs in blocks. The masters forget a block once it is read and two newer ones
# exist, so a loop of `submit` does not push other jobs out, and `remuda logs` shows the latest calls.
BLOCK_JOBS = 250

_dispatchers: weakref.WeakSet[Dispatcher] = weakref.WeakSet()


@contextlib.contextmanager
def _failing(calls: Iterable[Call]) -> Iterator[None]:
    """Passes an exception on to the futures of the calls."""
    try:
        yield
    except Exception as error:
        for call in calls:
            call.complete(Failure(error))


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
    since: float = dataclasses.field(default_factory=time.monotonic)
    # True if it has cancelled calls that only the cancellation of the whole job stops.
    has_leftovers: bool = False


class Dispatcher:
    """The calls of one connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._process = os.getpid()
        self._changed = threading.Condition()
        self._queues: dict[tuple[Options, tuple[Stored, ...], object], collections.deque[Call]] = {}
        self._sent: dict[str, _Sent] = {}
        # True if futures were cancelled whose calls the cluster has.
        self._has_unwanted = False
        self._blocks: list[_Block] = []
        self._results = _native.Results(connection.native)
        self._echoes: dict[str, Echo] = {}
        # Identifies the two threads while they run.
        self._threads: object = None
        self._is_sending = False
        self._look_due = 0.0
        # The times and sizes of the latest batches of results.
        self._arrivals: collections.deque[tuple[float, int]] = collections.deque(maxlen=1000)
        _dispatchers.add(self)

    @classmethod
    def of(cls, connection: Connection) -> Dispatcher:
        with connection.lock:
            if not isinstance(connection.dispatcher, cls):
                connection.dispatcher = cls(connection)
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
                call.fail_with_argument(error)
            elif is_last and not call.future.done():
                self._enqueue(call)

        if not left:
            self._enqueue(call)
        for future in list(left):
            future.add_done_callback(on_done)

    def _enqueue(self, call: Call) -> None:
        workdir = call.code.workdir and call.code.workdir.pointer
        with self._changed:
            key = (call.options, call.code.trees, workdir)
            self._queues.setdefault(key, collections.deque()).append(call)
            if self._threads is None:
                threads = object()
                for work in (self._send_all, self._receive_all):
                    Daemon(f"remuda{work.__name__}", work, threads).start()
                self._threads = threads
            self._changed.notify_all()

    def _send_all(self, threads: object) -> None:
        while True:
            with self._changed:
                self._is_sending = False
                self._changed.notify_all()
                self._changed.wait_for(
                    lambda: self._queues or self._has_unwanted or self._threads is not threads
                )
                if self._threads is not threads:
                    return
                self._is_sending = True
                has_unwanted, self._has_unwanted = self._has_unwanted, False
                calls = self._take_calls()
            self._send(calls)
            del calls
            # The jobs then run to their end, or stay until the masters' retention ends.
            with contextlib.suppress(ClusterError, ClusterNotFound):
                if has_unwanted:
                    self._cancel_unwanted()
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
        calls = [call for call in calls if not call.future.done()]
        parcels: list[bytes] = []
        packed: list[Call] = []
        for call in calls:
            try:
                parcels.append(call.parcel(calls[0]))
                packed.append(call)
            except Exception as error:
                call.complete(Failure(error))
        if packed:
            with _failing(packed):
                self._submit(self._stored(calls[0], packed, parcels), packed)

    def _stored(self, first: Call, calls: list[Call], parcels: list[bytes]) -> Calls:
        self._check_open()
        items = Items(self._connection)
        for start in range(0, len(parcels), 100):
            items.extend(parcels[start : start + 100])
        items.finish()
        files = {key: it for call in (first, *calls) for key, it in call.packer.stored.items()}
        for call in calls:
            call.arguments, call.waits_for = b"", []
        return Calls(
            self._connection,
            first.options,
            first.code,
            first.setup,
            first.function,
            items,
            list(files.values()),
        )

    def _submit(self, submission: Calls, calls: list[Call]) -> None:
        connection = self._connection
        block = self._block(submission.options.owner)
        job = str(uuid.UUID(int=block.first + block.used))
        block.used += 1
        submission.submit(job)
        loan = contextlib.ExitStack()
        try:
            # The caller may wait in any way, so its slot is lent as long as these calls are open.
            loan.enter_context(_task.waiting())
        except RuntimeError:
            connection.jobs.cancel(job)
            raise
        with self._changed:
            self._check_open()
            block.unread += 1
            decoder = Decoder(connection, job, f"job {job}", has_calls=True)
            tasks = dict(enumerate(calls))
            self._sent[job] = _Sent(tasks, block, decoder, loan)
            self._results.add(job, [(0, len(calls))], False)
            for call in calls:
                call.job = job
                self._has_unwanted |= call.future.done()

    def _check_open(self) -> None:
        if self._connection.abandoned:
            raise ClusterNotFound(self._connection.abandoned)

    def drop_unwanted(self) -> None:
        """Has the cluster stop the calls whose futures were cancelled."""
        with self._changed:
            self._has_unwanted = bool(self._sent)
            self._changed.notify_all()

    def _cancel_unwanted(self) -> None:
        with self._changed:
            unwanted = {
                job: [task for task, call in sent.calls.items() if call.future.done()]
                for job, sent in self._sent.items()
            }
        for job, tasks in unwanted.items():
            if tasks and (sent := self._sent.get(job)):
                runs = joined([(task, task + 1) for task in tasks])
                is_all = set(tasks).issuperset(sent.calls)
                if is_all:
                    sent.has_leftovers = True
                else:
                    self._connection.jobs.cancel_tasks(job, runs)
                with self._taking(job, sent, tasks):
                    pass

    @contextlib.contextmanager
    def _taking(self, job: str, sent: _Sent, tasks: Iterable[int]) -> Iterator[list[Call | None]]:
        """Takes calls out of their job. After the block of the last ones, it may be forgotten."""
        with self._changed:
            calls = [sent.calls.pop(task, None) for task in tasks]
            is_last = not sent.calls and self._sent.pop(job, None) is not None
        if is_last:
            sent.loan.close()
        if is_last and sent.has_leftovers:
            with contextlib.suppress(ClusterError, ClusterNotFound):
                self._connection.jobs.cancel(job)
        yield calls
        with self._changed:
            sent.block.unread -= is_last

    def find_started(self) -> None:
        """Marks the calls that run now. A loop over many futures asks the workers only now and then."""
        if (began := time.monotonic()) < self._look_due:
            return
        with contextlib.suppress(ClusterError, ClusterNotFound):
            running, is_complete = self._connection.jobs.running()
            for job, unseen in () if is_complete else list(self._sent.items()):
                # The masters know only how many run. Most likely they are the oldest.
                count = self._connection.jobs.status(job).running
                running += [(job, task) for task in list(unseen.calls)[:count]]
            for job, task in running:
                if (sent := self._sent.get(job)) and (call := sent.calls.get(task)):
                    call.has_started = True
        self._mark_near_start()
        self._look_due = time.monotonic() + max(_LOOK_PAUSE, time.monotonic() - began)

    def _mark_near_start(self) -> None:
        """Marks the calls around the running ones: one for each of those, and a second's worth."""
        with self._changed:
            calls = [call for sent in self._sent.values() for call in sent.calls.values()]
        started, since = [at for at, it in enumerate(calls) if it.has_started], time.monotonic() - 1
        reach = len(started) + 1 + sum(count for at, count in list(self._arrivals) if at > since)
        end = 0
        for at in (0, *started):
            for call in calls[max(end, at - reach) : (end := at + reach + 1)]:
                call.is_near_start = True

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

    def _receive_all(self, threads: object) -> None:
        lookout, idle_ticks = _lookout.Lookout(self._connection), 0
        while True:
            arrival = self._results.next(_TICK)
            if arrival is not None:
                (self._fail if len(arrival) == 2 else self._receive)(*arrival)
            with self._changed:
                is_busy = bool(arrival or self._sent or self._queues or self._is_sending)
                idle_ticks = 0 if is_busy else idle_ticks + 1
                if idle_ticks == _IDLE_TICKS or (idle_ticks and self._connection.abandoned):
                    self._threads, self._has_unwanted = None, False
                    self._changed.notify_all()
                    break
                oldest = next((it.since for it in self._sent.values()), math.inf)
                if oldest + _lookout.FIRST_LOOK <= time.monotonic() and lookout.is_due():
                    calls = {job: next(iter(it.calls.values())) for job, it in self._sent.items()}
                    lookout.look({job: self._echo(call) for job, call in calls.items()})
                    del calls
            del arrival
            if idle_ticks == 1:
                self.sum_up()
        self.sum_up()

    def _echo(self, call: Call) -> Echo:
        key = f"{call.name} {call.options.echo}"
        return self._echoes.get(key) or self._echoes.setdefault(
            key, Echo(call.name, call.options.echo)
        )

    def sum_up(self) -> None:
        """Ends a series of calls. The next one shows its lines and warnings again."""
        echoes, self._echoes = self._echoes, {}
        for echo in echoes.values():
            echo.sum_up()

    def _receive(self, job: str, first: int, entries: list[Entry]) -> None:
        with self._changed:
            sent = self._sent.get(job)
        if sent is None:
            return
        self._arrivals.append((time.monotonic(), len(entries)))
        with self._taking(job, sent, range(first, first + len(entries))) as calls:
            for task, (call, entry) in enumerate(zip(calls, entries), first):
                if call is None:
                    continue
                try:
                    if type(entry) is list:
                        self._echo(call).ended(self._connection, job, task, entry, is_new=True)
                    value = sent.decoder.value(task, entry)
                    call.future._get_output = functools.partial(
                        sent.decoder.output, task, entry if isinstance(entry, list) else b""
                    )
                except BaseException as error:
                    value = Failure(error)
                call.complete(value)

    def _fail(self, jobs: list[str], error: BaseException) -> None:
        with self._changed:
            failed = [self._sent.pop(job) for job in jobs if job in self._sent]
        for sent in failed:
            sent.loan.close()
            for call in list(sent.calls.values()):
                call.complete(Failure(error))

    def abandon(self, reason: str) -> None:
        """Fails all open calls, and all later ones of the connection."""
        with self._changed:
            self._connection.abandoned = reason
            jobs = list(self._sent)
        self._fail(jobs, ClusterNotFound(reason))
        # A circle of references would keep the sockets until the garbage collector runs.
        with self._connection.lock:
            self._connection.dispatcher = None

    def interrupt(self) -> None:
        """Cancels all calls."""
        # A call that is on its way to the masters is found only in the second round.
        for _ in range(2 if self._process == os.getpid() else 0):
            with self._changed:
                groups = [
                    *(it.calls.values() for it in self._sent.values()),
                    *self._queues.values(),
                ]
                calls = [call for group in groups for call in group]
            interrupt(call.future for call in calls)
            self.flush()

    def flush(self) -> None:
        """Waits until the masters have every call that waits for no other."""
        if self._process == os.getpid():
            with self._changed:
                self._changed.wait_for(
                    lambda: not (self._queues or self._has_unwanted or self._is_sending)
                )


def interrupt_all(address: str | None = None) -> None:
    """Handles a Ctrl-C outside of this package, for one cluster or for all."""
    interrupt_jobs(lambda connector: address in (None, connector.cluster))
    for dispatcher in list(_dispatchers):
        if address in (None, dispatcher._connection.address):
            dispatcher.interrupt()


@atexit.register
def _flush_all() -> None:
    if was_interrupted():
        interrupt_all()
    for dispatcher in list(_dispatchers):
        dispatcher.flush()
        dispatcher.sum_up()
