"""Measures what it costs to record the reads of tasks: the same new work with and without reuse."""

from __future__ import annotations

import pathlib
import random
import statistics
import subprocess
import time
import uuid
from typing import Callable

from measuring import CPUS, cluster, run

ROUNDS = 5
SAMPLES = 20
READS = 20_000
EMPTY_TASKS = 2_000
EMPTY_CALLS = 200_000

ALIGN = "bwa mem $REMUDA_INPUTS/ref/ref.fa {file} | samtools sort -o a.bam; samtools flagstat a.bam"

# It gets the name of a new job, and whether that has reuse.
Work = Callable[[str, bool], object]


def compare(title: str, work: Work) -> None:
    seconds: dict[bool, list[float]] = {False: [], True: []}
    # The first round fills the caches.
    for _ in range(ROUNDS + 1):
        for reuses, times in seconds.items():
            start = time.perf_counter()
            work(uuid.uuid4().hex, reuses)
            times.append(time.perf_counter() - start)
    plain, observed = (times[1:] for times in seconds.values())
    ratios = sorted(it / other for it, other in zip(observed, plain))
    print(
        f"{title}: {statistics.median(plain):.2f} s, and {statistics.median(observed):.2f} s with reuse; "
        f"{statistics.median(ratios):.2f} times as long ({ratios[0]:.2f} to {ratios[-1]:.2f})"
    )


def submitting(*arguments: str) -> Work:
    def submit(name: str, reuses: bool) -> None:
        run("remuda", "submit", "--wait", "--name", name, *["--reuse=rows"] * reuses, *arguments)

    return submit


def write_samples() -> None:
    draw = random.Random(1)
    genome = "".join(draw.choices("ACGT", k=1_000_000))
    for folder in ("ref", "reads"):
        pathlib.Path(folder).mkdir()
    pathlib.Path("ref/ref.fa").write_text(f">chr1\n{genome}\n")
    subprocess.run(["bwa", "index", "ref/ref.fa"], capture_output=True, check=True, timeout=100)
    for sample in range(SAMPLES):
        starts = draw.sample(range(len(genome) - 100), READS)
        reads = (f"@r{start}\n{genome[start : start + 100]}\n+\n{'I' * 100}\n" for start in starts)
        pathlib.Path(f"reads/{sample}.fq").write_text("".join(reads))


def observation() -> None:
    with cluster(CPUS) as started:

        def map_calls(name: str, reuses: bool) -> None:
            client = started.client.options(reuse="rows") if reuses else started.client
            assert sum(client.map(bool, range(EMPTY_CALLS), name=name)) == EMPTY_CALLS - 1

        write_samples()
        inputs = ["--each-file", "reads/*.fq", "--input", "ref"]
        compare(
            f"bwa and samtools on {SAMPLES} samples of {READS:,} reads",
            submitting(*inputs, "--", "bash", "-ec", ALIGN),
        )
        compare(
            f"{EMPTY_TASKS:,} times /bin/true",
            submitting("--array", f"1-{EMPTY_TASKS}", "--", "/bin/true"),
        )
        compare(f"a map of {EMPTY_CALLS:,} empty calls", map_calls)
