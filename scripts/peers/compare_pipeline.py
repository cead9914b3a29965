"""Measures the pipeline of `remuda bench pipeline` beside its peers and over slow links, and two
Python stages beside Dask. `make compare` runs it.
"""

from __future__ import annotations

import contextlib
import functools
import io
import json
import logging
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import slow_network

CPUS = len(os.sched_getaffinity(0))
RUNS = 3

PACK, SUM = "zstd -q <in/@ >packed/@", "md5sum <packed/@ >sums/@"
MERGE = "find sums -type f | xargs cat | sort | md5sum >merged"

PUT = "remuda put in in"
PIPELINE = rf"""{PUT}
remuda submit --wait --name pack --each-line list --input f=name:in/{{line}} --output z \
  -- sh -c 'zstd -q <$REMUDA_INPUTS/f >z'
remuda submit --wait --name sum --each-line list --input z=job:pack/{{task}}/z \
  -- sh -c 'md5sum <$REMUDA_INPUTS/z'
remuda submit --wait --name merge --input s=job:sum \
  -- sh -c 'find $REMUDA_INPUTS/s/ -name stdout | xargs cat | sort | md5sum'
remuda get job:pack fetched"""

SNAKEFILE = f"""
shell.executable("sh")
rule merge:
    input: [f"sums/{{it}}" for it in open("list").read().split()]
    output: "merged"
    shell: "{MERGE}"
rule pack:
    input: "in/{{name}}"
    output: "packed/{{name}}"
    shell: "{PACK.replace("@", "{wildcards.name}")}"
rule sum:
    input: "packed/{{name}}"
    output: "sums/{{name}}"
    shell: "{SUM.replace("@", "{wildcards.name}")}"
"""


def shell(script: str) -> float:
    """Runs a script on a quiet disk, and returns its seconds."""
    os.sync()
    path = f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    start = time.perf_counter()
    command = ["env", f"PATH={path}", "sh", "-ec", script]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3000)
    if done.returncode:
        sys.exit(f"{script}\nhas failed: {done.stderr}")
    return time.perf_counter() - start


@contextlib.contextmanager
def files(count: int, kib: int) -> Iterator[None]:
    """Works in a new folder with the input files."""
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        random = f"head -c {count * kib * 768} /dev/urandom | base64 -w0"
        shell(f"mkdir in; {random} | split -d -a 7 -b {kib}K - in/; ls in >list")
        yield
        os.chdir("/")


def median_of(pipeline: Callable[[], float], runs: int = RUNS) -> float:
    """Runs a pipeline from the inputs alone. All runs in a folder must give the same result."""
    times = []
    for _ in range(runs):
        shell("rm -rf packed sums fetched merged cluster .snakemake; mkdir packed sums")
        times.append(pipeline())
        shell("[ -e wanted ] || cp merged wanted; cmp merged wanted")
    return statistics.median(times)


def with_xargs() -> float:
    each = f"xargs -P{CPUS} -I@ sh -c"
    return shell(f"{each} '{PACK}' <list; {each} '{SUM}' <list; {MERGE}; sync -f .")


def with_parallel() -> float:
    each = f"PARALLEL_SHELL=sh parallel --plain --ungroup -j{CPUS} -I@"
    return shell(f"{each} '{PACK}' <list; {each} '{SUM}' <list; {MERGE}; sync -f .")


def with_snakemake() -> float:
    pathlib.Path("Snakefile").write_text(SNAKEFILE)
    flags = "--scheduler=greedy --rerun-triggers=mtime --drop-metadata --nolock"
    return shell(f"snakemake -c{CPUS} -q {flags}; sync -f .")


def with_hyperqueue() -> float:
    import hyperqueue
    from hyperqueue.cluster import WorkerConfig

    with hyperqueue.LocalCluster() as peer, contextlib.redirect_stderr(io.StringIO()):
        peer.start_worker(WorkerConfig(cores=CPUS))
        time.sleep(1)
        client, names = peer.client(), pathlib.Path("list").read_text().split()
        start = time.perf_counter()
        for step in (PACK, SUM):
            job = hyperqueue.Job()
            for name in names:
                job.program(["sh", "-c", step.replace("@", name)], stdout=None, stderr=None)
            client.wait_for_jobs([client.submit(job)])
        subprocess.run(f"{MERGE}; sync -f .", shell=True, check=True)
        return time.perf_counter() - start


