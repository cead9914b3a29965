import concurrent.futures
import itertools
import os

import fsspec
import pytest
from fsspec.tests import abstract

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
