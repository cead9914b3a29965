"""Reuse and resume know what calls have read. `OBSERVED_SEEDS` sets the number of random scripts."""

import contextlib
import functools
import json
import os
import pathlib
import pickle
import random
import sqlite3
import tempfile

import fsspec
import pytest
from outside import short_or_long

import remuda
from remuda._on_worker._first_reads import _is_named
from remuda._reads import CONTENT, PACKAGE, LocalStates, Read

ITEMS = range(3)

DEFINITIONS = """
import array, functools, glob, importlib, json, linecache, pathlib, pickle, subprocess
from concurrent.futures import ThreadPoolExecutor
import kit
def at(name):
    return pathlib.Path(HERE, "data", name)
@functools.lru_cache(1)
def cached():
    return at("cached").read_text()
LAZY = None
def lazy():
    global LAZY
    LAZY = LAZY or at("lazy").read_text()
    return LAZY
class Holder:
    inner = {"cache": {}}
def held():
    if not Holder.inner["cache"]:
        Holder.inner["cache"][0] = at("held").read_text()
    return Holder.inner["cache"][0]
def by_default(cache=[]):
    return (cache or cache.append(at("default").read_text()) or cache)[0]
BUFFER = array.array("b", [0])
def in_place():
    BUFFER[0] = BUFFER[0] or len(at("place").read_text())
    return BUFFER[0]
def in_thread(path):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(path.read_text).result()
MODEL = remuda.once(lambda: at("model").read_text())
"""

# An expression, and the file on which it depends. With {n}, each call has its own.
WAYS = {
    "at(f'own{n}').read_text()": "data/own{n}",
    "open(glob.glob(f'{HERE}/data/g{n}/*.log')[0]).read()": "data/g{n}/a.log",
    "in_thread(at(f'thread{n}'))": "data/thread{n}",
    "os.path.getsize(at(f'size{n}'))": "data/size{n}",
    "len(os.listdir(at(f'list{n}')))": "data/list{n}/{version}",
    "[entry.stat().st_size for entry in os.scandir(at(f'scan{n}'))]": "data/scan{n}/a",
    "os.path.getmtime(at(f'time{n}'))": "data/time{n}",
    "linecache.getline(str(at('line')), 1)": "data/line",
    "in_place()": "data/place",
    "os.read(os.open(f'fd{n}', 0, dir_fd=os.open(at('.'), 0)), 99).decode()": "data/fd{n}",
    "cached()": "data/cached",
    "lazy()": "data/lazy",
    "held()": "data/held",
    "by_default()": "data/default",
    "MODEL.get()": "data/model",
    "importlib.import_module('kit.' + 'plug'.lower()).VALUE": "kit/plug.py",
    "pickle.loads(b'ckit.saved\\nVALUE\\n.')": "kit/saved.py",
    "pathlib.Path(kit.__file__).with_name('prompt.md').read_text()": "kit/prompt.md",
    "subprocess.check_output(['cat', at('child')], text=True)": "data/child",
}

# A map that resumes needs equal items, so only reuse has these.
UPLOADED_WAYS = {
    "entry.read_text()": "corpus/{n}",
    "open(f'{entry}.side').read()": "corpus/{n}.side",
    "(entry.parent / 'common').read_text()": "corpus/common",
    "(FOLDER / str(n)).read_text()": "folder/{n}",
}

HARMLESS = ["kit/README.md", "kit/unused.py", "data/unread", "out/0"]

