"""Measures the figures of the manual, each five times in turns with its peers. `make figures` runs it."""

from __future__ import annotations

import importlib.metadata
import json
import pathlib
import shutil
import statistics
import sys
from collections.abc import Callable
from typing import Any

import compare
import compare_flows
import compare_models
import compare_pipeline
import compare_run
import figure_page
from figure_page import Figure, Recovery, Results
from measuring import CPUS, PROGRAMS, run

ROUNDS = compare_run.ROUNDS
KILLS = 20

# The lines that one run of `remuda bench` prints, by their metric.
Lines = dict[str, dict[str, Any]]


def versioned(name: str) -> str:
    version = importlib.metadata.version(name.lower())
    return f"{name} {'.'.join(version.split('.')[:2])}"


def bench_once(arguments: str) -> Lines:
    printed = run("remuda", "bench", "--json", "--repeat=1", *arguments.split()).stdout
    return {line["metric"]: line for line in map(json.loads, printed.splitlines())}


def bench(arguments: str) -> list[Lines]:
    return [bench_once(arguments) for _ in range(ROUNDS)]


def column(rounds: list[Lines], metric: str, field: str = "value") -> list[float]:
    return [lines[metric][field] for lines in rounds]


def beside_limit(work: str, unit: str, rounds: list[Lines], metric: str, limit: str) -> Figure:
    return Figure(work, unit, column(rounds, metric), {limit: column(rounds, metric, "limit")})


def commands() -> list[Figure]:
    with compare_run.new_home(PROGRAMS / "remuda"):
        start = compare_run.start_times()
        files = compare_run.small_file_times(2_000)
    spawn = bench("spawn")
    latency = bench("latency --masters=3")
    return [
        Figure(
            "`remuda run echo ::: a`, with the start of its servers",
            "s",
            start["Remuda"],
            {"GNU parallel": start["parallel"]},
        ),
        Figure(
            "`gzip -k` for each of 2,000 small files",
            "s",
            files["Remuda"],
            {"GNU parallel": files["parallel"], "`xargs`": files["xargs"]},
            is_in_readme=True,
        ),
        beside_limit("`/bin/true` on a cluster", "tasks/s", spawn, "tasks_per_s", "`posix_spawn`"),
        beside_limit("a job of one empty task", "ms", latency, "p50_ms", "9 messages and 2 syncs"),
    ]


def pipeline(file_count: int, kib: int, size: str) -> Figure:
    rounds = bench(f"pipeline --tasks={file_count} --kib={kib}")
    peers = {
        "`xargs`": column(rounds, "time_s", "limit"),
        "`xargs` and copies": column(rounds, "limit_s", "limit"),
    }
    work = f"a pipeline over {file_count:,} files of {size}"
    return Figure(work, "s", column(rounds, "time_s"), peers)


def pipelines() -> list[Figure]:
    lanes = compare_flows.add_lanes(1_000, has_peer=True, rounds=ROUNDS)
    return [
        pipeline(2_000, 16, "16 KiB"),
        pipeline(500, 1 << 10, "1 MiB"),
        pipeline(4, 256 << 10, "256 MiB"),
        Figure(
            "a flow of 1,000 samples again, after one lane is added",
            "s",
            [it.seconds for it in lanes.own],
            {versioned("Snakemake"): [it.seconds for it in lanes.peer]},
            is_in_readme=True,
        ),
    ]


def calls() -> list[Figure]:
    systems = {
        "Remuda": "remuda, 3 masters, 3 storage nodes",
        "a process pool": "ProcessPoolExecutor",
        versioned("Ray"): "ray",
        versioned("Dask"): "dask",
    }
    rounds = [
        {name: compare.measure(system, runs=1) for name, system in systems.items()}
        for _ in range(ROUNDS)
    ]

    def figure(work: str, unit: str, field: str) -> Figure:
        values = {name: [getattr(it[name], field) for it in rounds] for name in systems}
        return Figure(work, unit, values.pop("Remuda"), values)

    return [
        figure("empty Python calls", "calls/s", "singly"),
        figure("the same in lists of 1,000", "items/s", "in_batches"),
        figure("one call and its result", "ms", "latency_ms"),
    ]


