"""Warm interpreters: their output, limits, devices and code."""

import collections
import ctypes
import os
import subprocess
import sys
import threading
import time
import zipfile
from concurrent import futures

import calls
import cloudpickle
import pytest

import remuda


def test_interpreters_stay_warm_unless_fresh(client):
    assert len(set(client.map(lambda _: os.getpid(), range(200)))) <= 8
    assert len(set(client.options(fresh=True).map(lambda _: os.getpid(), range(6)))) == 6


def test_each_call_has_its_own_output_and_traceback_in_the_logs(client, cli):
    def talk(n):
        if n % 2:
            print(f"python {n}", end="")
        if n == 2:
            ctypes.CDLL(None).puts(b"from C")
            subprocess.run(["echo", "from a child"], check=True)
        if n == 4:
            raise KeyError("the key")

    job = client.map(talk, range(6))
    job.wait()
    printed = [job.output(n).stdout for n in range(6)]
    assert printed == [b"", b"python 1", b"from C\nfrom a child\n", b"python 3", b"", b"python 5"]
    assert "python 3" in cli("logs", job.id)
    traceback = cli("logs", f"{job.id}/4")
    assert "in talk" in traceback and "KeyError: 'the key'" in traceback


def test_a_running_call_shows_output_and_progress(client, cli, tmp_path, until):
    def work(_):
        print("so far")
        remuda.current_task().progress(0.4, "reading")
        calls.wait_for(tmp_path / "go")

    job = client.map(work, [0])
    until(lambda: "so far" in cli("logs", f"{job.id}/0"))
    until(lambda: "reading" in cli("tasks", job.id, "--running"))
    (tmp_path / "go").touch()
    job.wait()


def test_a_call_finds_a_clean_place(client):
    def litter(n):
        found = (
            os.path.basename(os.getcwd()),
            os.listdir(),
            os.listdir("outputs"),
            sys.stdin.read(),
        )
        open("left.txt", "w").close()
        (remuda.current_task().outputs / "kept.txt").write_text(str(n))
        os.chdir("/")
        sys.stdout = None
        (sys.stdin if n % 2 else sys.stdin.buffer).close()
        return found

    job = client.map(litter, range(20))
    with pytest.warns(remuda.RemudaWarning, match="left.txt"):
        assert list(job) == [("scratch", ["outputs"], [], "")] * 20
    assert {name: it.read_bytes() for name, it in job.output(7).files.items()} == {"kept.txt": b"7"}


def test_processes_that_a_call_leaves_end(client, until):
    process = client.submit(lambda: subprocess.Popen(["sleep", "100"]).pid).result()
    until(lambda: not os.path.exists(f"/proc/{process}"))
    assert client.submit(lambda: os.fork() and "parent").result() == "parent"


def test_the_time_limit_holds_for_each_call_and_shows_the_stack(client):
    def nap(seconds):
        time.sleep(seconds)

    *short, long = (
        client.options(time_limit=2).map(nap, [0.7] * 12 + [100]).results(errors="return")
    )
    assert short == [None] * 12
    assert long.cause == "time_limit" and "in nap" in str(long)


def test_thread_counts_follow_the_cpus(client):
    def read():
        return os.environ["OMP_NUM_THREADS"], os.environ["MKL_NUM_THREADS"]

    assert client.submit(read).result() == ("1", "1")
    assert client.options(cpus=2, env={"MKL_NUM_THREADS": "9"}).submit(read).result() == ("2", "9")


def test_each_gpu_has_one_call_at_a_time(client, tmp_path):
    def use(_):
        device = os.environ["REMUDA_RESOURCE_GPU"]
        assert device in (os.getenv("CUDA_VISIBLE_DEVICES"), os.getenv("ROCR_VISIBLE_DEVICES"))
        (tmp_path / device).touch(exist_ok=False)
        time.sleep(0.05)
        (tmp_path / device).unlink()
        return device, os.getpid()

    used = set(client.options(gpus=1).map(use, range(20)))
    assert sorted(device for device, _ in used) == ["4", "7"]
    # Idle interpreters would keep the memory of their GPUs.
    command = client.options(gpus=2).submit_command(["sh", "-c", "echo $REMUDA_RESOURCE_GPU"])
    assert command[0].stdout == b"4,7\n"
    assert not any(os.path.exists(f"/proc/{process}") for _, process in used)


