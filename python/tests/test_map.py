import asyncio
import concurrent.futures
import functools
import itertools
import os
import random
import sys
import time

import calls
import pytest

import remuda


@pytest.mark.parametrize(
    "items",
    [range(3000), range(50, -50, -7), list(range(5)), list(range(3000)), ["", "a\n\0b"], []],
    ids=["range", "backwards", "inline", "stored", "text", "empty"],
)
def test_results_come_in_order_and_can_be_read_again(client, items):
    job = client.map(lambda item: item * 2, items)
    expected = [item * 2 for item in items]
    assert len(job) == len(items)
    assert list(job) == list(job) == expected
    assert sorted(job.as_completed()) == list(enumerate(expected))
    assert job.wait().state == "done"


def test_several_iterables_end_with_the_shortest(client):
    assert list(client.map(pow, (n for n in [2, 3, 4]), itertools.count(1))) == [2, 9, 64]


def test_items_and_results_of_many_blocks(client):
    items = [bytes([n]) * (n * 30_000) for n in range(45)]
    assert list(client.map(lambda item: item[::-1], items)) == items


def test_a_result_comes_while_other_calls_run(client, tmp_path):
    job = client.map(lambda n: calls.wait_for(tmp_path / "go", n) if n == 0 else n, range(3))
    assert (job[1], job[-1]) == (1, 2)
    assert next(job.as_completed())[0] in (1, 2)
    with pytest.raises(concurrent.futures.TimeoutError):
        next(job.results(timeout=0.1))
    with pytest.raises(concurrent.futures.TimeoutError):
        job.wait(0.1)
    with pytest.raises(IndexError):
        job[3]
    (tmp_path / "go").touch()
    assert list(job) == [0, 1, 2]


def test_a_slow_call_holds_up_no_other_and_each_runs_once(client, tmp_path, until):
    def work(n):
        if n in (2000, 2001):
            calls.wait_for(tmp_path / "go")
        return calls.note(tmp_path, n)

    job = client.map(work, range(4000))
    until(lambda: job.status().done == 3998)
    (tmp_path / "go").touch()
    assert list(job) == calls.noted(tmp_path) == list(range(4000))


def test_a_call_raises_its_own_exception_with_the_remote_traceback(client):
    def invert(n):
        return 1 / n

    job = client.map(invert, [1, 0, 2], name="inverses")
    with pytest.raises(ZeroDivisionError) as caught:
        list(job)
    assert "in invert" in str(caught.value.__cause__)
    assert "task 1 of job" in caught.value.__notes__[0]
    one, error, half = job.results(errors="return")
    assert (one, type(error), half) == (1, ZeroDivisionError, 0.5)
    status = job.wait()
    assert (status.state, status.done, status.failed) == ("failed", 2, 1)


def test_a_returned_exception_is_a_result(client):
    assert isinstance(client.map(ValueError, ["text"])[0], ValueError)


def test_plain_items_and_others_may_alternate(client):
    items = [*range(5000), [1], "text", *range(5000)]
    assert list(client.map(repr, items)) == list(map(repr, items))
    with pytest.raises(remuda.NotPicklable, match="item 5001:"):
        client.map(repr, [*range(5001), (n for n in ())])


def test_a_straggler_runs_a_second_time(tmp_path):
    def work(n):
        if n == 3 and not calls.noted(tmp_path):
            calls.note(tmp_path, n)
            time.sleep(600)
        return n

    with remuda.LocalCluster(1, workers=2) as cluster:
        assert list(cluster.client.options(duplicate_after=3).map(work, range(8))) == [*range(8)]


def test_retries_count_exceptions(client, tmp_path):
    def flaky(n):
        calls.note(tmp_path, n)
        assert len(calls.noted(tmp_path)) > 2
        return "third"

    assert list(client.options(retries=2).map(flaky, [0])) == ["third"]


@pytest.mark.parametrize("count", [6, 6000], ids=["few", "description in a file"])
def test_retry_makes_a_job_of_the_failed_calls(client, tmp_path, count):
    mended = str(tmp_path / "mended")

    def work(n):
        if n % 3 == 1 and not os.path.exists(mended):
            raise ValueError(n)
        return n, remuda.current_task().index

    job = client.map(work, list(range(count)))
    job.wait()
    open(mended, "x").close()
    again = job.retry()
    assert list(again) == [(n, n) for n in range(1, count, 3)]
    assert len(again.retry()) == 0


def test_cancel_keeps_finished_results(client, tmp_path):
    job = client.map(lambda n: n and calls.wait_for(tmp_path / "never"), range(3))
    assert job[0] == 0
    job.cancel()
    first, *others = job.results(errors="return")
    assert first == 0
    assert [type(it) for it in others] == [concurrent.futures.CancelledError] * 2
    assert job.status().state == "cancelled"


