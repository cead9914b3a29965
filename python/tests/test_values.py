"""Large values and files."""

import functools
import os
import subprocess

import calls
import numpy as np
import pytest

import remuda
from remuda._connection import find_program


def test_large_arrays_are_writable_and_no_call_sees_anothers_writes(client):
    def spoil(array, n):
        before = array[5]
        array[5] = -n
        return before

    array = np.arange(1 << 20)
    assert set(client.map(functools.partial(spoil, array), range(12))) == {5}
    assert set(client.map(spoil, [array] * 12, range(12))) == {5}
    assert set(client.map(spoil, [client.scatter(array)] * 12, range(12))) == {5}


def test_a_generator_may_change_and_yield_one_array(client):
    def items(array):
        for n in range(3):
            array[0] = n
            yield array

    assert list(client.map(lambda it: it[0], items(np.zeros(1 << 18)))) == [0, 1, 2]


def test_large_results_come_back_writable(client):
    def make():
        return np.asfortranarray(np.arange(3e6).reshape(1000, -1)), np.ones(9000), "x" * 100_000

    results = client.submit(make).result()
    assert all(np.array_equal(got, wanted) for got, wanted in zip(results, make()))
    results[0][0, 0] = 1


def test_a_ref_works_at_any_depth(client):
    table = client.scatter({n: str(n) for n in range(5000)})
    assert (
        client.submit(lambda nested: nested["tables"][0][77], {"tables": [table]}).result() == "77"
    )
    assert list(client.map(lambda n: table[n], [1, 2])) == ["1", "2"]


def test_files_and_folders_go_up_and_down(client, tmp_path):
    folder = tmp_path / "Größe 1"
    (folder / "inner").mkdir(parents=True)
    (folder / "inner" / "a.csv").write_bytes(b"a\r\n")
    uploaded, single = (
        client.upload(folder, name="folder"),
        client.upload(folder / "inner" / "a.csv"),
    )
    files = [uploaded / "inner" / "a.csv", single]
    assert set(client.map(lambda path: (path.name, path.read_bytes()), files)) == {
        ("a.csv", b"a\r\n")
    }
    for number, source in enumerate([uploaded, "name:folder"]):
        client.download(source, tmp_path / str(number))
        assert (tmp_path / str(number) / "inner" / "a.csv").read_bytes() == b"a\r\n"
    client.download(single, tmp_path / "b.csv")
    assert (tmp_path / "b.csv").read_bytes() == b"a\r\n"
    with pytest.raises(FileNotFoundError):
        client.upload(tmp_path / "absent")
    with pytest.raises(ValueError, match="leads out"):
        uploaded / "../other"


def test_the_files_of_one_call_are_arguments_of_the_next(client, tmp_path):
    def write():
        for name, size in (("small", 3), ("large", 100_000)):
            (remuda.current_task().outputs / name).write_bytes(bytes(size))

    output = client.submit(write).output()
    assert list(client.map(os.path.getsize, [output.files["small"], output.files["large"]])) == [
        3,
        100_000,
    ]
    client.download(output, tmp_path / "out")
    assert sorted(os.listdir(tmp_path / "out")) == ["large", "small"]


def test_sweeps_spare_uploads_and_items_on_their_way_to_a_job(tmp_path):
    with remuda.LocalCluster(slots=1) as cluster:
        sweep = [find_program(), "ring", "sweep", "--wait", "--cluster", cluster.address]
        path = tmp_path / "data"
        path.write_text("text")
        file = cluster.client.upload(path)
        path.unlink()

        def items():
            yield os.urandom(2_000_000)
            for _ in range(2):
                subprocess.run(sweep, check=True, timeout=60)
            yield b""

        job = cluster.client.map(lambda item: len(item) + file.stat().st_size, items())
        assert list(job) == [2_000_004, 4]


def test_sweeps_spare_what_a_job_needs_and_the_rest_is_stored_again(tmp_path, until):
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "a").write_text("a")
    with remuda.LocalCluster(slots=2) as cluster:
        client = cluster.client
        unused, folder = client.scatter("u" * 5000), client.upload(tmp_path / "folder")
        refs = [client.scatter(f"{n:5000}") for n in range(40)]
        job = client.map(lambda text, path: int(text) + len(os.listdir(path)), refs, [folder] * 40)
        job.wait()
        # As after a job that is forgotten.
        unused._stored[0].release()
        held = client.map(calls.wait_for, [tmp_path / "go"])
        sweep = [find_program(), "ring", "sweep", "--cluster", cluster.address]
        subprocess.run(sweep, check=True, timeout=60)
        cat = [
            find_program(),
            "cat",
            "--cluster",
            cluster.address,
            f"file:{unused._stored[0].pointer[0]}",
        ]
        until(lambda: subprocess.run(cat, capture_output=True, timeout=60).returncode == 1)
        for stored in [folder._stored(), *(ref._stored[0] for ref in refs)]:
            client._connection().files.keep(stored.pointer)
        assert client.submit(len, unused).result() == 5000
        (tmp_path / "go").touch()
        assert (list(job), list(held)) == (list(range(1, 41)), [None])
