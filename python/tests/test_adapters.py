"""The adapters do what they replace, or say that they cannot, on workers without a shared folder."""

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
    "joblib names an ignored argument": ("""
        import joblib, remuda.joblib
        assert joblib.Parallel(2, "remuda", temp_folder="/a")([joblib.delayed(abs)(-1)]) == [1]
    """, "temp_folder"),
    "fsspec names an ignored argument": ("""
        import fsspec
        fsspec.filesystem("remuda", clutser="lab").pipe("apart", b"1")
        assert client.submit(lambda: fsspec.filesystem("remuda").cat("apart")).result() == b"1"
    """, "clutser"),
    "a memmap is a copy": ("""
        import numpy
        client.submit(len, numpy.memmap("map", mode="w+", shape=4)).result()
    """, "copy of the memmap"),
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
        pandas.api.extensions.register_series_accessor("twice")(lambda it: it * 2)
        assert client.submit(lambda it: it.twice[0], pandas.Series([4])).result() == 8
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
    """, "the input input.txt"),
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
    assert words in apart.stderr if words else "Warning" not in apart.stderr


def test_a_dead_proxy_in_a_local_module_stops_nothing(apart):
    apart.write({"kit.py": "import weakref\ngone = [weakref.proxy(set())]\ndef one(_): return 1"})
    assert apart.run("import kit; print(*client.map(kit.one, [0]))") == "1"
