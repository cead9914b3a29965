"""Tests models, batches, returned files, stages of another length, and delays before retries."""

import asyncio
import os
import pathlib
import pickle
import time

import numpy as np
import pytest

import remuda

pytestmark = pytest.mark.filterwarnings("error::remuda.RemudaWarning")


def outcomes(job):
    results = job.results(errors="return", timeout=90)
    return [type(it).__name__ if isinstance(it, BaseException) else it for it in results]


def model_class():
    class Model:
        """Row 5 breaks it, and None is only refused."""

        def __init__(self, weights):
            self.weights = weights
            self.serial = os.urandom(8)
            self.is_broken = False

        def one(self, row):
            self.is_broken |= row == 5
            assert not self.is_broken
            return row * int(self.weights.read_text()), self.serial, os.getpid()

        def __call__(self, rows):
            return list(map(self.one, rows)) if type(rows) is list else self.one(rows)

    return Model


@pytest.fixture
def weights(client, tmp_path):
    def upload(text):
        (tmp_path / "weights").write_text(text)
        return client.upload(tmp_path / "weights")

    return upload


def test_a_model_is_built_once_in_each_interpreter_and_known_by_its_arguments(client, weights):
    kind = model_class()
    model = remuda.once(kind, weights("2"))
    results = list(client.map(model, [1] * 40))
    results += client.map(lambda row: model.get().one(row), [1] * 40)
    results += [client.submit(remuda.once(kind, weights("2")), 1).result() for _ in range(5)]
    assert len(set(results)) == len({process for _, _, process in results})
    assert client.submit(remuda.once(kind, weights("3")), 1).result()[0] == 3


@pytest.mark.parametrize("options", [{}, {"retries": 2}, {"batch": 8}])
def test_a_row_that_breaks_the_model_costs_one_row(client, weights, options):
    model = remuda.once(model_class(), weights("2"))
    results = outcomes(client.options(cpus="all", **options).map(model, range(20)))
    assert results.pop(5) == "AssertionError"
    assert [it[0] for it in results] == [2 * row for row in range(20) if row != 5]


def test_a_batch_keeps_a_model_that_still_works(client, weights):
    model = remuda.once(model_class(), weights("2"))
    results = outcomes(client.options(batch=8, cpus="all").map(model, ([1] * 11 + [None]) * 3))
    assert results[11::12] == ["TypeError"] * 3
    assert len(set(results)) == 2


def test_a_row_that_breaks_the_model_and_is_returned_as_an_error_costs_one_row(client, weights):
    model = remuda.once(model_class(), weights("2"))

    def attempt(row):
        try:
            return model.get().one(row)[0]
        except AssertionError as error:
            return error

    batched = client.options(batch=4, cpus="all")
    results = outcomes(batched.map(lambda rows: list(map(attempt, rows)), range(12)))
    assert results == ["AssertionError" if row == 5 else 2 * row for row in range(12)]


def test_a_function_may_call_once_each_time(client):
    def work(size):
        return remuda.once(lambda sizes: os.urandom(sizes[0] + size), [8]).get(), os.getpid()

    results = set(client.options(cpus="all").map(work, [1, 2] * 4))
    assert len(results) == len({(len(value), process) for value, process in results}) < 8


def test_a_file_of_a_batch_needs_a_row_that_returns_it(client):
    def write(rows, returns):
        paths = [remuda.current_task().outputs / str(row) for row in rows]
        for path in paths:
            path.write_text(path.name)
        return [KeyError() if path.name == "0" else returns and path for path in paths]

    job = client.options(batch=4).map(write, range(4), returns=True)
    assert [path.read_bytes() for path in job.successes()] == [b"1", b"2", b"3"]
    with pytest.raises(ValueError, match="no row returns it"):
        client.options(batch=4).map(write, range(1, 5), returns=False)[3]
    with pytest.raises(ValueError, match="two rows"):
        client.options(batch=4).map(write, [1, 1], returns=True)[0]


def test_unused_tasks_are_not_laid_out(client, tmp_path):
    job = client.map(abs, client.map(list, [range(2)]).flatten(up_to=9))
    assert list(job) == [0, 1]
    job.lay_out(f"{tmp_path}/out/{{task}}/")
    assert sorted(path.name for path in (tmp_path / "out").glob("[!.]*")) == ["0", "1"]


def test_a_returned_output_is_still_a_path(client):
    def write(_):
        path = remuda.current_task().outputs / "a.txt"
        path.write_text("a")
        return path

    (result,) = client.map(write, [0])
    assert isinstance(result, pathlib.Path) and isinstance(result, remuda.File)
    assert (result.name, result.read_bytes()) == ("a.txt", b"a")


