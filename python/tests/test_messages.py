"""What calls print, warn of and raise reaches the script, and so does why they wait."""

import concurrent.futures
import dataclasses
import errno
import json
import signal
import subprocess
import sys
import threading
import urllib.error
import warnings

import calls
import pytest

import remuda

TALK = """
    import logging, warnings
    logging.basicConfig(level=logging.INFO)
    def fit(n):
        print("the same line")
        print(f"\\x1b[31mstep\\x07 {n}")
        logging.getLogger("fit").info("logged")
        warnings.warn("did not converge", RuntimeWarning)
        return n
"""


@pytest.mark.parametrize(
    "use",
    [
        "job = client.map(fit, range(5)); list(job), list(job)",
        "client.map(fit, range(5)).wait()",
        "list(client.map(fit, range(5), buffersize=8))",
        "client.reduce(sum, client.map(fit, range(5))).result()",
        "remuda.gather([client.submit(fit, n) for n in range(5)])",
    ],
    ids=["results", "wait", "stream", "earlier stage", "futures"],
)
def test_output_and_warnings_appear_once(scripts, use):
    assert scripts.run(f"{TALK}\n    {use}") == ""
    lines = scripts.stderr.splitlines()
    shown = [line.partition("] ")[2] for line in lines if line.startswith("[fit, task ")]
    assert sorted(shown) == ["logged", *(f"step\\x07 {n}" for n in range(5)), "the same line"]
    assert scripts.stderr.count("RuntimeWarning: did not converge") == 1
    assert "repeated 'the same line'" in scripts.stderr


def test_output_has_a_bound_and_can_be_turned_off(client, capsys):
    list(client.map(lambda n: [print(n, line) for line in range(100)], range(50)))
    *lines, last = capsys.readouterr().err.splitlines()
    assert len(lines) == 200 and "remuda logs" in last
    list(client.options(echo=False).map(print, range(3)))
    client.options(echo=False).submit(print, 3).result()
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("use", ["map(work, [0])[0]", "submit(work, 0).result()"])
def test_a_running_call_is_heard(scripts, tmp_path, use):
    process = scripts.start(f"""
        def work(_):
            print("so far")
            while not os.path.exists(HERE + "/go"):
                time.sleep(0.02)
            print("the rest")
        client.{use}
    """)
    assert process.stderr.readline() == "[work, task 0] so far\n"
    (tmp_path / "go").touch()
    assert process.communicate(timeout=60)[1] == "[work, task 0] the rest\n"


def test_the_filters_of_the_script_decide(client):
    class Drift(UserWarning):
        def __init__(self, amount):
            super().__init__(f"drifted by {amount}")
            self.amount = amount

    def work(n):
        warnings.warn(Drift(n % 2), stacklevel=1)

    with pytest.warns(Drift) as caught:
        list(client.map(work, range(10)))
    assert [(it.message.amount, it.filename) for it in caught] == [(0, __file__), (1, __file__)]
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with pytest.raises(Drift):
            list(client.map(work, [0]))
        assert isinstance(client.submit(work, 3).exception(), Drift)


@pytest.mark.parametrize("code", ["", "0", "3", "'no input'"])
def test_an_exit_in_a_call_is_an_error_that_names_the_task(scripts, code):
    said = scripts.run(f"sum(client.map(lambda n: sys.exit({code}) if n == 3 else n, range(6)))", 1)
    assert "CallExited: task 3 of job" in said and f"called sys.exit({code})" in said


def test_a_traceback_shows_the_lines_that_were_sent(scripts):
    printed = scripts.run("""
        class Model:
            def run(self, n):
                return [n / it for it in (0,)]
        def outer():
            return lambda n: Model().run(n)
        os.remove(__file__) if client.map(abs, [1]) and __import__("linecache").getline(__file__, 1) else None
        print(client.submit(outer(), 1).exception().__cause__)
    """)
    assert 'script.py", line' in printed and "_runner" not in printed
    assert (
        "return lambda n: Model().run(n)" in printed and "return [n / it for it in (0,)]" in printed
    )


