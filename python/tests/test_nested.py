"""Calls that submit calls and wait for them."""

import traceback

import pytest

import remuda


@pytest.fixture(scope="module")
def narrow():
    with remuda.LocalCluster(slots=1) as cluster:
        yield cluster.client


def test_recursion_on_one_slot(narrow):
    def fibonacci(n):
        if n < 2:
            return n
        client = remuda.Client()
        return sum(remuda.gather([client.submit(fibonacci, n - k) for k in (1, 2)]))

    assert narrow.submit(fibonacci, 6).result() == 8


def test_the_traceback_of_an_inner_call_appears_once(narrow):
    def descend(n):
        return narrow.submit(descend, n - 1).result() if n else 1 / n

    error = narrow.submit(descend, 2).exception()
    text = "".join(traceback.format_exception(type(error), error, None))
    assert isinstance(error, ZeroDivisionError) and text.count("in descend") == 3, text


def test_more_waiting_parents_than_the_limit_of_loans(narrow):
    job = narrow.map(lambda n: narrow.submit(abs, -n).result(), range(100))
    assert list(job) == list(range(100))


def test_every_way_of_waiting_lends(narrow):
    def parent():
        (done,), _ = remuda.wait([narrow.submit(abs, -1)])
        with remuda.Executor() as executor:
            through_executor = executor.submit(abs, -2).result()
        narrow.submit_command(["true"]).wait()
        return done.result(), through_executor, list(narrow.map(abs, [-3]))

    assert narrow.submit(parent).result() == (1, 2, [3])


@pytest.mark.parametrize("options", [{"cpus": "all"}, {"gpus": 2}], ids=["all CPUs", "all GPUs"])
def test_parents_that_take_the_whole_worker(client, options):
    inner = client.options(cpus=options.get("cpus", 1))

    def parent(n):
        return [inner.submit(abs, -n).result() for _ in range(2)]

    assert list(client.options(**options).map(parent, range(8))) == [[n, n] for n in range(8)]


def test_calls_that_nobody_waits_for_run(narrow, tmp_path, until):
    def parent():
        narrow.submit((tmp_path / "ran").touch)

    narrow.options(fresh=True).submit(parent).result()
    until((tmp_path / "ran").exists)


def test_a_call_cannot_wait_for_its_own_gpu(client):
    gpu = client.options(gpus=1)
    with pytest.raises(ValueError, match="holds the resource 'gpu'"):
        gpu.submit(lambda: gpu.submit(abs, 1).result()).result()


@pytest.mark.slow
def test_endless_nesting_is_an_error(narrow):
    def deeper():
        return remuda.Client().submit(deeper).result()

    with pytest.raises(RuntimeError, match="64 calls on this worker wait"):
        narrow.submit(deeper).result()
