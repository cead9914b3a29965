"""What time does to named jobs: the UUID of a forgotten job comes back, and storage loses results."""

import contextlib
import os
import pathlib
import re
import shutil
import subprocess

import pytest
from conftest import Scripts
from outside import require

from remuda._connection import find_program

# Only the master runs while its clocks leap, so no other node seems to be away.
WEEK = """
remuda dev stop --dir c
echo +0 >clock
REMUDA_CLUSTER=$(grep ^listen c/master-1/master.toml | cut -d '"' -f 2)
mkdir -m 700 -p $(dirname ${REMUDA_CLUSTER#ipc://})
LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' FAKETIME_TIMESTAMP_FILE=clock FAKETIME_NO_CACHE=1 \
FAKETIME_DONT_FAKE_MONOTONIC=0 FAKETIME_FORCE_MONOTONIC_FIX=0 \
    remuda serve master --config c/master-1/master.toml 2>master.log &
trap "kill $!; wait $!" EXIT
remuda status $unnamed
echo +8d >clock
while remuda status $unnamed; do sleep 0.2; done
"""
START = "remuda dev --detach --dir c --masters 1 --balancers 1 --storage 1 --workers 1 --slots 2"

STAGES = """
    factor = {}
    first = client.map(lambda n: n * factor, [1, 2], name="first", resume="auto")
    print(list(client.map(str, first, name="second", resume="auto")))
"""
COSTLY = 'print(client.map(lambda _: time.time(), [0], name="costly", resume="auto").result())'


@pytest.fixture
def scripts(tmp_path):
    with contextlib.closing(Scripts(tmp_path, str(tmp_path / "c"))) as scripts:
        yield scripts


@pytest.fixture
def shell(scripts):
    """Starts a cluster, and runs shell commands on it."""

    def run(text):
        command = ["bash", "-ec", f"PATH=$(dirname $0):$PATH\n{text}", find_program()]
        done = subprocess.run(
            command,
            cwd=scripts.folder,
            env=scripts.env,
            capture_output=True,
            text=True,
            timeout=100,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    with contextlib.ExitStack() as stack:
        stack.callback(run, "remuda dev stop --dir c || true")
        run(START)
        yield run


def test_reuse_and_resume_are_right_a_week_after_a_job_was_forgotten(scripts, shell):
    require("faketime", shutil.which("faketime"))
    reuse = "remuda submit --reuse --name command -- true; remuda wait command >&2"
    shell(f"{reuse}; remuda forget command")
    scripts.run(COSTLY + '\nclient.job("costly").forget()')
    command, costly = shell(reuse), scripts.run(COSTLY)
    assert scripts.run(STAGES.format(1)) == "['1', '2']"
    shell("remuda forget first")
    shell(f"unnamed=$(remuda submit -- true); remuda wait $unnamed{WEEK}")
    shell(START)
    assert (shell(reuse), scripts.run(COSTLY)) == (command, costly)
    assert scripts.run(STAGES.format(10)) == "['10', '20']"


def test_a_map_whose_results_are_lost_starts_anew(scripts, shell):
    script = 'print(client.map(str.upper, ["precious"], name="lost", resume=True).result())'
    scripts.run(script)
    volumes = (scripts.folder / "c/storage-1/volumes").rglob("*")
    for volume in filter(pathlib.Path.is_file, volumes):
        with volume.open("r+b") as file:
            for found in re.finditer(b"PRECIOUS", file.read()):
                os.pwrite(file.fileno(), b"-", found.start())
    shell("remuda check --verify --give-up")
    assert scripts.run(script) == "PRECIOUS"
    assert "some of its results are lost" in scripts.stderr
