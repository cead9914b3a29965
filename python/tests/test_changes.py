"""A resumed map notices edits, and takes up equal items."""

import collections
import os
import zipfile

import numpy as np
import pandas as pd
import pytest

import remuda

TAIL = """
client = client.options(**globals().get("OPTIONS", {}))
try:
    print(*client.map(f, globals().get("ITEMS", [10]), name=HERE, resume=True))
except remuda.FunctionChanged as error:
    print(error)
"""

TIMES = "def g(x): return x * K"

# The module lib/model.py, the script, and what the error names. The edit replaces K.
EDITS = {
    "function as item": (
        TIMES,
        "from lib.model import g\nITEMS = [g]\ndef f(g): return g(10)",
        "lib.model.g",
    ),
    "object as item": (
        "class M:\n    def fit(self): return 10 * K",
        "from lib.model import M\nITEMS = [{'m': M()}]\ndef f(it): return it['m'].fit()",
        "lib.model.M",
    ),
    "import in the function": (
        TIMES,
        "def f(x):\n    from lib.model import g\n    return g(x)",
        "module lib.model",
    ),
    "import in a module's function": (
        "def g(x): return x * K",
        "import lib\ndef f(x): return lib.through(x)",
        "module lib.model",
    ),
    "getattr": (
        "def g(x): return x * K",
        "import lib.model\ndef f(x): return getattr(lib.model, 'g')(x)",
        "lib.model.g",
    ),
    "object with a lock": (
        "import threading\nclass M:\n    def __init__(s, k): s.k, s.lock = k, threading.Lock()\nm = M(K)",
        "from lib import model\ndef f(x): return x * model.m.k",
        "lib.model.m",
    ),
    "assigned in a module": (
        "N = 1",
        "import lib.model\nlib.model.N = K\ndef f(x):\n    from lib.model import N\n    return x * N",
        "lib.model.N",
    ),
    "env": (
        "",
        "OPTIONS = {'env': {'N': 'K'}}\ndef f(x): return x * int(os.environ['N'])",
        "variable N",
    ),
    "initargs": (
        "",
        "def start(n):\n    global N\n    N = n\nOPTIONS = dict(initializer=start, initargs=[K])\n"
        "def f(x): return x * N",
        "initargs",
    ),
    "enum value": (
        "",
        "import enum\nclass E(enum.Enum):\n    A = K\ndef f(x): return x * E.A.value",
        ": E.",
    ),
    "docstring of a class": (
        "",
        "class C:\n    'K'\ndef f(x): return x * int(C.__doc__)",
        "docstring of C",
    ),
    "pydantic default": (
        "",
        "import pydantic\nclass C(pydantic.BaseModel):\n    k: int = K\ndef f(x): return x * C().k",
        ": C.",
    ),
    "singledispatch": (
        "",
        "import functools\n@functools.singledispatch\ndef f(x): pass\nf.register(int, lambda x: x * K)",
        "function f",
    ),
    "decorator's argument": (
        "import functools\ndef times(k):\n    return lambda f: functools.wraps(f)(lambda x: k * f(x))",
        "from lib.model import times\n@times(K)\ndef f(x): return x",
        "function f",
    ),
}


@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_is_named_and_a_comment_is_no_edit(scripts, edit):
    module, script, named = EDITS[edit]

    def run(k, comment):
        through = "def through(x):\n    from .model import g\n    return g(x)"
        text = f"# {comment}\n" + module.replace("K", k)
        scripts.write({"lib/__init__.py": through, "lib/model.py": text})
        return scripts.run(script.replace("K", k) + TAIL)

    assert run("2", "0") == "20"
    assert named in run("3", "0")
    assert run("2", "1") == "20"
    assert "RemudaWarning" not in scripts.stderr


ALIKE = """
    import sqlite3, subprocess
    sys.path.append(HERE + "/site-packages")
    import kit, tool
    NAMED = HERE + "/named"
    def work(path, row):
        subprocess.run(["true", NAMED])
        sqlite3.connect(path).close()
        return os.urandom(4).hex()
    items = [HERE + "/a.db", HERE + "/b.db"], [{"x": 1, "y": 2}, {}]
    client = client.options(cpus=1, workdir="tools")
    try:
        client.map(work, *items, name=HERE + "-strict", resume=True).wait()
    except remuda.FunctionChanged:
        client.map(work, *items, name=HERE + "-strict", resume="auto").wait()
        print("raised")
    else:
        print("kept")
    print(*client.map(work, *items, name=HERE + "-resumed", resume="auto"))
    print(*client.options(reuse="rows").map(work, *items, name=HERE + "-reused"))
"""

