"""What Python has from the crate `remuda`. `front_ends.rs` compares the jobs of all front ends."""

import pickle
import subprocess
import threading
import time
import uuid

import pytest

import remuda
from remuda._connection import find_program


def test_a_plan_stores_nothing_and_warns_with_a_kind(client, tmp_path):
    (tmp_path / "data").write_text("12345")
    name = str(uuid.uuid4())
    plan = client.plan_command(["true"], inputs={"a": tmp_path / "data"}, grace=3, name=name)
    assert (plan["upload_bytes"], plan["options"]) == (5, {"grace": 3})
    with pytest.raises(remuda.JobNotFound):
        client.job(name)
    with pytest.warns(remuda.RemudaWarning, match="that needs `each_line`") as caught:
        client.submit_command(["echo", "{line}"]).wait()
    assert [(it.message.kind, it.filename) for it in caught] == [("tasks", __file__)]


def test_a_table_keeps_its_cells_and_stdin_its_bytes(client):
    cells = ['a,"b"', "ä;\tc", "007"]
    job = client.submit_command(
        ["sh", "-c", 'printf %s "$0"; cat', "{x}"], table=[{"x": it} for it in cells], stdin=b"\xff"
    )
    assert [it.stdout for it in job] == [it.encode() + b"\xff" for it in cells]


def test_a_job_file_is_submitted_and_reused(client, tmp_path):
    (tmp_path / "jobs.toml").write_text(
        f"""[[job]]
        name = "make"
        command = ["echo", "{uuid.uuid4()}"]
        [[job]]
        stdin = "job:make/0/stdout"
        command = ["wc", "-c"]"""
    )
    first = client.submit_file(tmp_path / "jobs.toml", reuse=True, retries=2)
    assert first[1].result().stdout == b"37\n"
    assert first[1].description()["options"] == {"retries": 2}
    again = client.submit_file(tmp_path / "jobs.toml", reuse=True, retries=2)
    assert [it.id for it in again] == [it.id for it in first]


def test_directives_count_only_on_request(client):
    script = "#!/bin/sh\n#REMUDA --array 3-4\necho $REMUDA_INDEX"
    with pytest.warns(remuda.RemudaWarning, match="count only with `directives`"):
        assert len(client.submit_command([], script=script)) == 1
    job = client.submit_command([], script=script, directives=True)
    assert [it.stdout for it in job] == [b"3\n", b"4\n"]
    script = "#!/bin/sh\n#REMUDA --reuse\n"
    assert not client.submit_command([], script=script, directives=True)._is_own
    with pytest.raises(ValueError, match="which --reuse would replace"):
        client.submit_command([], script=script, directives=True, id=uuid.uuid4())


def test_a_job_is_held_repaired_reported_and_forgotten(client):
    job = client.submit_command(["sh", "-c", "exit ${CODE-$REMUDA_INDEX}"], count=3, hold=True)
    assert "held" in job.status().reasons
    job.set_priority(4)
    job.release()
    assert job.wait().failed == 2
    assert len(job.report()["failures"]) == 2
    retry = job.retry(exit_code=2, env={"CODE": "0"}, mem="1G")
    assert (retry.wait().done, job.status().failed) == (1, 1)
    assert job.description()["options"]["mem"] == 1 << 30
    with pytest.raises(ValueError, match="cannot take away"):
        job.retry(gpus=0)
    job.retry(args=["true"]).wait()
    assert (job.status().state, len(job.retry())) == ("done", 0)
    events = client.events(job=job)
    assert [it["id"] for it in client.events(job=job, after=events[0]["id"])] == [
        it["id"] for it in events[1:]
    ]
    job.forget()
    for gone in (job, retry):
        with pytest.raises(remuda.JobNotFound):
            client.job(gone.id)


def test_at_most_counts_all_futures_of_a_client(client):
    def span():
        start = time.time()
        time.sleep(0.5)
        return start, time.time()

    limited, futures = client.options(at_most=1), []
    for _ in range(3):
        futures.append(limited.submit(span))
        limited._connector.flush()
    spans = sorted(remuda.gather(futures))
    assert all(one[1] <= other[0] for one, other in zip(spans, spans[1:]))
    with pytest.raises(ValueError, match="hold needs a job"):
        client.options(hold=True).submit(span)


