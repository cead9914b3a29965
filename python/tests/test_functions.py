"""The kinds of functions that calls may be, and the ways to pass them arguments."""

import asyncio
import os
import subprocess

import pytest

import remuda
from remuda._connection import find_program


def test_the_decorators_of_the_standard_library_work(scripts):
    scripts.run("""
        import abc, contextlib, dataclasses, functools, reprlib, typing
        @functools.lru_cache(maxsize=None)
        def fibonacci(n):
            return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)
        @functools.singledispatch
        def show(value):
            return "any"
        @show.register
        def _(value: int):
            return "int " + show(None)
        @contextlib.contextmanager
        def opened(n):
            yield n + 1
        Count = typing.NewType("Count", int)
        @functools.total_ordering
        class Shape(abc.ABC):
            def __init__(self, n: Count): self.n = n
            def __eq__(self, other): return self.n == other.n
            def __lt__(self, other): return self.n < other.n
            @functools.cached_property
            def area(self): return self.n ** 2
            @functools.singledispatchmethod
            def scale(self, by): return "any"
            @scale.register
            def _(self, by: int): return self.n * by
            def add(self, a, b): return self.n + a + b
            plus = functools.partialmethod(add, 1)
            @staticmethod
            @functools.cache
            def unit(): return 1
            @reprlib.recursive_repr()
            def __repr__(self): return "shape"
        @show.register
        def _(value: Shape):
            return "shape"
        def use(n):
            it = Shape(Count(n))
            with opened(n) as more:
                scaled = it.scale(2), it.scale("")
                return more, it >= Shape(1), it.area, scaled, it.plus(2), it.unit(), repr(it)
        for function, items in ((fibonacci, [80]), (show, [1, "", Shape(1)]), (use, [3]), (Shape, [1])):
            assert list(client.map(function, items)) == list(map(function, items))
    """)


def test_a_cached_loader_runs_once_for_each_interpreter_and_job(scripts):
    scripts.run("""
        import functools
        @functools.lru_cache
        def load():
            return os.getpid(), os.urandom(8)
        def closure():
            inner = functools.cache(lambda: load.__wrapped__())
            return lambda _: inner()
        seen = set()
        for function in (lambda _: load(), functools.partial(lambda a, b: load(), 0), closure()) * 2:
            loads = set(client.map(function, range(200)))
            assert len(loads) == len(dict(loads)) and not loads & seen
            seen |= loads
    """)


def test_jobs_that_take_turns_keep_what_they_have_loaded(scripts):
    scripts.run("""
        import functools
        @functools.lru_cache
        def load():
            return os.getpid(), os.urandom(8)
        def work(_):
            time.sleep(0.02)
            return load()
        jobs = [client.options(cpus="all").map(work, range(20)) for _ in range(2)]
        first, second = map(set, jobs)
        assert not first & second and all(len(it) <= 2 * len(dict(it)) for it in (first, second))
    """)


def test_async_functions_are_awaited(client):
    async def fetch(n):
        asyncio.ensure_future(asyncio.sleep(100))
        await asyncio.sleep(0.001)
        return 1 // n, len(asyncio.all_tasks())

    error, result = client.map(fetch, [0, 1]).results(errors="return")
    assert (type(error), result) == (ZeroDivisionError, (1, 2))
    assert client.submit(lambda: fetch(1)).result() == (1, 2)


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_pools_in_calls_and_calls_from_pools(scripts, method):
    printed = scripts.run(f"""
        import concurrent.futures, dataclasses, multiprocessing
        @dataclasses.dataclass
        class Square:
            n: int
        def square(n):
            return Square(n * n * FACTOR)
        def in_pool(function, count):
            with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("{method}")) as pool:
                return list(pool.map(function, range(count)))
        def in_call(n):
            return remuda.Client().submit(square, n).result()
        FACTOR = 2
        if __name__ == "__main__":
            there = client.submit(in_pool, square, 3).result()
            print(there == in_pool(in_call, 3) == list(map(square, range(3))))
    """)
    assert printed == "True"
    assert "task 0" not in scripts.stderr


