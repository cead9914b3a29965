"""Tests checkpoints, two sizes of memory and `Job.debug` for calls."""

import ctypes
import io
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from outside import require

import remuda


def count_to(end, trace, fails_at=None):
    task, state = remuda.current_task(), Path("step")
    for step in range(int(state.read_text()) if state.exists() else 0, end):
        time.sleep(0.05)
        print(step, end=" ")
        for path in (trace, task.outputs / "all"):
            with open(path, "a") as file:
                print(step, file=file)
        state.write_text(str(step + 1))
        task.checkpoint()
        assert step != fails_at
    return sorted(os.listdir())


def test_a_call_goes_on_from_its_checkpoint_after_its_worker_has_stopped(tmp_path, until):
    trace, program = tmp_path / "trace", Path(sys.executable).with_name("remuda")
    env = {**os.environ, "REMUDA_WORKER_USER": str(os.getuid()), "TMPDIR": str(tmp_path)}
    with remuda.LocalCluster(workers=1, slots=1) as cluster:
        # Only the workers that this test starts are large enough.
        env["REMUDA_WORKER_SLOTS"] = "2"
        job = cluster.client.options(checkpoint="1h", cpus=2).map(count_to, [60], [trace])
        command = [program, "serve", "worker", "--cluster", cluster.address]
        for has_worked in (trace.exists, lambda: job.status().done):
            with subprocess.Popen(command, env=env) as worker:
                try:
                    until(has_worked)
                finally:
                    worker.send_signal(signal.SIGTERM)
        steps = [str(it) for it in range(60)]
        assert job.output(0).stdout.decode().split() == trace.read_text().split() == steps


def test_a_retry_has_the_earlier_outputs_even_if_it_writes_nothing(client, cli, tmp_path, capsys):
    (tmp_path / "w").mkdir()
    (tmp_path / "w/given").touch()
    for options, names in [
        ({}, ["outputs", "step"]),
        ({"workdir": tmp_path / "w"}, ["given", "step"]),
    ]:
        job = client.options(checkpoint=0, **options).map(count_to, [3], [os.devnull], [2])
        assert job.wait().failed == job.retry(fresh=True).wait().failed == 1
        with pytest.warns(remuda.RemudaWarning, match="last checkpoint"):
            assert job.debug(0) == names
        job.retry().wait()
        assert "will go on from a checkpoint" in capsys.readouterr().err
        assert (job[0], job.output(0).stdout) == (names, b"0 1 2 ")
        assert cli("cat", f"job:{job.id}/0/all") == "0\n1\n2\n"


def print_save_and_die(way):
    if os.path.exists("saved"):
        return
    if way == "wrapper":
        sys.stdout = io.TextIOWrapper(sys.stdout.detach())
    elif way == "no flush":
        sys.stdout = SimpleNamespace(write=sys.stdout.write)
    if way == "C":
        ctypes.CDLL(None).printf(b"half a line")
    else:
        print("half a line", end="")
    Path("saved").touch()
    remuda.current_task().checkpoint()
    os.kill(os.getpid(), signal.SIGKILL)


@pytest.mark.parametrize("way", ["C", "wrapper", "no flush"])
def test_a_checkpoint_has_an_unfinished_line(client, way):
    job = client.options(checkpoint=0, retries=1).map(print_save_and_die, [way])
    assert (list(job), job.output(0).stdout) == ([None], b"half a line")


def test_a_script_that_resumes_goes_on_from_checkpoints_unless_its_function_has_changed(scripts):
    script = """
        import os, remuda
        def work(item):
            open(f"mark-{len(os.listdir())}", "w").close()
            remuda.current_task().checkpoint()
            raise ValueError(len(os.listdir()) - 1, item, "WORD")
        job = remuda.Client().options(checkpoint=0).map(work, "ab", name="marks", resume="anyway")
        print(*[it.args[0] for it in job.results(errors="return")])
    """
    longer, other = script.replace("=0", "=0, time_limit=99"), script.replace("WORD", "other")
    said = [scripts.run(it) for it in (script, script, longer, other, other)]
    assert said == ["1 1", "2 2", "3 3", "1 1", "2 2"]


