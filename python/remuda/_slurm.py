"""`SlurmCluster`: the servers on this login node, and workers in Slurm jobs while tasks wait."""

from __future__ import annotations

import contextlib
import os
import random
import re
import socket
import subprocess
import tempfile
from collections.abc import Sequence

from ._connection import find_program
from ._errors import ClusterError
from ._local import LocalCluster, _end, _spawn
from ._options import StrPath

# Each of the four servers takes two ports. They stay below the ports that Linux picks by itself.
_PORT_COUNT = 8
_PORTS = range(20_000, 32_000, _PORT_COUNT)


class SlurmCluster(LocalCluster):
    """A closed cluster whose workers are Slurm jobs. It needs no root, and runs no task here.

    The compute nodes must see `folder`, which keeps jobs, files and keys for the next start. Each of
    up to `max_workers` Slurm jobs has `cpus`, `gpus`, `memory` such as "120G", and `time` such as "4h".
    `sbatch` has further arguments, such as `["--partition=big"]`. `host` is the name or address under
    which the compute nodes reach this machine, and `port` is the first of eight. Closing the cluster
    cancels its Slurm jobs.
    """

    def __init__(
        self,
        *,
        folder: StrPath,
        max_workers: int,
        cpus: int = 1,
        gpus: int = 0,
        memory: str | int | None = None,
        time: str | None = None,
        idle_timeout: str = "5m",
        sbatch: Sequence[str] = (),
        host: str | None = None,
        port: int | None = None,
    ) -> None:
        if isinstance(sbatch, str):
            raise TypeError(f"sbatch takes a list of arguments, such as [{sbatch!r}]")
        flags = {"max": max_workers, "cpus": cpus, "mem": memory, "time": time}
        flags |= {"idle-timeout": idle_timeout, "resource": f"gpu={gpus}" if gpus else None}
        words = [f"--{name}={value}" for name, value in flags.items() if value is not None]
        self._pool_words = [*words, "--", "--export=ALL", *sbatch]
        self._port = port
        self._host = host or _own_address()
        # A notebook's cell may run again, with another size.
        earlier: subprocess.Popen[str] | None = getattr(self, "_pool", None)
        if earlier is not None:
            earlier.kill()
            _end(earlier)
        self._pool: subprocess.Popen[str] | None = None
        super().__init__(1, folder=folder)
        try:
            self._start_pool()
        except BaseException:
            self.close()
            raise

    def _start(self, command: list[str]) -> str:
        head = ["--closed", f"--head={self._host}", f"--tcp={self._free_port()}"]
        return super()._start([*command, *head])

    def _free_port(self) -> int:
        """Prefers the ports of the last start, at which its workers still look for the servers."""
        known = []
        with contextlib.suppress(OSError), open(os.path.join(self.folder, "dev.toml")) as plan:
            known = [int(it) for it in re.findall(r'listen = "tcp:.*:(\d+)"', plan.read())[:1]]
        for first in (
            [self._port] if self._port else known + random.SystemRandom().sample(_PORTS, 50)
        ):
            with contextlib.suppress(OSError):
                for port in range(first, first + _PORT_COUNT):
                    socket.create_server((self._host, port)).close()
                return first
        raise ClusterError(
            f"cannot listen on {self._host}: pass an address of this machine as host, and free ports"
        )

    def _start_pool(self) -> None:
        # sbatch passes the variable on. Calls need the environment of loaded modules.
        command = ["env", "REMUDA_WORKER_INHERIT_ENV=true", find_program()]
        command += ["pool", "slurm", f"--parent={os.getpid()}"]
        command += [f"--cluster={self.folder}", *self._pool_words]
        with tempfile.TemporaryFile("w+", errors="replace") as errors:
            self._pool = pool = _spawn(command, errors.fileno())
            if not (pool.stdout and pool.stdout.readline()):
                _end(pool)
                errors.seek(0)
                reason = errors.read().strip().removeprefix("error: ").partition("\n\n")[0]
                raise ClusterError(f"cannot start workers in Slurm: {reason}")

    def _stop(self) -> None:
        pool, self._pool = self._pool, None
        if pool is not None:
            _end(pool)
        super()._stop()


def _own_address() -> str:
    """Returns the address of this host's name, or else the one on its way to Slurm's controller."""
    with contextlib.suppress(OSError):
        if not (address := socket.gethostbyname(socket.gethostname())).startswith("127."):
            return address
    try:
        said = subprocess.run(
            ["scontrol", "show", "config"], capture_output=True, text=True, timeout=60
        )
        found = re.search(r"^SlurmctldHost\S* += (?:\S+\()?([^\s()]+)", said.stdout, re.M)
        # Connecting a UDP socket sends nothing.
        with socket.socket(type=socket.SOCK_DGRAM) as route:
            route.connect((found[1] if found else "", 9))
            return str(route.getsockname()[0])
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ClusterError(f"cannot ask Slurm for its controller: {error}") from None