def test_keywords_and_starmap(client):
    assert list(client.map(round, [1.26], ndigits=1)) == [1.3]
    assert list(client.starmap(pow, iter([(2, 3), [3, 2]]), mod=5)) == [3, 4]
    assert list(client.starmap(max, [(1, 2), (5, 4, 6)], buffersize=1)) == [2, 6]
    with pytest.raises(TypeError, match=r"'retries'.*options\(retries="):
        client.map(lambda n: n, [1], retries=2)


def test_an_initializer_runs_once_for_each_interpreter_and_its_globals_stay(scripts):
    scripts.run("""
        import numpy, threading
        model, CACHE, FACTOR = None, {}, 1
        class Shared: pass
        def load(array, path):
            global model
            model = Shared.mark = (os.getpid(), os.urandom(8))
            CACHE.update(lock=threading.Lock(), array=array, text=path.read_text()[:6])
            os.environ["LOADED"] = "yes"
        def predict(n):
            assert (Shared.mark, CACHE["text"], os.getenv("LOADED")) == (model, "import", "yes")
            return model, CACHE["array"][n] * FACTOR
        options = dict(initializer=load, initargs=(numpy.arange(1 << 18), client.upload(__file__)))
        with remuda.Executor(client, **options) as executor:
            results = []
            for FACTOR in range(12):
                results.append(executor.submit(predict, 5).result())
            results += executor.map(predict, range(50))
        assert [it[1] for it in results] == [5 * n for n in range(12)] + [11 * n for n in range(50)]
        models = {it[0] for it in results}
        assert len(models) == len(dict(models)) <= 4
        assert client.submit(lambda: (model, os.getenv("LOADED"))).result() == (None, None)
        failing = client.options(initializer=divmod, initargs=(1, 0)).map(abs, [1, 2])
        assert [type(it) for it in failing.results(errors="return")] == [ZeroDivisionError] * 2
    """)


def test_slices_gather_and_as_completed_of_a_job(client):
    job, wanted = client.map(lambda n: 12 // (n - 9), range(10)), [12 // (n - 9) for n in range(9)]
    for part in (
        slice(3),
        slice(2, 8, 3),
        slice(-2, None, -2),
        slice(8, 2, -1),
        slice(5, 5),
        slice(20, 30),
    ):
        assert job[part] == [*wanted, None][part]
    assert remuda.gather(job, errors="return")[:9] == wanted
    assert client.gather([client.submit(abs, -1), client.map(abs, [-2])]) == [1, [2]]
    done = sorted(remuda.as_completed(job), key=lambda it: it.index)
    assert isinstance(done.pop().exception(), ZeroDivisionError)
    assert [it.result() for it in done] == wanted


def test_a_client_can_be_closed(cluster, tmp_path, until):
    with remuda.Client(cluster) as client:
        job = client.map(abs, [-1])
        client.submit((tmp_path / "ran").touch)
    for use in (lambda: client.submit(abs, 1), lambda: job[0]):
        with pytest.raises(remuda.ClusterNotFound, match="the client is closed"):
            use()
    client.close()
    until((tmp_path / "ran").exists)
    assert cluster.client.job(job.id)[0] == 1


def test_a_local_cluster_attaches_to_the_one_in_its_folder(scripts, tmp_path):
    with remuda.LocalCluster(1, folder=tmp_path / "cluster") as first:
        job = first.client.map(abs, [-1], name="kept")
        assert (
            remuda.LocalCluster(1, folder=tmp_path / "." / "cluster").client.job("kept").id
            == job.id
        )
        text = "with remuda.LocalCluster(folder='cluster') as it: print(it.client.job('kept')[0])"
        assert scripts.run(text) == "1"
        assert first.client.submit(abs, -2).result() == 2
    status = [find_program(), "dev", "status", "--dir", tmp_path / "cluster"]
    assert b"does not run" in subprocess.run(status, capture_output=True, timeout=60).stderr


def test_the_queue_of_an_executor_is_sent_at_exit_without_new_threads(scripts, tmp_path):
    scripts.run("""
        import atexit, threading
        from remuda._sending import _dispatcher
        _dispatcher._TICK = 0.01
        executor = remuda.Executor(client, max_workers=1)
        executor.submit(time.sleep, 0.5)
        executor.submit(os.mkdir, HERE + "/made")
        def refuse(self):
            raise RuntimeError("can't create new thread at interpreter shutdown")
        atexit.register(setattr, threading.Thread, "start", refuse)
    """)
    assert os.path.isdir(tmp_path / "made")
