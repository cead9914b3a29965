"""Runs the examples of the manual, and compares its reference with the product."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
MARK = "<!-- Run by test_a_guide_prints_what_it_shows. -->\n"
PAGES = [it for it in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")) if MARK in it.read_text()]
BLOCK = re.compile(re.escape(MARK) + r"```sh\n(.*?)```\n(?:\n```text\n(.*?)```)?", re.DOTALL)
ENV = {**os.environ, "PATH": os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]}


@pytest.mark.parametrize("page", sorted(PAGES), ids=lambda page: page.stem)
def test_a_guide_prints_what_it_shows(page, tmp_path):
    """The marked blocks of a page run as one script. A block of `text` below one is all that it prints.

    There, `…` stands for any text within a line, and the widths of columns do not count.
    """
    blocks = BLOCK.findall(page.read_text())
    stop = f"remuda dev stop || remuda dev stop --dir {tmp_path}/.remuda || :"
    lines = ["set -e", f"trap 'jobs -p | xargs -r kill; {stop}' EXIT"]
    if not any("remuda dev" in code for code, _ in blocks):
        lines.append("remuda dev --detach --masters 1 --storage 1 --workers 1 --slots 2")
        # `explain` knows the worker only once its balancer has heard from it.
        lines.append("remuda submit --wait -- true")
        # `dev` returns before the second balancer has joined.
        lines.append("until remuda health >h && grep 'with an auxiliary' h; do sleep 0.1; done")
    lines += [f"{{\n{code}}} >{tmp_path}/{at} 2>&1" for at, (code, _) in enumerate(blocks)]
    env = {name: it for name, it in ENV.items() if name != "REMUDA_CLUSTER"}
    for name in ("XDG_RUNTIME_DIR", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"):
        env[name] = str(tmp_path)
    env["REMUDA_SEARCH_ROOT"] = str(tmp_path)
    env["REMUDA_RUN_IDLE"] = "1s"
    command = ["timeout", "100", "bash", "-c", "\n".join(lines)]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    printed = [
        it.read_text() for it in sorted(tmp_path.glob("[0-9]*"), key=lambda it: int(it.name))
    ]
    assert done.returncode == 0, "\n".join([*printed, done.stderr])
    for (code, shown), text in zip(blocks, printed):
        pattern = ".*".join(map(re.escape, re.sub(" +", " ", shown).split("…")))
        assert not shown or re.fullmatch(pattern, re.sub(" +", " ", text)), "\n".join(
            [code, *printed]
        )


def test_the_reference_is_up_to_date(tmp_path):
    folder = ROOT / "docs/reference"
    written = folder if os.environ.get("UPDATE_EXPECT") else tmp_path
    command = [sys.executable, ROOT / "scripts/manual/reference.py", written]
    subprocess.run(command, env=ENV, timeout=100, check=True)
    for page in written.glob("*.md"):
        assert page.read_text() == (folder / page.name).read_text(), "run with UPDATE_EXPECT=1"


def test_the_navigation_has_every_page():
    listed = set(re.findall(r"([\w/-]+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE))
    pages = {str(it.relative_to(ROOT / "docs")) for it in ROOT.glob("docs/**/*.md")}
    assert listed == {it for it in pages if not re.search("decisions/.+/", it)}


def test_the_reference_has_every_variable():
    sources = [*ROOT.glob("*/src/**/*.rs"), *ROOT.glob("python/remuda/**/*.py")]
    texts = (
        it.read_text() for it in sources if not re.search("test|build", str(it.relative_to(ROOT)))
    )
    # Those of the build and of tests, and settings of nodes, are not single entries there.
    pattern = r'"(REMUDA_(?!TEST|BUILT|NODE|WORKER)[A-Z_]+)"'
    page = (ROOT / "docs/reference/variables.md").read_text()
    names = {name for text in texts for name in re.findall(pattern, text)}
    assert len(names) > 10 and not {it for it in names if f"`{it}" not in page}
