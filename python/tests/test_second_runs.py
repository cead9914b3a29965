"""A name means the whole job, and its user hears what the workers have to say."""

import json
import os
import subprocess
import sys
import time

import pytest

import remuda


def accounting(cli, job):
    return json.JSONDecoder().raw_decode(cli("accounting", "--json", job))[0]["tasks"]


def test_handles_names_and_resumed_maps_include_all_retries(cli, client, tmp_path):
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
    cli("retry", "retried", "--failed")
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


def test_the_peak_of_a_call_leaves_out_what_earlier_calls_have_freed(cli, client):
    job = client.options(cpus="all").map(lambda size: len(b"x" * (size << 20)), [200, 1])
    job.wait()
    large, small = (it["peak_memory_bytes"] >> 20 for it in accounting(cli, job.id))
    assert 180 < large - small < 220


def test_a_call_counts_with_its_child_processes(cli, client):
    busy = "import time; kept = b'x' * (200 << 20)\nwhile time.process_time() < 1: pass"
    job = client.map(subprocess.check_call, [[sys.executable, "-c", busy]])
    job.wait()
    (task,) = accounting(cli, job.id)
    assert 200 < task["peak_memory_bytes"] >> 20 < 500
    assert 1_000_000 <= task["cpu_us"] < 1_500_000


def test_a_call_loses_nothing_through_the_path_of_its_standard_output(client):
    def work(n):
        print("first", n)
        with open("/dev/stdout", "w") as file:
            file.write("x" * n * 1000)

    job = client.options(echo=False).map(work, range(100))
    for n in range(100):
        assert job.output(n).stdout.decode() == f"first {n}\n" + "x" * n * 1000


def test_a_map_that_goes_on_with_another_function_has_two_versions(cli, client):
    client.map(lambda n: 1 / n, [1, 0], name="two versions", resume=True).wait()
    client.map(lambda n: n, [1, 0], name="two versions", resume="anyway").wait()
    assert [it["version"] for it in accounting(cli, "two versions")] == [1, 2]


def test_a_single_result_comes_with_its_notice(client):
    with pytest.warns(remuda.RemudaWarning, match="nothing.*bam"):
        client.submit_command(["true"], outputs=["*.bam"])[0]


def test_an_unfinished_line_of_c_stays_with_its_call(client):
    def work(n):
        import ctypes

        return ctypes.CDLL(None).printf(b"%d", n) if n % 3 else 0

    job = client.options(echo=False).map(work, range(100))
    printed = [job.output(n).stdout.decode() for n in range(100)]
    assert printed == [str(n) if n % 3 else "" for n in range(100)]


def test_a_brief_call_cannot_silence_later_ones(client):
    def work(n, kept=[]):  # noqa: B006
        kept[:] = kept or [os.open(os.devnull, os.O_WRONLY)]
        return os.write(1, b"x") if n % 100 == 99 else os.dup2(kept[0], 1)

    job = client.options(echo=False).map(work, range(1000))
    assert [job.output(n).stdout for n in range(99, 1000, 100)] == [b"x"] * 10


def test_what_a_call_does_to_its_streams_leaves_later_calls_alone(client):
    def work(n):
        import io

        sys.stderr.write(f"<{n}>")
        print(n)
        if n % 3 == 0:
            time.sleep(0.001)
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        if n % 10 == 1:
            sys.stderr = io.TextIOWrapper(sys.stderr.buffer)

    job = client.options(echo=False).map(work, range(30))
    printed = [(it.stdout.decode(), it.stderr.decode()) for it in map(job.output, range(30))]
    assert printed == [(f"{n}\n", f"<{n}>") for n in range(30)]


NEW_STREAMS = [
    "io.TextIOWrapper(sys.stdout.buffer)",
    "io.TextIOWrapper(sys.stdout.detach())",
    "codecs.getwriter('utf-8')(sys.stdout.detach())",
    "open(1, 'w')",
]


@pytest.mark.parametrize("at_import", [False, True])
@pytest.mark.parametrize("stream", NEW_STREAMS)
def test_a_new_standard_output_loses_no_text(scripts, stream, at_import):
    module = f"""
        import codecs, io, os, sys
        if {at_import} and "REMUDA_OUTPUTS" in os.environ:
            sys.stdout = {stream}
        def work(n):
            if not {at_import} and n == 2:
                sys.stdout = {stream}
            print(n, end="o")
            print(n, end="e", file=sys.stderr)
    """
    scripts.write({"streams.py": module})
    script = """
        from streams import work
        job = client.options(echo=False, cpus=4).map(work, range(6))
        list(job)
        print(*[(it.stdout + it.stderr).decode() for it in map(job.output, range(6))])
    """
    assert scripts.run(script).split() == [f"{n}o{n}e" for n in range(6)]


@pytest.mark.parametrize("stream", NEW_STREAMS)
def test_a_module_may_keep_its_new_standard_output(scripts, stream):
    module = f"""
        import codecs, io, os, sys
        if "REMUDA_OUTPUTS" in os.environ:
            out = sys.stdout = {stream}
        def work(n):
            out.write(f"<{{n}}>")
            return os.getpid()
    """
    scripts.write({"streams.py": module})
    script = """
        from streams import work
        job = client.options(echo=False, cpus=4).map(work, range(20))
        assert len(set(job)) < 10, "calls share interpreters"
        print(*[job.output(n).stdout.decode() for n in range(20)])
    """
    assert scripts.run(script).split() == [f"<{n}>" for n in range(20)]
