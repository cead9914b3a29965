"""The working folder of calls, and the files of local modules."""

import json
import os
import py_compile
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import remuda


@pytest.fixture
def here(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "input.csv").write_text("1,2")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_files_that_calls_leave_give_one_warning(client):
    def write(n):
        os.makedirs("parts")
        Path(f"parts/{n}.csv").write_text("1")

    with pytest.warns(remuda.RemudaWarning, match=r"parts/\d+.csv.*outputs") as caught:
        client.map(write, range(20)).wait()
    assert len(caught) == 1


def test_a_file_that_only_the_script_sees_gets_a_hint_or_a_warning(client, here):
    error = client.submit(lambda: open("data/input.csv").close()).exception()
    assert isinstance(error, FileNotFoundError) and "upload" in error.__notes__[0]
    for probe in (
        lambda: os.path.exists("data/input.csv"),
        lambda: list(Path().glob("data/*.csv")),
    ):
        with pytest.warns(remuda.RemudaWarning, match="data/.*the script sees and calls do not"):
            assert not client.submit(probe).result()


def test_in_place_runs_in_the_current_folder(client, here):
    def copy(n):
        Path(f"{n}.csv").write_text(Path("data/input.csv").read_text())
        os.chdir("/")

    in_place = client.options(in_place=True)
    assert list(in_place.map(copy, range(9))) == [None] * 9
    in_place.submit_command(["touch", "9.csv"]).wait()
    assert len(list(here.glob("*.csv"))) == 10


def test_in_place_waits_for_a_worker_that_sees_the_folder(client, here, until):
    os.chdir(here / "data")
    in_place = client.options(in_place=True)
    os.rename(here / "data", here / "moved")
    job = in_place.map(abs, [1])
    until(lambda: "no worker sees the folder" in str(job.status()))
    job.cancel()


def test_a_workdir_names_the_hidden_entries_that_stay_here(client, tmp_path):
    for name in (".env", ".config", "a"):
        (tmp_path / name).touch()
    copied = client.options(workdir=tmp_path, include=[".config"])
    with pytest.warns(remuda.RemudaWarning, match=r"\.env"):
        assert sorted(copied.submit(os.listdir).result()) == [".config", "a"]
    with pytest.warns(remuda.RemudaWarning, match=r"\.env"):
        job = copied.submit_command(["cat", ".config", ".env"])
    with pytest.raises(remuda.CallFailed):
        job.result()
    assert b".env" in job.output(0).stderr


def test_each_call_has_its_own_copy_of_the_workdir(client, here):
    def change(n):
        path = Path("data/input.csv")
        before = path.read_text()
        path.write_text(str(n))
        return before

    copied = client.options(workdir=".")
    with pytest.warns(remuda.RemudaWarning, match="left data/input.csv"):
        assert list(copied.map(change, range(9))) == ["1,2"] * 9
    assert copied.submit_command(["cat", "data/input.csv"])[0].stdout == b"1,2"
    (here / "data" / "input.csv").write_text("new")
    assert copied.map(Path.read_text, [Path("data/input.csv")])[0] == "new"
    with pytest.raises(ValueError, match="not both"):
        copied.options(in_place=True)


def test_data_beside_a_module_is_found_or_named(scripts):
    finder = "import pathlib\nDATA = pathlib.Path(__file__).parent / 'tables'\n"
    finder += (
        "def count(): return len(list(DATA.glob('*')))\ndef read(): return (DATA / 'a').read_text()"
    )
    scripts.write(
        {"loose.py": finder, "tables/a": "1", "kit/__init__.py": finder, "kit/tables/a": "2"}
    )
    assert scripts.run("import kit; print(client.submit(kit.read).result())") == "2"
    assert scripts.stderr == ""
    assert "one package" in scripts.run("import loose; client.submit(loose.read).result()", 1)
    assert "RemudaWarning: the module loose looks for" in scripts.stderr