def test_local_modules_and_packages_travel_as_they_were(scripts, tmp_path):
    (tmp_path / "helper.py").write_bytes(b"\xef\xbb\xbfdef value():\r\n    return 'old'\r\n")
    (tmp_path / "late.py").write_text("VALUE = 'late'\n")
    (tmp_path / "package").mkdir()
    (tmp_path / "package" / "__init__.py").touch()
    (tmp_path / "package" / "data.txt").write_text("data")
    (tmp_path / "package" / "circle").symlink_to(".")
    printed = scripts.run("""
        import dataclasses, importlib.resources, helper, package

        @dataclasses.dataclass
        class Point:
            x: int

        def work(point):
            import late
            assert not helper.__file__.startswith(HERE)
            data = importlib.resources.files(package).joinpath("data.txt").read_text()
            return helper.value(), late.VALUE, data, Point(point.x + 1)

        HERE = os.getcwd()
        client = client.options(modules=["late"])
        job = client.map(work, [Point(1)])
        open("helper.py", "w").write("def value(): return 'newer'")
        print(job[0], job[0][3] == Point(2))
        importlib.reload(helper)
        print(client.submit(work, Point(0)).result()[0])
    """)
    assert printed == "('old', 'late', 'data', Point(x=2)) True\nnewer"


@pytest.fixture(scope="module")
def bare_python(tmp_path_factory):
    """An interpreter without any package, not even remuda."""
    folder = tmp_path_factory.mktemp("bare")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True, timeout=60)
    return folder / "bin" / "python"


def test_a_missing_module_says_how_to_send_it(client, bare_python):
    def version():
        import tqdm

        return tqdm.__version__

    with pytest.raises(ModuleNotFoundError) as caught:
        client.options(python=bare_python).submit(version).result()
    assert 'packages="mine"' in caught.value.__notes__[0]
    assert client.options(python=bare_python, modules=["tqdm"]).submit(version).result()


def test_my_packages_travel(scripts, bare_python, tmp_path):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages" / "installed.py").write_text("def value(): return 7\n")
    printed = scripts.run(f"""
        sys.path[:] = [it for it in sys.path if "-packages" not in it] + [os.path.abspath("site-packages")]
        import installed
        print(client.options(python="{bare_python}", packages="mine").submit(installed.value).result())
    """)
    assert printed == "7"


