"""Measures what `remuda run --cluster` costs, beside this machine and an earlier release.

usage: compare_mirror.py PROGRAM EARLIER_PROGRAM [CASE...]
Needs root, and a Python whose venv has pandas.
"""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import slow_network

ROUNDS = 3
TASKS = 1000


def shell(line: str) -> str:
    command = ["bash", "-ec", line]
    return subprocess.run(
        command, check=True, stdout=subprocess.PIPE, text=True, timeout=600
    ).stdout


def seconds(line: str) -> float:
    began = time.monotonic()
    shell(line)
    return time.monotonic() - began


@contextlib.contextmanager
def project() -> Iterator[pathlib.Path]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        top = pathlib.Path(name)
        (top / "home/project").mkdir(parents=True)
        os.environ.update(
            HOME=f"{top}/home",
            REMUDA_CLUSTER=f"{top}/cluster",
            REMUDA_SILENCE="sending",
        )
        os.chdir(top / "home/project")
        yield top


@contextlib.contextmanager
def cluster(program: str, slots: int) -> Iterator[list[int]]:
    """Yields the processes of a local cluster."""
    with project() as top:
        shape = f"--masters 1 --balancers 1 --storage 1 --workers 1 --slots {slots}"
        shell(f"{program} dev --detach --dir {top}/cluster {shape} 2>&1")
        try:
            nodes = json.loads(shell(f"{program} dev status --dir {top}/cluster --json"))
            yield [node["pid"] for node in nodes if node["tier"] != "gateway"]
        finally:
            shell(f"{program} dev stop --dir {top}/cluster")


def cpu_seconds(processes: list[int]) -> float:
    fields = (pathlib.Path(f"/proc/{it}/stat").read_text().split() for it in processes)
    return sum(int(it[13]) + int(it[14]) for it in fields) / os.sysconf("SC_CLK_TCK")


def first_task(program: str, _earlier: str) -> None:
    with cluster(program, 2):
        shell("mkdir empty full; cd full; seq 1000 | xargs mkdir")
        shell("cd full; for it in *; do (cd $it; seq 1000 | xargs touch); done; sync")
        for folder in ["empty", "full"] * ROUNDS:
            times = [seconds(f"cd {folder}; {program} run true ::: a") for _ in range(5)]
            print(f"one task in the {folder} project: {statistics.median(times) * 1000:.0f} ms")


def small_files(program: str, earlier: str) -> None:
    for it in [earlier, program] * ROUNDS:
        with cluster(it, 2) as processes:
            shell(f"for n in $(seq {TASKS}); do echo $n >$n.in; done")
            before = cpu_seconds(processes)
            wall = seconds(f"{it} run cp {{}} {{.}}.out ::: *.in")
            cpu = (cpu_seconds(processes) - before) / TASKS * 1000
            print(f"{it}: {cpu:.2f} ms of the nodes' CPU for a task; {TASKS} in {wall:.1f} s")


def far_import(program: str, _earlier: str) -> None:
    with (
        project() as top,
        slow_network.hosts(2, 0.030) as enter,
        contextlib.ExitStack() as nodes,
    ):
        master = f"tcp://{slow_network.address(1)}:7000"
        os.environ["REMUDA_CLUSTER"] = master
        for tier in ["master", "storage", "balancer", "worker"]:
            listen = master if tier == "master" else f"tcp://{slow_network.address(1)}:0"
            settings = [
                f"NODE_DATA={top}/{tier}",
                f"NODE_LISTEN={listen}",
                f"NODE_MASTERS={master}",
            ]
            settings += [
                "NODE_INSECURE=true",
                "WORKER_SLOTS=1",
                "WORKER_USER=0",
                "LOG=error",
            ]
            command = [*enter[1], "env", *(f"REMUDA_{it}" for it in settings), program]
            if tier == "master":
                subprocess.run([*command, "cluster", "init"], check=True, capture_output=True)
            node = subprocess.Popen([*command, "serve", tier])
            nodes.callback(node.wait, 60)
            nodes.callback(node.terminate)
        shell(f"until {program} nodes 2>&1 | grep -q worker; do sleep 1; done; sleep 3")
        os.environ["PATH"] = f"{sys.prefix}/bin:/usr/bin:/bin"
        work = "python -c 'import pandas'"
        local = statistics.median(seconds(work) for _ in range(5))
        first, later = (seconds(f"{program} run {work} ::: 1") for _ in range(2))
        task = (seconds(f"{program} run {work} ::: $(seq 11)") - later) / 10
        print(f"import pandas: here {local:.2f} s; first run {first:.1f} s;", end=" ")
        print(f"later run {later:.1f} s; later task {task:.2f} s")


def one_index(program: str, _earlier: str) -> None:
    with cluster(program, 16):
        shell("head -c 1G /dev/urandom >index; mkdir ../marks")
        pathlib.Path("map.py").write_text(
            "import mmap, os, sys, time\n"
            "pages = mmap.mmap(os.open('index', os.O_RDONLY), 0, prot=mmap.PROT_READ)\n"
            "pages[::4096]; open('../marks/' + sys.argv[1], 'w')\n"
            "while len(os.listdir('../marks')) < 16: time.sleep(0.1)\n"
            "print(open('/proc/self/smaps_rollup').read().split('Pss_File:')[1].split()[0])\n"
            "time.sleep(2)\n"
        )
        began = time.monotonic()
        line = f"{program} run --allow-missing ../marks /usr/bin/python3 map.py ::: $(seq 16)"
        mapped = sum(map(int, shell(line).split())) / 2**20
        print(f"16 tasks map 1 GiB: {mapped:.1f} GiB in memory, {time.monotonic() - began:.0f} s")


def large_write(program: str, _earlier: str) -> None:
    work = "TIMEFORMAT='%U %S'; { time dd if=/dev/zero of=out bs=1M count=1024 status=none; } 2>&1; rm out"
    with cluster(program, 1) as processes:
        pathlib.Path("write.sh").write_text(work)
        for _ in range(ROUNDS):
            local = sum(map(float, shell("bash write.sh").split()))
            before = cpu_seconds(processes)
            task = sum(map(float, shell(f"{program} run bash write.sh ::: 1").split()))
            nodes = cpu_seconds(processes) - before
            print(
                f"writing 1 GiB: here {local:.2f} s of CPU; task {task:.2f} s, nodes {nodes:.2f} s"
            )


if __name__ == "__main__":
    programs = [os.path.abspath(path) for path in sys.argv[1:3]]
    for case in [first_task, small_files, far_import, one_index, large_write]:
        if case.__name__ in sys.argv[3:] or not sys.argv[3:]:
            case(*programs)
