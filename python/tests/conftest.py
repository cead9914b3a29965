import contextlib
import os
import signal
import subprocess
import sys
import textwrap
import time

import pytest
from outside import Site, without_routes

import remuda


def pytest_addoption(parser):
    parser.addoption("--slow", action="store_true", help="also run the tests marked slow")


def pytest_collection_modifyitems(config, items):
    if not config.getoption("--slow"):
        items[:] = [item for item in items if "slow" not in item.keywords]


@pytest.fixture(scope="session", autouse=True)
def own_surroundings(tmp_path_factory):
    """No test finds a cluster, a cache or a GPU of the person who runs it."""
    for name in ("XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"):
        os.environ[name] = str(tmp_path_factory.mktemp(name.lower()))
    os.environ.pop("REMUDA_CLUSTER", None)
    # Each process of a parallel run has its own base folder.
    os.environ["REMUDA_SEARCH_ROOT"] = str(tmp_path_factory.getbasetemp())
    # It would hide text that is lost in a buffer.
    os.environ.pop("PYTHONUNBUFFERED", None)
    os.environ["CUDA_VISIBLE_DEVICES"] = os.environ["ROCR_VISIBLE_DEVICES"] = "4,7"
    os.chdir(tmp_path_factory.mktemp("cwd"))


@pytest.fixture(scope="session")
def cluster(own_surroundings):
    with remuda.LocalCluster(slots=4) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    return cluster.client


@pytest.fixture
def cli(cluster):
    """Runs the `remuda` program on the shared cluster."""

    def run(*arguments):
        program = os.path.join(os.path.dirname(sys.executable), "remuda")
        env = {**os.environ, "REMUDA_CLUSTER": cluster.address}
        done = subprocess.run(
            [program, *map(str, arguments)], env=env, capture_output=True, timeout=60
        )
        return (done.stdout + done.stderr).decode(errors="replace")

    return run


class Scripts:
    """Runs scripts as a user does: each in a process of its own, without a `__main__` guard."""

    def __init__(self, folder, address):
        self.folder = folder
        self.env = {**os.environ, "REMUDA_CLUSTER": address}
        self.started = []
        # The standard error of the last `run`.
        self.stderr = ""

    def start(self, text):
        head = "import os, sys, time\nimport remuda\nclient = remuda.Client()\nHERE = os.getcwd()\n"
        (self.folder / "script.py").write_text(head + textwrap.dedent(text))
        process = subprocess.Popen(
            [sys.executable, "-B", "-X", "faulthandler", "script.py"],
            cwd=self.folder,
            env=self.env,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.started.append(process)
        return process

    def run(self, text, returncode=0):
        """Returns the standard output, or the standard error of a script that is to fail."""
        process = self.start(text)
        try:
            stdout, self.stderr = process.communicate(timeout=100)
        except subprocess.TimeoutExpired:
            # It then prints where its threads are.
            process.send_signal(signal.SIGABRT)
            pytest.fail("the script did not end:\n" + "".join(process.communicate(timeout=30)))
        assert process.returncode == returncode, self.stderr
        return (self.stderr if returncode else stdout).strip()

    def close(self):
        for process in self.started:
            process.kill()
            process.communicate(timeout=30)

    def write(self, files):
        """Writes files beside the script. The keys are their paths."""
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(textwrap.dedent(text))


@pytest.fixture
def scripts(cluster, tmp_path):
    with contextlib.closing(Scripts(tmp_path, cluster.address)) as scripts:
        yield scripts


@pytest.fixture(scope="module")
def apart(own_surroundings):
    """Runs scripts on two workers that see neither the script's folders nor each other's."""
    address = "tcp://127.0.0.1:7000"
    with (
        without_routes(),
        Site() as site,
        contextlib.closing(Scripts(site.folder, address)) as scripts,
    ):
        site.start_cluster("--workers 0 --tcp 7000")
        scripts.workers = []
        for name in ("one", "two"):
            worker = site.start(f"""exec unshare --mount --uts sh -ec 'hostname {name}
                mount -t tmpfs none $HOME; mount -t tmpfs none /dev/shm; cd /
                export TMPDIR=$HOME REMUDA_WORKER_SLOTS=2 REMUDA_WORKER_USER=root REMUDA_NODE_MACHINE={name}
                exec remuda serve worker --cluster {address}' 2>{name}.log""")
            scripts.workers.append(worker)
            site.callback(worker.wait, 30)
            site.callback(worker.terminate)
        site.run(
            "until [ $(remuda nodes | grep -c ^worker) = 2 ]; do [ $SECONDS -lt 60 ]; sleep 0.1; done"
        )
        scripts.env["TMPDIR"] = str(site.folder)
        yield scripts


@pytest.fixture
def until():
    def wait(condition, seconds=60):
        deadline = time.monotonic() + seconds
        while not (value := condition()):
            assert time.monotonic() < deadline, "the condition did not come true"
            time.sleep(0.02)
        return value

    return wait
