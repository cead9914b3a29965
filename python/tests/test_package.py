"""The package as a whole: its import, its stubs, its manual and its benchmarks."""

import ast
import graphlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from remuda._connection import find_program

PYTHON = Path(__file__).parents[1]
PAGES = [
    PYTHON / "README.md",
    PYTHON.parent / "README.md",
    PYTHON.parent / "docs/start/python.md",
    *sorted(PYTHON.parent.glob("docs/guides/python/*.md")),
]


def test_the_import_loads_nothing_large(scripts):
    code = "import sys, remuda; a = set(sys.modules); remuda.LocalCluster; print(*a); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    at_import, at_use = (set(line.split()) for line in done.stdout.splitlines())
    assert not {"cloudpickle", "remuda._native"} & at_import
    assert not {"numpy", "asyncio", "tqdm", "joblib", "fsspec"} & at_use


def imported_names():
    """Yields a pattern for each name that a module imports for its own use."""
    for path in (PYTHON / "remuda").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom) and path.stem != "__init__":
                for it in node.names:
                    yield rf"remuda(\._\w+)?\.{path.stem}\.{it.asname or it.name}(\..+)?"


def test_stubtest_accepts_the_types(tmp_path):
    # stubtest misreads private functions under `lru_cache`, and an alias of a `Literal`.
    allowed = [r"remuda(\._\w+){1,2}\.(_\w+|uses|is_installed|platform|Form)"]
    if sys.version_info < (3, 10):
        # The last mypy for Python 3.9 also checks imports, and classes that it makes up itself.
        allowed += [*imported_names(), r"remuda(\.\w+){1,2}\.<subclass of .+>"]
    (tmp_path / "allowed").write_text("|".join(allowed))
    command = [
        sys.executable,
        "-I",  # imports the installed package, not the folder of the checkout
        "-m",
        "mypy.stubtest",
        "--mypy-config-file",
        "pyproject.toml",
        f"--allowlist={tmp_path / 'allowed'}",
        "remuda",
    ]
    done = subprocess.run(command, cwd=PYTHON, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(PYTHON.parent)))
def test_the_code_blocks_of_a_page_run(page, tmp_path):
    """The blocks of a page run in their order, in one folder, as one shell script.

    A Python block is a script of its own. A first line `# NAME.py` only saves it under that name. A block
    of `text` is the output of the block before it.
    """
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)
    if "python" not in (page.parent.name, page.stem):
        blocks = [block for block in blocks if block[0] == "python"]
    assert blocks
    lines = ["set -eu", "trap 'remuda dev stop >/dev/null 2>&1 || true' EXIT"]
    for number, (language, code) in enumerate(blocks):
        if language == "python":
            named = re.match(r"# (\w+\.py)\n", code)
            (tmp_path / (named[1] if named else f"block{number}.py")).write_text(code)
            code = ":" if named else f"python block{number}.py"
        if language == "text":
            (tmp_path / f"wanted{number}").write_text(code)
            lines.append(f"diff wanted{number} printed{number - 1} >&2")
        else:
            assert language in ("python", "sh"), f"no test runs a block of {language!r}"
            lines.append(f"{{\n{code}\n}} >printed{number}")
    # The package is installed already; `make test-install` tries pip itself.
    lines.insert(0, "pip() { python -c 'import remuda'; }")
    path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    env = {**os.environ, "PATH": path, "XDG_RUNTIME_DIR": str(tmp_path)}
    command = ["timeout", "110", "bash", "-c", "\n".join(lines)]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("figure", "count"), [("python", 6), ("script", 5)])
def test_the_benchmarks_print_their_figures(figure, count):
    command = [find_program(), "bench", figure, "--json", "--tasks", "20000"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=590)
    lines = [line for line in map(json.loads, done.stdout.splitlines()) if line["bench"] == figure]
    assert len(lines) == count, done.stderr


def test_no_modules_import_each_other_in_a_circle():
    def imported(path):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom) and node.level:
                last = (node.module or "").rpartition(".")[2]
                is_package = (PYTHON / "remuda" / last).is_dir()
                yield from (it.name for it in node.names) if is_package else [last]

    imports = {path.stem: set(imported(path)) for path in PYTHON.glob("remuda/**/*.py")}
    order = list(graphlib.TopologicalSorter(imports).static_order())
    assert order.index("_connection") < order.index("_client")
    assert "_pickler" in imports["_setup"] and "_resume" in imports["_client"]
