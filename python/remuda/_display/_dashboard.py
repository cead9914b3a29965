"""Runs `remuda dashboard` for a cluster, until its client is closed or this process ends."""

from __future__ import annotations

import contextlib
import os
import subprocess
import threading

from .._errors import ClusterError


class Dashboard:
    """A server that starts when its first link is wanted."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._owner = 0

    def link(self, program: str, cluster: str) -> str:
        with self._lock:
            process = self._process
            if process is None or self._owner != os.getpid() or process.poll() is not None:
                command = [program, "dashboard", "--until-end-of-input", f"--cluster={cluster}"]
                pipe = subprocess.PIPE
                # Its own session keeps Ctrl-C away from it.
                process = subprocess.Popen(
                    command, bufsize=0, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True
                )
                self._process, self._owner = process, os.getpid()
            elif process.stdin:
                process.stdin.write(b"\n")
            if process.stdout and (link := process.stdout.readline()):
                return link.decode().strip()
            reason = process.communicate(timeout=10)[1].decode(errors="replace")
            raise ClusterError(f"cannot start the dashboard: {reason.strip()}")

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None and self._owner == os.getpid():
            process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=10)
