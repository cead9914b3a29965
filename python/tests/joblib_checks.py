"""Runs each test of joblib's `Parallel` that takes the backend loky with ours instead."""

import joblib.test.test_parallel as theirs
import pytest

import remuda.joblib  # noqa: F401

MANAGER, MEMMAP = (
    "calls cannot reach a multiprocessing.Manager",
    "it expects arrays to arrive as memmaps",
)
LEFT_OUT = {
    "test_error_capture": "it looks at the processes of a pool",
    "test_dispatch_multiprocessing": MANAGER,
    "test_initializer_context": MANAGER,
    "test_initializer_parallel": MANAGER,
    "test_auto_memmap_on_arrays_from_generator": MEMMAP,
    "test_memmapping_leaks": MEMMAP,
}


@pytest.fixture(autouse=True)
def backend_in_new_processes(cluster, monkeypatch, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import remuda.joblib")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("REMUDA_CLUSTER", cluster.address)


for name, test in vars(theirs).items():
    for at, mark in enumerate(getattr(test, "pytestmark", ()) if name.startswith("test_") else ()):
        if mark.name == "parametrize" and mark.args[0] == "backend" and "loky" in mark.args[1]:
            test.pytestmark[at] = pytest.mark.parametrize("backend", ["remuda"]).mark
            globals()[name] = pytest.mark.skipif(name in LEFT_OUT, reason=LEFT_OUT.get(name, ""))(
                test
            )
del test
