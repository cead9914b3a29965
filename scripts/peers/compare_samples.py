"""Measures second runs and flows, beside Snakemake, joblib and HyperQueue. `make compare` runs it,
also for the cases of the other `compare_*.py` that it imports.

usage: compare_samples.py [CASE...]
"""

from __future__ import annotations

import contextlib
import csv
import importlib.metadata
import io
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time
import urllib.request

import compare_flows
import compare_lab
import compare_models
import compare_observation
import compare_pipeline
from measuring import CPUS, cluster, peak_mib, run, run_snakemake

JOBS = """
[[job]]
name = "copy"
table = "samples.csv"
input = ["reads={reads}"]
command = ["cat", "{input:reads}"]

[[job]]
name = "again"
after-each = ["copy"]
input = ["copied=job:copy/{task}/stdout"]
command = ["cat", "{input:copied}"]
"""

SNAKEFILE = """
import csv
rule all:
    input: [f"again/{it['sample']}" for it in csv.DictReader(open("samples.csv"))]
rule copy:
    input: "in/{sample}"
    output: "copy/{sample}"
    shell: "cat {input} >{output}"
rule again:
    input: "copy/{sample}"
    output: "again/{sample}"
    shell: "cat {input} >{output}"
"""


def add_samples(numbers: range, *folders: str) -> None:
    for folder in folders:
        os.makedirs(folder, exist_ok=True)
        for it in numbers:
            pathlib.Path(folder, f"s{it}").write_text(f"sample {it}\n" * 20)
    with open("samples.csv", "a") as sheet:
        csv.writer(sheet).writerows((f"s{it}", f"in/s{it}") for it in numbers)


def one_more_sample(count: int, has_peer: bool) -> None:
    with cluster(CPUS):
        pathlib.Path("jobs.toml").write_text(JOBS)
        pathlib.Path("Snakefile").write_text(SNAKEFILE)
        pathlib.Path("samples.csv").write_text("sample,reads\n")
        # Snakemake's first run is made by hand, so it has no metadata to compare.
        add_samples(range(count), "in", *(["copy", "again"] if has_peer else []))
        submit = ("submit", "--file", "jobs.toml", "--reuse=rows", "--wait")
        first, runs, peers = run("remuda", *submit), [], []
        for it in range(count, count + 3):
            add_samples(range(it, it + 1), "in")
            runs.append(run("remuda", *submit))
            for job in runs[-1].stdout.split():
                status = json.loads(run("remuda", "status", job, "--json").stdout)
                assert (status["done"], status["reused"]) == (it + 1, it), status
            if has_peer:
                peers.append(run_snakemake())
        print(
            f"{count:,} samples, two stages; the first run took {first.seconds:.0f} s. One added, 2 tasks:"
        )
        for name, measured in (("Remuda", runs), ("Snakemake", peers)):
            for median in sorted(measured)[1:2]:
                print(f"  {name}: {median.seconds:.2f} s, {median.peak_mib:.0f} MiB")


