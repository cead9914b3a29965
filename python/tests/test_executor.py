"""CPython's own tests of executors, and the rest of the contract.

CPython's classes that are not run here, and why:

- InitializerMixin, FailingInitializerMixin: `initializer` belongs to pools, not to `Executor`.
- ThreadPoolExecutorTest, ProcessPoolExecutorTest and the ShutdownTests of both: they look at a pool's
  threads, processes and queues.
- ExecutorDeadlockTest: it expects a crash to break the pool. Here a crash costs one call.
- FutureTests: they use no executor.
"""

import gc
import importlib
import os
import pathlib
import re
import sys
import tempfile
import time

import calls
import cloudpickle
import pytest

import remuda

MODULES = {
    "BaseTestCase": "util",
    "ExecutorTest": "executor",
    "WaitTests": "test_wait",
    "AsCompletedTests": "test_as_completed",
    "ExecutorShutdownTest": "test_shutdown",
}


def cpython(name):
    """Early releases of 3.11 have one module, later ones a package."""
    try:
        # Some builds of Python leave their tests out. Debian's fit any Python of the same version.
        debian = "/usr/lib/python{}.{}/test".format(*sys.version_info)
        importlib.import_module("test").__path__.append(debian)
        package = importlib.import_module("test.test_concurrent_futures")
    except ImportError:
        reason = "CPython's tests are missing (Debian: libpython3.11-testsuite)"
        assert not os.environ.get("REMUDA_REQUIRE"), reason
        pytest.skip(reason, allow_module_level=True)
    if hasattr(package, name):
        return getattr(package, name)
    return getattr(importlib.import_module(f"{package.__name__}.{MODULES[name]}"), name)


def take_cpython_modules():
    """Debian's count as local modules in another Python, so the jobs of all other tests would carry them."""
    return {name: sys.modules.pop(name) for name in list(sys.modules) if name.startswith("test.")}


@pytest.fixture(autouse=True)
def by_value():
    """Workers may lack CPython's tests."""
    sys.modules.update(CPYTHON_MODULES)
    package = sys.modules["test.test_concurrent_futures"]
    cloudpickle.register_pickle_by_value(package)
    yield
    cloudpickle.unregister_pickle_by_value(package)
    CPYTHON_MODULES.update(take_cpython_modules())


@pytest.mark.usefixtures("cluster")
class Case(cpython("BaseTestCase")):
    worker_count = 4
    limit = 4
    executor_type = remuda.Executor

    def setUp(self):
        # The base class would wait for all threads and children, which include the cluster.
        self.executor = remuda.Executor(max_workers=self.limit)

    def tearDown(self):
        self.executor.shutdown(cancel_futures=True)


class TestExecutor(Case, cpython("ExecutorTest")):
    limit = None
    test_map_timeout = pytest.mark.slow(cpython("ExecutorTest").test_map_timeout)


@pytest.mark.slow
class TestBoundedExecutor(Case, cpython("ExecutorTest")):
    pass


@pytest.mark.slow
class TestWait(Case, cpython("WaitTests")):
    """These race sleeps against each other, so they need a quiet machine."""


@pytest.mark.slow
class TestAsCompleted(Case, cpython("AsCompletedTests")):
    pass


class TestShutdown(Case, cpython("ExecutorShutdownTest")):
    # An atexit handler may still submit calls here.
    test_submit_after_interpreter_shutdown = None

    # It races its own loop of `submit` against short sleeps, so it needs a quiet machine.
    test_cancel_futures = pytest.mark.slow(cpython("ExecutorShutdownTest").test_cancel_futures)

    def test_shutdown_cancels_exactly_the_calls_that_wait(self):
        with tempfile.TemporaryDirectory() as folder:
            gate = pathlib.Path(folder, "go")
            futures = [self.executor.submit(calls.wait_for, gate, n) for n in range(50)]
            self.executor.shutdown(wait=False, cancel_futures=True)
            gate.touch()
            assert [future.result(60) for future in futures[:4]] == [0, 1, 2, 3]
            assert all(future.cancelled() for future in futures[4:])

    @pytest.fixture(autouse=True)
    def with_our_executor(self, monkeypatch, scripts):
        """Some tests import the executor from concurrent.futures, in a new process."""

        def run(_, text):
            text = text.replace("concurrent.futures import", "remuda import")
            text = re.sub(
                "from test.* import sleep_and_print",
                "sleep_and_print = lambda s, it: time.sleep(s) or print(it)",
                text,
            )
            assert scripts.run(text) == ""
            # The script shows what calls print on its standard error.
            return 0, scripts.stderr.removeprefix("[<lambda>, task 0] ").encode(), b""

        monkeypatch.setattr(
            sys.modules[cpython("ExecutorShutdownTest").__module__], "assert_python_ok", run
        )


del Case
CPYTHON_MODULES = take_cpython_modules()


def test_a_script_waits_for_its_executor_at_exit(scripts, tmp_path):
    scripts.run("""
        cluster = remuda.LocalCluster(1)
        executor = remuda.Executor(cluster.client, max_workers=1)
        executor.submit(time.sleep, 0.3)
        executor.submit(os.mkdir, os.path.abspath("made"))
    """)
    assert (tmp_path / "made").exists()


def test_max_workers_bounds_the_calls_on_the_cluster(client, tmp_path):
    def alone(_):
        (tmp_path / "busy").touch(exist_ok=False)
        time.sleep(0.02)
        (tmp_path / "busy").unlink()

    with remuda.Executor(client, max_workers=1) as executor:
        assert list(executor.map(alone, range(10))) == [None] * 10


def test_a_dropped_iterator_cancels_the_rest(client, tmp_path):
    with remuda.Executor(client) as executor:
        results = executor.map(lambda n: n and calls.wait_for(tmp_path / "never"), range(9))
        assert next(results) == 0
        del results
        gc.collect()
    assert client.job("last").status().state == "cancelled"
