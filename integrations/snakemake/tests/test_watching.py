"""The plugin keeps track of its jobs, and cancels them if the workflow stops."""

import os
import shutil
import signal
import time

import pytest
from conftest import TIMEOUT_S

SNAKEFILE = """
rule all:
    input: "0.txt", "1.txt", "2.txt"

rule wait:
    output: "{index}.txt"
    shell: "until [ -e {config[gate]} ]; do sleep 0.1; done; touch {output}"
"""
# Runs the real program. After one command it hangs, so that Ctrl-C meets that command.
SLOW = """#!/bin/sh
[ "$1" = {command} ] || exec {remuda} "$@"
{remuda} "$@"
touch {mark}
exec sleep {timeout_s}
"""


def wait_for(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.mark.parametrize("command", ["status", "submit"])
def test_ctrl_c_cancels_all_jobs(project, tmp_path, command):
    mark = tmp_path / "mark"
    slow = SLOW.format(
        command=command, remuda=shutil.which("remuda"), mark=mark, timeout_s=TIMEOUT_S
    )
    project.write({"Snakefile": SNAKEFILE, "bin/remuda": slow})
    (project.folder / "bin/remuda").chmod(0o755)
    project.variables["PATH"] = f"{project.folder}/bin:{os.environ['PATH']}"
    job_count = 3 if command == "status" else 1
    with project.start("--config", f"gate={tmp_path}/gate") as process:
        wait_for(lambda: mark.exists() and len(project.jobs()) == job_count)
        # A terminal sends the signal to the whole process group.
        os.killpg(process.pid, signal.SIGINT)
        messages = process.communicate(timeout=60)[0]
    assert process.returncode != 0
    assert "Traceback" not in messages
    wait_for(lambda: not project.jobs("--unfinished"))
    assert [it["state"] for it in project.jobs()] == ["cancelled"] * job_count


def test_jobs_finish_behind_a_hundred_newer_jobs(project, tmp_path):
    project.write({"Snakefile": SNAKEFILE})
    with project.start("--config", f"gate={tmp_path}/gate") as process:
        wait_for(lambda: len(project.jobs()) == 3)
        for _ in range(101):
            project.remuda("submit", "--hold", "--", "true")
        assert not any(it["name"] for it in project.jobs())
        (tmp_path / "gate").touch()
        messages = process.communicate(timeout=TIMEOUT_S)[0]
    assert process.returncode == 0, messages
    assert len(list(project.folder.glob("*.txt"))) == 3