def test_keys_and_registers(client):
    def count():
        for _ in range(5):
            client.kv.change("t/count", lambda old: str(int(old or 0) + 1))

    threads = [threading.Thread(target=count) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    client.kv["t/empty"] = b""
    assert client.kv.below("t/") == {"t/count": b"15", "t/empty": b""}
    del client.kv["t/empty"]
    assert "t/empty" not in client.kv
    assert client.registers[4711] is None
    client.registers[4711] = b"\0\xff"
    assert client.registers[4711] == b"\0\xff"


@pytest.mark.parametrize(
    "keywords, why",
    [
        ({"fresh": True}, "no option 'fresh'"),
        ({"count": 2, "table": "t.csv"}, "count or table"),
        ({"table": [{"a": 1}, {"b": 2}]}, "the same keys"),
        ({"array": "5-4"}, "`array` 5-4: it is empty"),
        ({"at_most": 0}, "`at_most` 0"),
        ({"after": [3]}, "not a int"),
    ],
    ids=str,
)
def test_a_wrong_keyword_is_named(client, keywords, why):
    with pytest.raises((TypeError, ValueError), match=why):
        client.submit_command(["true"], **keywords)


def test_options_are_pickled_as_released_versions_do(client):
    released = client.options(cpus=2, mem="1G", gpus=1, time_limit=5, retries=2, secrets=["B", "A"])
    state = released._options.__getstate__()
    assert list(state)[:4] == ["owner", "cpu_milli", "resources", "memory_bytes"]
    assert (state["cpu_milli"], state["resources"], state["secrets"]) == (
        2000,
        (("gpu", 1),),
        ("A", "B"),
    )
    assert "settings" not in state
    options = released.options(secrets=["A"], at_most=3, max_fails=0, cpus="all")._options
    assert pickle.loads(pickle.dumps(options)) == options


def test_a_path_that_exists_is_taken_as_it_is(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("{index}", "job:a"):
        (tmp_path / name).write_text(name)
    inputs = {"a": "{index}", "b": "job:a", "c": client.upload("{index}")}
    job = client.submit_command(["sh", "-c", "cd $REMUDA_INPUTS; cat a b c"], inputs=inputs)
    assert [it.stdout for it in job] == [b"{index}job:a{index}"]


@pytest.mark.parametrize(
    ("source", "kind"),
    [
        ("name:absent", FileNotFoundError),
        ("job:absent/0", remuda.JobNotFound),
        ("file:no-uuid", ValueError),
    ],
)
def test_a_transfer_raises_the_usual_kinds_of_error(client, tmp_path, source, kind):
    with pytest.raises(kind):
        client.download(source, tmp_path / "got")


def test_each_dictionary_of_a_table_is_a_task(client):
    rows = [{"a": "b"}, {"a": ""}, {"a": "1"}, {"a": None}]
    job = client.submit_command(["echo", "<{a}>"], table=rows)
    assert [it.stdout for it in job] == [b"<b>\n", b"<>\n", b"<1>\n", b"<>\n"]


def test_a_wait_ends_when_an_awaited_job_fails(client):
    first = client.submit_command(["false"], hold=True)
    second = client.submit_command(["true"], after=first)
    first.release()
    for wait in (second.wait, second.result):
        with pytest.raises(remuda.ClusterError, match="which failed"):
            wait()
    second.cancel()


def test_a_changed_file_in_the_folder_of_an_image_counts(client, tmp_path):
    (tool := tmp_path / "bin" / "tool").parent.mkdir()
    jobs = []
    for text in ("one", "two"):
        tool.write_text(text)
        jobs.append(client.submit_command(["tool"], image=tmp_path, hold=True, reuse=True))
    assert jobs[0].id != jobs[1].id
    for job in jobs:
        job.cancel()


def test_a_client_that_was_idle_during_sweeps_goes_on(tmp_path):
    with remuda.LocalCluster(slots=1) as cluster:
        client, path = cluster.client, tmp_path / "data"
        path.write_text("text")
        client.upload(path, "kept")
        file, failed = client.upload(__file__), client.submit_command(["false"])
        failed.wait()
        sweep = [find_program(), "ring", "sweep", "--wait", "--cluster", cluster.address]
        steps = [
            lambda: client.submit_command(["true"], inputs={"a": "name:kept"}).result(),
            lambda: failed.retry(args=["true"]).result(),
            lambda: client.upload(path, "again"),
            lambda: client.submit_command(["true"], inputs={"a": file}).result(),
        ]
        for step in steps:
            subprocess.run(sweep, check=True, timeout=60, capture_output=True)
            assert step()
