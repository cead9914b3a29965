"""Runs each test of joblib's `Parallel` that takes the backend loky with ours instead."""

import joblib.test.test_parallel as theirs
import pytest

import remuda.joblib  # noqa: F401

pytestmark = pytest.mark.usefixtures("cluster")

LEFT_OUT = {}

for name, test in vars(theirs).items():
    for at, mark in enumerate(getattr(test, "pytestmark", ()) if name.startswith("test_") else ()):
        if mark.name == "parametrize" and mark.args[0] == "backend" and "loky" in mark.args[1]:
            test.pytestmark[at] = pytest.mark.parametrize("backend", ["remuda"]).mark
            globals()[name] = pytest.mark.skipif(name in LEFT_OUT, reason=LEFT_OUT.get(name, ""))(
                test
            )
del test
