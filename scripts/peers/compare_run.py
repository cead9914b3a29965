"""Measures `remuda run` beside xargs and GNU parallel. `make compare-run` runs it.

usage: compare_run.py PROGRAM [CASE...]
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

CPUS = len(os.sched_getaffinity(0))
ROUNDS = 5
PARALLEL = "parallel --will-cite --plain"


def seconds_of(command: str) -> float:
    start = time.perf_counter()
    # The timeout of `subprocess` polls, which would blur short times.
    subprocess.run(["timeout", "3000", "sh", "-c", command], stdout=subprocess.DEVNULL, check=True)
    return time.perf_counter() - start


def report(title: str, times: dict[str, list[float]]) -> None:
    print(title)
    for name, seconds in times.items():
        spread = f"{min(seconds):.3f} to {max(seconds):.3f}"
        print(f"  {name}: {statistics.median(seconds):.3f} s ({spread})", flush=True)


def start_times() -> dict[str, list[float]]:
    tools = {"Remuda": "remuda run", "parallel": PARALLEL}
    times: dict[str, list[float]] = {name: [] for name in tools}
    for _ in range(ROUNDS):
        for name, tool in tools.items():
            times[name].append(seconds_of(f"{tool} echo ::: a"))
    return times


def small_file_times(file_count: int) -> dict[str, list[float]]:
    tools = {"Remuda": "remuda run", "xargs": f"xargs -P{CPUS} -n1", "parallel": PARALLEL}
    times: dict[str, list[float]] = {name: [] for name in tools}
    for round_number in range(ROUNDS):
        for name, tool in tools.items():
            # No folder is emptied meanwhile, because ext4 is slow to reuse fresh inodes.
            folder = pathlib.Path(f"{name}-{round_number}")
            folder.mkdir()
            for number in range(file_count):
                (folder / str(number)).write_text(f"line {number:04}\n" * 100)
            os.sync()
            times[name].append(seconds_of(f"cd {folder} && ls | {tool} gzip -k"))
            if len(list(folder.glob("*.gz"))) != file_count:
                sys.exit(f"{name} has left files out")
    return times


def long_pipe() -> None:
    # GNU time also counts children, so this is the larger of the client and its worker.
    seconds = seconds_of("seq 1000000 | /usr/bin/time -f %M -o peak remuda run true")
    peak_mib = int(pathlib.Path("peak").read_text()) / 1024
    print(f"true for 10^6 lines from a pipe: {seconds:.0f} s, at most {peak_mib:.0f} MiB")


@contextlib.contextmanager
def new_home(program: pathlib.Path) -> Iterator[None]:
    """Works in an empty home folder, with that program and no cluster."""
    before = dict(os.environ)
    os.environ["PATH"] = f"{program.resolve().parent}:{os.environ['PATH']}"
    os.environ.pop("REMUDA_CLUSTER", None)
    # /tmp is in memory on many machines.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as home:
        os.chdir(home)
        # Parallel starts this shell for each task, and bash is slower.
        os.environ.update(HOME=home, PARALLEL_SHELL="/bin/sh")
        os.environ.update(REMUDA_RUN_FOLDER=f"{home}/runs")
        try:
            yield
        finally:
            os.chdir("/")
            os.environ.clear()
            os.environ.update(before)


CASES = {
    "start": lambda: report("echo ::: a", start_times()),
    "files": lambda: report("gzip -k for 10,000 files of 1,000 bytes", small_file_times(10_000)),
    "pipe": long_pipe,
}

if __name__ == "__main__":
    with new_home(pathlib.Path(sys.argv[1])):
        print(f"{CPUS} CPUs; medians of {ROUNDS} rounds, in turns")
        for case in sys.argv[2:] or CASES:
            CASES[case]()
