"""What earlier releases have stored opens with this version."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest
from outside import require

from remuda._connection import find_program
from remuda._packing import _pickler

RELEASED = Path(__file__).parents[2] / "tests" / "released"


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the stored calls need Python 3.11")
@pytest.mark.parametrize("data_format", [2, 3, 4, 5])
def test_a_closed_cluster_of_the_format_opens_without_loss(data_format):
    require("root", data_format != 5 or os.geteuid() == 0)
    has_images = (
        data_format != 3 or subprocess.run(["unshare", "-rm", "true"], timeout=10).returncode == 0
    )
    script = RELEASED / f"open-data-{data_format}"
    done = subprocess.run(
        [script, find_program(), sys.executable, RELEASED / str(data_format)],
        env={**os.environ, "WITHOUT_IMAGE": "" if has_images else "yes"},
        capture_output=True,
        text=True,
        timeout=200,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith("\n0 differences\n")
    assert "AGAIN" not in done.stdout, "stored results were computed again"
    require("userns", has_images)


def test_a_pickle_finds_a_moved_module_under_its_released_name():
    assert pickle.loads(b"cremuda._pickler\nNeeds\n.") is _pickler.Needs
    with pytest.raises(ModuleNotFoundError):
        pickle.loads(b"cremuda._never\nNeeds\n.")
