"""Each mistake gives a clear error, and nothing hangs."""

import ctypes
import itertools
import os
import pickle
import signal
import sys
import threading
import time

import calls
import pytest

import remuda
from remuda._sending import _submission


def test_what_cannot_be_pickled_raises_at_once(client):
    lock = threading.Lock()
    with pytest.raises(remuda.NotPicklable, match="cannot pickle the function.*lock"):
        client.submit(lambda: lock)
    with pytest.raises(remuda.NotPicklable, match="cannot pickle an argument.*generator"):
        client.submit(sum, (n for n in range(3)))
    with pytest.raises(remuda.NotPicklable, match="cannot pickle item 2.*lock"):
        client.map(str, [0, 1, lock])
    with pytest.raises(remuda.NotPicklable, match=r"the result of the call \(lock\)"):
        client.submit(threading.Lock).result()
    with pytest.raises(TypeError, match="must be a function"):
        client.map([1, 2], abs)


def only_on_the_worker(name):
    """Returns an exception class from a module that the client lacks."""
    module = sys.modules["only_there"] = type(sys)("only_there")
    exec("class Odd(Exception): pass", vars(module))
    return module.Odd(name)


def test_a_result_that_the_client_cannot_rebuild(client):
    job = client.map(lambda n: only_on_the_worker("x") if n else n, [1, 0])
    with pytest.raises(pickle.UnpicklingError, match="result of task 0.*only_there"):
        list(job)
    assert list(job.results(errors="return"))[1] == 0


def test_an_exception_that_the_client_cannot_rebuild(client):
    def fail():
        raise only_on_the_worker("text")

    lacking = client.submit(fail).exception()
    assert (type(lacking), str(lacking)) == (remuda.RemoteError, "only_there.Odd: text")
    assert "in fail" in lacking.traceback


def test_another_python_version(client, monkeypatch):
    for python in ("/no/such/python", "/bin/true"):
        with pytest.raises(remuda.CallFailed, match=f"python=.{python}. does not start") as caught:
            client.options(python=python).submit(abs, 1).result()
        assert caught.value.cause == "not_started"
    real = _submission.CallsJob
    monkeypatch.setattr(_submission, "CallsJob", lambda **fields: real(**fields, version="3.99"))
    errors = list(client.map(abs, range(500)).results(errors="return"))
    assert len(errors) == 500
    assert "no Python 3.99" in str(errors[-1])
    assert "it is Python {}.{}".format(*sys.version_info) in str(errors[-1])


@pytest.mark.parametrize(
    ("crash", "cause", "text"),
    [
        (lambda: os._exit(3), "exit", "exited with code 3"),
        (lambda: os._exit(0), "exit", "exited with code 0"),
        (lambda: ctypes.string_at(0), "signal", "in work"),
        (lambda: os.kill(os.getpid(), signal.SIGKILL), "signal", "no memory left"),
        (lambda: (b"x" * (400 << 20), time.sleep(5)), "memory_limit", "more than its 200 MiB"),
    ],
    ids=["exit", "exit 0", "segfault", "killed", "memory"],
)
def test_a_crash_costs_one_call(client, tmp_path, crash, cause, text):
    def work(n):
        calls.note(tmp_path, n)
        return crash() if n == 700 else n

    results = list(client.options(mem="200M").map(work, range(1000)).results(errors="return"))
    error = results.pop(700)
    assert (error.cause, text in str(error)) == (cause, True), error
    assert results == [n for n in range(1000) if n != 700]
    ran = calls.noted(tmp_path)
    # A call that reaches the limit in a used interpreter runs once more.
    assert [n for n in ran if n != 700] == results
    assert ran.count(700) in ((1, 2) if cause == "memory_limit" else (1,))


def test_exits_and_memory_errors_of_python_are_exceptions(client):
    assert client.submit(sys.exit, 4).exception().code == 4
    assert isinstance(client.submit(bytearray, 1 << 50).exception(), MemoryError)


def test_a_call_that_closes_or_writes_to_descriptors_harms_no_other(client):
    def scribble():
        for number in range(3, 10):
            os.write(number, b"garbage")

    wrecks = [lambda: os.closerange(0, 100), lambda: sys.stdout.close(), scribble]
    for future in map(client.submit, wrecks):
        future.exception(30)
    assert list(client.map(print, range(20))) == [None] * 20


def test_binary_and_endless_output(client):
    def spill(count):
        sys.stdout.buffer.write(bytes(range(256)) * count)
        print("\udcff", file=sys.stderr)

    output = client.submit(spill, 1).output()
    assert (output.stdout, output.stderr) == (bytes(range(256)), b"\\udcff\n")
    is_whole = client.submit(spill, 70_000).output().stdout == bytes(range(256)) * 70_000
    assert is_whole


