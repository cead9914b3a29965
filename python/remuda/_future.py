"""`Future`: the result of one call from `submit`. Also the functions that wait for several."""

from __future__ import annotations

import contextlib
from collections.abc import Generator, Iterable, Iterator
from concurrent import futures
from typing import Any, Callable, Literal, Protocol, TypeVar

from ._job import Deadline, Job, returns_errors
from ._on_worker import _parcels
from ._output import TaskOutput
from ._stored import current_packer

T = TypeVar("T")

# In seconds.
_SIGNAL_CHECK = 0.5


class OpenCall(Protocol):
    """The call behind a future. See `_call.py`."""

    waits_for: list[Future[Any]]

    def runs(self) -> bool: ...
    def cancel(self) -> bool: ...
    def interrupt(self) -> None: ...
    def obstacles(self) -> str: ...


class Future(futures.Future[T]):
    """A `concurrent.futures.Future` that can also be awaited, and be an argument of another call.

    `cancel` also stops a running call, except for that of an `Executor`. Ctrl-C while the script
    waits for the future cancels the call in any case.
    """

    # For the futures that `as_completed` makes of a job: the position of the item.
    index: int | None = None

    def __init__(self) -> None:
        super().__init__()
        self._get_output: Callable[[], TaskOutput] | None = None
        # A weak reference, so that the future does not keep the arguments.
        self._call: Callable[[], OpenCall | None] = type(None)

    def __await__(self) -> Generator[Any, None, T]:
        import asyncio

        return asyncio.wrap_future(self).__await__()

    def running(self) -> bool:
        call = None if self.done() else self._call()
        return super().running() or bool(call and call.runs())

    def cancel(self) -> bool:
        call = None if self.done() else self._call()
        return call.cancel() if call else super().cancel()

    def result(self, timeout: float | None = None) -> T:
        self.exception(timeout)
        return super().result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        with _Waiting([self], timeout):
            return self._wait(Deadline(timeout))

    def _wait(self, deadline: Deadline) -> BaseException | None:
        # Python does not wake the main thread for a signal that another thread has received.
        while deadline.left() > _SIGNAL_CHECK:
            with contextlib.suppress(futures.TimeoutError):
                return super().exception(_SIGNAL_CHECK)
        return super().exception(deadline.timeout())

    def output(self) -> TaskOutput:
        """Waits for the call, and returns its streams and files."""
        error = self.exception()
        if self._get_output is None:
            raise RuntimeError("the call did not run, so it has no output") from error
        return self._get_output()

    def __reduce__(self) -> tuple[Any, ...]:
        waited = current_packer(self).futures
        if waited is None:
            return next, (iter([self.result()]),)
        if self not in waited:
            waited[self] = len(waited)
        return _parcels.future_result, (waited[self],)


def interrupt(waited: Iterable[object]) -> None:
    """Cancels the calls of futures, also those that run, and the calls that they wait for.

    The last goes first, so none is started.
    """
    left = list(waited)
    while left:
        if isinstance(future := left.pop(), Job):
            future._on_interrupt()
        elif isinstance(future, Future) and not future.done() and (call := future._call()):
            left += call.waits_for
            call.interrupt()


class _Waiting:
    """A block that waits for futures, and raises no exception of their calls."""

    def __init__(self, waited: Iterable[Any], timeout: float | None) -> None:
        self._waited, self._timeout = waited, timeout

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if isinstance(error, KeyboardInterrupt):
            interrupt(self._waited)
        elif isinstance(error, futures.TimeoutError) and Deadline(self._timeout).asks_why:
            open_calls = (
                it._call() for it in self._waited if isinstance(it, Future) and not it.done()
            )
            if (call := next(open_calls, None)) and (why := call.obstacles()):
                error.args = (f"the call has not ended in time, and cannot start: {why}",)


def gather(
    futures: Iterable[futures.Future[T] | Job[T]] | Job[T],
    errors: Literal["raise", "return"] = "raise",
    timeout: float | None = None,
) -> list[Any]:
    """Returns the results of futures or of a job, in order. A job among futures gives a list.

    With `errors="return"`, exceptions stand among the results.
    """
    if isinstance(futures, Job):
        return list(futures.results(errors=errors, timeout=timeout))
    if isinstance(futures, Future):
        raise TypeError("gather takes a list of futures, or a job: one future has future.result()")
    returns, deadline, waited = returns_errors(errors), Deadline(timeout), list(futures)
    for it in waited:
        if not isinstance(it, Job) and not hasattr(it, "exception"):
            raise TypeError(
                f"gather takes a flat list of futures and jobs, and has found a {type(it).__name__}. "
                "For a dict, write dict(zip(named, gather(named.values())))"
            )
    return [_outcome(it, waited, returns, deadline) for it in waited]


def _outcome(
    future: futures.Future[T] | Job[T], waited: list[Any], returns: bool, deadline: Deadline
) -> Any:
    timeout = deadline.timeout()
    if isinstance(future, Job):
        with _Waiting(waited, None):
            return gather(future, "return" if returns else "raise", timeout)
    try:
        with _Waiting(waited, timeout):
            # Ctrl-C concerns all futures at once, so this bypasses the handling in each.
            error = (
                future._wait(deadline) if isinstance(future, Future) else future.exception(timeout)
            )
    except futures.CancelledError as cancelled:
        if not returns:
            raise
        return cancelled
    return error if returns and error is not None else future.result()


def wait(
    fs: Iterable[futures.Future[T]],
    timeout: float | None = None,
    return_when: str = futures.ALL_COMPLETED,
) -> Any:
    """As `concurrent.futures.wait`. Ctrl-C cancels the calls."""
    if isinstance(fs, Job):
        raise TypeError("wait takes futures: a job has job.wait()")
    with _Waiting(waited := list(fs), None):
        return futures.wait(waited, timeout, return_when)


def as_completed(
    fs: Iterable[futures.Future[T]] | Job[T], timeout: float | None = None
) -> Iterator[futures.Future[T]]:
    """As `concurrent.futures.as_completed`. Ctrl-C cancels the calls.

    For a job, it yields a finished future for each task; its `index` is the position of the item.
    """
    if isinstance(fs, Job):
        for index, is_failure, value in fs._outcomes(timeout):
            made: Future[T] = Future()
            made.index = index
            (made.set_exception if is_failure else made.set_result)(value)
            yield made
        return
    left = dict.fromkeys(fs)
    ended = futures.as_completed(list(left), timeout)
    while left:
        with _Waiting(left, timeout):
            future = next(ended)
        del left[future]
        yield future
