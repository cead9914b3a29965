"""Starts clusters and times commands, for the comparisons."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import NamedTuple

import remuda

CPUS = len(os.sched_getaffinity(0))
PROGRAMS = pathlib.Path(sys.executable).parent


class Run(NamedTuple):
    seconds: float
    peak_mib: float
    stdout: str


def run(program: str, *arguments: str) -> Run:
    start = time.perf_counter()
    with tempfile.NamedTemporaryFile("r") as peak:
        # A child of this process would begin with the peak of this one.
        command = ["time", "-f", "%M", "-o", peak.name, str(PROGRAMS / program), *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=3000)
        if done.returncode:
            sys.exit(f"{program} has failed: {done.stderr}")
        return Run(time.perf_counter() - start, int(peak.read()) / 1024, done.stdout)


def run_snakemake(*arguments: str) -> Run:
    """Runs it with its fastest settings."""
    return run(
        "snakemake", f"-c{CPUS}", "-q", "--rerun-triggers=mtime", "--scheduler=greedy", *arguments
    )


@contextlib.contextmanager
def cluster(slots: int) -> Iterator[remuda.LocalCluster]:
    with (
        tempfile.TemporaryDirectory() as folder,
        remuda.LocalCluster(slots, folder=f"{folder}/cluster") as started,
    ):
        os.chdir(folder)
        os.environ["REMUDA_CLUSTER"] = started.address
        yield started
        os.chdir("/")


def peak_mib(tier: str) -> float:
    """Returns the peak memory so far of that cluster's node."""
    nodes = json.loads(run("remuda", "dev", "status", "--json", "--dir", "cluster").stdout)
    (process,) = (node["pid"] for node in nodes if node["tier"] == tier)
    status = pathlib.Path(f"/proc/{process}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) / 1024
