"""A cluster that cannot see the workflow's folders, and a way to run Snakemake on it."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

TIMEOUT_S = 180


class Project:
    """The folder `flow`, in which Snakemake starts, and its cluster."""

    def __init__(self, root):
        self.folder = root / "hidden/flow"
        self.cluster = root / "cluster"
        self.variables = dict(os.environ)

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def read(self, name):
        return (self.folder / name).read_text()

    @contextmanager
    def start(self, *flags):
        line = [sys.executable, "-m", "snakemake", "--executor=remuda", "--jobs=4"]
        line += [f"--remuda-cluster={self.cluster}", f"--remuda-python={sys.executable}"]
        line += ["--seconds-between-status-checks=1", "--scheduler=greedy", *flags]
        with subprocess.Popen(
            line,
            cwd=self.folder,
            env=self.variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            # A shell that starts the tests in the background makes them ignore Ctrl-C.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        ) as process:
            try:
                yield process
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)

    def run(self, *flags, code=0):
        """Runs Snakemake, checks its exit code, and returns its messages."""
        with self.start(*flags) as process:
            messages = process.communicate(timeout=TIMEOUT_S)[0]
        if process.returncode != code:
            self._print_logs()
        assert process.returncode == code, messages
        return messages

    def remuda(self, command, *arguments):
        line = ["remuda", command, f"--cluster={self.cluster}", *arguments]
        return subprocess.check_output(line, text=True, timeout=TIMEOUT_S)

    def jobs(self, *flags):
        return json.loads(self.remuda("jobs", "--json", *flags))

    def _print_logs(self):
        for job in self.jobs():
            if job["state"] == "failed":
                print(self.remuda("logs", job["job"]))


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.folder.mkdir(parents=True)
    # The cluster gets a mount namespace in which an empty folder covers the workflow.
    hide = 'mount -t tmpfs none hidden && remuda dev --detach --dir "$0" --slots 2'
    try:
        line = ["unshare", "--mount", "sh", "-c", hide, project.cluster]
        subprocess.run(line, cwd=tmp_path, check=True, timeout=60)
        yield project
    finally:
        subprocess.run(["remuda", "dev", "stop", "--dir", project.cluster], check=True, timeout=60)
