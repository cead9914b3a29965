"""Copies docs/ to target/manual for the site. A link that leaves docs/ then leads to the repository.

usage: copy_manual.py URL_OF_THE_FILES
"""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
DOCS, COPY = ROOT / "docs", ROOT / "target/manual"

# The pages for developers would push those for users out of the first results.
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"


def with_outside_links(page: Path, url: str) -> str:
    def link(found: re.Match[str]) -> str:
        target = (page.parent / found[0]).resolve()
        return found[0] if target.is_relative_to(DOCS) else f"{url}/{target.relative_to(ROOT)}"

    return re.sub(r"(?<=\]\()\.\./[^)#]*", link, page.read_text())


if __name__ == "__main__":
    shutil.rmtree(COPY, ignore_errors=True)
    shutil.copytree(DOCS, COPY)
    for page in DOCS.rglob("*.md"):
        path = page.relative_to(DOCS)
        head = NOT_SEARCHED if path.parts[0] == "internals" or path.stem == "protocol" else ""
        (COPY / path).write_text(head + with_outside_links(page, sys.argv[1]))