def test_a_returned_link_gives_its_target(client, weights):
    def link(target):
        (path := remuda.current_task().outputs / "link").symlink_to(target)
        return path

    links = client.map(link, [weights("2")])
    assert client.map(pathlib.Path.read_text, links)[0] == "2"
    assert links[0] == links[0]


def test_a_retry_does_not_meet_what_its_failure_has_broken(scripts):
    script = """
        def load():
            global state
            state = {"broken": False}
        def infer(n):
            state["broken"] |= n == 2
            assert not state["broken"]
        print(client.options(initializer=load, retries=2, cpus="all").map(infer, range(9)).wait().failed)
    """
    assert scripts.run(script) == "1"


def test_an_object_that_loads_in_each_call_is_told_of_once(scripts):
    scripts.run("""
        class Lazy:
            def __call__(self, item):
                self.model = [item]
        list(client.map(Lazy(), range(4)))
    """)
    assert scripts.stderr.count("remuda.once") == 1


def test_batches_are_full_and_take_a_list_for_each_iterable(client):
    def sizes(left, right):
        time.sleep(0.05)
        return [(one + other, len(left)) for one, other in zip(left, right)]

    batched = client.options(batch=64)
    job = batched.map(sizes, range(650), range(650))
    assert list(job) == [(2 * row, 64 if row < 640 else 10) for row in range(650)]
    assert job.debug(3) == (6, 1)
    assert batched.reduce(len, batched.starmap(np.add, job)).result() == 650
    with pytest.raises(ValueError, match="use map"):
        batched.submit(abs, 1)


def test_a_limit_counts_batches(client):
    def span(rows):
        start = time.monotonic()
        time.sleep(0.05)
        return [(start, time.monotonic())] * len(rows)

    spans = sorted(set(client.options(batch=10, at_most=1).map(span, range(50))))
    assert len(spans) == 5
    assert all(one[1] < other[0] for one, other in zip(spans, spans[1:]))


def test_a_limit_holds_for_the_parts_of_a_batch_with_a_cancelled_row(client, cli, until, tmp_path):
    def span(rows):
        start = time.monotonic()
        (tmp_path / "begun").touch()
        time.sleep(600 if 5 in rows else 0.5)
        return [(start, time.monotonic())] * len(rows)

    job = client.options(batch=10, at_most=1).map(span, range(10))
    until((tmp_path / "begun").exists)
    cli("cancel", f"{job.id}/5")
    results = list(job.successes())
    assert len(results) == 9
    spans = sorted(set(results))
    assert all(one[1] < other[0] for one, other in zip(spans, spans[1:]))


