"""Copies docs/ to target/manual for the site. A link that leaves docs/ then leads to the repository.

usage: copy_manual.py URL_OF_THE_FILES

If the URL is empty, such a link becomes text with the path of its file.
"""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS, COPY = ROOT / "docs", ROOT / "target/manual"

# The pages for developers would push those for users out of the first results.
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"

UPWARD_LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>\.\./[^)#]*)(?P<anchor>[^)]*)\)")

# A browser may break a line at `<wbr>`. Whole names of tests would squeeze the other columns.
TEST_NAME = re.compile(r"`([a-z0-9]+(?:_[a-z0-9]+){3,})`")


def with_breakable_tests(text: str) -> str:
    return TEST_NAME.sub(lambda it: f"<code>{it[1].replace('_', '&#95;<wbr>')}</code>", text)


def with_outside_links(page: Path, url: str) -> str:
    def link(found: re.Match[str]) -> str:
        text, anchor = found["text"], found["anchor"]
        target = (page.parent / found["path"]).resolve()
        if target.is_relative_to(DOCS):
            return found[0]
        path = target.relative_to(ROOT)
        if url:
            return f"[{text}]({url}/{path}{anchor})"
        return text if str(path) in text else f"{text} (`{path}`)"

    return UPWARD_LINK.sub(link, page.read_text())


def with_version(home: str) -> str:
    version = re.findall(r'^version = "(.+)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
    return home.replace("\n", f"\n\nFor version {version}.\n", 1)


if __name__ == "__main__":
    shutil.rmtree(COPY, ignore_errors=True)
    shutil.copytree(DOCS, COPY)
    for page in DOCS.rglob("*.md"):
        path = page.relative_to(DOCS)
        head = NOT_SEARCHED if path.parts[0] == "internals" or path.stem == "protocol" else ""
        text = with_outside_links(page, sys.argv[1])
        if path == Path("README.md"):
            text = with_version(text)
        elif path.stem in ("semantics", "invariants", "security"):
            text = with_breakable_tests(text)
        (COPY / path).write_text(head + text)