def on_cluster() -> float:
    seconds = shell(PIPELINE)
    shell("remuda logs merge --stdout >merged")
    return seconds


def with_remuda() -> float:
    os.environ["REMUDA_CLUSTER"] = os.path.abspath("cluster")
    shell("remuda dev --detach --dir cluster; sleep 2")
    try:
        return on_cluster()
    finally:
        shell("remuda dev stop --dir cluster")


def beside_peers(count: int) -> None:
    systems = {
        "xargs": with_xargs,
        "Remuda": with_remuda,
        "HyperQueue": with_hyperqueue,
        "GNU parallel": with_parallel,
        "Snakemake": with_snakemake,
    }
    is_long = count > 2_000
    if is_long:
        # It needs five minutes for 2,000 files.
        del systems["Snakemake"]
    print(f"{count:,} files of 16 KiB: pack, sum, merge. Remuda also stores and fetches them.")
    with files(count, 16):
        plain = 0.0
        for name, pipeline in systems.items():
            if pipeline is with_parallel and not shutil.which("parallel"):
                print(f"  {name}: not measured, because parallel is missing")
                continue
            takes_minutes = is_long or pipeline in (with_parallel, with_snakemake)
            seconds = median_of(pipeline, 1 if takes_minutes else RUNS)
            plain = plain or seconds
            print(f"  {name}: {seconds:.1f} s, {seconds / plain:.2f} times xargs", flush=True)


@contextlib.contextmanager
def spread_cluster(round_trip: float, workers: list[list[str]]) -> Iterator[None]:
    """Runs three servers and the workers, each on a host. A worker's words precede its command."""
    program = str(pathlib.Path(sys.executable).with_name("remuda"))
    master = f"tcp://{slow_network.address(1)}:7000"
    tiers = [(host, tier) for tier in ("master", "storage") for host in (1, 2, 3)]
    tiers += [(2, "balancer"), (3, "balancer")]
    tiers += [(4 + number, "worker") for number in range(len(workers))]
    os.environ["REMUDA_CLUSTER"] = master
    with (
        slow_network.hosts(4 + len(workers), round_trip) as enter,
        contextlib.ExitStack() as nodes,
    ):
        for host, tier in tiers:
            port = 7000 if tier == "master" else 0
            settings = {
                "NODE_DATA": f"cluster/{tier}-{host}",
                "NODE_LISTEN": f"tcp://{slow_network.address(host)}:{port}",
                "NODE_MACHINE": f"host-{host}",
                "NODE_MASTERS": master,
                "NODE_INSECURE": "true",
                "WORKER_SLOTS": 1,
                "WORKER_USER": os.geteuid(),
                "LOG": "error",
            }
            command = [*(workers[host - 4] if tier == "worker" else []), *enter[host], "env"]
            command += [*(f"REMUDA_{name}={it}" for name, it in settings.items()), program]
            if (host, tier) == tiers[0]:
                subprocess.run([*command, "cluster", "init"], check=True, capture_output=True)
            node = subprocess.Popen([*command, "serve", tier])
            nodes.callback(node.wait, 60)
            nodes.callback(node.terminate)
        shell("for _ in $(seq 20); do timeout 5 remuda health && break; sleep 1; done; sleep 3")
        shell("remuda nodes --json >nodes")
        assert len(json.loads(pathlib.Path("nodes").read_text())) == len(tiers)
        yield


def over_slow_links() -> None:
    def pipeline(round_trip: float) -> float:
        with spread_cluster(round_trip, [[]] * CPUS):
            return on_cluster()

    print("2,000 files of 16 KiB, with the client, each server and each worker on its own host:")
    with files(2_000, 16):
        median_of(with_xargs, 1)
        direct = 0.0
        for ms in (0, 2, 20):
            seconds = median_of(functools.partial(pipeline, ms / 1000))
            direct = direct or seconds
            print(f"  round trip of {ms} ms: {seconds:.1f} s, {seconds / direct:.2f}", flush=True)