@pytest.mark.parametrize("how", ["1 / 0", "os._exit(3)", "os.kill(os.getpid(), 9)"])
@pytest.mark.parametrize("fresh", [False, True])
def test_only_the_bad_rows_of_a_batch_fail(client, how, fresh):
    def work(rows):
        print("a batch")
        return [eval(how, {"os": os}) if row in (0, 10) else b"x" * row * 9_000 for row in rows]

    job = client.options(batch=8, fresh=fresh, echo=False).map(work, range(16))
    lengths = [len(it) // 9_000 if type(it) is bytes else None for it in outcomes(job)]
    assert lengths == [None if row in (0, 10) else row for row in range(16)]


@pytest.mark.parametrize("result", [[1], [1] * 4, "abc", {1: 1, 2: 2, 3: 3}, None])
def test_a_wrong_result_fails_its_whole_batch(client, result):
    errors = list(client.options(batch=3).map(lambda _: result, range(3)).results(errors="return"))
    assert ["a batch" in str(error) for error in errors] == [True] * 3


def test_an_async_batch_runs_its_rows_at_once(client):
    async def ask_all(rows):
        begun = []

        async def ask(row):
            begun.append(row)
            await asyncio.sleep(0)
            return len(begun) // row

        return await asyncio.gather(*map(ask, rows), return_exceptions=True)

    assert outcomes(client.options(batch=3).map(ask_all, [1, 0, 3])) == [3, "ZeroDivisionError", 1]


def test_a_batch_reuses_rows(client, tmp_path):
    def read(paths):
        return [(pathlib.Path(path).read_text(), os.urandom(4)) for path in paths]

    def run(names):
        paths = [str(tmp_path / name) for name in names]
        return set(client.options(batch=4, reuse="rows").map(read, paths, name=str(tmp_path)))

    for name in "abcdef":
        (tmp_path / name).write_text(name)
    first = run("bcdef")
    (tmp_path / "c").write_text("changed")
    assert sorted(text for text, _ in run("abcdef") - first) == ["a", "changed"]


@pytest.mark.parametrize("batch", [None, 2])
def test_a_folder_goes_in_and_files_pass_through_stages_and_come_out(client, tmp_path, batch):
    def upper(path):
        made = remuda.current_task().outputs / "up" / path.name
        made.parent.mkdir(exist_ok=True)
        made.write_text(path.read_text().upper())
        return made

    def stage(function, items):
        each = (lambda rows: list(map(function, rows))) if batch else function
        return client.options(batch=batch).map(each, items)

    (tmp_path / "in/deep").mkdir(parents=True)
    for name, text in {"a.txt": "a", "deep/b.txt": "b" * 10**6, ".c.txt": "", "d.bin": ""}.items():
        (tmp_path / "in" / name).write_text(text)
    client.upload(tmp_path / "in", name=tmp_path.name)
    files = client.file(f"name:{tmp_path.name}").glob("**/*.txt")
    assert len(client.upload(tmp_path / "in").glob("*/")) == 1
    passed = stage(lambda path: path, stage(upper, stage(lambda path: path, files)))
    for items in (passed, list(passed)):
        seen = stage(lambda path: (path.name, path.read_text().count(path.stem.upper())), items)
        assert list(seen) == [("a.txt", 1), ("b.txt", 10**6)]
    assert (passed[0].read_bytes(), passed[0].suffix) == (b"A", ".txt")
    assert pickle.loads(pickle.dumps(passed[0])).name == "a.txt"
    passed.lay_out(f"{tmp_path}/out/")
    assert sorted(path.name for path in (tmp_path / "out").rglob("*")) == ["a.txt", "b.txt", "up"]


def test_each_of_many_returned_files_is_a_row(client):
    def split(count):
        paths = [remuda.current_task().outputs / f"{number}.txt" for number in range(count)]
        return [path for path in paths if path.write_text(path.stem)]

    pieces = client.map(split, [2, 5]).flatten(up_to=9)
    assert list(client.map(pathlib.Path.read_text, pieces)) == list("0101234")
    many = client.map(split, [5_000])
    assert client.map(lambda paths: paths[-1].read_text(), many)[0] == "4999"
    assert many[0][-1].read_bytes() == b"4999"


@pytest.mark.parametrize("batch", [None, 4])
def test_stages_flatten_and_keep_the_successes(client, batch):
    def stage(items):
        return client.options(batch=batch).map(np.negative, items)

    lists = client.map(lambda n: list(range(n)), [2, 0, None, 3])
    assert outcomes(stage(lists.flatten(up_to=50))) == [0, -1, "TypeError", 0, -1, -2]
    for up_to in (5, 50):
        rows = lists.successes().flatten(up_to=up_to)
        twice = stage(stage(rows))
        assert list(rows) == list(twice) == client.reduce(list, twice).result() == [0, 1, 0, 1, 2]
        assert (twice.wait().total, twice.status().done, twice[-1], len(twice.table())) == (
            5,
            5,
            2,
            5,
        )
        assert len(list(twice.as_completed())) == 5
    assert client.reduce(len, lists.successes()).result() == 3
    assert list(stage(client.map(list, [""]).flatten(up_to=3))) == []
    assert outcomes(stage(client.map(str, [1]).flatten(up_to=3))) == ["TypeError"]
    beyond = stage(lists.flatten(up_to=4)).successes()
    for reader in (beyond, stage(beyond), client.reduce(len, beyond)):
        with pytest.raises(remuda.RemudaError, match="there are 6 rows"):
            list(reader)


def test_such_stages_outlive_their_script(scripts, client):
    scripts.run("""
        lists = client.options(hold=True).map(str.split, ["a b", None, "c"], name=HERE + "-split")
        client.map(str.upper, lists.successes().flatten(), name=HERE)
    """)
    client.job(f"{scripts.folder}-split").release()
    assert list(client.job(str(scripts.folder))) == ["A", "B", "C"]


def test_flattened_rows_are_reused_by_their_values(client, tmp_path):
    def run(*lines):
        reusing = client.options(reuse="rows")
        words = reusing.map(str.split, lines, name=f"{tmp_path}-split").flatten()
        return set(reusing.map(lambda word: (word, os.urandom(4)), words, name=str(tmp_path)))

    first = run("a b", "c")
    assert [word for word, _ in run("a x b", "c") - first] == ["x"]


def test_a_retry_waits_longer_each_time_and_holds_no_slot(client, cli, tmp_path, until):
    def refused(_):
        with open(tmp_path / "times", "a") as file:
            print(time.monotonic(), file=file)
        raise ConnectionError

    waiting = client.submit_command(["false"], retries=1, retry_delay="1h", cpus="all")
    try:
        until(lambda: "--retry-delay" in cli("explain", waiting.id))
        client.options(retries=3, retry_delay=0.2).map(refused, [0]).wait(60)
    finally:
        waiting.cancel()
    assert (np.diff(np.loadtxt(tmp_path / "times")) >= [0.2, 0.4, 0.8]).all()
