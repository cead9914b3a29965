"""The joblib backend "remuda". Importing this module registers it.

>>> with joblib.parallel_config("remuda"):
...     search.fit(X, y)
"""

from __future__ import annotations

import copy
from concurrent import futures
from typing import TYPE_CHECKING, Any, Callable

import joblib
from joblib.parallel import AutoBatchingMixin, ParallelBackendBase

from ._client import Client
from ._errors import warn
from ._future import Future, interrupt
from ._options import OptionArguments
from ._sending._call import Call
from ._sending._dispatcher import Dispatcher
from ._stored import KnownArrays

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["RemudaBackend"]

# The values of joblib's settings that ask for nothing which this backend does not do.
_HARMLESS = {"max_nbytes": (1 << 20, "1M"), "mmap_mode": ("r", "c")}

# joblib itself acts on these.
_OF_JOBLIB = ("prefer", "require", "verbose", "context")


def _run(batch: Callable[[], list[Any]]) -> list[Any]:
    return batch()


class RemudaBackend(AutoBatchingMixin, ParallelBackendBase):
    """Runs joblib's batches as calls. `parallel_config` passes `client` and the options on to here."""

    supports_retrieve_callback = True
    supports_timeout = True
    default_n_jobs = -1

    def __init__(
        self,
        client: Client | None = None,
        nesting_level: int | None = None,
        **options: Unpack[OptionArguments],
    ) -> None:
        super().__init__(nesting_level=nesting_level)
        self._client = (client or Client()).options(**options)
        self._futures: set[futures.Future[Any]] = set()
        # The open calls of one `Parallel` share their large arrays.
        self._arrays = KnownArrays()

    def configure(  # type: ignore[override]
        self, n_jobs: int | None = 1, parallel: Any = None, **given: Any
    ) -> int:
        """Takes the keywords of one `Parallel`."""
        if "maxtasksperchild" in given:
            given["max_calls"] = given.pop("maxtasksperchild")
        own = {name: given.pop(name) for name in OptionArguments.__annotations__ if name in given}
        if parallel is not None:
            # Several `Parallel` may be open in one `parallel_config`, each with its options and calls.
            parallel._backend = backend = copy.copy(self)
            backend.parallel, backend._client, backend._futures = (
                parallel,
                self._client.options(**own),
                set(),
            )
        for name, value in given.items():
            if name not in _OF_JOBLIB and value not in (None, *_HARMLESS.get(name, ())):
                warn("ignored_option", f"{name}={value!r} has no effect with the backend remuda")
        return self.effective_n_jobs(n_jobs)

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        # With one job, joblib would run everything in this process.
        return max(sum(self._client._connection().jobs.slots()) + 1 + (n_jobs or -1), 2)

    def stop_call(self) -> None:
        self._arrays = KnownArrays()

    def terminate(self) -> None:
        self.stop_call()
        self.reset_batch_stats()

    def submit(
        self, func: Callable[[], Any], callback: Callable[[Any], None] | None = None
    ) -> Future[Any]:
        connection = self._client._connection()
        try:
            call = Call(
                connection, self._client._options, (_run, (func,), {}), self._arrays, "joblib"
            )
        except Exception as error:
            # joblib also submits from callbacks, where an exception would be lost.
            future: Future[Any] = Future()
            future.set_exception(error)
        else:
            future = call.future
            self._futures.add(future)
            future.add_done_callback(self._futures.discard)
            Dispatcher.of(connection).add(call)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    # The name before joblib 1.5.
    apply_async = submit

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        interrupt(self._futures)


joblib.register_parallel_backend("remuda", RemudaBackend)
