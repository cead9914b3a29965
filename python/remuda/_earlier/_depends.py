"""Finds the state of the paths and patterns in `options(depends=...)`."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterator

from .. import _reads
from ._stamps import Stamps


def state_of(path: str, stamps: Stamps) -> object:
    """Returns something that changes with any file there."""
    found: object
    if path.startswith(_reads.STORED):
        found = stamps.at(path)
    else:
        states = _reads.LocalStates()
        matches = [path] if os.path.exists(path) else sorted(glob.glob(path, recursive=True))
        found = [
            (file, states.of(_reads.CONTENT, file)) for top in matches for file in _walk(top, ())
        ]
    if not found:
        raise FileNotFoundError(
            f"depends: no local or remuda:// file is at {path!r}. For anything else, give a value that "
            'changes with it, as in depends={"version": 2}'
        )
    return found


def _walk(path: str, above: tuple[str, ...]) -> Iterator[str]:
    yield path
    if os.path.isdir(path) and (real := os.path.realpath(path)) not in above:
        for name in sorted(set(os.listdir(path)) - {"__pycache__"}):
            yield from _walk(os.path.join(path, name), (*above, real))
