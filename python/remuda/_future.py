"""`Future`: the result of one call from `submit`."""

from __future__ import annotations

import time
from collections.abc import Generator, Iterable
from concurrent import futures
from typing import Any, Callable, Literal, TypeVar

from . import _runner
from ._job import deadline_of, returns_errors
from ._output import TaskOutput
from ._stored import current_packer

T = TypeVar("T")


class Future(futures.Future[T]):
    """A `concurrent.futures.Future` that can also be awaited, and be an argument of another call.

    `cancel` succeeds if the call has not been sent, or is the only one of its job.
    """

    def __init__(self) -> None:
        super().__init__()
        self._get_output: Callable[[], TaskOutput] | None = None

    def __await__(self) -> Generator[Any, None, T]:
        import asyncio

        return asyncio.wrap_future(self).__await__()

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
        return _runner.future_result, (waited[self],)


def gather(
    futures: Iterable[futures.Future[T]],
    errors: Literal["raise", "return"] = "raise",
    timeout: float | None = None,
) -> list[Any]:
    """Returns the results in order. With `errors="return"`, exceptions stand among them."""
    returns, deadline = returns_errors(errors), deadline_of(timeout)
    return [_outcome(future, returns, deadline) for future in list(futures)]


def _outcome(future: futures.Future[T], returns: bool, deadline: float) -> T | BaseException:
    timeout = None if deadline == float("inf") else deadline - time.monotonic()
    if not returns:
        return future.result(timeout)
    try:
        error = future.exception(timeout)
    except futures.CancelledError as cancelled:
        return cancelled
    return future.result() if error is None else error