def test_exceptions_arrive_as_they_were_raised(client):
    class Formatted(Exception):
        def __init__(self, first, *, second):
            super().__init__(f"{first} and {second}")
            self.second = second

    class Missing(FileNotFoundError):
        def __init__(self, path):
            super().__init__(errno.ENOENT, "gone", path)

    class Slim(KeyError):
        __slots__ = ("key",)

        def __init__(self):
            self.key = 5

    @dataclasses.dataclass(frozen=True)
    class Frozen(Exception):
        row: int

    def noted():
        error = json.JSONDecodeError("bad", "{]", 1)
        error.__notes__, error.path = ["in row 7"], "a.json"
        return error

    def fail(make):
        raise make()

    makers = [
        lambda: Formatted(1, second=2),
        lambda: Missing("a.csv"),
        Slim,
        lambda: Frozen(3),
        noted,
        lambda: subprocess.CalledProcessError(2, ["ls"], output=b"out"),
        lambda: UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"),
        lambda: SyntaxError("bad", ("a.py", 1, 2, "text")),
        lambda: ImportError("no", name="module"),
        lambda: StopAsyncIteration(4),
    ]
    if sys.version_info >= (3, 11):
        makers.append(lambda: ExceptionGroup("two", [KeyError(1), Missing("b")]))  # noqa: F821
    job = client.map(fail, makers)
    for got, wanted in zip(job.results(errors="return"), (make() for make in makers)):
        assert (type(got), str(got), repr(got)) == (type(wanted), str(wanted), repr(wanted))
        assert got.__notes__[:-1] == getattr(wanted, "__notes__", [])
        names = [
            it for it in dir(wanted) if it[0] != "_" and not callable(getattr(wanted, it, len))
        ]
        assert [repr(getattr(got, it)) for it in names] == [
            repr(getattr(wanted, it)) for it in names
        ]
    with pytest.raises(Frozen):
        job[3]


def test_an_exception_whose_args_are_read_only_keeps_its_class(client):
    class Refused(Exception):
        def __init__(self, reason):
            self.reason = reason

        @property
        def args(self):
            return (self.reason,)

    def refuse():
        raise Refused("full")

    error = client.submit(refuse).exception()
    assert (type(error), error.args, str(error)) == (Refused, ("full",), "full")


def test_a_status_can_be_shown_after_its_cluster_has_ended():
    with remuda.LocalCluster(1) as cluster:
        status = cluster.client.options(cpus=1000).map(abs, [1]).status()
    assert "0 of 1 done" in str(status) and "total=1" in repr(status)
    assert "<td>queued</td>" in status._repr_html_()


def test_an_attribute_that_cannot_travel_costs_only_itself(client):
    def fail(n):
        if n:
            raise urllib.error.HTTPError("http://a", 404, "gone", {}, sys.stdin.buffer)
        raise OSError(threading.Lock())

    lock, http = client.map(fail, range(2)).results(errors="return")
    assert type(lock) is OSError and "lock object" in str(lock)
    assert (type(http), http.code, str(http)) == (
        urllib.error.HTTPError,
        404,
        "HTTP Error 404: gone",
    )


def test_causes_and_contexts_arrive(client):
    def fail(is_explicit):
        try:
            {}["key"]
        except KeyError as error:
            if is_explicit:
                raise ValueError("outer") from error
            raise ValueError("outer")  # noqa: B904

    implicit, explicit = client.map(fail, [False, True]).results(errors="return")
    assert repr(implicit.__context__) == repr(explicit.__cause__) == "KeyError('key')"
    assert "in fail" in str(implicit.__cause__) and "in fail" in str(explicit.__cause__.__cause__)


def test_all_exceptions_have_one_base_and_keep_their_own():
    kinds = [it for it in map(remuda.__getattr__, remuda.__all__) if isinstance(it, type)]
    errors = [it for it in kinds if issubclass(it, Exception) and not issubclass(it, Warning)]
    assert len(errors) == 11 and all(issubclass(it, remuda.RemudaError) for it in errors)
    assert issubclass(remuda.ClusterNotFound, ConnectionError)