# A file and its new text, or else two texts of the script, and the calls that then run again.
CHANGES = [
    ("cpus=1", "cpus=0.5", []),
    ("tools/tool.sh", "new", [0, 1]),
    ("b.db", "new", [1]),
    ("named", "new", [0, 1]),
    ("kit/table.txt", "new", [0, 1]),
    ("site-packages/tool.py", "__version__ = '2'", [0, 1]),
]


def test_resume_computes_again_whenever_reuse_does_and_true_raises(scripts):
    def run():
        strict, *results = scripts.run(script).splitlines()
        return strict, [line.split() for line in results]

    files = ["kit/__init__.py", "a.db", *(name for name, _, _ in CHANGES[1:])]
    scripts.write(dict.fromkeys(files, ""))
    script = ALIKE
    _, before = run()
    for old, new, again in CHANGES:
        if old in files:
            scripts.write({old: new})
        else:
            script = script.replace(old, new)
        strict, after = run()
        assert strict == ("raised" if again else "kept"), old
        for first, second in zip(before, after):
            assert [n for n in (0, 1) if first[n] != second[n]] == again, (old, scripts.stderr)
        before = after


def test_the_order_of_a_dict_in_an_item_is_a_change(client):
    def run(row, resume):
        return list(client.map(repr, [[row]], name="order", resume=resume))

    run({"a": 1, "b": 2}, True)
    with pytest.raises(remuda.FunctionChanged):
        run({"b": 2, "a": 1}, True)
    assert run({"b": 2, "a": 1}, "anyway") == ["[{'a': 1, 'b': 2}]"]
    assert run({"b": 2, "a": 1}, "auto") == ["[{'b': 2, 'a': 1}]"]


def test_a_change_in_a_named_folder_is_named_but_no_output(scripts):
    text = """
        DATA, OUT = os.path.abspath("data"), os.path.abspath("out")
        def f(n):
            open(os.path.join(OUT, "result"), "w").close()
            return {}
        print(*client.map(f, [1], name=HERE + "{}", resume=True))
    """
    reads = text.format('open(DATA + "/a").read()', "reads")
    lists = text.format("len(os.listdir(DATA))", "lists")
    scripts.write({"data/a": "1", "out/result": ""})
    (scripts.folder / "out/result").unlink()
    for script in (reads, reads, lists):
        assert scripts.run(script) == "1" and "Warning" not in scripts.stderr
    scripts.write({"data/a": "22", "data/b": ""})
    for script, named in ((reads, "the input {}/data/a"), (lists, "the files in {}/data")):
        assert named.format(scripts.folder) in scripts.run(script, returncode=1)


def test_results_are_stored_under_the_code_that_ran(scripts):
    text = "import model\n{}\nprint(*client.map(model.g, [10], name=HERE, resume='auto'))"
    scripts.write({"model.py": "def g(x): return x * 2"})
    scripts.env["REMUDA_SILENCE"] = "other_value"
    assert scripts.run(text.format("open('model.py', 'w').write('def g(x): return x * 3')")) == "30"
    scripts.write({"model.py": "def g(x): return x * 2"})
    assert scripts.run(text.format("")) == "20"


def test_auto_takes_up_or_starts_anew_and_says_which(client, capsys):
    def run(factor, items=(1, 2)):
        job = client.map(lambda n: n * factor, items, name="auto", resume="auto")
        return list(job), job.id, capsys.readouterr().err

    results, first, said = run(2)
    assert (results, said) == ([2, 4], "")
    assert run(2) == ([2, 4], first, "remuda: took up 'auto': 2 of 2 results are there\n")
    assert run(3)[::2] == (
        [3, 6],
        "remuda: 'auto' starts anew, because this has changed: the function <lambda>\n"
        f'remuda: client.job({str(first)!r}) has the old results; resume="anyway" would have kept them\n',
    )
    results, _, said = run(3, [5])
    assert results == [15] and "has other items" in said