def test_a_call_keeps_its_paths_and_saves_after_a_sigterm_that_its_worker_has_not_sent(client):
    def work():
        task = remuda.current_task()
        if os.path.exists("paths"):
            (task.outputs / "link").symlink_to(os.path.abspath("paths"))
            return Path("paths").read_text(), os.getcwd(), task.outputs / "link"
        signal.signal(signal.SIGTERM, lambda *_: None)
        Path("paths").write_text(os.getcwd())
        assert not task.checkpoint()
        signal.raise_signal(signal.SIGTERM)
        raise RuntimeError(task.checkpoint())

    first, second, link = client.options(checkpoint="1h", retries=1).submit(work).result()
    assert link.read_text() == first
    require("root", os.geteuid() == 0)
    assert first == second


def test_a_saved_link_to_an_argument_works_on_another_worker(tmp_path):
    def read(path):
        if not os.path.islink("link"):
            os.symlink(path, "link")
            remuda.current_task().checkpoint()
            raise ValueError
        return Path("link").read_text(), os.readlink("link") == str(path)

    (tmp_path / "data").write_text("content")
    with remuda.LocalCluster(folder=tmp_path / "cluster") as cluster:
        data = cluster.client.upload(tmp_path / "data")
        job = cluster.client.options(checkpoint=0).map(read, [data])
        assert job.wait().failed == 1
    with remuda.LocalCluster(folder=(tmp_path / "cluster").rename(tmp_path / "moved")) as cluster:
        job = cluster.client.job(job.id)
        job.retry().wait()
        assert job[0] == ("content", True)


def test_a_checkpoint_without_the_option_names_it(client):
    with pytest.raises(RuntimeError, match=r"options\(checkpoint="):
        client.submit(lambda: remuda.current_task().checkpoint()).result()


def test_only_a_hungry_call_gets_the_second_size(client):
    def hold(mebibytes):
        held = b"x" * (mebibytes << 20)
        time.sleep(0.5)
        return len(held) >> 20, os.environ["REMUDA_MEMORY_MIB"]

    job = client.options(mem=("100M", "500M")).map(hold, [1, 200, 2])
    assert list(job) == [(1, "100"), (200, "500"), (2, "100")]
    with pytest.warns(remuda.RemudaWarning):
        assert [job.debug(it) for it in range(3)] == list(job)


def test_a_debugger_stops_inside_a_call_of_an_earlier_script(scripts):
    scripts.write({"helper.py": "SCALE = 1\ndef divide(a, b):\n    return SCALE * a / b\n"})
    scripts.run("""
        import os, remuda, helper
        helper.SCALE, TOP = 10, 6
        def work(n):
            return helper.divide(TOP, n), os.environ["WORD"], remuda.current_task().index
        client = remuda.Client().options(env={"WORD": "set"})
        client.map(work, client.map(abs, [-3, 0], name="sizes"), name="shares").wait()
    """)
    later = """
        import io, os, pdb, random, sys, warnings, remuda, helper
        def state():
            modules = [sys.modules[it] for it in ("__main__", "helper")]
            lists = [*sys.path, *sys.meta_path, *sys.argv, *warnings.filters, warnings.showwarning]
            return os.getcwd(), dict(os.environ), modules, lists, helper.SCALE, random.getstate()
        client = remuda.Client()
        job, before = client.job("shares"), state()
        print(job.debug(0) == job[0] == (20, "set", 0))
        try:
            job.debug(1)
        except ZeroDivisionError as error:
            said = io.StringIO()
            debugger = pdb.Pdb(stdin=io.StringIO("p a, b, SCALE\\nq\\n"), stdout=said)
            debugger.reset()
            debugger.interaction(None, error.__traceback__)
            print("(6, 0, 10)" in said.getvalue(), helper.__file__ in said.getvalue())
        print(state() == before, list(client.map(lambda n: helper.divide(n, 1), [4])))
    """
    assert scripts.run(later) == "True\nTrue True\nTrue [4.0]"
    scripts.write({"helper.py": "SCALE = 1\ndef divide(a, b):\n    return -1\n"})
    assert scripts.run(later) == "True\nTrue False\nTrue [-1]"
    assert "helper.py has changed since the job" in scripts.stderr


