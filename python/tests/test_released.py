"""Programs and data of releases 0.2.0 to 0.4.0 work with this version."""

import json
import os
import pickle
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from outside import require

import remuda
from remuda._connection import find_program
from remuda._packing import _pickler

ROOT = Path(__file__).parents[2]
RELEASED = ROOT / "tests" / "released"

# The version that the package of each data format reports.
VERSIONS = {2: "0.1.0", 3: "0.3.0", 4: "0.4.0"}


@pytest.fixture(scope="session", params=VERSIONS)
def release(request):
    return request.param


@pytest.fixture(scope="session")
def old_package(release, tmp_path_factory):
    """The folder of the released package; see `released_program` in tests/src/needs.rs."""
    named = os.environ.get("REMUDA_RELEASED")
    folders = [Path(named)] if named else [ROOT / "../shared/released", ROOT / "target/released"]
    wheels = [wheel for folder in folders for wheel in folder.glob(f"{release}/*.whl")]
    if not wheels:
        assert "released" not in os.environ.get("REMUDA_REQUIRE", "").split(",")
        pytest.skip(f"no wheel of release 0.{release}.0 (make released)")
    folder = tmp_path_factory.mktemp("old")
    with zipfile.ZipFile(wheels[0]) as wheel:
        wheel.extractall(folder)
    return folder


@pytest.fixture
def old_python(release, old_package, tmp_path_factory):
    """An interpreter that has the released package and cloudpickle, also when a worker starts it."""
    folder = tmp_path_factory.mktemp("venv")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True, timeout=60)
    (site,) = folder.glob("lib/python*/site-packages")
    (site / "remuda").symlink_to(old_package / "remuda")
    (site / "cloudpickle").symlink_to(Path(pytest.importorskip("cloudpickle").__file__).parent)
    python = folder / "bin" / "python"
    assert run([python, "-c", "import remuda; print(remuda.__version__)"]) == VERSIONS[release]
    return python