@pytest.mark.parametrize(
    "use", ["map(abs, [1])[0]", "map(abs, [1]).wait()", "submit(abs, 1).result()"]
)
def test_a_call_that_no_worker_can_run_says_why(scripts, use):
    process = scripts.start(f"""
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        client.options(cpus=4096).{use}
    """)
    assert (
        "cannot start: no worker is large enough: a task needs 4096 CPUs"
        in process.stderr.readline()
    )
    process.send_signal(signal.SIGINT)
    assert "cannot start" not in process.communicate(timeout=60)[1]


def test_timeouts_and_the_status_say_why(client, until):
    large = client.options(resources={"fpga": 2})
    job, future = large.map(abs, [1]), large.submit(abs, 1)
    later = client.map(abs, job)
    until(lambda: "fpga=2" in str(later.status()) and "fpga=2" in repr(job.status()))
    for wait in (
        job.wait,
        later.result,
        future.result,
        lambda it: remuda.gather([future], timeout=it),
    ):
        with pytest.raises(concurrent.futures.TimeoutError, match="cannot start.*fpga=2"):
            wait(0.6)
    later.cancel(), job.cancel(), future.cancel()


@pytest.mark.parametrize(
    "wait",
    [
        "remuda.gather(futures)",
        "futures[0].result()",
        "list(remuda.as_completed(futures))",
        "with executor: [executor.submit(time.sleep, 100) for _ in range(9)]",
        "client.reduce(len, client.map(time.sleep, [100])).result()",
    ],
    ids=["gather", "result", "as_completed", "executor", "stages"],
)
def test_ctrl_c_ends_the_work_of_the_script(client, scripts, wait):
    before = {job.id for job in client.jobs(1000)}
    process = scripts.start(f"""
        import signal, threading
        signal.signal(signal.SIGINT, signal.default_int_handler)
        executor = remuda.Executor(client, max_workers=2)
        futures = [client.submit(time.sleep, 100) for _ in range(8)]
        threading.Timer(1, signal.pthread_kill, (threading.get_ident(), signal.SIGINT)).start()
        {wait}
    """)
    assert "KeyboardInterrupt" in process.communicate(timeout=60)[1]
    jobs = [job for job in client.jobs(1000) if job.id not in before]
    assert jobs and all(job.status().has_ended for job in jobs)


def test_ctrl_c_spares_the_calls_that_the_script_did_not_wait_for(client, tmp_path, until):
    gate = concurrent.futures.ThreadPoolExecutor(1)
    first = client.submit(calls.wait_for, tmp_path / "begin")
    # All four leave at the same moment, so most of them share a job.
    futures = [
        client.submit(
            lambda _, n: calls.wait_for(tmp_path / "go", calls.note(tmp_path, n)), first, n
        )
        for n in range(4)
    ]
    (tmp_path / "begin").touch()
    until(lambda: len(calls.noted(tmp_path)) == 4)
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with gate, pytest.raises(KeyboardInterrupt):
            gate.submit(
                lambda: (
                    threading.Event().wait(0.5),
                    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT),
                )
            )
            futures[2].result()
    finally:
        signal.signal(signal.SIGINT, previous)
    (tmp_path / "go").touch()
    results = remuda.gather(futures, errors="return")
    assert isinstance(results.pop(2), concurrent.futures.CancelledError) and results == [0, 1, 3]


def test_ctrl_c_that_reaches_another_thread_ends_the_wait(scripts):
    text = """
        import signal, threading
        signal.signal(signal.SIGINT, signal.default_int_handler)
        threading.Timer(0.5, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGINT)).start()
        client.submit(time.sleep, 1000).result()
    """
    assert "KeyboardInterrupt" in scripts.run(text, returncode=-signal.SIGINT)


@pytest.mark.parametrize("block", ["with cluster:", "if True:"])
def test_ctrl_c_leaves_no_unnamed_work_in_the_folder_of_a_local_cluster(scripts, tmp_path, block):
    text = f"""
        cluster = remuda.LocalCluster(1, folder="cluster")
        {block}
            cluster.client.map(time.sleep, [100]), cluster.client.submit(time.sleep, 100)
            cluster.client.map(time.sleep, [100], name="named")
            raise KeyboardInterrupt
    """
    scripts.run(text, returncode=-signal.SIGINT)
    with remuda.LocalCluster(1, folder=tmp_path / "cluster") as cluster:
        assert [it.name for it in cluster.client.jobs() if not it.status().has_ended] == ["named"]
