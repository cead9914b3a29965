"""`LocalCluster`: real masters, balancers, workers and storage nodes on this machine."""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import operator
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import weakref
from concurrent import futures

from ._client import Client
from ._connection import Connector, find_program, local_clusters
from ._display import _notebook
from ._errors import ClusterError, warn
from ._executor import wait_at_exit
from ._job import was_interrupted
from ._options import StrPath
from ._packing import _source
from ._sending._dispatcher import interrupt_all

# The cluster of a killed script needs a moment to free its folder.
_HANDOVER_SECONDS = 15

_END_SECONDS = 60

_CLOSED = "the LocalCluster"

# The open clusters of this process that have a folder, by its real path.
_by_folder: dict[str, LocalCluster] = {}


class LocalCluster:
    """A cluster on this machine. It ends with its `with` block, with `close` or with this process.

    `slots` is the number of tasks at a time on each worker; by default the workers share the CPUs.
    A `folder` keeps jobs and files for the next start; by default they are temporary. If a cluster
    runs there already, this is that cluster. Tasks inherit the environment of this process.
    `masters=3, storage=3, workers=2` survives the loss of any one process.
    """

    folder: str
    _is_temporary: bool

    def __new__(cls, *_: object, folder: StrPath | None = None, **__: object) -> LocalCluster:
        # A notebook's cell may run again.
        running = None if folder is None else _by_folder.get(os.path.realpath(folder))
        return running if running and running._runs() else super().__new__(cls)

    def __init__(
        self,
        slots: int | None = None,
        *,
        workers: int = 1,
        masters: int = 1,
        storage: int = 1,
        folder: StrPath | None = None,
    ) -> None:
        counts = {"workers": workers, "masters": masters, "storage": storage}
        for name, count in {**counts, "slots": 1 if slots is None else slots}.items():
            if operator.index(count) < 1:
                raise ValueError(f"{name} must be 1 or more, not {count}")
        counts["slots"] = slots or max(len(os.sched_getaffinity(0)) // workers, 1)
        counts["balancers"] = 2 if masters > 1 else 1
        if hasattr(self, "_counts"):
            self._take_up(counts)
            return
        others = [it for it in _by_folder.values() if it._is_temporary and it._runs()]
        if others and folder is None and _source.is_notebook():
            warn(
                "chosen_cluster",
                f"an earlier LocalCluster of this notebook still runs, in {others[-1].folder}. Close it "
                "first, or give a folder: a cell that runs again then gets the same cluster",
            )
        self._counts = counts
        command = [find_program(), "dev", "--inherit-env", "--parent", str(os.getpid())]
        command += [f"--{name}={count}" for name, count in counts.items()]
        self._owner = os.getpid()
        self._is_temporary = folder is None
        self._process: subprocess.Popen[str] | None = None
        self.folder = os.path.abspath(
            tempfile.mkdtemp(prefix="remuda-") if folder is None else folder
        )
        self.address = ""
        try:
            self.address = self._start([*command, f"--dir={self.folder}"])
        except BaseException:
            self._stop()
            raise
        self._connectors: weakref.WeakSet[Connector] = weakref.WeakSet()
        self._is_open = True
        self.client = Client(self)
        local_clusters[self.address] = dict(os.environ) if self._process else None
        _by_folder[os.path.realpath(self.folder)] = self
        atexit.register(self._close_at_exit)

    @property
    def dashboard_link(self) -> str:
        """A new link to the dashboard; see `Client.dashboard_link`."""
        return self.client.dashboard_link

    def _runs(self) -> bool:
        return (
            self._owner == os.getpid()
            and self._process is not None
            and self._process.poll() is None
        )

    def _take_up(self, counts: dict[str, int]) -> None:
        if counts != self._counts:
            warn(
                "chosen_cluster",
                f"the cluster in {self.folder} runs already, and keeps its size until you close it",
            )
        if self.client._connector.closed:
            self.client = Client(self)
        local_clusters[self.address] = local_clusters.pop(self.address)

    def _connect(self, connect_timeout: float) -> Connector:
        """Returns the connector for a client, which ends with this cluster."""
        connector = Connector(self.address, connect_timeout)
        self._connectors.add(connector)
        if not self._is_open:
            connector.close(_CLOSED)
        return connector

    def _start(self, command: list[str]) -> str:
        until, has_failed = time.monotonic() + _HANDOVER_SECONDS, False
        while True:
            with tempfile.TemporaryFile("w+", errors="replace") as errors:
                self._process = process = _spawn(command, errors.fileno())
                assert process.stdout is not None
                if address := process.stdout.readline().strip():
                    return address
                process.communicate(timeout=_END_SECONDS)
                errors.seek(0)
                reason = errors.read().strip().removeprefix("error: ")
            holder = _holder(self.folder)
            if holder and _stays(holder):
                self._process = None
                return Client(self.folder)._connection().address
            # A holder that has just ended leaves no trace, so each failure gets a second try.
            if (has_failed and holder is None) or time.monotonic() > until:
                raise ClusterError(f"cannot start the local cluster: {reason}")
            has_failed = holder is None
            time.sleep(0.2)

    def _stop(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            _end(process)
        if self._is_temporary:
            _remove(self.folder)

    def close(self) -> None:
        """Ends the cluster, unless another process began it. With a `folder`, unfinished jobs go on
        at its next start.
        """
        if self._is_open and self._owner == os.getpid():
            self._is_open = False
            atexit.unregister(self._close_at_exit)
            local_clusters.pop(self.address, None)
            _by_folder.pop(os.path.realpath(self.folder), None)
            for connector in list(self._connectors):
                connector.close(_CLOSED)
            self._stop()

    def _close_at_exit(self) -> None:
        try:
            if was_interrupted():
                self._interrupt()
            else:
                wait_at_exit()
        finally:
            self.close()

    def __enter__(self) -> LocalCluster:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if isinstance(sys.exc_info()[1], KeyboardInterrupt):
                self._interrupt()
        finally:
            self.close()

    def _interrupt(self) -> None:
        """Cancels the unnamed work, which would go on at the next start in this folder."""
        if self._is_open and not self._is_temporary:
            interrupt_all(self.address)

    def __repr__(self) -> str:
        return f"<remuda.{type(self).__name__} in {self.folder}>"

    def _repr_html_(self) -> str:
        return _notebook.titled(f"{type(self).__name__} in {self.folder}", Client(self)._overview)


def _holder(folder: StrPath) -> str | None:
    """Returns the process id in the lock file of a cluster, if a process holds that lock."""
    with contextlib.suppress(OSError), open(os.path.join(folder, "lock")) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return file.read().strip()
    return None


def _stays(supervisor: str) -> bool:
    """False if the supervisor with this process id is ending, because its script has died."""
    try:
        with open(f"/proc/{supervisor}/cmdline", "rb") as file:
            script = re.search(rb"\0--parent\0(\d+)\0", command := file.read())
        with open(f"/proc/{supervisor}/stat", "rb") as file:
            parent = file.read().rpartition(b")")[2].split()[1]
    except OSError:
        return False
    return bool(command) and (script is None or script[1] == parent)


def _spawn(command: list[str], stderr: int) -> subprocess.Popen[str]:
    """Starts the supervisor from a thread that lasts: Linux ends it with the thread that started it."""
    started: futures.Future[subprocess.Popen[str]] = futures.Future()

    def keep() -> None:
        try:
            # Its own session keeps Ctrl-C away from it.
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=stderr,
                text=True,
                start_new_session=True,
            )
        except OSError as error:
            started.set_exception(error)
            return
        started.set_result(process)
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)

    _notebook.Daemon("remuda-cluster", keep).start()
    return started.result()


def _end(process: subprocess.Popen[str]) -> None:
    process.terminate()
    try:
        process.wait(_END_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
    if process.stdout:
        process.stdout.close()


def _remove(folder: str) -> None:
    # Workers make the folders of inputs read-only.
    for parent, names, _ in os.walk(folder):
        for path in (os.path.join(parent, name) for name in names):
            if not os.path.islink(path):
                with contextlib.suppress(OSError):
                    os.chmod(path, 0o700)
    shutil.rmtree(folder, ignore_errors=True)
