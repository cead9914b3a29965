"""Tests reuse by call, stages that follow each other, and the results of commands by sample."""

import io
import os
import time
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pandas
import pytest

import remuda

COUNTED = """
    def noted(stage, item):
        with open(os.environ["HERE"] + "/ran", "a") as file:
            file.write(f"{stage}{item} ")

    def draw(item):
        noted("d", item)
        return item, os.urandom(4).hex(), VERSION

    def show(drawn):
        noted("s", drawn[0])
        return drawn

    open("ran", "w").close()
    os.chmod("ran", 0o666)
    client = client.options(reuse=UNIT, after_each=True, env={"HERE": HERE})
    first = client.map(draw, ITEMS, name=f"draw-{os.path.basename(HERE)}")
    second = client.map(show, first, name=f"show-{os.path.basename(HERE)}")
    total = client.reduce(len, second, name=f"total-{os.path.basename(HERE)}")
    assert list(second) == list(first) and [it[::2] for it in first] == [(it, VERSION) for it in ITEMS]
    assert total.result() == len(ITEMS)
    print(*sorted(open("ran").read().split()))
"""


def test_only_new_and_changed_calls_run(scripts):
    def ran(items, unit="rows", version=1):
        return scripts.run(f"    ITEMS, UNIT, VERSION = {items!r}, {unit!r}, {version}{COUNTED}")

    assert ran(range(3)) == "d0 d1 d2 s0 s1 s2"
    assert ran([0, 1, 2]) == ""
    assert ran([3, 2, 1, 0, 1]) == "d1 d3 s1 s3"
    assert "3 of 5 calls reused; 2 new or changed" in scripts.stderr
    assert "Warning" not in scripts.stderr
    assert ran([3, 0], "tasks") == "d0 s0"
    assert ran([3], version=2) == "d3 s3"
    assert "again because this has changed: VERSION" in scripts.stderr
    assert ran([3, 2]) == ""


@pytest.mark.parametrize(
    "form",
    ["paths", "numpy.unique(paths)", "numpy.array_split(paths, 3)", "map(os.fsencode, paths)"],
)
def test_a_call_runs_again_if_it_failed_or_its_file_has_changed(scripts, form):
    script = f"""
        import numpy

        def read(path):
            return int(open(numpy.ravel(path).item()).read())

        paths = [os.path.join(HERE, it + ".txt") for it in "abc"]
        job = client.options(reuse="rows").map(read, {form}, name=os.path.basename(HERE))
        print([it if type(it) is int else None for it in job.results(errors="return")])
    """
    scripts.write({"a.txt": "1", "b.txt": "2", "c.txt": "x"})
    assert scripts.run(script) == "[1, 2, None]"
    scripts.write({"b.txt": "22"})
    assert scripts.run(script) == "[1, 22, None]"
    assert "1 of 3 calls reused; 1 new or changed, 1 failed before" in scripts.stderr


def test_reuse_is_refused_where_it_would_do_nothing(client):
    reusing = client.options(reuse="rows")
    for call in (
        lambda: reusing.map(abs, [1]),
        lambda: reusing.map(abs, [1], name="n", resume=True),
        lambda: reusing.map(abs, [1], name="n", buffersize=1),
        lambda: reusing.options(in_place=True).map(abs, [1], name="n"),
        lambda: reusing.submit(abs, 1),
        lambda: client.options(reuse="row"),
    ):
        with pytest.raises(ValueError, match="reuse"):
            call()


def test_a_slow_or_failed_call_holds_back_only_itself(client, tmp_path):
    def first(item):
        while item == 1 and not os.path.exists(tmp_path / "go"):
            time.sleep(0.02)
        return 6 // item

    client = client.options(after_each=True)
    third = client.map(str, client.map(abs, client.map(first, [1, 0, -2])))
    try:
        early = third.as_completed(errors="return", timeout=60)
        results = dict([next(early), next(early)])
    finally:
        (tmp_path / "go").touch()
    assert results[2] == "3"
    assert isinstance(results[1], ZeroDivisionError)
    assert third[0] == "6"


