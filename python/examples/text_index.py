"""Indexes the words of all files in a folder, and prints the files that have each given word.

    python text_index.py FOLDER WORD...

One call reads each file. Further calls merge the partial indexes, eight at a time.
"""

from __future__ import annotations

import codecs
import os
import re
import sys
import unicodedata
from pathlib import Path
from typing import Any

import remuda

# For each word, how often each file has it.
Index = dict[str, dict[str, int]]


def decode(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", errors="replace")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        return data.decode("cp1252", errors="replace")


def normal(text: str) -> str:
    return unicodedata.normalize("NFC", text).casefold()


def index_file(path: Path, name: str) -> Index:
    index: Index = {}
    for word in re.findall(r"\w+", normal(decode(path.read_bytes()))):
        counts = index.setdefault(word, {name: 0})
        counts[name] += 1
    return index


def merge(indexes: list[Index]) -> Index:
    merged: Index = {}
    for index in indexes:
        for word, counts in index.items():
            merged.setdefault(word, {}).update(counts)
    return merged


if len(sys.argv) < 3:
    sys.exit(__doc__)
client = remuda.Client() if "REMUDA_CLUSTER" in os.environ else remuda.LocalCluster().client

folder = Path(sys.argv[1])
stored = client.upload(folder)
names = sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())

# A future among the arguments becomes its result, so the merges form a tree.
parts: list[Any] = [client.submit(index_file, stored / name, name) for name in names]
while len(parts) > 1:
    parts = [client.submit(merge, parts[at : at + 8]) for at in range(0, len(parts), 8)]
index: Index = parts[0].result() if parts else {}

for word in sys.argv[2:]:
    found = sorted(index.get(normal(word), {}).items(), key=lambda pair: (-pair[1], pair[0]))
    print(f"{word}:", ", ".join(f"{name} ({count})" for name, count in found) or "nowhere")
