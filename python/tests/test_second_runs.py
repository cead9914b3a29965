"""A name means the whole job, and its user hears what the workers have to say."""

import json
import os

import pytest

import remuda


def test_handles_names_and_resumed_maps_include_all_retries(client, tmp_path):
    folder = str(tmp_path)

    def work(n):
        if n % 2:
            # Each such call can succeed only once.
            os.unlink(f"{folder}/{n}")
        return n

    job = client.map(work, range(4), name="retried", resume=True)
    assert job.wait().failed == 2
    (tmp_path / "1").touch()
    part = job.retry()
    assert (part.wait().total, len(client.job(part.id))) == (2, 2)
    assert (client.job("retried").status().done, job[1]) == (3, 1)
    (tmp_path / "3").touch()
    client._connection().run("retry", "retried", flags=["--failed"])
    assert list(job) == list(client.job("retried")) == list(client.map(abs, job)) == [0, 1, 2, 3]
    resumed = client.map(work, range(4), name="retried", resume=True)
    assert list(resumed) == list(client.job(resumed.id)) == [0, 1, 2, 3]


def test_a_name_follows_a_map_that_is_taken_up(client):
    for items in ([1], [2], [1]):
        client.map(abs, items, name="back and forth", resume="auto").wait()
        assert list(client.job("back and forth")) == items


def test_a_notice_is_one_warning_with_the_number_of_tasks(client):
    job = client.submit_command(["true"], count=3, outputs=["*.bam"])
    with pytest.warns(remuda.RemudaWarning, match="3 tasks.*nothing.*bam") as caught:
        assert job.wait().done == len(list(job))
    assert len(caught) == 1


def test_the_peak_of_a_call_leaves_out_what_earlier_calls_have_freed(client):
    job = client.options(cpus="all").map(lambda size: len(b"x" * (size << 20)), [200, 1])
    job.wait()
    said = json.loads(client._connection().run("accounting", str(job.id), flags=["--json"]))
    large, small = (it["peak_memory_bytes"] >> 20 for it in said["tasks"])
    assert 180 < large - small < 220