def test_commands_give_files_and_a_table_by_sample(client, cli, tmp_path):
    for name in ("a", "b"):
        (tmp_path / f"{name}.txt").write_text(name)
    first = client.submit_command(
        ["sh", "-c", "echo -$1.5; cp $0 out.txt", "{file}", "{k}"],
        each_file=tmp_path / "*.txt",
        params={"k": range(2)},
        outputs=["out.txt"],
    )
    second = client.submit_command(["echo", "{stem}{k}"], after_each=first)
    assert [it.stdout for it in second] == [b"a0\n", b"a1\n", b"b0\n", b"b1\n"]
    first.lay_out(tmp_path / "out/{stem}-{k}.txt")
    assert (tmp_path / "out/b-1.txt").read_text() == "b"
    assert [it["result"] for it in first.table()] == ["-0.5\n", "-1.5\n"] * 2
    frame = pandas.read_csv(io.StringIO(cli("results", first.id)))
    assert (frame.result.sum(), frame.k.sum(), frame.reused.dtype) == (-4, 2, bool)
    frame = pandas.read_json(io.StringIO(cli("results", first.id, "--json")), lines=True)
    assert list(frame.stem) == list("aabb")


@pytest.mark.parametrize("how", [{"reuse": "rows"}, {}])
def test_kept_results_name_a_secret_that_was_set_again(client, how, tmp_path):
    def run(*items):
        keeps = client.options(secrets="KEPT", **how)
        return list(keeps.map(abs, items, name=str(tmp_path), **({} if how else {"resume": True})))

    client.set_secret("KEPT", "first")
    run(-1)
    client.set_secret("KEPT", "second")
    for items in [(-1,), (-1, -2)][: 2 if how else 1]:
        with pytest.warns(Warning, match="the secret KEPT was set again"):
            assert run(*items) == [-it for it in items]


def test_a_call_that_reads_its_position_runs_again_when_it_moves(client, tmp_path):
    def numbered(item):
        return item, remuda.current_task().index

    for items in ("ab", "zab"):
        job = client.options(reuse="rows").map(numbered, items, name=str(tmp_path))
        assert list(job) == list(zip(items, range(3)))


def test_a_changed_file_of_the_cluster_counts(client, tmp_path, capsys):
    def read(path):
        files = fsspec.filesystem("remuda", client=client)
        return [*map(files.cat_file, files.find(path))]

    def run(*items, **keywords):
        keeps = client if keywords else client.options(reuse="rows")
        return list(keeps.map(read, items, name=f"{tmp_path}{len(keywords)}", **keywords))

    fs, name = fsspec.filesystem("remuda", client=client), tmp_path.name
    items = [f"remuda://{name}/a", f"remuda://{name}/s/"]
    fs.pipe({f"{name}/a": b"1", f"{name}/s/t/b": b"1"})
    run(*items), run(*items, resume=True)
    fs.pipe({f"{name}/a": b"2", f"{name}/s/t/b": b"2"})
    assert run(*items) == [*map(read, items)]
    run(*items)
    assert "2 of 2 calls reused" in capsys.readouterr().err
    with pytest.raises(remuda.FunctionChanged, match="the input remuda://"):
        run(*items, resume=True)


def test_the_table_of_an_equal_map_says_that_its_calls_are_reused(client, tmp_path):
    for is_reused in (False, True):
        job = client.options(reuse="rows").map(abs, [1, 2], name=str(tmp_path))
        job.wait()
        assert [row["reused"] for row in job.table()] == [is_reused] * 2


def test_a_sweep_under_one_name_is_reused_in_its_second_round(client, tmp_path):
    def run(setting):
        reusing = client.options(reuse="rows")
        return list(reusing.map(lambda _: (setting, os.urandom(8)), [0], name=str(tmp_path)))

    assert [run(setting) for setting in range(10)] == [run(setting) for setting in range(10)]


def test_simultaneous_starts_of_a_map_make_one_job(client, tmp_path):
    def start(_):
        job = client.options(reuse="rows").map(os.urandom, [8, 9], name=str(tmp_path))
        return job.id, tuple(job)

    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(start, range(4)))) == 1


def test_a_warning_has_a_code_that_silences_it(client, monkeypatch, recwarn):
    client.options(grace=1).map(abs, [1]).wait()
    assert recwarn.pop(remuda.RemudaWarning).message.code == "ignored_option"
    monkeypatch.setenv("REMUDA_SILENCE", "reused,ignored_option")
    client.options(grace=1).map(abs, [1]).wait()
    assert not [caught for caught in recwarn if caught.category is remuda.RemudaWarning]
