"""Fetches what the done calls of a job have read. See `_reads.py`."""

from __future__ import annotations

import array
import collections
import itertools
import json
from collections.abc import Container, Iterator
from typing import NamedTuple

from .. import _native, _reads
from .._connection import Connection
from .._on_worker._parcels import PACKED_BYTES, RESULT
from .._output import Entry
from .._parts import Part
from .._reads import Link, Read
from .._stored import read_whole


class Group(NamedTuple):
    """Calls with equal reads. Those that were not observed have no link."""

    items: array.array[int]
    link: str
    own: list[Read]


class Observed:
    """`links` are those of the results that the job has taken over."""

    def __init__(self, connection: Connection, parts: list[Part], links: dict[str, Link]) -> None:
        by_reads: dict[bytes, array.array[int]] = collections.defaultdict(lambda: array.array("I"))
        for part in parts:
            done = part.in_states(connection, ("done",))
            items = itertools.chain.from_iterable(itertools.starmap(range, done.items()))
            for item, entry in zip(items, _entries(connection, done)):
                reads = (
                    _reads.behind(entry)
                    if isinstance(entry, bytes)
                    else _of_outputs(connection, entry)
                )
                by_reads[reads].append(item)
        links = dict(links)
        self.groups = []
        for reads, equal in by_reads.items():
            own, new_links = json.loads(reads[_reads.LINK_BYTES :] or "[[], {}]")
            links.update(new_links)
            self.groups.append(
                Group(equal, reads[: _reads.LINK_BYTES].decode(), list(map(Read._make, own)))
            )
        self.links = {
            name: (before, list(map(Read._make, shared)))
            for name, (before, shared) in links.items()
        }
        # The names that any call has read, and how many have written each.
        self.read: set[str] = set()
        self.written: collections.Counter[str] = collections.Counter()
        own_reads = (group.own for group in self.groups)
        for read in itertools.chain(*own_reads, *(shared for _, shared in self.links.values())):
            if read.kind == _reads.CONTENT:
                self.read.add(read.name)
            elif read.kind in (_reads.WRITE, _reads.APPEND):
                self.written[read.name] += 1

    def chain(self, link: str, known: Container[str]) -> list[str]:
        """Returns a link and those before it, the first one first, up to one that is `known`."""
        found = []
        while link in self.links and link not in known:
            found.append(link)
            link = self.links[link][0]
        return found[::-1]


def _entries(connection: Connection, part: Part) -> Iterator[Entry]:
    reader = _native.Results(connection.native)
    reader.add(part.job, part.tasks(), True)
    while True:
        if arrival := reader.next(1):
            if len(arrival) == 2:
                raise arrival[1]
            yield from arrival[2]


def _of_outputs(connection: Connection, entry: Entry) -> bytes:
    assert not isinstance(entry, bytes)
    files = {path: content for path, _, content, _ in entry}
    if _reads.OUTPUT in files:
        return read_whole(connection, files[_reads.OUTPUT])
    result = files[RESULT]
    # Other outputs may have taken the room of a small result in its segment.
    is_small = isinstance(result, bytes) or result[1] <= PACKED_BYTES
    return _reads.behind(read_whole(connection, result)) if is_small else b""