def make_wheel(folder, value=5):
    with zipfile.ZipFile(folder / "tiny-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("tiny.py", f"VALUE = {value}\n")
        wheel.writestr(
            "tiny-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: tiny\nVersion: 1\n"
        )
        wheel.writestr("tiny-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("tiny-1.dist-info/RECORD", "")


def test_requirements_are_installed_at_the_client(client, tmp_path, monkeypatch):
    make_wheel(tmp_path)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    (tmp_path / "requirements.txt").write_text("# saved on Windows\r\ntiny==1\r\n", "utf-16")
    with_tiny = client.options(packages=tmp_path / "requirements.txt")
    assert with_tiny.submit(lambda: __import__("tiny").VALUE).result() == 5
    with pytest.raises(RuntimeError, match="pip cannot install.*absent"):
        client.options(packages=["absent"]).submit(abs, 1)


def test_the_packages_of_uv_lock_come_from_their_locked_source(client, tmp_path, monkeypatch):
    make_wheel(tmp_path)
    monkeypatch.setenv("UV_OFFLINE", "1")
    project = '[project]\nname = "own"\nversion = "1"\ndependencies = ["tiny"]\n'
    (tmp_path / "pyproject.toml").write_text(project)
    lock = [sys.executable, "-m", "uv", "lock", "--no-index", "--find-links", "."]
    subprocess.run(lock, cwd=tmp_path, check=True, timeout=60)
    locked = client.options(packages=tmp_path / "uv.lock")
    assert locked.submit(lambda: __import__("tiny").VALUE).result() == 5


BACKEND = """import shutil
def build_wheel(to, *_, **__):
    return shutil.copy("own/tiny-1-py3-none-any.whl", to).split("/")[-1]
"""


@pytest.mark.parametrize("packages", ["outer.txt", ["./my lib"], "uv.lock"])
def test_a_changed_local_package_is_installed_again(client, tmp_path, monkeypatch, packages):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("UV_OFFLINE", "1")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("LIST", "inner")
    (tmp_path / "my lib/own").mkdir(parents=True)
    for name, text in {
        "outer.txt": "# C:\\\n-r \\\r\n  ${LIST}.txt # both\n",
        "inner.txt": f"tiny @ {tmp_path.as_uri()}/my%20lib/own/tiny-1-py3-none-any.whl",
        "my lib/own/__init__.py": BACKEND,
        "my lib/pyproject.toml": 'project = {name = "tiny", version = "1"}\n'
        'build-system = {requires = [], build-backend = "own", backend-path = ["."]}',
        "pyproject.toml": 'project = {name = "app", version = "1", dependencies = ["tiny"]}\n'
        'tool.uv.sources.tiny.path = "my lib"',
    }.items():
        (tmp_path / name).write_text(text)
    subprocess.run([sys.executable, "-m", "uv", "lock"], check=True, timeout=60)
    for value in (1, 2):
        make_wheel(tmp_path / "my lib/own", value)
        job = client.options(packages=packages).map(eval, ["__import__('tiny').VALUE"])
        assert list(job) == [value]


def test_an_interpreter_that_has_grown_is_replaced_before_its_limit(client, tmp_path):
    def work(n):
        return calls.note(tmp_path, n), calls.leak(20)

    results = list(client.options(mem="300M", cpus="all").map(work, range(30)))
    assert 2 < len({process for _, process in results}) < 15
    assert calls.noted(tmp_path) == list(range(30))


def test_a_call_that_lacks_what_earlier_calls_keep_runs_in_a_new_interpreter(client):
    limited = client.options(mem="310M", cpus="all")
    first = limited.submit(calls.leak, 170).result()
    assert limited.submit(lambda: (calls.leak(170), time.sleep(0.3))[0]).result() != first


def test_max_calls_bounds_the_calls_of_each_interpreter(client):
    counts = collections.Counter(client.options(max_calls=3).map(lambda _: os.getpid(), range(14)))
    assert max(counts.values()) == 3
    with remuda.Executor(client, max_workers=1, max_tasks_per_child=2) as executor:
        assert len(set(executor.map(lambda _: os.getpid(), range(4)))) == 2


@pytest.mark.parametrize("installer", ["uv", "pip"])
def test_requirements_are_installed_without_pip_in_the_environment(
    scripts, bare_python, tmp_path, installer
):
    make_wheel(tmp_path)
    folders = [os.path.dirname(os.path.dirname(it.__file__)) for it in (remuda, cloudpickle)]
    code = f"""import sys; sys.path += {folders}; import remuda._client; del sys.path[-2:]
client = remuda.Client().options(packages=["./tiny-1-py3-none-any.whl"])
print(client.submit(eval, "__import__('tiny').VALUE").result())"""
    (tmp_path / "bin").mkdir()
    program = os.path.join(os.path.dirname(sys.executable), installer)
    (tmp_path / "bin" / installer).symlink_to(program)
    env = {**scripts.env, "PATH": f"{tmp_path}/bin:/usr/bin:/bin", "XDG_CACHE_HOME": str(tmp_path)}
    env.update(UV_OFFLINE="1", PIP_NO_INDEX="1")
    done = subprocess.run(
        [bare_python, "-c", code],
        env=env,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert done.stdout == "5\n", done.stderr
    assert [it.read_text().strip() for it in tmp_path.rglob("INSTALLER")] == [installer]


def test_a_thread_that_outlives_its_call_stays_out_of_later_results(client):
    def leave():
        go, sys.printed = threading.Event(), threading.Event()
        stream, sys.go, sys.pool = sys.stdout, go, futures.ThreadPoolExecutor(1)
        sys.pool.submit(int).result()

        def late():
            go.wait()
            print("late")
            stream.write("held")
            stream.buffer.write(b"bytes")
            sys.printed.set()

        threading.Thread(target=late).start()
        time.sleep(0.1)

    def later():
        sys.go.set()
        sys.printed.wait(30)
        sys.pool.submit(print, "own").result()

    job = client.options(cpus="all", env={"OWN": "threads"}).map(lambda it: it(), [leave, later])
    with pytest.warns(RuntimeWarning, match="a thread prints after its call has ended"):
        list(job)
    assert job.output(1).stdout == b"own\n"
    assert b"late\nheldbytes" in job.output(1).stderr


@pytest.mark.parametrize("writes", [True, False])
def test_a_left_thread_that_writes_past_python_gets_a_warning(client, writes, recwarn):
    def leave():
        sys.go, sys.printed = threading.Event(), threading.Event()

        def late():
            sys.go.wait()
            writes and os.write(1, b"late")
            sys.printed.set()
            threading.Event().wait()

        threading.Thread(target=late, daemon=True).start()
        time.sleep(0.1)

    def later():
        sys.go.set()
        sys.printed.wait(30)
        os.write(1, b"own")

    list(
        client.options(cpus="all", env={"OWN": f"raw{writes}"}).map(lambda it: it(), [leave, later])
    )
    assert any("may have that text" in str(it.message) for it in recwarn) == writes