def test_a_debugged_call_has_the_variables_of_a_worker(client):
    def look(_):
        places = [os.environ["TMPDIR"], os.path.dirname(os.environ["REMUDA_PROGRESS"])]
        threads = [os.environ[f"{it}_NUM_THREADS"] for it in ("OMP", "MKL")]
        return threads, all(map(os.path.isdir, places))

    job = client.options(cpus=2, env={"MKL_NUM_THREADS": "7"}).map(look, [0])
    assert job[0] == job.debug(0) == (["2", "7"], True)


def test_a_debugged_call_and_its_caller_keep_their_settings_apart(scripts):
    printed = scripts.run("""
        import logging, os, time, remuda
        def look(_):
            log = remuda.current_task().outputs / "log"
            logging.basicConfig(filename=log, format="%(message)s")
            logging.error("call")
            os.umask(0o77)
            names = ["SCALE", "LENT"]
            return log.read_text().strip(), time.localtime(0).tm_hour, *map(os.environ.get, names)
        client = remuda.Client()
        client.set_secret("LENT", "stored-value")
        env = {"TZ": "JST-9", "PYTHONHASHSEED": "7", "LANGCHAIN_KEY": "k"}
        job = client.options(env=env, secrets="LENT", fresh=True).map(look, [0])
        print(*job[0][:3])
        os.environ.update(SCALE="1000", LENT="own")
        os.umask(0o22)
        before = time.localtime(0)
        print(*job.debug(0))
        logging.basicConfig(filename="mine.log", format="%(message)s")
        print(*job.debug(0))
        logging.error("mine")
        print(os.umask(0) == 0o22, time.localtime(0) == before, open("mine.log").read())
        client.remove_secret("LENT")
    """)
    assert printed.splitlines() == ["call 9 None", *["call 9 None own"] * 2, "True True mine"]
    assert "start Python with PYTHONHASHSEED=7" in scripts.stderr
    assert "LANGCHAIN_KEY" not in scripts.stderr


def test_a_module_that_a_debugged_call_imports_keeps_its_logger(scripts):
    setup = "import logging; logging.getLogger(__name__).setLevel(5)"
    scripts.write({"kit/__init__.py": "", "kit/part.py": setup})
    printed = scripts.run("""
        import logging, kit
        from remuda._packing._settings import _logging_lent
        with _logging_lent():
            import kit.part
            logging.getLogger("kit").setLevel(7)
        print(logging.getLogger("kit.part").level, logging.getLogger("kit").level)
    """)
    assert printed == "5 0"


def test_a_debugged_call_has_what_a_local_cluster_has_inherited(monkeypatch):
    monkeypatch.setenv("SCALE", "1")
    with remuda.LocalCluster(workers=1, slots=1) as cluster:
        job = cluster.client.map(os.getenv, ["SCALE"])
        monkeypatch.setenv("SCALE", "2")
        assert job[0] == job.debug(0) == "1"


def test_debug_names_the_call_of_a_failed_argument(client):
    first = client.map(lambda n: 1 // n, [0])
    job = client.map(str, first)
    job.wait()
    with pytest.raises(remuda.CallFailed, match=f"(?s)ZeroDivisionError.*task 0 of job {first.id}"):
        job.debug(0)


def test_each_kind_of_task_names_its_way_to_debug(client, cli):
    calls, command = client.map(int, ["x"], name="unparsed"), client.submit_command(["false"])
    calls.wait()
    line = f'job("{calls.id}").debug(0)'
    assert line in cli("debug", "unparsed/0") and line in calls.report()["failures"][0]["debug"]
    with pytest.raises(ValueError, match=f"remuda debug {command.id}/0"):
        command.debug(0)