def test_a_graph_of_dicts_is_an_item(client):
    nodes = [{"number": n} for n in range(40)]
    for node in nodes:
        node["near"] = nodes[:]
    assert len({client.map(len, nodes[:1], name="graph", resume=True).id for _ in range(2)}) == 1


def rows():
    return list(pd.DataFrame({"a": [1, 2], "b": ["x", "y"]}).itertuples())


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (rows(), rows()),
        ([{"a": 1, "b": [{2: 0, 1: 0}]}], [{"a": 1, "b": [dict.fromkeys([2, 1], 0)]}]),
        ([["relu"] * 2], [["relu", "".join("relu")]]),
        ([{1, 9, 17}], [{17, 9, 1}]),
        ([collections.Counter("ab")], [collections.Counter(a=1, b=1)]),
        ([np.arange(6).reshape(2, 3).T], [np.arange(6).reshape(2, 3).T.copy()]),
        (range(9, 0, -3), [9, 6, 3]),
        (
            [pd.DataFrame({"a": [1], "b": [2]})],
            [pd.DataFrame({"a": [1, 1]}).drop_duplicates(ignore_index=True).assign(b=2)],
        ),
    ],
    ids=[
        "itertuples",
        "dicts",
        "strings",
        "sets",
        "counters",
        "arrays",
        "range and list",
        "tables",
    ],
)
def test_equal_items_are_taken_up(client, first, second):
    name = os.urandom(8).hex()
    assert (
        client.map(repr, first, name=name).id == client.map(repr, second, name=name, resume=True).id
    )


@pytest.mark.filterwarnings("ignore::remuda.RemudaWarning")
def test_items_that_calls_can_tell_apart_start_anew(client):
    ordered = collections.OrderedDict
    values = [
        1,
        1.0,
        True,
        "1",
        b"1",
        (1,),
        [1],
        {1},
        frozenset({1}),
        np.int64(1),
        np.array([1]),
        np.array([1.0]),
    ]
    values += [np.array([[1]]), {"dict": []}, {}, ordered(a=1, b=2), ordered(b=2, a=1), 0.0, -0.0]
    values += [pd.DataFrame({"a": [1]}), pd.DataFrame({"a": [2]}), pd.DataFrame({"b": [1]})]
    jobs = [client.map(id, [it], name="unequal", resume=True) for it in values]
    lists = ([1, 2], [2, 1], [1, 1], [1, 2, 4], [1, 2, 3], [1, 2, 3, 3], [1, 3], [2])
    jobs += [client.map(id, it, name="unequal", resume=True) for it in lists]
    assert len({job.id for job in jobs}) == len(jobs)


def test_reuse_and_resume_notice_another_package_behind_the_same_requirements(scripts):
    def run(version, value, comment=""):
        name = f"scorer-{version}"
        with zipfile.ZipFile(scripts.folder / f"{name}-py3-none-any.whl", "w") as wheel:
            files = {
                "METADATA": f"Metadata-Version: 2.1\nName: scorer\nVersion: {version}\n",
                "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
                "RECORD": f"scorer.py,sha256={value},9\n",
            }
            for file, text in files.items():
                wheel.writestr(f"{name}.dist-info/{file}", text)
            wheel.writestr("scorer.py", f"VALUE = {value}")
        scripts.write({"requirements.txt": f"--no-index\n./{name}-py3-none-any.whl\n{comment}"})
        return scripts.run("""
            def score(_):
                import scorer
                return scorer.VALUE
            client = client.options(packages="requirements.txt")
            print(*client.options(reuse="rows").map(score, [1], name=HERE + "-reused"))
            print(*client.map(score, [1], name=HERE, resume="auto"))
        """).split()

    assert run(version=1, value=1) == ["1", "1"]
    assert run(version=2, value=2) == ["2", "2"]
    assert run(version=2, value=3) == ["3", "3"]
    assert scripts.stderr.count("this has changed: the package scorer") == 2
    assert run(version=2, value=3, comment="# installs the same again") == ["3", "3"]
    assert "1 of 1 calls reused" in scripts.stderr and "took up" in scripts.stderr
    assert "Warning" not in scripts.stderr
