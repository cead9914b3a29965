"""Compares Remuda with its peers on calls that return their argument. `make compare` runs it.

Each system runs alone, in a new interpreter, with one worker process for each CPU. Every result is
checked. Only Remuda writes calls and results to disk.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import importlib.metadata
import itertools
import json
import logging
import multiprocessing
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any, Callable, NamedTuple

CPUS = len(os.sched_getaffinity(0))
BATCH = 1000
# A timed run has so many calls that it takes at least this long.
RUN_SECONDS = 2.0
RUNS = 3
LATENCY_CALLS = 300
ROW = "{:44} {:>12} {:>20} {:>12}"

Function = Callable[[Any], Any]


class System(NamedTuple):
    """The fastest ways of a system to make many calls, and to make one."""

    map: Callable[[Function, list[Any]], Iterable[Any]]
    call: Callable[[Function, Any], Any]


class Calls(NamedTuple):
    """The calls per second in two forms, and the time of one call."""

    singly: float
    in_batches: float
    latency_ms: float


def same(value: int) -> int:
    return value


def same_for_each(values: list[int]) -> list[int]:
    return [same(value) for value in values]


@contextlib.contextmanager
def start_remuda(copies: int) -> Iterator[System]:
    import remuda

    with remuda.LocalCluster(CPUS, masters=copies, storage=copies) as cluster:
        client = cluster.client
        yield System(client.map, lambda function, item: client.submit(function, item).result())


@contextlib.contextmanager
def start_pool() -> Iterator[System]:
    with concurrent.futures.ProcessPoolExecutor(CPUS, multiprocessing.get_context("fork")) as pool:
        yield System(pool.map, lambda function, item: pool.submit(function, item).result())


@contextlib.contextmanager
def start_ray() -> Iterator[System]:
    # Remuda's local cluster has no keys either.
    os.environ.update(RAY_USAGE_STATS_ENABLED="0", RAY_AUTH_MODE="disabled")
    import ray

    def map_all(function: Function, items: list[Any]) -> Any:
        return ray.get([remote[function](item) for item in items])

    # Ray sends a function to its workers once, if it is wrapped once.
    remote: dict[Function, Function] = {it: ray.remote(it).remote for it in (same, same_for_each)}
    quiet = {"include_dashboard": False, "log_to_driver": False, "logging_level": logging.ERROR}
    with ray.init("local", num_cpus=CPUS, **quiet):
        yield System(map_all, lambda function, item: ray.get(remote[function](item)))


@contextlib.contextmanager
def start_dask() -> Iterator[System]:
    import distributed

    cluster = distributed.LocalCluster(
        n_workers=CPUS, threads_per_worker=1, dashboard_address=None, silence_logs=logging.ERROR
    )
    with cluster, distributed.Client(cluster) as client:
        # A pure call would hash its argument, and might return an earlier result.
        yield System(
            lambda function, items: client.gather(client.map(function, items, pure=False)),
            lambda function, item: client.submit(function, item, pure=False).result(),
        )


SYSTEMS: dict[str, Callable[[], contextlib.AbstractContextManager[System]]] = {
    "remuda, 3 masters, 3 storage nodes": functools.partial(start_remuda, 3),
    "remuda, 1 master, 1 storage node": functools.partial(start_remuda, 1),
    "ProcessPoolExecutor": start_pool,
    "ray": start_ray,
    "dask": start_dask,
}


def singly(system: System, items: list[int]) -> Iterable[int]:
    return system.map(same, items)


def in_batches(system: System, items: list[int]) -> Iterable[int]:
    batches = [items[start : start + BATCH] for start in range(0, len(items), BATCH)]
    return itertools.chain.from_iterable(system.map(same_for_each, batches))


def rate(run: Callable[[list[int]], Iterable[int]], runs: int) -> float:
    """Returns the median calls per second. Shorter runs warm the system up."""
    count, rates = BATCH, list[float]()
    while len(rates) < runs:
        # New items, so that no system can reuse what it has stored.
        first = int.from_bytes(os.urandom(3), "little")
        items = list(range(first, first + count))
        start = time.perf_counter()
        results = list(run(items))
        seconds = time.perf_counter() - start
        if results != items:
            sys.exit("a result is wrong")
        # The first run may be long only because it starts the workers.
        if rates or (seconds >= RUN_SECONDS and count > BATCH):
            rates.append(count / seconds)
        else:
            count *= 2
    return statistics.median(rates)


def latency_ms(system: System) -> float:
    """Returns the median time of one call on a system that is otherwise idle."""
    times = []
    for item in range(LATENCY_CALLS):
        start = time.perf_counter()
        result = system.call(same, item)
        times.append(time.perf_counter() - start)
        if result != item:
            sys.exit("a result is wrong")
    return statistics.median(times) * 1e3


def measure_here(name: str, runs: int) -> Calls:
    with SYSTEMS[name]() as system:
        return Calls(
            latency_ms=latency_ms(system),
            singly=rate(functools.partial(singly, system), runs),
            in_batches=rate(functools.partial(in_batches, system), runs),
        )


def measure(name: str, runs: int) -> Calls:
    """Measures a system in a new interpreter."""
    command = [sys.executable, __file__, name, str(runs)]
    printed = subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=600).stdout
    return Calls(**json.loads(printed.splitlines()[-1]))


def main() -> None:
    with open("/proc/net/route") as routes:
        interfaces = {line.split()[0] for line in routes.readlines()[1:]}
    if interfaces - {"lo"}:
        sys.exit("error: this network has more than loopback\n\nhint: make compare")
    versions = [f"{it} {importlib.metadata.version(it)}" for it in ("remuda", "ray", "dask")]
    print(f"{CPUS} CPUs, Python {platform.python_version()}, {', '.join(versions)}")
    print("Each call returns its argument. Only Remuda writes calls and results to disk.\n")
    print(ROW.format("", "calls/s", "calls/s", "ms, p50"))
    print(ROW.format("", "singly", f"in batches of {BATCH:,}", "one call"), flush=True)
    for name in SYSTEMS:
        calls = measure(name, RUNS)
        rates = [f"{it:,.0f}" for it in (calls.singly, calls.in_batches)]
        print(ROW.format(name, *rates, f"{calls.latency_ms:.2f}"), flush=True)


if __name__ == "__main__":
    if sys.argv[1:]:
        runs = int(sys.argv[2]) if sys.argv[2:] else RUNS
        print(json.dumps(measure_here(sys.argv[1], runs)._asdict()))
    else:
        main()