def run(command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


@pytest.fixture
def run_script(cluster, tmp_path):
    def run_with(python, text, *arguments):
        (tmp_path / "script.py").write_text(text)
        env = {**os.environ, "REMUDA_CLUSTER": cluster.address}
        return run([python, "-B", "script.py", *arguments], cwd=tmp_path, env=env)

    return run_with


def broken_calls(old, new):
    """Yields each way in which a call with the old parameters fails with the new ones."""
    for position, (name, kind, default) in enumerate(old):
        if kind.startswith("VAR_"):
            found = [it for it in new if it[1] == kind]
        elif kind == "KEYWORD_ONLY":
            found = [it for it in new if it[0] == name and "KEYWORD" in it[1]]
        else:
            found = [it for it in new[position : position + 1] if it[1].startswith("POSITIONAL")]
            found = [it for it in found if kind == "POSITIONAL_ONLY" or it[:2] == [name, kind]]
        if not found:
            yield f"{name} is gone or has moved"
        elif default not in (None, found[0][2]):
            yield f"{name} has another default"
    required = [
        sum(default is None and not kind.startswith("VAR_") for _, kind, default in parameters)
        for parameters in (old, new)
    ]
    # The release took `wait` and `as_completed` from the standard library, and recorded no parameters.
    if old and required[1] > required[0]:
        yield "a new parameter has no default"


def test_the_names_and_parameters_of_the_release_are_still_there(release):
    old = json.loads((RELEASED / str(release) / "python-names.json").read_text())
    new = json.loads(run([sys.executable, RELEASED / "python-names.py"]))
    assert len(old) > 150 and old["remuda.Client.map"]
    assert old.keys() - new.keys() == set()
    broken = {name: list(broken_calls(old[name] or [], new[name] or [])) for name in old}
    assert {name: ways for name, ways in broken.items() if ways} == {}


def test_a_changed_signature_is_noticed():
    a, b = ["a", "POSITIONAL_OR_KEYWORD", None], ["b", "POSITIONAL_OR_KEYWORD", "1"]
    assert not list(broken_calls([a, b], [a, b, ["c", "KEYWORD_ONLY", "2"]]))
    for new in ([a], [b, a], [a, [*b[:2], "2"]], [a, b, ["c", "KEYWORD_ONLY", None]]):
        assert list(broken_calls([a, b], new)), new


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the stored calls need Python 3.11")
@pytest.mark.parametrize("package", ["new", "old"])
def test_a_closed_cluster_of_the_release_opens_without_loss(release, package, request):
    python = sys.executable if package == "new" else request.getfixturevalue("old_python")
    has_images = (
        release != 3 or subprocess.run(["unshare", "-rm", "true"], timeout=10).returncode == 0
    )
    command = [RELEASED / f"open-data-{release}", find_program(), python, RELEASED / str(release)]
    said = run(command, env={**os.environ, "WITHOUT_IMAGE": "" if has_images else "yes"})
    assert said.endswith("\n0 differences"), said
    require("userns", has_images)


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the stored calls need Python 3.11")
def test_all_that_format_5_has_stored_opens_without_loss():
    require("root", os.geteuid() == 0)
    said = run([RELEASED / "open-data-5", find_program(), sys.executable, RELEASED / "5"])
    assert said.endswith("\n0 differences") and "AGAIN" not in said, said


OLD_PROGRAM = """
import remuda

client = remuda.Client()
assert list(client.map(pow, range(1000), [2] * 1000)) == [n * n for n in range(1000)]
assert client.submit(lambda n: n + 1, client.submit(abs, -1)).result() == 2
assert isinstance(client.submit(lambda: 1 // 0).exception(), ZeroDivisionError)
large = client.scatter(bytes(3 << 20))
assert client.submit(lambda data: data + b"x", large).result() == bytes(3 << 20) + b"x"
assert client.submit(lambda: remuda.__version__).result() == remuda.__version__
nested = client.submit(lambda: remuda.Client().submit(abs, -3).result())
assert nested.result() == 3
with remuda.Executor(client) as executor:
    assert list(executor.map(str, [1, 2])) == ["1", "2"]
printed = client.submit_command(["echo", "{line}"], lines=["a", "b"])
assert [output.stdout for output in printed] == [b"a\\n", b"b\\n"]
with client.lock("of the old package") as lock:
    assert lock.token > 0
print("done")
"""


def test_the_old_package_works_with_a_new_cluster(old_python, run_script):
    assert run_script(old_python, OLD_PROGRAM) == "done"


# Calls of 3 and 4 fail, and those from 8 on do not end, until the file `repaired` exists.
NAMED_MAP = """
import dataclasses, enum, os, pathlib, sys, time
import remuda

HERE = pathlib.Path({folder!r})
FACTOR = {factor}

class Verdict(enum.Enum):
    GOOD = 1
    BAD = 2

@dataclasses.dataclass
class Row:
    number: int
    verdict: Verdict

def judge(item):
    number = item["number"] if isinstance(item, dict) else item
    if not (HERE / "repaired").exists():
        if number in (3, 4):
            raise ValueError(number)
        if number >= 8:
            time.sleep(100)
    with open(HERE / "calls", "a") as calls:
        calls.write(f"{{number}}\\n")
    return Row(number * FACTOR, Verdict.BAD if number % 2 else Verdict.GOOD)

client = remuda.Client()
try:
    job = client.map(judge, {items}, name=HERE.name, resume=True)
except remuda.FunctionChanged:
    sys.exit(print("changed"))
if sys.argv[1] == "begin":
    deadline = time.monotonic() + 60
    while ((status := job.status()).done, status.failed) != (6, 2):
        assert time.monotonic() < deadline, status
        time.sleep(0.02)
    job.cancel()
else:
    rows = list(job)
    print([row.number for row in rows])
    print(sum(type(row) is Row and row.verdict is Verdict.GOOD for row in rows))
"""


@pytest.mark.parametrize(
    "items", ["range(10)", "[{'number': n, 'label': f'row {n}', 'dose': 0.5} for n in range(10)]"]
)
def test_the_new_package_resumes_a_map_that_the_old_one_began(
    items, old_python, run_script, tmp_path
):
    script, changed = (
        NAMED_MAP.format(folder=str(tmp_path), items=items, factor=n) for n in (2, 3)
    )
    run_script(old_python, script, "begin")
    (tmp_path / "repaired").touch()
    (tmp_path / "calls").write_text("")

    assert run_script(sys.executable, changed, "finish") == "changed"
    numbers, good_count = run_script(sys.executable, script, "finish").splitlines()
    assert numbers == str(list(range(0, 20, 2)))
    assert sorted((tmp_path / "calls").read_text().split()) == ["3", "4", "8", "9"]
    assert run_script(sys.executable, changed, "finish") == "changed"
    assert good_count == "5", "old and new results belong to the script's classes"


def test_the_new_package_works_with_an_old_cluster_and_says_what_it_lacks(
    release, old_package, tmp_path
):
    (program,) = old_package.glob("*.data/scripts/remuda")
    program.chmod(0o755)
    sizes = ["--masters=1", "--storage=1", "--workers=1", "--balancers=1"]
    run([program, "dev", "--detach", "--dir", tmp_path / "old", *sizes])
    try:
        client = remuda.Client(tmp_path / "old")
        job = client.map(abs, [-1])
        assert list(job) == [1]
        for lacking in (client.map(abs, job), client.options(max_calls=2).map(abs, [1])):
            if release > 2:
                assert lacking[0] == 1
                continue
            with pytest.raises(remuda.ClusterError, match="release 0.2.0, which lacks"):
                lacking[0]
    finally:
        run([program, "dev", "stop", "--dir", tmp_path / "old"])


def test_a_pickle_finds_a_moved_module_under_its_released_name():
    assert pickle.loads(b"cremuda._pickler\nNeeds\n.") is _pickler.Needs
    with pytest.raises(ModuleNotFoundError):
        pickle.loads(b"cremuda._never\nNeeds\n.")
