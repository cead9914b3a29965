"""Finds loaders by what they do: only a job's first call in an interpreter reads at that place in the code.

`_kept_state.py` sees most caches, but none in compiled code, in an array or in a variable. If a later
call fills such a cache, that cannot be told from a read that only some items need, so it is only named.
"""

from __future__ import annotations

import contextlib
import functools
import io
import os
import pickletools
import sys
import types

from .._reads import Read
from ._hooks import is_users, stack

_PATH_BYTES = 4096

# The positions in the user's functions that have led to a read.
Place = tuple[tuple[str, int, object], ...]


@functools.lru_cache(1024)
def _position(code: types.CodeType, offset: int) -> tuple[str, int, object]:
    """Python 3.11 makes a call from another instruction once it is warm, so the source counts."""
    position: object = offset
    if sys.version_info >= (3, 11):
        position = list(code.co_positions())[offset // 2]
    return code.co_filename, code.co_firstlineno, position


def texts_in(item: bytes) -> list[str]:
    """Returns the texts in a pickle that could be paths."""
    # A batch has one pickle for each row. Their end raises the error.
    pickles = io.BytesIO(item)
    texts: list[str] = []
    with contextlib.suppress(ValueError):
        while True:
            texts += [
                os.fsdecode(it)
                for _, it, _ in pickletools.genops(pickles)
                if isinstance(it, (str, bytes)) and len(it) < _PATH_BYTES
            ]
    return texts


def _is_named(read: Read, item: bytes) -> bool:
    """Returns true if a text in a pickle is the file's name, or a path that ends with it."""
    name = os.path.basename(read.name)
    if os.fsencode(name) not in item:
        return False
    return any(os.path.basename(text.rstrip("/")) == name for text in texts_in(item))


class FirstReads:
    def __init__(self) -> None:
        self._is_first = True
        # The reads of first calls, at the places that no later call has come to.
        self._unrepeated: dict[Place, set[Read]] = {}
        # The places at which a call has read a file for itself alone.
        self._used: set[Place] = set()
        # The kinds and names that the current call has read at each place.
        self._current: dict[Place, set[tuple[str, str]]] = {}

    def begin_job(self) -> None:
        self._is_first = True

    def note(self, read: Read, caller: types.FrameType) -> None:
        frames = filter(is_users, stack(caller))
        place = tuple(_position(frame.f_code, frame.f_lasti) for frame in frames)
        self._current.setdefault(place, set()).add((read.kind, read.name))

    def has_left_out_read(self) -> bool:
        """Returns true if the current call has left out an earlier one's read that is not in doubt."""
        return any(it not in self._current and it not in self._unrepeated for it in self._used)

    def end_call(self, own: list[Read], item: bytes) -> None:
        """`item` is the pickle of the call's arguments. A file that they name is no common one."""
        by_key = {(read.kind, read.name): read for read in own}
        for place, keys in self._current.items():
            self._unrepeated.pop(place, None)
            reads = {by_key[key] for key in keys & by_key.keys()}
            if reads:
                self._used.add(place)
            if self._is_first and (reads := {it for it in reads if not _is_named(it, item)}):
                self._unrepeated[place] = reads
        self._current.clear()

    def note_success(self) -> None:
        """A call that has failed may not have come to the loader."""
        self._is_first = False

    def in_doubt(self) -> list[Read]:
        """Returns the reads that the last call may have used without making them."""
        return sorted(set[Read]().union(*self._unrepeated.values()))
