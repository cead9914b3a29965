import concurrent.futures
import contextlib
import gc
import itertools
import os

import fsspec
import pandas as pd
import pytest
from fsspec.tests import abstract

import remuda

NUMBERS = itertools.count()


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, client):
        return fsspec.filesystem("remuda", client=client)

    @pytest.fixture
    def fs_path(self, fs):
        name = f"fsspec-{next(NUMBERS)}"
        fs.mkdir(name)
        return name


class TestCopy(abstract.AbstractCopyTests, Fixtures):
    pass


class TestGet(abstract.AbstractGetTests, Fixtures):
    pass


class TestPut(abstract.AbstractPutTests, Fixtures):
    pass


class TestPipe(abstract.AbstractPipeTests, Fixtures):
    pass


class TestOpen(abstract.AbstractOpenTests, Fixtures):
    pass


class TestOwn(Fixtures):
    def test_urls_work_in_the_script_in_calls_and_for_the_program(self, client, cli):
        with fsspec.open("remuda://notes/a/b.txt", "w") as file:
            file.write("text")

        def read(url):
            with __import__("fsspec").open(url, "r") as file:
                return file.read()

        assert client.submit(read, "remuda://notes/a/b.txt").result() == "text"
        assert cli("cat", "name:notes/a/b.txt") == "text"

    def test_a_name_may_be_a_file_of_many_blocks(self, fs):
        data = os.urandom(9 << 20)
        fs.pipe("whole", data)
        with fs.open("whole") as file:
            fs.pipe("whole", b"newer")
            file.seek(4 << 20)
            assert file.read() == data[4 << 20 :]
        assert fs.cat_file("whole", -3) == b"wer"
        with pytest.raises(NotADirectoryError):
            fs.pipe("whole/inside", b"")

    def test_files_never_change(self, fs, fs_path):
        fs.pipe(f"{fs_path}/a", b"whole")
        for mode in ("ab", "r+b"):
            with pytest.raises(OSError, match="never change"):
                fs.open(f"{fs_path}/a", mode)
        with pytest.raises(KeyError), fs.open(f"{fs_path}/a", "wb") as file:
            file.write(b"half")
            raise KeyError
        assert fs.cat(f"{fs_path}/a") == b"whole"

    def test_a_transaction_shows_all_files_or_none(self, fs, fs_path):
        with pytest.raises(KeyError), fs.transaction:
            fs.pipe(f"{fs_path}/lost", b"")
            raise KeyError
        with fs.transaction:
            fs.pipe({f"{fs_path}/a": b"1", f"{fs_path}/b": b"2"})
            assert fs.ls(fs_path) == []
        assert fs.find(fs_path) == [f"{fs_path}/a", f"{fs_path}/b"]

    def test_writers_at_the_same_time_lose_nothing(self, fs, fs_path):
        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda n: fs.pipe(f"{fs_path}/{n}", b"x"), range(16)))
        assert len(fs.ls(fs_path)) == 16

    @pytest.mark.filterwarnings("ignore::remuda.RemudaWarning")
    @pytest.mark.parametrize("size", [4, 6 << 20], ids=["small", "several blocks"])
    def test_a_failed_write_leaves_the_old_file(self, fs, fs_path, size):
        path, url = f"{fs_path}/a", f"remuda://{fs_path}/a"

        class Unprintable:
            def __str__(self):
                raise KeyError

        def in_block(opened, data):
            with opened as file:
                file.write(data * size)
                raise KeyError

        def with_finally():
            file = fs.open(path, "w")
            try:
                file.write("x" * size)
                raise KeyError
            finally:
                file.close()

        def never_closed(mode, data):
            file = fs.open(path, mode)
            file.write(data * size)
            raise KeyError

        frame = pd.DataFrame({"x": ["x" * size, Unprintable()]})
        fs.pipe(path, b"whole")
        for write in (
            lambda: in_block(fs.open(path, "w"), "x"),
            lambda: in_block(fsspec.open(url, "wb"), b"x"),
            lambda: in_block(fsspec.open(url, "wt", compression="gzip"), "x"),
            lambda: in_block(fs.open(path, "wb", compression="bz2"), b"x"),
            lambda: frame.to_csv(url),
            lambda: frame.to_csv(url, compression="zip"),
            with_finally,
            lambda: never_closed("wb", b"x"),
            lambda: never_closed("w", "x"),
        ):
            with pytest.raises(KeyError):
                write()
            gc.collect()
            assert fs.cat(path) == b"whole"

    def test_a_write_in_an_exception_handler_is_stored_and_a_dropped_one_warns(self, fs, fs_path):
        early = fs.open(f"{fs_path}/early", "w")
        try:
            raise KeyError
        except KeyError:
            with fsspec.open(f"remuda://{fs_path}/report", "w") as file:
                file.write("failed")
            with pytest.warns(remuda.RemudaWarning, match="early is not stored.*KeyError"):
                early.close()
        assert fs.cat(f"{fs_path}/*") == {f"{fs_path}/report": b"failed"}

    @pytest.mark.parametrize("name", ["x[1].txt", "x?.txt", "x*.txt"])
    def test_the_name_of_a_file_is_not_a_pattern(self, fs, fs_path, tmp_path, name):
        odd, plain = f"{fs_path}/{name}", f"{fs_path}/x1.txt"
        fs.pipe(
            {odd: b"odd", plain: b"plain", f"{fs_path}/d[1]/{name}": b"1", f"{fs_path}/d1/a": b"2"}
        )
        assert fs.cat(odd) == b"odd"
        files = fs.expand_path([odd, f"{fs_path}/d[1]"], recursive=True, withdirs=False)
        assert set(files) == {odd, f"{fs_path}/d[1]/{name}"}
        fs.get(odd, str(tmp_path / "got"))
        assert (tmp_path / "got").read_bytes() == b"odd"
        fs.mv(odd, f"{fs_path}/moved")
        fs.copy(f"{fs_path}/d[1]", f"{fs_path}/copy", recursive=True)
        fs.rm(f"{fs_path}/d[1]", recursive=True)
        with pytest.raises(FileNotFoundError):
            fs.rm_file(odd)
        fs.mv(f"remuda://{plain}", plain)
        left = {"copy/" + name: b"1", "d1/a": b"2", "moved": b"odd", "x1.txt": b"plain"}
        assert fs.cat(fs.find(fs_path)) == {f"{fs_path}/{k}": v for k, v in left.items()}


