"""Keys and registers, through which programs coordinate."""

from __future__ import annotations

import os
from collections.abc import Iterator, MutableMapping
from typing import Callable

from ._connection import Connection


class Values(MutableMapping[str, bytes]):
    """The keys of `remuda kv`. Each access asks the masters, and sees every earlier change."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self._connect = connect

    def __getitem__(self, key: str) -> bytes:
        if (found := self._connect().library.value(key)) is None:
            raise KeyError(key)
        return found[0]

    def __setitem__(self, key: str, value: bytes | str) -> None:
        self._connect().library.transact([], [(key, as_bytes(value))])

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise KeyError(key)
        self._connect().library.transact([], [(key, None)])

    def __iter__(self) -> Iterator[str]:
        return iter(self.below(""))

    def __len__(self) -> int:
        return len(self.below(""))

    def below(self, prefix: str) -> dict[str, bytes]:
        """Returns the keys that begin with `prefix`, in order, with their values."""
        return dict(self._connect().library.values(prefix))

    def change(self, key: str, new: Callable[[bytes | None], bytes | str | None]) -> bytes | None:
        """Sets a key to `new(value)` in one step, and returns that. None stands for no value.

        `new` is called again if somebody else has changed the key meanwhile.
        """
        library = self._connect().library
        while True:
            old, version = library.value(key) or (None, 0)
            value = None if (made := new(old)) is None else as_bytes(made)
            if library.transact([(key, version)], [(key, value)]):
                return value


class Registers:
    """The registers of `remuda register`, by their addresses. One that was never written is None."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self._connect = connect

    def __getitem__(self, address: int) -> bytes | None:
        return self._connect().library.register(address)

    def __setitem__(self, address: int, value: bytes | str) -> None:
        self._connect().library.set_register(address, as_bytes(value))

    # Without this, Python would iterate over all addresses.
    __iter__ = None


def as_bytes(value: bytes | str) -> bytes:
    return os.fsencode(value) if isinstance(value, str) else bytes(memoryview(value))
