import asyncio
import concurrent.futures
import json
import operator
import subprocess
import threading
import weakref

import calls
import pytest

import remuda
from remuda._connection import find_program
from remuda._sending import _dispatcher


def test_all_arguments_are_the_functions_own(client):
    future = client.submit(dict, [(1, 2)], fn=3, name=4, self=5)
    assert future.result() == {1: 2, "fn": 3, "name": 4, "self": 5}


def test_a_loop_of_different_functions_becomes_few_jobs(client):
    futures = [client.submit(lambda n=n: (n, remuda.current_task().job)) for n in range(1000)]
    numbers, jobs = zip(*remuda.gather(futures))
    assert numbers == tuple(range(1000))
    assert len(set(jobs)) < 1000


def test_the_standard_library_takes_these_futures(client, tmp_path):
    slow, quick = client.submit(calls.wait_for, tmp_path / "go", 1), client.submit(abs, -2)
    assert remuda.wait([slow, quick], return_when="FIRST_COMPLETED").done == {quick}
    (tmp_path / "go").touch()
    assert [it.result() for it in remuda.as_completed([slow, quick])] in ([2, 1], [1, 2])


def test_await(client):
    async def main():
        return await asyncio.gather(client.submit(abs, -1), client.submit(abs, -2))

    assert asyncio.run(main()) == [1, 2]


def test_gather_raises_or_returns_errors(client):
    futures = [client.submit(operator.truediv, 1, n) for n in (1, 0)]
    with pytest.raises(ZeroDivisionError):
        remuda.gather(futures)
    assert [type(it) for it in remuda.gather(futures, errors="return")] == [
        float,
        ZeroDivisionError,
    ]


def test_gather_of_one_future_names_the_way(client):
    with pytest.raises(TypeError, match=r"future\.result\(\)"):
        client.gather(client.submit(abs, 1))


def test_a_closed_client_frees_its_threads_and_sockets(cluster, monkeypatch, until):
    monkeypatch.setattr(_dispatcher, "_IDLE_TICKS", 10_000)
    before = set(threading.enumerate())
    with remuda.Client(cluster) as client:
        client.submit(abs, 1).result()
        started = set(threading.enumerate()) - before
        connection = weakref.ref(client._connection())
    until(lambda: started and not any(it.is_alive() for it in started), 20)
    started.clear()
    until(lambda: connection() is None, 20)


def test_futures_among_the_arguments_become_their_results(client):
    parts = [client.submit(pow, n, 2) for n in range(4)]
    total = client.submit(sum, parts, start=parts[3])
    assert client.submit(operator.neg, total).result() == -23
    assert list(client.map(str, parts)) == ["0", "1", "4", "9"]
    with pytest.raises(ZeroDivisionError):
        client.submit(abs, client.submit(operator.truediv, 1, 0)).result()


def test_a_call_takes_the_results_of_many_futures(client):
    parts = [client.submit(bytes, 4000) for _ in range(1500)]
    assert client.submit(lambda parts: sum(map(len, parts)), parts).result() == 6_000_000


def test_cancel_stops_a_call_that_is_alone_in_its_job(client, tmp_path, until):
    future = client.submit(lambda: (calls.note(tmp_path, 0), calls.wait_for(tmp_path / "never")))
    held = client.submit(abs, future)
    until(lambda: calls.noted(tmp_path))
    job = client.job("last")
    assert future.cancel()
    assert len(remuda.wait([future, held], timeout=30).done) == 2
    assert isinstance(held.exception(), concurrent.futures.CancelledError)
    assert job.wait(30).state == "cancelled"


def test_a_quick_call_is_seen_next_to_many_open_jobs(client):
    stuck = [client.options(resources={"none": n}).submit(abs, 0) for n in range(1, 41)]
    assert client.submit(abs, -1).result(30) == 1
    assert all(future.cancel() for future in stuck)


def test_threads_share_a_client(client):
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        results = threads.map(lambda n: client.submit(abs, -n).result(), range(64))
        assert list(results) == list(range(64))


def test_read_jobs_are_forgotten(cluster, monkeypatch, until):
    monkeypatch.setattr(_dispatcher, "BLOCK_JOBS", 2)
    client = remuda.Client(cluster.address)
    jobs = [client.submit(lambda: remuda.current_task().job).result() for _ in range(9)]
    until(lambda: jobs[0] not in [job.id for job in client.jobs()])
    assert client.job(jobs[-1])[0] == jobs[-1]


def test_a_script_that_ends_leaves_its_calls_on_the_cluster(scripts, tmp_path, until):
    scripts.run("""
        import pathlib
        for n in range(20):
            client.submit(pathlib.Path(f"{n}.txt").absolute().touch)
    """)
    until(lambda: len(list(tmp_path.glob("*.txt"))) == 20)


def test_a_cluster_outlives_the_thread_that_started_it_and_fails_its_futures_at_the_end(tmp_path):
    made = []
    thread = threading.Thread(target=lambda: made.append(remuda.LocalCluster(1)))
    thread.start()
    thread.join(60)
    with made[0] as cluster:
        assert remuda.Client().submit(abs, -1).result() == 1
        future = cluster.client.submit(calls.wait_for, tmp_path / "never")
    assert isinstance(future.exception(5), remuda.ClusterNotFound)


def test_a_script_may_end_while_daemon_threads_use_the_client(scripts):
    for _ in range(3):
        scripts.run("""
            import threading
            job = client.map(abs, [1])
            job.results()
            def ask():
                while True:
                    job.status()
            for _ in range(4):
                threading.Thread(target=ask, daemon=True).start()
            job.status()
        """)


def test_a_small_result_comes_without_a_read_from_storage(tmp_path):
    def read_bytes():
        with open(f"/proc/{pid}/io") as counters:
            return int(counters.readline().split()[1])

    with remuda.LocalCluster(1, folder=tmp_path / "cluster") as cluster:
        command = [find_program(), "dev", "status", "--json", "--dir", tmp_path / "cluster"]
        nodes = json.loads(subprocess.run(command, capture_output=True, timeout=60).stdout)
        pid = next(it["pid"] for it in nodes if it["tier"] == "storage")
        cluster.client.submit(bytes, 1).result()
        for size, is_read in ((2000, False), (8000, True)):
            before = read_bytes()
            assert all(
                cluster.client.submit(bytes, size).result() == bytes(size) for _ in range(40)
            )
            assert (read_bytes() - before > 20 * size) == is_read
