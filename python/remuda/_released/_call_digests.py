"""The fingerprints of release 0.4.0, by which the calls of its maps are reused."""

from __future__ import annotations

import os
from typing import Any

from .._connection import Connection
from .._earlier._digest import encoded
from .._earlier._fingerprint import Fingerprint
from .._earlier._walk import Walk


class ReleasedFingerprint(Fingerprint):
    def __init__(self, connection: Connection) -> None:
        super().__init__(connection, Walk())

    def of_item(self, item: Any) -> bytes:
        """Returns the form of one call's arguments, with the state of the files that they name."""
        form, paths = self._form_and_paths(item)
        if paths:
            for files in self._stamps.listings(paths, [os.getcwd()]).values():
                paths += files
        return encoded((form, [(it, stamp) for it in paths if (stamp := self._stamps.of(it))]))