@contextlib.contextmanager
def quarter_of_a_core(name: str) -> Iterator[list[str]]:
    """Gives the words that put a command under that quota."""
    root = pathlib.Path("/sys/fs/cgroup")
    limits = {"cpu.max": "5000 20000"}
    if (root / "cpu").is_dir():
        root, limits = root / "cpu", {"cpu.cfs_period_us": "20000", "cpu.cfs_quota_us": "5000"}
    group = pathlib.Path(tempfile.mkdtemp(prefix=f"remuda-{name}-", dir=root))
    try:
        for file, value in limits.items():
            (group / file).write_text(value)
        yield ["sh", "-c", f'echo 0 >{group}/cgroup.procs && exec "$@"', "-"]
    finally:
        # The worker's helpers end a moment after it.
        shell(f"sleep 1; find {group} -depth -type d -delete")


def speed_up() -> None:
    if os.geteuid() != 0 or not os.access("/sys/fs/cgroup", os.W_OK):
        print("Speed-up: not measured, because quotas need root")
        return
    count, alone = 120, 0.0
    job = "remuda submit --wait --each-line list --stdin name:in/{line} -- gzip -9"
    print(f"{count} tasks that each pack 1 MiB with gzip; a worker has a quarter of a core:")
    with files(count, 1024):
        for workers in range(1, 6):
            with contextlib.ExitStack() as stack:
                quotas = [stack.enter_context(quarter_of_a_core(str(it))) for it in range(workers)]
                stack.enter_context(spread_cluster(0, quotas))
                shell(PUT)
                seconds = shell(job)
            shell("rm -r cluster")
            alone = alone or seconds
            print(f"  {workers} workers: {seconds:.1f} s, {alone / seconds:.2f}", flush=True)


def make_array(seed: int) -> Any:
    import numpy

    return numpy.random.default_rng(seed).random(1_000_000)


def sum_of(array: Any) -> float:
    return float(array.sum())


class ArraySeconds(NamedTuple):
    own: float
    dask: float
    synced_write: float


def array_seconds(runs: int) -> ArraySeconds:
    import cloudpickle
    import distributed

    import remuda

    def timed(stages: Callable[[range], list[float]]) -> float:
        times = []
        # The first run starts the interpreters. Each has new arrays, which are not stored yet.
        for seeds in (range(4), *(range(it * 100, it * 100 + 100) for it in range(1, runs + 1))):
            os.sync()
            start = time.perf_counter()
            sums = stages(seeds)
            times.append(time.perf_counter() - start)
            assert sums == [sum_of(make_array(it)) for it in seeds]
        return statistics.median(times[1:])

    def write(seeds: range) -> float:
        array, start = make_array(0), time.perf_counter()
        with tempfile.TemporaryFile() as file:
            for _ in seeds:
                file.write(array)
            file.flush()
            os.fsync(file.fileno())
            return time.perf_counter() - start

    cloudpickle.register_pickle_by_value(sys.modules[__name__])
    with tempfile.TemporaryDirectory() as folder, remuda.LocalCluster(folder=folder) as local:
        own = timed(lambda it: list(local.client.map(sum_of, local.client.map(make_array, it))))
    quiet = {"dashboard_address": None, "silence_logs": logging.ERROR}
    with distributed.Client(n_workers=CPUS, threads_per_worker=1, **quiet) as dask:
        peer = timed(lambda it: dask.gather(dask.map(sum_of, dask.map(make_array, it))))
    disk = statistics.median(write(range(100)) for _ in range(runs))
    return ArraySeconds(own=own, dask=peer, synced_write=disk)


def arrays() -> None:
    own, peer, disk = array_seconds(RUNS)
    print("One stage makes 100 arrays of 8 MB, and a second sums each; one replica:")
    print(f"  Remuda: {own:.2f} s, {own / (peer + disk):.2f} times the sum of the next two")
    print(f"  Dask: {peer:.2f} s\n  a synced write of the arrays: {disk:.2f} s")


CASES: dict[str, Callable[[], None]] = {
    "pipeline": lambda: beside_peers(2_000),
    "long-pipeline": lambda: beside_peers(20_000),
    "round-trips": over_slow_links,
    "speed-up": speed_up,
    "arrays": arrays,
}