MAP = """
OUT = HERE + "/out"
FOLDER = client.upload("folder")
def work(n, entry):
    os.makedirs(OUT, exist_ok=True)
    with open(f"{{OUT}}/{{n}}", "w") as file:
        file.write("done")
    return [{ways}], os.urandom(4).hex()
entries = client.upload("corpus").glob("?")
kept = list(client.options(**{options}).map(work, range(3), entries, name=HERE, **{keywords}))
FOLDER, OUT = pathlib.Path("folder"), "local"
print(json.dumps([kept, [work(n, pathlib.Path(f"corpus/{{n}}"))[0] for n in range(3)]]))
"""


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBSERVED_SEEDS", short_or_long(1, 18)))))
def test_random_edits_run_exactly_the_calls_that_they_reach(scripts, seed):
    rng = random.Random(seed)
    resumes = seed % 3 == 2
    all_ways = WAYS if resumes else {**WAYS, **UPLOADED_WAYS}
    # Six seeds have each way at least once.
    ways = sorted({*list(all_ways)[(seed - seed // 3) % 4 :: 4], rng.choice(list(all_ways))})
    script = DEFINITIONS + MAP.format(
        ways=", ".join(ways),
        options={} if resumes else {"reuse": "rows"},
        keywords={"resume": "auto"} if resumes else {},
    )

    def edit(file, n, version):
        scripts.write({file.format(n=n, version=version): f"VALUE = {10**version}"})

    for file in [*WAYS.values(), *UPLOADED_WAYS.values(), *HARMLESS, "kit/__init__.py"]:
        for n in ITEMS:
            edit(file, n, 0)
    before, _ = json.loads(scripts.run(script))
    files = [all_ways[way] for way in ways] + rng.sample(HARMLESS, 2)
    rng.shuffle(files)
    for version, file in enumerate(files, 1):
        edit(file, item := rng.choice(ITEMS), version)
        kept, fresh = json.loads(scripts.run(script))
        assert [values for values, _ in kept] == fresh, (file, scripts.stderr)
        wanted = [] if file in HARMLESS else [item] if "{n}" in file else list(ITEMS)
        ran = [n for n in ITEMS if kept[n][1] != before[n][1]]
        assert ran == wanted, (file, scripts.stderr)
        assert "Warning" not in scripts.stderr
        before = kept


def test_a_look_at_the_stack_does_not_make_the_script_an_input(scripts):
    script = """
        import inspect, traceback, warnings
        def work(n):
            traceback.format_stack(), inspect.getframeinfo(inspect.currentframe())
            warnings.warn("careful")
            return os.urandom(8)
        print(list(client.map(work, [1], name=HERE, resume="auto")))
        """
    assert scripts.run(script) == scripts.run(script + "# A comment.")
    assert "agent.py" not in scripts.stderr


@pytest.fixture
def again(client, tmp_path):
    """Maps with reuse, and returns the results of the calls that have run."""
    seen = set()

    def run(function, items, **options):
        reusing = client.options(reuse="rows", **options)
        job = reusing.map(lambda item: (function(item), os.urandom(8)), items, name=str(tmp_path))
        return [value for value, token in job if token not in seen and not seen.add(token)]

    return run


def test_an_entry_of_an_upload_counts_with_what_lies_beside_it(client, again, tmp_path):
    def run(files):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        entries = client.upload(tmp_path).glob("*.txt")
        return again(lambda path: (path.read_text(), path.with_suffix(".skip").exists()), entries)

    assert len(run({"a.txt": "a", "b.txt": "b", "notes": "1"})) == 2
    assert run({"c.txt": "c", "notes": "2"}) == [("c", False)]
    assert run({"b.skip": ""}) == [("b", True)]


def test_the_mode_of_an_uploaded_entry_counts(client, again, tmp_path):
    (tmp_path / "tool").write_text("")
    for mode, wanted in [(0o644, [False]), (0o664, []), (0o755, [True])]:
        (tmp_path / "tool").chmod(mode)
        entries = client.upload(tmp_path).glob("tool")
        assert again(lambda path: bool(path.stat().st_mode & 0o100), entries) == wanted


def test_an_item_names_only_the_files_that_it_ends_with():
    read = Read(CONTENT, "/data/model")
    for item, wanted in [
        ("/data/model", True),
        (pathlib.Path("/data/model"), True),
        ("/data/model2", False),
        ("/model/data", False),
    ]:
        assert _is_named(read, pickle.dumps(0) + pickle.dumps((item,))) == wanted


def test_a_namespace_package_counts_with_all_its_distributions(tmp_path):
    states = set()
    for changed in ("a", "b", "c"):
        for part in "ab":
            (tmp_path / f"{part}-1.dist-info").mkdir(exist_ok=True)
            record = f"space/{part}.py,sha256={part == changed},9"
            (tmp_path / f"{part}-1.dist-info/RECORD").write_text(record)
        states.add(LocalStates().of(PACKAGE, str(tmp_path / "space")))
    assert len(states) == 3


def test_a_link_counts_by_its_target(again, tmp_path):
    link = tmp_path / "current"
    for target, wanted in [("v1", ["v1"]), ("v1", []), ("v2", ["v2"])]:
        (tmp_path / target).mkdir(exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(target)
        assert again(lambda _: link.resolve().name, [0]) == wanted


@pytest.mark.parametrize(("link", "place"), [(os.symlink, "."), (os.symlink, None), (os.link, ".")])
def test_a_file_counts_behind_a_link_that_the_call_makes(again, tmp_path, link, place):
    def read(name):
        with tempfile.TemporaryDirectory(dir=place) as folder:
            link(os.path.join(tmp_path, name + ".txt"), f"{folder}/staged")
            with open(f"{folder}/staged") as file:
                return file.read()

    for text, wanted in [("1", ["1"]), ("1", []), ("2", ["2"])]:
        if wanted:
            (tmp_path / "data.txt").write_text(text)
        assert again(read, ["data"]) == wanted


def test_a_mode_and_a_link_without_a_target_count(again, tmp_path):
    def look(name):
        path = os.path.join(tmp_path, "." + name)
        return os.readlink(path) if name == "link" else os.access(path, os.X_OK)

    (tmp_path / ".tool").touch()
    (tmp_path / ".link").symlink_to("a")
    assert again(look, ["link", "tool"]) == ["a", False]
    (tmp_path / ".tool").chmod(0o755)
    (tmp_path / ".link").unlink()
    (tmp_path / ".link").symlink_to("b")
    assert again(look, ["link", "tool"]) == ["b", True]


def test_a_file_that_comes_while_a_call_looks_for_it_counts_as_present(again, tmp_path):
    signal = str(tmp_path / "go")

    class Late:
        """The observer asks for the path first, and the file comes when `os.stat` asks."""

        count = 0

        def __fspath__(self):
            self.count += 1
            if self.count == 2:
                # Python shows no event for this.
                os.mkfifo(signal)
            return signal

    def look(_):
        return os.path.exists(Late())

    assert again(look, [0]) == [True]
    assert again(look, [0]) == []


def test_a_program_may_read_beside_its_entry(client, again, tmp_path):
    def run(files):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        entries = client.upload(tmp_path).glob("?")
        return again(lambda path: os.popen(f"cat {path} {path.parent}/index").read(), entries)

    assert run({"a": "a", "b": "b", "index": "1"}) == ["a1", "b1"]
    assert run({"a": "A", "c": "c"}) == ["A1", "c1"]
    assert run({"index": "2"}) == ["A2", "b2", "c2"]


def test_compiled_code_is_observed_too(again, tmp_path):
    def set_number(name, number):
        with contextlib.closing(sqlite3.connect(tmp_path / name)) as database:
            database.execute(f"pragma user_version = {number}")

    @functools.cache
    def number_in(path):
        with contextlib.closing(sqlite3.connect(path)) as database:
            return database.execute("pragma user_version").fetchone()[0]

    # Only the first call of an interpreter opens the second file, and no item names it.
    def add(name):
        return number_in(f"{tmp_path}/{name}") + number_in(f"{tmp_path}/{'BASE'.lower()}")

    for name, number in [("a", 1), ("b", 2), ("c", 3), ("base", 10)]:
        set_number(name, number)
    assert again(add, list("abca")) == [11, 12, 13, 11]
    assert again(add, list("abca")) == []
    set_number("c", 4)
    assert again(add, list("abca")) == [14]
    set_number("base", 20)
    assert again(add, list("abca")) == [21, 22, 24, 21]
    set_number("a", 5)
    assert again(add, list("abca")).count(25) == 2


def test_a_call_that_cannot_be_traced_runs_without_and_reuse_says_so(scripts):
    script = """
        import subprocess
        def work(n):
            return subprocess.check_output(["strace", "-o/dev/null", "echo", str(n)], text=True)[0]
        print(*client.options(reuse="rows").map(work, range(3), name=HERE))
        """
    assert scripts.run(script) == scripts.run(script) == "0 1 2"
    assert "not compared: what compiled code" in scripts.stderr


def test_outputs_are_no_inputs_but_do_not_stay_those_of_other_code(client, again, tmp_path):
    def run(text):
        return again(lambda path: pathlib.Path(path).write_text(text), [str(tmp_path / "out")])

    assert [run("a"), run("a"), run("bb"), run("a"), run("a")] == [[1], [], [2], [1], []]


def test_stored_files_are_observed_too(client, again, tmp_path):
    name = tmp_path.name
    out = f"remuda://{name}-out"

    def copy(n):
        files = fsspec.filesystem("remuda")
        files.pipe(f"{out}/{n}", data := files.cat(f"{name}/{n}"))
        return data

    files = fsspec.filesystem("remuda", client=client)
    files.pipe({f"{name}/0": b"a", f"{name}/1": b"b"})
    assert [again(copy, [0, 1]), again(copy, [0, 1])] == [[b"a", b"b"], []]
    files.pipe(f"{name}/1", b"c")
    assert again(copy, [0, 1]) == [b"c"]


def test_a_swap_of_files_with_equal_size_and_time_counts(again, tmp_path):
    one, other, aside = (tmp_path / name for name in "abc")
    for path in (one, other):
        path.write_text(path.name)
        os.utime(path, (1, 1))
    for wanted in ("ab", "ba"):
        assert again(lambda path: os.popen(f"cat {path}").read(), [one, other]) == list(wanted)
        one.rename(aside), other.rename(one), aside.rename(other)


def test_installed_packages_and_missing_modules_count(scripts):
    script = """
        def work(name):
            sys.path.append(HERE + "/site-packages")
            try:
                return importlib.import_module(name).VALUE
            except ImportError:
                return 0
        import importlib, kit
        print(*client.options(reuse="rows").map(work, ["scorer", "kit.plug"], name=HERE))
    """

    def install(value):
        record = {"site-packages/scorer-1.dist-info/RECORD": f"scorer.py,sha256={value},9"}
        scripts.write({**record, "site-packages/scorer.py": f"VALUE = {value}"})

    scripts.write({"kit/__init__.py": ""})
    assert scripts.run(script) == "0 0"
    for value in (1, 22):
        install(value)
        assert scripts.run(script) == f"{value} 0"
    assert "the package scorer" in scripts.stderr
    install(22)
    assert scripts.run(script) == "22 0" and "2 of 2" in scripts.stderr
    scripts.write({"kit/plug.py": "VALUE = 3"})
    assert scripts.run(script) == "22 3"


def test_a_read_through_a_client_is_named(scripts):
    for _ in range(2):
        scripts.run("""
            list(client.options(reuse="rows").map(lambda key: client.kv.get(key), ["k"], name=HERE))
        """)
    assert "not compared: what calls read from the cluster" in scripts.stderr


def test_the_rest_is_declared(again, tmp_path):
    def run(version=1, pattern="*.db"):
        return len(again(abs, [1], depends=[tmp_path / pattern, {"service": version}]))

    (tmp_path / "a.db").write_text("1")
    assert [run(), run(), run(version=2)] == [1, 0, 1]
    (tmp_path / "b.db").touch()
    assert run() == 1
    with pytest.raises(FileNotFoundError, match="typo"):
        run(pattern="typo")


def test_a_variable_counts_and_is_not_stored(scripts):
    script = """
        with remuda.LocalCluster(1, folder="cluster") as cluster:
            reusing = cluster.client.options(reuse="rows")
            print(*reusing.map(lambda name: len(os.environ[name]), ["MODEL"], name="size"))
    """
    for value, other, said in [
        ("the-small", "1", "1 new"),
        ("the-small", "2", "1 of 1"),
        ("the-larger", "2", "variable MODEL"),
    ]:
        scripts.env.update(MODEL=value, OTHER=other)
        assert scripts.run(script) == str(len(value)) and said in scripts.stderr
    files = [path for path in (scripts.folder / "cluster").rglob("*") if path.is_file()]
    assert files and not [path for path in files if b"the-small" in path.read_bytes()]


def test_a_changed_keyword_is_named(client, tmp_path):
    client.map(round, [1.5], ndigits=1, name=str(tmp_path), resume=True)
    with pytest.raises(remuda.FunctionChanged, match="the keyword ndigits"):
        client.map(round, [1.5], ndigits=2, name=str(tmp_path), resume=True)


def test_other_maps_are_not_observed(client, again):
    def is_hooked(_):
        return hasattr(os.stat, "__wrapped__")

    assert again(is_hooked, [0]) == [True]
    assert not any(client.map(is_hooked, range(20)))


def test_a_cache_that_a_later_call_may_have_filled_is_named(scripts):
    script = """
        import array
        SIZES = array.array("b", [0])
        def work(n):
            if n % 50 == 49:
                SIZES[0] = len(open(HERE + "/table").read())
            return SIZES[0]
        def plain(n):
            return len(open(HERE + "/table").read())
        reusing = client.options(reuse="rows", batch=1)
        print(*reusing.map(lambda rows: [*map(FUNCTION, rows)], range(200), name=HERE + "FUNCTION"))
    """
    scripts.write({"table": "a"})
    for function, is_named in [("plain", False), ("work", True)]:
        for _ in range(2):
            scripts.run(script.replace("FUNCTION", function))
        assert ("what calls may keep in arrays" in scripts.stderr) == is_named, scripts.stderr


@pytest.mark.parametrize("how", ["options(reuse='rows').map(", "map(resume='auto', "])
def test_a_running_call_that_has_read_an_old_file_fails_the_run_that_takes_it_up(
    scripts, tmp_path, until, how
):
    start, _, keywords = how.rpartition("(")
    script = f"""
        def read(name):
            with open(f"{{HERE}}/{{name}}.txt") as file, open(f"{{HERE}}/began-{{name}}", "a"):
                text = file.read()
            while not os.path.exists(f"{{HERE}}/go-{{name}}"):
                time.sleep(0.01)
            return text
        job = client.{start}(read, ["weights", "other"], {keywords}name=HERE)
        if os.path.exists("second"):
            open("go-weights", "a").close()
        print(job[0])
    """
    scripts.write({"weights.txt": "old", "other.txt": ""})
    first = scripts.start(script)
    until((tmp_path / "began-weights").exists)
    first.kill()
    (tmp_path / "weights.txt").write_text("new")
    (tmp_path / "second").touch()
    assert "before a change of the input" in scripts.run(script, returncode=1)
    (tmp_path / "go-other").touch()
    assert scripts.run(script) == "new"
