"""Measures what a lab shares: GPUs, urgent tasks, the room of backups, and the search for used space."""

from __future__ import annotations

import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time

from measuring import CPUS, PROGRAMS, cluster, run


def remuda(*arguments: str) -> str:
    return run("remuda", *arguments).stdout.strip()


def as_person(name: str, *arguments: str) -> None:
    home = os.path.abspath(name)
    variables = {
        **os.environ,
        "HOME": home,
        "XDG_CONFIG_HOME": home,
        "REMUDA_CLUSTER": "default",
    }
    command = [str(PROGRAMS / "remuda"), *arguments]
    subprocess.run(command, env=variables, check=True, capture_output=True, timeout=60)


def contested_gpus() -> None:
    """Two GPUs and six slots. Bob also runs three long tasks without a GPU."""
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.environ.update(REMUDA_CLUSTER=f"{folder}/cluster", CUDA_VISIBLE_DEVICES="0,1")
        remuda("dev", "--detach", "--closed", "--dir=cluster", "--workers=1", "--slots=6")
        try:
            for name in ("anna", "bob"):
                os.mkdir(name)
                as_person(name, "join", remuda("invite", name).split("'")[1])
            as_person("bob", "submit", "--array=1-3", "--", "sleep", "600")
            for name in ("anna", "bob"):
                flags = (f"--name={name}", "--resource=gpu=1", "--array=1-1000")
                as_person(name, "submit", *flags, "--", "sleep", "0.5")
            time.sleep(30)
            turns = [json.loads(remuda("status", it, "--json"))["done"] for it in ("anna", "bob")]
        finally:
            remuda("dev", "stop", "--dir=cluster")
            del os.environ["CUDA_VISIBLE_DEVICES"]
            os.chdir("/")
    print(f"Turns on two GPUs in 30 s: Anna {turns[0]}, Bob {turns[1]}")


def urgent_task() -> None:
    """The long tasks take a second to stop, and the worker then saves their 10 MiB."""
    script = "head -c 10M /dev/urandom >state; trap 'sleep 1; exit' TERM; sleep 600 & wait"
    flags = ("--preemptible", "--checkpoint=1h", "--autosave", f"--array=1-{CPUS}")
    delays = []
    with cluster(CPUS):
        remuda("submit", *flags, "--", "sh", "-c", script)
        for _ in range(5):
            time.sleep(5)
            start = time.time()
            job = remuda("submit", "--priority=5", "--wait", "--", "date", "+%s.%N")
            delays.append(float(remuda("cat", f"job:{job}/0/stdout")) - start)
    print(
        f"An urgent task starts after {statistics.median(delays):.2f} s, at most {max(delays):.2f} s"
    )


def nightly_backups() -> None:
    """Each night replaces a file of 8 MiB, and adds one of 100 KiB."""
    large = 8 << 20
    small = 100 << 10
    with cluster(CPUS):
        for night in range(30):
            for name, size in (("latest", large), (f"summary-{night}", small)):
                pathlib.Path("file").write_bytes(os.urandom(size))
                remuda("put", "file", name)
            remuda("cluster", "backup", "saved", "--files", "--keep=7")
        used = sum(path.stat().st_size for path in pathlib.Path("saved").rglob("*"))
    print(f"7 of 30 nightly backups take {used / (7 * large + 30 * small):.2f} times their data")


def use_of_space() -> None:
    with cluster(CPUS) as started:
        for number in range(100):
            with tempfile.TemporaryDirectory() as folder:
                for file in range(10_000):
                    pathlib.Path(folder, str(file)).write_text(f"{number} {file}")
                remuda("put", folder, f"data-{number}")
        jobs = [started.client.submit_command(["echo", str(number)]) for number in range(10_000)]
        for job in jobs:
            job.wait()
        median = sorted(run("remuda", "df", "--usage") for _ in range(3))[1]
    print("The use of space, with 10^6 files and 10,000 jobs:")
    print(f"  {median.seconds:.1f} s, {median.peak_mib:.0f} MiB")


CASES = {
    "gpus": contested_gpus,
    "urgent": urgent_task,
    "backups": nightly_backups,
    "usage": use_of_space,
}