def test_max_fails_stops_a_job(client):
    job = client.options(max_fails=2).map(lambda n: 1 / 0, range(10**8))
    assert job.wait().state == "failed"


def test_equal_calls_all_run(client):
    assert len(set(client.map(lambda _: random.random(), [0] * 20))) == 20


def test_calls_do_not_share_the_state_of_a_function(client):
    def append(seen, item):
        seen.append(item)
        return len(seen)

    closed = []
    assert set(client.map(functools.partial(append, []), range(50))) == {1}
    with pytest.warns(remuda.RemudaWarning, match="a call has changed closed"):
        assert set(client.map(lambda item: append(closed, item), range(50))) == {1}
    assert [client.map(lambda _, n=n: n, [0])[0] for n in (1, 2)] == [1, 2]


def test_buffersize_takes_items_as_results_are_read(client):
    taken = []
    items = (taken.append(n) or n for n in itertools.count())
    job = client.map(lambda n: n + 1, items, buffersize=8)
    assert list(itertools.islice(job, 30)) == list(range(1, 31))
    assert len(taken) <= 38
    assert list(client.map(divmod, range(5), [2] * 5, buffersize=2))[-1] == (2, 0)


def test_async_for_leaves_the_loop_free(client, tmp_path):
    async def main():
        job = client.map(calls.wait_for, [tmp_path / "go"] * 3, "abc")
        asyncio.get_running_loop().call_later(0.1, (tmp_path / "go").touch)
        return [result async for result in job]

    assert asyncio.run(main()) == ["a", "b", "c"]


def test_jobs_are_found_by_name_uuid_and_last(client):
    job = client.map(str, range(3), name="<b>found")
    for selector in ("<b>found", job.id, "last"):
        assert list(client.job(selector)) == ["0", "1", "2"]
    assert [(it.id, it.name, it[1]) for it in client.jobs(1)] == [(job.id, "<b>found", "1")]
    assert "<td>&lt;b&gt;found</td>" in job.wait()._repr_html_()
    with pytest.raises(remuda.JobNotFound):
        client.job("no such job")


def test_status_says_why_a_job_waits(client):
    job = client.options(resources={"fpga": 1}).map(abs, [1])
    deadline = time.monotonic() + 30
    while "fpga=1" not in job.status().reasons:
        assert time.monotonic() < deadline, job.status().reasons
    job.cancel()


def test_progress_bars(client, capsys):
    from tqdm import tqdm

    job = client.map(abs, range(20), name="bar")
    job.wait(progress=True)
    assert "bar: 100%" in capsys.readouterr().err
    assert list(tqdm(job, file=sys.stdout)) == list(range(20))
    assert "20/20" in capsys.readouterr().out


def test_a_stream_without_its_middle_gives_a_warning(client, tmp_path):
    [output] = client.submit_command(
        ["sh", "-c", "head -c 17M /dev/zero | tee /dev/stderr"], name="long"
    )
    with pytest.warns(remuda.RemudaWarning, match="middle of its stderr"):
        assert len(output.stderr) < 17 << 20
    with pytest.warns(remuda.RemudaWarning, match="middle of 0/stderr") as seen:
        client.download("job:long", tmp_path / "long")
    assert (len(seen), len(output.stdout)) == (1, 17 << 20)


def test_the_program_in_the_workdir_wins(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "w").mkdir()
    for path in ("w/run.sh", "run.sh", "other.sh"):
        (tmp_path / path).write_text(f"#!/bin/sh\necho {path}\n")
        (tmp_path / path).chmod(0o755)
    submit = client.options(workdir="w", mem="1gb", time_limit="01:00:00").submit_command
    assert [it.stdout for it in submit(["./run.sh"])] == [b"w/run.sh\n"]
    with pytest.warns(remuda.RemudaWarning, match="workdir has no"):
        assert [it.stdout for it in submit(["./other.sh"])] == [b"other.sh\n"]


def test_commands(client, tmp_path):
    (tmp_path / "in.txt").write_text("input")
    script = (
        'echo "$0 $(cat $REMUDA_INPUTS/a $REMUDA_INPUTS/b)"; echo {index} >n.txt; [ "$0" != bad ]'
    )
    job = client.submit_command(
        ["sh", "-c", script, "{line}"],
        lines=["\ufeffone\r\n", "two; ls", "bad"],
        inputs={"a": tmp_path / "in.txt", "b": client.upload(tmp_path / "in.txt")},
        outputs=["*.txt"],
    )
    one, two, bad = job.results(errors="return")
    assert (one.stdout, two.stdout) == (b"one inputinput\n", b"two; ls inputinput\n")
    assert two.files["n.txt"].read_bytes() == b"1\n"
    assert (bad.cause, job.output(2).returncode) == ("exit", 1)
    assert [it.returncode for it in client.submit_command(["true"], count=3)] == [0, 0, 0]
