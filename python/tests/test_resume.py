"""Jobs outlive their clients, and clusters outlive their processes."""

import json
import os
import random
import signal
import subprocess
import textwrap

import calls
import pytest

import remuda
from remuda._connection import find_program
from remuda._earlier import _fingerprint
from remuda._parts import Part, joined

SCRIPT = """
    import dataclasses, enum, functools, helper

    class Kind(enum.Enum):
        PLAIN = 1

    @dataclasses.dataclass
    class Sample:
        n: int
        tags: set
        kind: Kind = Kind.PLAIN

    HERE, FACTOR = os.getcwd(), 2
    table = client.scatter({"x", "y", "z", Kind.PLAIN})

    def score(sample):
        assert len(table) == 4 and "a" in {"a", "b", "c"}
        while sample.n >= 10 and not os.path.exists(f"{HERE}/go"):
            time.sleep(0.01)
        with open(f"{HERE}/ran", "a") as file:
            file.write(f"{sample.n}\\n")
        assert not os.path.exists(f"{HERE}/broken-{sample.n}")
        return sample.n * FACTOR + helper.offset()

    samples = [Sample(n, {"red", "green", "blue"}) for n in range(20)]
    job = client.map(score, samples, name=HERE, resume=True)
    print([it if isinstance(it, int) else None for it in job.results(errors="return")])
"""

DOUBLED = [n * 2 for n in range(20)]


@pytest.fixture
def helper(tmp_path):
    path = tmp_path / "helper.py"
    path.write_text(
        "import threading\nLOCK = threading.Lock()\ndef offset():\n    with LOCK: return 0\n"
    )
    return path


def test_a_killed_script_computes_only_what_is_missing(scripts, helper, tmp_path, until):
    first = scripts.start(SCRIPT)
    until(lambda: len(calls.noted(tmp_path)) == 10)
    first.kill()
    (tmp_path / "go").touch()
    moved = "\n    # Comments and other functions are no change.\n    def other(): pass\n" + SCRIPT
    assert scripts.run(moved) == str(DOUBLED)
    assert calls.noted(tmp_path) == list(range(20))


def test_a_script_killed_with_its_local_cluster_goes_on(scripts, helper, tmp_path, until):
    local = "\n    client = remuda.LocalCluster(2, folder='cluster').client\n" + SCRIPT
    first = scripts.start(local)
    until(lambda: len(calls.noted(tmp_path)) == 10)
    until(lambda: remuda.Client(tmp_path / "cluster").job("last").status().done == 10)
    first.kill()
    (tmp_path / "go").touch()
    assert scripts.run(local) == str(DOUBLED)
    assert calls.noted(tmp_path)[:11] == list(range(11))


def test_failed_calls_run_again_and_a_changed_function_is_refused(
    client, scripts, helper, tmp_path
):
    (tmp_path / "go").touch()
    for n in (3, 4, 17):
        (tmp_path / f"broken-{n}").touch()
    assert scripts.run(SCRIPT).count("None") == 3
    (tmp_path / "broken-4").unlink()
    assert scripts.run(SCRIPT).count("None") == 2
    assert calls.noted(tmp_path) == sorted([*range(20), 3, 4, 17])

    for changed in (
        SCRIPT.replace("+ helper", "- helper"),
        SCRIPT.replace("getcwd(), 2", "getcwd(), 3"),
    ):
        assert "FunctionChanged" in scripts.run(changed, returncode=1)
    helper.write_text(helper.read_text().replace("return 0", "return 100"))
    assert 'resume="anyway"' in scripts.run(SCRIPT, returncode=1)

    (tmp_path / "broken-3").unlink()
    (tmp_path / "broken-17").unlink()
    mixed = [n + 100 * (n in (6, 34)) for n in DOUBLED]
    assert scripts.run(SCRIPT.replace("resume=True", 'resume="anyway"')) == str(mixed)
    assert scripts.run(SCRIPT) == str(mixed)
    job = client.job(str(tmp_path))
    assert (list(job), job[17], sorted(job.as_completed())) == (mixed, 134, list(enumerate(mixed)))
    assert (job.status().state, job.status().done, job.status().failed) == ("done", 20, 0)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("_rate = 1", "_rate = 2"),
        ("ones(2)", "ones(3)"),
        ("x + 1", "x + 2"),
        ("n=1", "n=2"),
        ("make(1)", "make(2)"),
    ],
)
def test_a_change_that_the_function_depends_on_changes_its_digest(old, new):
    def digest(source):
        space = {"__name__": "__main__"}
        exec(textwrap.dedent(source), space)
        return _fingerprint.of_function(space["function"])

    source = """
        import functools, numpy
        @functools.lru_cache
        def step(x):
            return x + 1
        class Model:
            _rate = 1
            weights = numpy.ones(2)
            def run(self, n=1):
                return step(n)
        def make(offset):
            return lambda: Model().run() + offset
        function = make(1)
    """
    assert digest(source) == digest("\n\n" + source) != digest(source.replace(old, new))


