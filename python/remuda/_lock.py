"""Named locks that hold across all machines of a cluster."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from . import _native
from ._errors import LockLost

if TYPE_CHECKING:
    from ._connection import Connection

# The longest delay in noticing that the time to wait is over.
_CHECK_SECONDS = 0.05


class Lock:
    """A lock of `Client.lock`. A `with` block holds it; it is not reentrant.

    The lock is lost if no master confirms it for 8 seconds. `token` and the end of the block then
    raise `LockLost`.
    """

    def __init__(
        self, connection: Connection, name: str, shared: bool, timeout: float | None
    ) -> None:
        self.name = name
        self._connection = connection
        self._shared = shared
        self._timeout = math.inf if timeout is None else timeout
        self._claim: _native.Claim | None = None

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier writer."""
        if self._claim is None:
            raise RuntimeError(f"the lock {self.name!r} has a token only inside its `with` block")
        token = self._claim.token()
        if token is None:
            raise self._lost()
        return token

    def _lost(self) -> LockLost:
        return LockLost(f"the lock {self.name!r} was lost, because no master confirmed it for 8 s")

    def __enter__(self) -> Lock:
        if self._claim is not None:
            raise RuntimeError("this Lock is in use: call client.lock() for each `with` block")
        deadline = time.monotonic() + self._timeout
        claim = self._claim = _native.Claim(self._connection.native, self.name, self._shared)
        try:
            while (status := claim.wait(_CHECK_SECONDS)) != "held":
                if status == "lost":
                    raise self._lost()
                if status == "waiting" and time.monotonic() >= deadline:
                    raise TimeoutError(f"another client has the lock {self.name!r}")
        except BaseException:
            self._claim = None
            claim.release()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        claim, self._claim = self._claim, None
        if claim is not None:
            is_lost = claim.token() is None
            claim.release()
            if is_lost and kind is None:
                raise self._lost()