@pytest.mark.parametrize("body", ["pass", "time.sleep(100)"], ids=["waiting", "in the loop"])
@pytest.mark.parametrize("name", [None, "interrupted"])
def test_ctrl_c_cancels_a_job_unless_it_has_a_name(client, scripts, name, body):
    process = scripts.start(f"""
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        job = client.map(time.sleep, [0, 100], name={name!r})
        for _ in job:
            print(job.id, flush=True)
            {body}
    """)
    job = client.job(process.stdout.readline().strip())
    process.send_signal(signal.SIGINT)
    stderr = process.communicate(timeout=20)[1]
    assert "KeyboardInterrupt" in stderr
    assert ("client.job('interrupted')" in stderr) == bool(name)
    assert job.status().state == ("running" if name else "cancelled")
    job.cancel()


def test_a_client_that_forks(scripts):
    printed = scripts.run("""
        import multiprocessing
        cluster = remuda.LocalCluster(1)
        client = cluster.client
        job, future = client.map(abs, [-1]), client.submit(time.sleep, 0.5)

        def in_child(n):
            return client.submit(abs, -n).result() + job[0]

        with multiprocessing.get_context("fork").Pool(2) as pool:
            print(pool.map(in_child, range(4)), flush=True)
        if not os.fork():
            sys.exit(client.submit(abs, -5).result())
        print(os.waitstatus_to_exitcode(os.wait()[1]), future.result(), client.submit(abs, -6).result())
    """)
    assert printed == "[1, 2, 3, 4]\n5 None 6"


def test_no_cluster(scripts, tmp_path):
    del scripts.env["REMUDA_CLUSTER"]
    scripts.env["XDG_RUNTIME_DIR"] = str(tmp_path)
    stderr = scripts.run("client.map(abs, [1])", returncode=1)
    assert "ClusterNotFound" in stderr and "remuda.LocalCluster()" in stderr


def test_a_note_names_the_cluster_of_another_folder(scripts, cli, tmp_path):
    del scripts.env["REMUDA_CLUSTER"]
    scripts.env["REMUDA_SEARCH_ROOT"] = str(tmp_path)
    folder = tmp_path / "elsewhere"
    cli("dev", "--detach", "--dir", folder, "--masters=1", "--storage=1", "--workers=0")
    try:
        scripts.run("client.jobs(), client.jobs()")
        assert scripts.stderr == f"remuda: the cluster of {folder}\n"
        scripts.run("remuda.Client('elsewhere').jobs()")
        assert scripts.stderr == ""
    finally:
        cli("dev", "stop", "--dir", folder)


def test_a_cluster_that_is_down(tmp_path, until):
    with remuda.LocalCluster(1) as cluster:
        client = remuda.Client(cluster.address, connect_timeout=1)
        future = client.submit(lambda: calls.wait_for(tmp_path / "never", calls.note(tmp_path, 0)))
        until(lambda: calls.noted(tmp_path))
        results = iter(client.map(abs, [1]))
    for request in (
        lambda: next(results),
        future.result,
        lambda: client.map(abs, [1]),
        client.jobs,
    ):
        with pytest.raises(remuda.ClusterNotFound, match="no master answered"):
            request()
    with pytest.raises(remuda.ClusterNotFound, match="closed"):
        cluster.client.submit(abs, 1)
    assert not os.path.exists(cluster.folder)


def test_an_endless_iterator(client, monkeypatch):
    for endless in (itertools.count(), itertools.cycle("a"), itertools.repeat(1), range(10**30)):
        with pytest.raises(ValueError, match="buffersize"):
            client.map(str, endless)
    monkeypatch.setattr(_submission, "MAX_UNSIZED_ITEMS", 1000)
    with pytest.raises(ValueError, match="exceed the limit.*buffersize"):
        client.map(str, iter(int, 1))


@pytest.mark.parametrize(
    "options",
    [
        {"mem": "much"},
        {"mem": 4},
        {"cpus": 0},
        {"time_limit": -1},
        {"gpu": 1},
        {"env": {"A": 1}},
        {"packages": "numpy"},
    ],
    ids=str,
)
def test_a_wrong_option_is_named(client, options):
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        client.options(**options)


def test_a_folder_that_holds_no_cluster_is_left_alone(tmp_path):
    (tmp_path / "thesis.tex").touch()
    with pytest.raises(remuda.ClusterError, match="is not empty"):
        remuda.LocalCluster(folder=tmp_path)
    assert (tmp_path / "thesis.tex").exists()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_ten_million_items(client):
    job = client.map(lambda n: n + 1, (n for n in range(10**7)))
    assert all(result == n for n, result in enumerate(job, 1))
    assert len(job) == 10**7


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_an_item_and_a_result_of_one_gibibyte(client):
    item = os.urandom(1 << 20) * 1024
    assert list(client.map(lambda it: it[1:], [item, b"small"])) == [item[1:], b"mall"]