def test_a_cancelled_job_is_resumed_and_a_forgotten_one_starts_anew(client, cli, tmp_path):
    def work(n):
        return calls.note(tmp_path, n and calls.wait_for(tmp_path / "go", n))

    first = client.map(work, range(3), name="cancelled", resume=True)
    assert first[0] == 0
    first.cancel()
    second = client.map(work, range(3), name="cancelled", resume=True)
    (tmp_path / "go").touch()
    assert list(second) == [0, 1, 2]
    assert calls.noted(tmp_path).count(0) == 1
    cli("forget", first.id)
    with pytest.warns(UserWarning, match="starts anew"):
        assert list(client.map(work, range(3), name="cancelled", resume=True)) == [0, 1, 2]
    assert calls.noted(tmp_path).count(0) == 2


def test_results_that_were_not_observed_are_computed_again_after_a_change(scripts):
    text = "import kit; print(*client.map(lambda _: kit.load(), [0], name=HERE, resume={}))"
    scripts.write({"kit/__init__.py": "def load(): return __import__('kit.' + 'v'.lower()).v.V"})
    for resume, value in (("False", 1), ("'auto'", 2)):
        scripts.write({"kit/v.py": f"V = {value}"})
        assert scripts.run(text.format(resume)) == str(value)


def test_other_items_or_no_resume_start_anew(client):
    first = client.map(abs, [1, 2], name="anew", resume=True)
    assert client.map(abs, [1, 2], name="anew", resume=True).id == first.id
    assert client.map(abs, [1, 2], name="anew").id != first.id
    with pytest.warns(UserWarning, match="other items"):
        assert list(client.map(abs, [1, 3], name="anew", resume=True)) == [1, 3]


def test_two_starts_at_once_make_one_job(scripts):
    text = "print(client.map(lambda n: n, range(9), name='twice', resume=True).id)"
    first, second = (
        it.communicate(timeout=60)[0] for it in [scripts.start(text), scripts.start(text)]
    )
    assert first == second != ""


def test_parts_agree_with_sets():
    draw = random.Random(1)
    for _ in range(300):
        own, other = ({n for n in range(30) if draw.random() < 0.6} for _ in range(2))
        part = Part.of("job", joined([(n, n + 1) for n in own]))
        runs = joined([(n, n + 1) for n in other])
        for kept, items in (
            (part.without_items(runs), own - other),
            (part.only_items(runs), own & other),
        ):
            pairs = [
                (task + n, item + n) for task, count, item in kept.pieces for n in range(count)
            ]
            assert pairs == [(task, item) for task, item in enumerate(sorted(own)) if item in items]


def test_a_map_survives_the_loss_of_a_worker_a_storage_node_and_the_leader(tmp_path, until):
    def square(n):
        if n >= 2000:
            calls.wait_for(tmp_path / "go")
        return n * n

    with remuda.LocalCluster(1, workers=2, masters=3, storage=3) as cluster:
        job = cluster.client.map(square, list(range(4000)))
        until(lambda: job.status().running == 2)
        future = cluster.client.submit(square, 5000)
        total = cluster.client.reduce(sum, cluster.client.map(abs, job))
        command = [find_program(), "dev", "status", "--json", "--dir", cluster.folder]
        status = json.loads(subprocess.run(command, capture_output=True, timeout=60).stdout)
        processes = {it["tier"]: it for it in sorted(status, key=lambda it: bool(it["leads"]))}
        for tier in ("worker", "storage", "master"):
            os.kill(processes[tier]["pid"], signal.SIGKILL)
        (tmp_path / "go").touch()
        assert list(job) == [n * n for n in range(4000)]
        assert future.result() == 25_000_000
        assert total.result() == sum(n * n for n in range(4000))