def test_large_data_in_a_package_travels_with_a_warning_unless_excluded(scripts, tmp_path):
    scripts.write(
        {
            "kit/__init__.py": "import os\ndef has(): return os.listdir(__path__[0])",
            "kit/saved/a": "",
        }
    )
    os.truncate(tmp_path / "kit" / "saved" / "a", 21 << 20)
    printed = scripts.run("""
        import kit
        for it in (client, client, client.options(exclude=["kit/saved"])):
            print("saved" in it.submit(kit.has).result())
    """)
    assert printed.split() == ["True", "True", "False"]
    assert scripts.stderr.count("options(exclude=['kit/saved'])") == 1


def test_every_layout_of_code_travels(scripts, tmp_path):
    extend = "__path__ = __import__('pkgutil').extend_path(__path__, __name__)"
    metadata = "Metadata-Version: 2.1\nName: {}\nVersion: 1.5\n"
    origin = {"url": (tmp_path / "project").as_uri(), "dir_info": {"editable": True}}
    scripts.write(
        {
            "plain/inner/deep.py": "from .. import sibling\nV = sibling.V",
            "plain/sibling.py": "V = 1",
            "plain/table.txt": "2",
            "one/split/a.py": "V = 3",
            "two/split/b.py": "V = 4",
            "one/old/__init__.py": extend,
            "two/old/__init__.py": extend,
            "two/old/b.py": "V = 5",
            "lazy.py": "def get():\n    import lazier\n    return lazier.V",
            "lazier.py": "V = 6",
            "compiled_source.py": "V = 7",
            "elsewhere/odd-name.py": "V = 9",
            "project/src/edited/__init__.py": "import importlib.metadata as m\nV = m.version('my-edited')",
            "site-packages/my_edited-1.5.dist-info/METADATA": metadata.format("my-edited"),
            "site-packages/my_edited-1.5.dist-info/direct_url.json": json.dumps(origin),
            "egg/__init__.py": "import importlib.metadata as m\nV = m.version('egg')",
            "egg.egg-info/PKG-INFO": metadata.format("egg"),
            "egg.egg-info/top_level.txt": "egg\n",
        }
    )
    py_compile.compile(tmp_path / "compiled_source.py", tmp_path / "compiled.pyc")
    with zipfile.ZipFile(tmp_path / "archive.zip", "w") as archive:
        archive.writestr("zipped/__init__.py", "")
        archive.writestr("zipped/inner.py", "V = 8")
    printed = scripts.run("""
        import importlib, importlib.util
        sys.path += [f"{HERE}/{it}" for it in ("one", "two", "archive.zip", "project/src", "site-packages")]
        import plain, split.a, old, compiled, zipped, edited, egg
        spec = importlib.util.spec_from_file_location("by_path", "elsewhere/odd-name.py")
        by_path = sys.modules["by_path"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(by_path)

        def values():
            import lazy
            deep, second, legacy, inner = (
                importlib.import_module(it).V
                for it in ("plain.inner.deep", "split.b", "old.b", "zipped.inner")
            )
            table = open(os.path.join(list(plain.__path__)[0], "table.txt")).read()
            first = deep, table, split.a.V, second, legacy, lazy.get(), compiled.V
            return *first, inner, by_path.V, edited.V, egg.V

        print(*client.submit(values).result())
    """)
    assert (printed, scripts.stderr) == ("1 2 3 4 5 6 7 8 9 1.5 1.5", "")


def test_a_script_in_a_package_uses_relative_imports(scripts, tmp_path):
    main = "import remuda\ndef get():\n    from . import part\n    return part.V\n"
    main += "print(remuda.Client().submit(get).result())"
    scripts.write({"tool/__init__.py": "", "tool/part.py": "V = 3", "tool/__main__.py": main})
    command = [sys.executable, "-m", "tool"]
    done = subprocess.run(
        command, cwd=tmp_path, env=scripts.env, capture_output=True, text=True, timeout=60
    )
    assert done.stdout == "3\n", done.stderr
