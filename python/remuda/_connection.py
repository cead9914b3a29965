"""The connection of one process to one cluster. Clients with different options share it."""

from __future__ import annotations

import os
import shutil
import sysconfig
import threading
from typing import Any, Protocol

from . import _native
from ._display._dashboard import Dashboard
from ._errors import ClusterNotFound

# The environment that each open LocalCluster has inherited, by its address; the newest last.
# It is None if another process began the cluster.
local_clusters: dict[str, dict[str, str] | None] = {}


class Sender(Protocol):
    """What a connection needs of the dispatcher that sends its calls."""

    def flush(self) -> None: ...
    def interrupt(self) -> None: ...
    def abandon(self, reason: str) -> None: ...
    def drop_unwanted(self) -> None: ...
    def find_started(self) -> None: ...


class HasConnector(Protocol):
    """A cluster that a client can connect to, such as a `LocalCluster`."""

    def _connect(self, connect_timeout: float) -> Connector: ...


class Connection:
    """The native objects, and what this process has stored through them."""

    def __init__(self, cluster: str | None, connect_timeout: float, replicas: int) -> None:
        self.native = _native.Connection(cluster, connect_timeout, replicas)
        self.address = self.native.address
        self.files = _native.Files(self.native)
        self.jobs = _native.Jobs(self.native)
        self.library = _native.Library(self.native)
        # Stored values by a key that each user of the cache chooses; see `_stored.cached`.
        self.cache: dict[Any, Any] = {}
        self.dispatcher: Sender | None = None
        # Why calls fail, once the dispatcher has given them up.
        self.abandoned = ""
        self.lock = threading.Lock()


class Connector:
    """Makes the connections of a client at their first use, and again after a fork."""

    def __init__(self, cluster: str | None, connect_timeout: float) -> None:
        self.cluster = cluster
        self.connect_timeout = connect_timeout
        # What was closed: the client, or its LocalCluster.
        self.closed = ""
        self.dashboard = Dashboard()
        # By process and number of replicas.
        self._connections: dict[tuple[int, int], Connection] = {}

    def get(self, replicas: int = 0) -> Connection:
        if self.closed:
            raise ClusterNotFound(f"{self.closed} is closed")
        key = (os.getpid(), replicas)
        connection = self._connections.get(key)
        if connection is None:
            cluster = self.cluster
            if cluster is None and local_clusters and not os.environ.get("REMUDA_CLUSTER"):
                cluster = next(reversed(local_clusters))
            connection = Connection(cluster, self.connect_timeout, replicas)
            # A forked child reaches the same cluster, whichever others run by then.
            self.cluster = connection.address
            connection = self._connections.setdefault(key, connection)
        return connection

    def _dispatchers(self) -> list[Sender]:
        own = (it for (process, _), it in list(self._connections.items()) if process == os.getpid())
        return [dispatcher for it in own if (dispatcher := it.dispatcher)]

    def flush(self) -> None:
        """Waits until the masters have the submitted calls."""
        for dispatcher in self._dispatchers():
            dispatcher.flush()

    def interrupt(self) -> None:
        """Cancels the submitted calls."""
        for dispatcher in self._dispatchers():
            dispatcher.interrupt()

    def close(self, what: str) -> None:
        """Fails all open futures and all later requests."""
        self.closed = self.closed or what
        for dispatcher in self._dispatchers():
            dispatcher.abandon(f"{what} was closed before the call ended")
        self._connections.clear()
        self.dashboard.close()


def find_program() -> str:
    """Returns the path of the `remuda` program that was installed with this package."""
    folders = [
        # The place after `pip install --target`.
        os.path.join(os.path.dirname(os.path.dirname(__file__)), "bin"),
        sysconfig.get_path("scripts"),
        sysconfig.get_path("scripts", "posix_user"),
        os.environ.get("PATH", os.defpath),
    ]
    found = shutil.which("remuda", path=os.pathsep.join(folders))
    if found is None:
        raise FileNotFoundError("the program remuda is missing: install the package again with pip")
    return found