def arrays_and_models() -> list[Figure]:
    arrays = [compare_pipeline.array_seconds(runs=1) for _ in range(ROUNDS)]
    embeddings = [compare_models.embedding_seconds(5_000) for _ in range(ROUNDS)]
    return [
        Figure(
            "100 arrays of 8 MB from one stage to the next",
            "s",
            [it.own for it in arrays],
            {
                versioned("Dask"): [it.dask for it in arrays],
                "Dask and a synced write": [it.dask + it.synced_write for it in arrays],
            },
        ),
        Figure(
            "embedding 5,000 texts with a model",
            "s",
            [own for own, _ in embeddings],
            {"a process pool": [pool for _, pool in embeddings]},
            is_in_readme=True,
        ),
    ]


def files() -> list[Figure]:
    rounds = bench("files")
    return [
        beside_limit("put of a large file", "MiB/s", rounds, "put_mib_per_s", "two synced copies"),
        beside_limit("get of a large file", "MiB/s", rounds, "get_mib_per_s", "a local copy"),
        beside_limit("put of small files", "files/s", rounds, "small_put_per_s", "synced copies"),
        beside_limit(
            "first read in the mount", "MiB/s", rounds, "mount_first_mib_per_s", "an uncached read"
        ),
    ]


def closed_cluster(rounds: list[Lines]) -> list[Figure]:
    steps = {"put": "put", "get": "get", "first_read": "first read"}
    return [
        beside_limit(f"CPU of a {name}, with keys", "s/GiB", rounds, f"{step}_cpu", "plain TCP")
        for step, name in steps.items()
    ]


def single_thread_costs(rounds: list[Lines]) -> dict[str, float]:
    steps = {
        "put": "a client's put",
        "get": "a client's get",
        "first_read": "a worker's inputs",
        "outputs": "a worker's outputs",
    }
    return {
        name: statistics.median(column(rounds, f"{step}_single_thread"))
        for step, name in steps.items()
    }


def recoveries() -> list[Recovery]:
    lines = bench_once(f"recover --kills={KILLS}")
    tiers = [
        ("balancer_ms", "primary balancer", "a task of its successor is recorded"),
        ("leader_ms", "leading master", "outcomes are recorded again"),
        ("worker_ms", "worker", "its task has an outcome"),
        ("storage_read_ms", "storage node", "a read succeeds"),
    ]
    return [
        Recovery(killed, until, median_ms=lines[metric]["value"], slowest_ms=lines[metric]["max"])
        for metric, killed, until in tiers
    ]


def announced(measure: Callable[[], list[Figure]]) -> list[Figure]:
    figures = measure()
    print(*map(figure_page.row, figures), sep="\n", flush=True)
    return figures


def machine() -> str:
    lines = pathlib.Path("/proc/cpuinfo").read_text().splitlines()
    models = (it.partition(":")[2].strip() for it in lines if it.startswith("model name"))
    return f"{CPUS} cores ({next(models, 'of an unknown model')})"


def main() -> None:
    for program in ("parallel", "zstd"):
        if not shutil.which(program):
            sys.exit(f"error: {program} is missing (Debian: {program})")
    byte_rounds = bench("bytes")
    tables = {
        "commands": announced(commands),
        "pipelines": announced(pipelines),
        "python": announced(calls) + announced(arrays_and_models),
        "files": announced(files) + announced(lambda: closed_cluster(byte_rounds)),
    }
    costs = single_thread_costs(byte_rounds)
    figure_page.write(Results(machine(), tables, recoveries(), costs))


if __name__ == "__main__":
    main()