def one_changed_object() -> None:
    if not shutil.which("minio"):
        print("One changed object in S3: not measured, because minio is missing")
        return
    count, server = 10_000, "127.0.0.1:9000"
    keys = {"AWS_ACCESS_KEY_ID": "compare", "AWS_SECRET_ACCESS_KEY": "compare-secret"}
    os.environ.update(keys, AWS_ENDPOINT_URL=f"http://{server}", MINIO_UPDATE="off")
    os.environ.update(zip(("MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"), keys.values()))
    os.environ["MINIO_PROMETHEUS_AUTH_TYPE"] = "public"

    def fetched_count() -> int:
        # The server renews its figures every ten seconds.
        time.sleep(11)
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        text = direct.open(f"http://{server}/minio/v2/metrics/cluster", timeout=30).read().decode()
        return sum(
            int(float(it)) for it in re.findall(r'_requests_total{api="getobject".* (.+)', text)
        )

    with cluster(CPUS):
        os.makedirs("served/lab")
        add_samples(range(count), "in")
        command = ["minio", "server", "--quiet", "--address", server, "served"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as minio:
            try:
                time.sleep(5)
                run("remuda", "secret", "set", "s3://lab", "--from-environment")
                run("remuda", "get", run("remuda", "put", "in").stdout.strip(), "s3://lab/in/")
                first, before = run("remuda", "put", "s3://lab/in/"), fetched_count()
                pathlib.Path("in/s7").write_text("changed")
                changed = run("remuda", "put", "in/s7").stdout.strip()
                run("remuda", "get", changed, "s3://lab/in/s7", "--overwrite")
                second, after = run("remuda", "put", "s3://lab/in/"), fetched_count()
                assert second.stdout == run("remuda", "put", "in").stdout
            finally:
                minio.terminate()
    print(f"{count:,} objects in MinIO: {before:,} fetched in {first.seconds:.1f} s")
    print(f"  one changed: {after - before} fetched in {second.seconds:.1f} s")


def square(item: int) -> int:
    return item * item


def one_more_item() -> None:
    joblib = importlib.import_module("joblib")

    count, peer_count = 10**6, 5_000
    with cluster(CPUS) as started:
        client = started.client.options(reuse="rows")
        client.map(square, list(range(count)), name="squares").wait()
        start = time.perf_counter()
        results = list(client.map(square, list(range(-1, count)), name="squares"))
        rate = count / (time.perf_counter() - start)
        assert results == list(map(square, range(-1, count)))
        assert json.loads(run("remuda", "status", "squares", "--json").stdout)["reused"] == count
        cached = joblib.Memory("memory", verbose=0).cache(square)
        list(map(cached, range(peer_count)))
        start = time.perf_counter()
        list(map(cached, range(-1, peer_count)))
        peer_rate = peer_count / (time.perf_counter() - start)
    print(f"{count:,} Python items, one added, all results read: {rate:,.0f} items/s")
    print(f"  joblib.Memory, on {peer_count:,} items: {peer_rate:,.0f} items/s")


def slow_samples() -> None:
    import hyperqueue
    from hyperqueue.cluster import WorkerConfig

    def script(stage: int, sample: object) -> list[str]:
        return ["sh", "-c", f"if [ $0 = {stage} ]; then sleep 6; else sleep 0.5; fi", str(sample)]

    with cluster(8) as started:
        start = time.perf_counter()
        last = started.client.submit_command(script(0, "{index}"), count=16)
        for stage in (1, 2):
            last = started.client.submit_command(script(stage, "{index}"), after_each=last)
        assert last.wait().done == 16
        seconds = time.perf_counter() - start
        with hyperqueue.LocalCluster() as peer:
            peer.start_worker(WorkerConfig(cores=8))
            client, job = peer.client(), hyperqueue.Job()
            for sample in range(16):
                before: list[object] = []
                for stage in range(3):
                    before = [
                        job.program(script(stage, sample), deps=before, stdout=None, stderr=None)
                    ]
            time.sleep(1)
            start = time.perf_counter()
            # It draws a progress bar.
            with contextlib.redirect_stderr(io.StringIO()):
                client.wait_for_jobs([client.submit(job)])
            peer_seconds = time.perf_counter() - start
    print("16 samples, 3 stages, 8 slots; 0.5 s each, but 6 s for one task of each stage:")
    print(f"  Remuda: {seconds:.1f} s\n  HyperQueue: {peer_seconds:.1f} s")


def long_stages() -> None:
    with cluster(CPUS):
        run("remuda", "submit", "--noop", "--array", "1-1000", "--wait")
        before, start = peak_mib("master"), time.perf_counter()
        job = run("remuda", "submit", "--noop", "--array", "1-10000000").stdout.strip()
        for _ in range(2):
            job = run("remuda", "submit", "--noop", "--after-each", job).stdout.strip()
        run("remuda", "wait", job)
        seconds, growth = time.perf_counter() - start, peak_mib("master") - before
    print(
        f"Three stages of 10^7 empty tasks: {seconds:.0f} s; the master's peak grew by {growth:.1f} MiB"
    )


CASES = {
    **compare_pipeline.CASES,
    **compare_lab.CASES,
    "samples": lambda: one_more_sample(10_000, True),
    "many-samples": lambda: one_more_sample(100_000, False),
    "flow": lambda: compare_flows.one_more_lane(1_000, True),
    "large-flow": lambda: compare_flows.one_more_lane(10_000, False),
    "observation": compare_observation.observation,
    "embedding": compare_models.embedding,
    "batches": compare_models.batches,
    "objects": one_changed_object,
    "items": one_more_item,
    "slow": slow_samples,
    "stages": long_stages,
}

if __name__ == "__main__":
    names = ("remuda", "snakemake", "joblib", "hyperqueue")
    print(f"\n{CPUS} CPUs,", ", ".join(f"{it} {importlib.metadata.version(it)}" for it in names))
    for case in sys.argv[1:] or CASES:
        CASES[case]()
        sys.stdout.flush()
