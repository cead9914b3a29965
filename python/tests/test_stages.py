"""Maps over jobs, and `reduce`."""

import operator
import os

import calls
import numpy as np
import pytest

import remuda


def test_a_map_over_a_job_is_submitted_before_that_job_ends(client, tmp_path):
    first = client.map(lambda n: calls.wait_for(tmp_path / "go", n), range(5000))
    pairs = client.map(lambda a, b, c: (a, b + c), first, range(1, 4001), first)
    total = client.reduce(
        lambda a, b, start: start + sum(a) + len(b),
        client.starmap(operator.sub, pairs),
        [7],
        start=1,
    )
    assert (len(pairs), total.status().done) == (4000, 0)
    (tmp_path / "go").touch()
    assert total.result() == 1 + sum(n - (n + 1 + n) for n in range(4000)) + 1
    assert list(pairs) == [(n, 2 * n + 1) for n in range(4000)]
    assert client.submit(lambda job: (type(job).__name__, job[3]), first).result() == ("Job", 3)


def test_large_results_and_classes_pass_from_stage_to_stage(client):
    class Box:
        def __init__(self, n):
            self.array, self.text = np.full(150_000 * n, n), "x" * 50_000 * n

    def spoil(box):
        box.array[:1] = -1
        return isinstance(box, Box), int(box.array.sum()), len(box.text)

    boxes = client.map(Box, range(6))
    assert list(client.map(spoil, boxes)) == [spoil(Box(n)) for n in range(6)]
    assert client.reduce(lambda all: [int(it.array.sum()) for it in all], boxes).result() == [
        150_000 * n * n for n in range(6)
    ]


def test_a_failure_costs_only_the_calls_that_need_its_result(client):
    first = client.map(lambda n: os._exit(1) if n == 2 else 1 / n, range(4))
    second = client.map(str, first)
    zero, one, crashed, third = second.results(errors="return")
    assert (type(zero), one, type(crashed), third) == (
        ZeroDivisionError,
        "1.0",
        remuda.CallFailed,
        str(1 / 3),
    )
    assert f"task 0 of job {first.id}" in zero.__notes__[0] and f"task 2 of job {first.id}" in str(
        crashed
    )
    with pytest.raises(ZeroDivisionError):
        client.reduce(sum, second).result()


def test_other_jobs_are_read_by_the_script(client):
    assert list(client.map(lambda it: it.stdout, client.submit_command(["echo", "a"]))) == [b"a\n"]
    assert list(client.map(str, client.map(abs, [-1], buffersize=1))) == ["1"]
    assert (
        list(client.map(str, client.map(abs, []))),
        client.reduce(len, client.map(abs, [])).result(),
    ) == ([], 0)
    # Only its results say that a job without a name is the same as before.
    first, second = (
        client.map(str, client.map(abs, [-1]), name="after unnamed", resume=True) for _ in range(2)
    )
    assert first.id == second.id


PIPELINE = """
    import dataclasses
    @dataclasses.dataclass
    class Row:
        n: int
    def note(stage):
        with open(f"{HERE}/log", "a") as file:
            file.write(stage)
    def parse(n):
        while not os.path.exists(f"{HERE}/go"):
            time.sleep(0.02)
        note("p")
        assert not os.path.exists(f"{HERE}/broken-{n}")
        return Row(n)
    def score(row):
        note("s")
        return row.n * 2 if isinstance(row, Row) else None
    def add(scores):
        note("a")
        return sum(scores)
    rows = client.map(parse, range(5), name=HERE + " rows", resume="auto")
    scores = client.map(score, rows, name=HERE + " scores", resume="auto")
    total = client.reduce(add, scores, name=HERE + " total", resume="auto")
"""


def test_a_pipeline_outlives_its_script_and_computes_only_what_is_missing_or_changed(
    client, scripts, tmp_path
):
    def ran(text):
        (tmp_path / "log").write_text("")
        return scripts.run(text + "    print(total.result())"), (tmp_path / "log").read_text()

    scripts.run(PIPELINE + "    os.kill(os.getpid(), 9)", returncode=-9)
    (tmp_path / "go").touch()
    assert client.job(f"{tmp_path} total").result() == 20
    assert ran(PIPELINE) == ("20", "")
    assert scripts.stderr.count("took up") == 3
    assert ran(PIPELINE.replace("sum(", "max(")) == ("8", "a")
    assert ran(PIPELINE.replace("n * 2", "n * 3")) == ("30", "sssssa")

    changed = PIPELINE.replace("Row(n)", "Row(n + 1)")
    (tmp_path / "broken-3").touch()
    assert "AssertionError" in scripts.run(changed + "    total.result()", returncode=1)
    (tmp_path / "broken-3").unlink()
    assert ran(changed) == ("30", "psa")


def test_a_waiting_stage_gets_the_results_that_an_earlier_stage_computes_again(
    client, tmp_path, until
):
    def first(n):
        return calls.wait_for(tmp_path / "go", n) if n else os.stat(tmp_path / "mended") and n

    def start():
        job = client.map(first, range(3), name="first stage", resume=True)
        return job, client.map(str, job, name="second stage", resume=True)

    job, _ = start()
    until(lambda: job.status().failed)
    (tmp_path / "mended").touch()
    _, second = start()
    (tmp_path / "go").touch()
    assert list(second) == ["0", "1", "2"]
