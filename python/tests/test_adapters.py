"""The adapters do what they replace, or say that they cannot, on workers without a shared folder."""

import zipfile

import pytest

CASES = {
    "the workers are apart": ("""
        look = lambda _: time.sleep(0.2) or (os.uname().nodename, os.path.exists(HERE + "/script.py"))
        seen = set()
        while len(seen) < 2:
            seen.update(client.map(look, range(8)))
        assert seen == {("one", False), ("two", False)}
    """, ""),
    "an initializer's settings and children stay": ("""
        import decimal, subprocess
        def begin():
            global child
            decimal.getcontext().prec, child = 50, subprocess.Popen(["sleep", "100"])
            sys.setrecursionlimit(4321)
            os.chdir("/usr")
        def look():
            return child.pid, decimal.getcontext().prec, sys.getrecursionlimit(), os.getcwd()
        with remuda.Executor(1, initializer=begin) as executor:
            seen = {executor.submit(look).result() for _ in range(12)}
        assert len(seen) <= 4 and {it[1:] for it in seen} == {(50, 4321, "/usr")}, seen
    """, ""),
    "joblib runs an initializer": ("""
        import joblib, remuda.joblib
        run = joblib.Parallel(2, "remuda", initializer=lambda: os.environ.update(A="1"))
        assert run(joblib.delayed(os.getenv)("A") for _ in range(4)) == ["1"] * 4
    """, ""),
    "two open runs of joblib stay apart": ("""
        import joblib, remuda.joblib
        def run(word):
            begin = lambda: os.environ.update(A=word)
            calls = [joblib.delayed(os.getenv)("A")] * 20
            return joblib.Parallel(2, return_as="generator", initializer=begin)(calls)
        with joblib.parallel_config("remuda"):
            assert list(map(set, [run("a"), run("b")])) == [{"a"}, {"b"}]
    """, ""),
    "prose is not a formula": ("""
        import threading
        lock = threading.Lock()
        client.submit(lambda: "takes ~5 s, so call lock.acquire() first").result()
    """, ""),
    "joblib names an ignored argument": ("""
        import joblib, remuda.joblib
        assert joblib.Parallel(2, "remuda", temp_folder="/a")([joblib.delayed(abs)(-1)]) == [1]
    """, "temp_folder"),
    "fsspec names an ignored argument": ("""
        import fsspec
        fsspec.filesystem("remuda", clutser="lab").pipe("apart", b"1")
        assert client.submit(lambda: fsspec.filesystem("remuda").cat("apart")).result() == b"1"
    """, "clutser"),
    "a shuffle of Dask keeps all rows": ("""
        import dask.bag
        groups = dask.bag.range(400, 8).groupby(lambda n: n % 7).map(lambda it: len(it[1]))
        assert groups.sum().compute(scheduler=remuda.Executor()) == 400
    """, ""),
    "a fused store of Dask fills the script's array": ("""
        import dask.array, numpy
        stored = dask.array.ones(4).store(out := numpy.zeros(4), compute=False, return_stored=True)
        assert (stored + 1).sum().compute(scheduler=remuda.Executor()) == 8 and out.sum() == 4
    """, ""),
    "a writable memmap is refused": ("""
        import numpy, pytest
        with pytest.raises(remuda.ResultDiffers):
            client.submit(len, numpy.asarray(numpy.memmap("map", mode="w+", shape=4))).result()
        assert client.submit(len, numpy.memmap("map", mode="r")).result() == 4
    """, ""),
    "a long chain fails whole": ("""
        chain = [client.submit(lambda: time.sleep(1) or 1 / 0)]
        for _ in range(1500):
            chain.append(client.submit(abs, chain[-1]))
        assert {type(it.exception(60)) for it in chain} == {ZeroDivisionError}
    """, ""),
    "queued calls are cancelled": ("""
        futures = [client.submit(time.sleep, 1000) for _ in range(40)] + [client.submit(abs, -1)]
        while not any(it.running() for it in futures):
            time.sleep(0.1)
        assert sum(it.running() for it in futures) <= 5
        assert all([it.cancel() for it in futures[:40]]) and futures[40].result(60) == 1
    """, ""),
    "an executor spares running calls": ("""
        executor = remuda.Executor()
        futures = [executor.submit(time.sleep, 2) for _ in range(100)]
        while not (running := [it for it in futures if it.running()]):
            time.sleep(0.1)
        executor.shutdown(cancel_futures=True)
        assert running[0].result() is None and sum(it.cancelled() for it in futures) > 50
    """, ""),
    "a warning is an error in the call": ("""
        import warnings
        def careful(_):
            try:
                warnings.warn("overflow", RuntimeWarning)
            except RuntimeWarning:
                return "fallback"
        warnings.simplefilter("error", RuntimeWarning)
        assert list(client.map(careful, [0])) == ["fallback"]
    """, ""),
    "an accessor travels": ("""
        import pandas
        @pandas.api.extensions.register_series_accessor("more")
        class More:
            def __init__(self, series):
                self.first = series[0] * N
        work, items = lambda it: it.more.first, [pandas.Series([4])]
        for N in (2, 3):
            assert list(client.map(work, items, name="more", resume="auto")) == [4 * N]
        def begin():
            global N
            N = 7
        assert list(client.options(initializer=begin).map(work, items)) == [28]
    """, ""),
    "a seed gives no false warning": ("""
        import random
        random.seed(1)
        first, second = lambda: 1, lambda: 2
        assert sum(client.submit(it).result() for it in [first, second] * 5) == 15
    """, ""),
    "a manager is named": ("""
        import multiprocessing, traceback
        with multiprocessing.get_context("fork").Manager() as manager:
            try:
                client.submit(str, manager.Queue()).result()
            except Exception:
                traceback.print_exc()
    """, "multiprocessing.Manager"),
    "one result cuts a map": ("""
        assert list(client.map(max, [1, 2], client.map(abs, [-5]))) == [5]
    """, "ends after one call"),
    "gather takes no dict": ("""
        try:
            remuda.gather({"a": client.submit(abs, 1)})
        except TypeError as error:
            print(error, file=sys.stderr)
    """, "flat list"),
    "a changed input file is named": ("""
        import pathlib
        for text in ("old", "newer"):
            (path := pathlib.Path("input.txt")).write_text(text)
            client.map(str, [path], name="files", resume="auto").result()
    """, "input.txt. client.job"),
    "a log that calls write is no input": ("""
        import pathlib
        LOG, HERE = pathlib.Path("calls.log").absolute(), pathlib.Path(__file__)
        def work(n):
            with open(LOG, "a") as file:
                return file.write(HERE.name)
        for text in ("old", "newer"):
            LOG.write_text(text)
            HERE.touch()
            client.map(work, [0], name="logged", resume="auto").result()
    """, None),
    "a text after a path is no mode": ("""
        import pathlib
        DATA = pathlib.Path("strains.txt")
        for text in ("old", "newer"):
            DATA.write_text(text)
            client.map(lambda _: str((DATA, "wt")), [0], name="strain", resume="auto").result()
    """, "strains.txt. client.job"),
    "an unstable value is noticed in the first run": ("""
        class Model:
            def __getstate__(self):
                return {"saved": time.time_ns()}
        model = Model()
        client.map(lambda _: bool(model), [0], name="unstable", resume="auto").result()
    """, "will not recognise model"),
    "a replaced map is said to go on": ("""
        for job in [client.map(time.sleep, [99] * it, name="grown", resume="auto") for it in (1, 2)]:
            job.cancel()
    """, "the old one goes on"),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_a_script_gets_its_result_and_only_true_warnings(apart, case):
    script, words = CASES[case]
    apart.run(script)
    assert words in apart.stderr if words else "Warning" not in apart.stderr, apart.stderr


def test_a_dead_proxy_in_a_local_module_stops_nothing(apart):
    apart.write({"kit.py": "import weakref\ngone = [weakref.proxy(set())]\ndef one(_): return 1"})
    assert apart.run("import kit; print(*client.map(kit.one, [0]))") == "1"


def test_changed_globals_that_hide_their_values_give_a_warning(apart):
    module = """
        import contextvars
        class Lazy:
            cache = None
            def __getstate__(self):
                state, self.cache = dict(vars(self)), 0
                return state
        scale, lazy = contextvars.ContextVar("scale", default=1), Lazy()
        def one(): return 1
    """
    apart.write({"hidden.py": module})
    apart.run("import hidden; client.submit(hidden.one).result()")
    assert apart.stderr == ""
    apart.run(
        "import hidden; hidden.scale.set(5); hidden.lazy.a = 1; client.submit(hidden.one).result()"
    )
    assert "hidden.scale" in apart.stderr and "hidden.lazy" in apart.stderr


def test_a_subprocess_has_the_packages_and_their_commands(apart):
    with zipfile.ZipFile(apart.folder / "greet-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("greet.py", "def main(): print('hello')")
        for name, text in {
            "METADATA": "Metadata-Version: 2.1\nName: greet\nVersion: 1\n",
            "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
            "entry_points.txt": "[console_scripts]\ngreet = greet:main\n",
            "RECORD": "",
        }.items():
            wheel.writestr(f"greet-1.dist-info/{name}", text)
    printed = apart.run(f"""
        import subprocess
        print(client.options(packages=[{wheel.filename!r}]).submit(subprocess.getoutput, "greet").result())
    """)
    assert printed == "hello"
