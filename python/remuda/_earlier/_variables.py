"""Compares the environment variables of two runs without storing them.

A job keeps a keyed digest of each name and each value. The key stays in the user's cache, so nobody
who reads the job can try out values.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Mapping

from .._packing import _packages
from .._reads import ALL_VARIABLES

# A worker sets these for each call.
_OF_WORKER = re.compile(r"_?REMUDA_.*|TMPDIR|\w+_VISIBLE_DEVICES")

# These differ from login to login. They count only if the user's own code names them.
_OF_LOGIN = re.compile(
    r"_|PATH|(OLD)?PWD|SHLVL|COLUMNS|LINES|DISPLAY|WINDOWID|STY|\w*(TERM|COLOR)\w*|\w+_NUM_THREADS"
    r"|(SSH|XDG|DBUS|SLURM|TMUX|VSCODE|JPY|PYTEST)\w*"
)


def _key() -> bytes:
    def make(folder: str) -> None:
        os.makedirs(folder, exist_ok=True)
        with open(os.open(f"{folder}/key", os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            file.write(os.urandom(32))

    try:
        with open(
            _packages.make_once(_packages.cache_folder("variables", ""), make) + "/key", "rb"
        ) as file:
            # A power loss may have left it empty.
            return file.read() or os.urandom(32)
    except OSError:
        return os.urandom(32)


class Variables:
    """Those that the calls of this run would inherit."""

    def __init__(self, values: Mapping[str, str], sent: set[str]) -> None:
        self._key = _key()
        self._sent = sent
        values = {name: value for name, value in values.items() if self.counts(name, is_own=True)}
        lasting = sorted(pair for pair in values.items() if self.counts(pair[0], is_own=False))
        values[ALL_VARIABLES] = repr(lasting)
        self.digests = {
            self._digest(name): self._digest(f"{name}={value}") for name, value in values.items()
        }

    def _digest(self, text: str) -> str:
        return hashlib.blake2b(os.fsencode(text), digest_size=10, key=self._key).hexdigest()

    def counts(self, name: str, is_own: bool) -> bool:
        """`is_own` says that the user's code has read it. The options' variables are compared elsewhere."""
        if name in self._sent or _OF_WORKER.fullmatch(name):
            return False
        return is_own or not _OF_LOGIN.fullmatch(name)

    def has_changed(self, name: str, before: Mapping[str, str]) -> bool | None:
        """Returns None if the earlier run had another key."""
        if self._digest(ALL_VARIABLES) not in before:
            return None
        return before.get(self._digest(name)) != self.digests.get(self._digest(name))