def test_an_outage_raises(tmp_path):
    dead = remuda.Client(f"ipc://{tmp_path}/none", connect_timeout=0.05)
    fs = fsspec.filesystem("remuda", client=dead)
    for ask in (fs.exists, fs.lexists, fs.isdir, fs.isfile, fs.find, fs.du, fs.glob):
        for path in ("d/a.csv", "d/*.csv"):
            with pytest.raises(remuda.ClusterNotFound):
                ask(path)
    with pytest.raises(remuda.ClusterNotFound):
        list(fs.walk("d"))


def test_no_upload_takes_the_folder_of_a_cluster(client, tmp_path):
    (tmp_path / "kept.py").touch()
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab/dev.toml").write_text("# The processes of this local cluster. Written by")
    (tmp_path / "admin.toml").write_text("# The key is a secret. Never share it.\n")
    fs = fsspec.filesystem("remuda", client=client)
    with pytest.warns(remuda.RemudaWarning, match="holds keys"):
        fs.put(str(tmp_path), "project", recursive=True)
    assert fs.find("project") == ["project/kept.py"]
    with pytest.warns(remuda.RemudaWarning, match="holds keys"):
        assert client.options(workdir=tmp_path).submit(os.listdir).result() == ["kept.py"]
    assert list(dict(remuda._packing._layout._walk(str(tmp_path), "code", ()))) == ["code/kept.py"]


@pytest.mark.parametrize(
    ("source", "target", "options", "wanted"),
    [
        ("**/*.csv", "old/", {}, "old/a/s/y.csv old/a/x.csv old/z.csv"),
        ("*", "old/", {"recursive": True}, "old/a/s/y.csv old/a/x.csv old/z.csv"),
        ("a", "b", {"recursive": True}, "b/s/y.csv b/x.csv z.csv"),
        ("*", "b/", {"recursive": True, "maxdepth": 1}, "a/s/y.csv a/x.csv b/z.csv"),
        (["a"], ["b"], {"recursive": True}, "b/s/y.csv b/x.csv z.csv"),
        ("a/x.csv", "a", {}, None),
        ("a/x.csv", "a//x.csv", {}, None),
        ("a/s", "a", {"recursive": True}, None),
        (["a/x.csv", "z.csv"], ["a/x.csv", "w.csv"], {}, "a/s/y.csv a/x.csv w.csv"),
        (["a/x.csv", "z.csv"], ["z.csv", "a/x.csv"], {}, None),
        ("a", "a/old", {"recursive": True}, OSError),
        ("a", "b", {}, OSError),
        (["a/x.csv", "z.csv"], ["w", "w"], {}, OSError),
    ],
)
def test_a_move_loses_no_file(client, source, target, options, wanted):
    def full(path):
        return [*map(full, path)] if isinstance(path, list) else f"{name}/{path}"

    fs, name = fsspec.filesystem("remuda", client=client), f"fsspec-{next(NUMBERS)}"
    paths = ["a/s/y.csv", "a/x.csv", "z.csv"]
    fs.pipe({full(it): it.encode() for it in paths})
    with pytest.raises(OSError) if wanted is OSError else contextlib.nullcontext():
        fs.mv(full(source), full(target), **options)
    assert fs.find(name) == full(wanted.split() if isinstance(wanted, str) else paths)
    assert sorted(map(fs.cat_file, fs.find(name))) == [it.encode() for it in paths]
