"""Maps with `options(reuse=...)`: runs only the calls that no earlier job of the name has done.

Such a job's header has a mark that points to the digests of its code, to a fingerprint of each call, and
to the tokens of the results that it has taken over; see `client/src/reuse/calls.rs`.
"""

from __future__ import annotations

import dataclasses
import functools
import hashlib
import json
import pickle
from collections.abc import Sequence
from typing import Any, Callable

from .. import _native
from .._connection import Connection
from .._errors import ClusterError, JobNotFound, say, warn
from .._options import Options
from .._parts import Part, Run, joined, whole
from .._sending._submission import Arguments, Calls, name_of, prepare_map
from .._stored import Stored, read_whole, store_bytes
from ._fingerprint import Fingerprint, Record
from ._generation import generation
from ._resume import Mark, end_of_series, listed, warn_of_newer_secrets
from ._sent_packages import SentPackages

_FINGERPRINT_BYTES = 16

# The comparison takes about 100 bytes for each call.
_CALLS = 10_000_000


class _Items:
    """Computes the fingerprint of each item of a map as it is read."""

    def __init__(self, connection: Connection) -> None:
        self.fingerprint = Fingerprint(connection)
        self.all = bytearray()

    def add(self, items: tuple[Any, ...] | range) -> None:
        count = len(items) if isinstance(items, range) else 1
        if len(self.all) // _FINGERPRINT_BYTES + count > _CALLS:
            raise ValueError(f"a map that reuses calls has at most {_CALLS:,} items")
        for item in zip(items) if isinstance(items, range) else (items,):
            form = self.fingerprint.of_item(item)
            self.all += hashlib.blake2b(form, digest_size=_FINGERPRINT_BYTES).digest()


def _mark(connection: Connection, job: str) -> Mark:
    """A retry has the header of its first job, but other tasks."""
    program, retried = connection.jobs.describe(job)
    return (pickle.loads(program).get("reuse") if program and retried is None else None) or {}


def _files(job: str, mark: Mark) -> tuple[str, str | None, str | None]:
    prints, tokens = mark.get("prints"), mark.get("tokens")
    return job, prints and prints[0], tokens and tokens[0]


@dataclasses.dataclass
class _Earlier:
    """The earlier jobs of the name, as far as their code is concerned."""

    newest: str | None
    # The marks of those with equal code, the newest first.
    equal: dict[str, Mark] = dataclasses.field(default_factory=dict)
    # Why the newest is not among them.
    changes: str = ""
    # The edited files that no call reaches.
    edits: list[str] = dataclasses.field(default_factory=list)


class ReusingMap:
    """One start of such a map."""

    def __init__(self, connection: Connection, name: str, options: Options) -> None:
        if options.in_place:
            raise ValueError(
                "reuse cannot compare the files of in_place: use workdir, or upload them"
            )
        self._connection = connection
        self._name = name
        self._options = options
        self._by = str(options.reuse)
        self._native = _native.Reuse(connection.native)
        # Many earlier jobs have the same record.
        self._read = functools.cache(functools.partial(read_whole, connection))
        # The parts that an earlier run has completed.
        self.ended: list[str] = []
        # The items that were done already, if an equal job takes the place of this one.
        self.taken: list[Run] = []

    def submit(
        self, function: Callable[..., Any], arguments: Arguments, sources: Sequence[str]
    ) -> list[Part]:
        """Returns the parts of the job. `sources` has the first job of each source."""
        connection = self._connection
        items = _Items(connection)
        has_items = bool(arguments.iterables) or arguments.form == "reduce"
        digests = [items.add] if has_items else []
        calls = prepare_map(connection, self._options, function, arguments, digests)
        if not calls:
            return []
        fingerprints = bytes(items.all) if has_items else bytes(_FINGERPRINT_BYTES * len(calls))
        for job in sources:
            source = _files(job, _mark(connection, job))
            fingerprints = self._native.with_source(
                fingerprints, source, arguments.form == "reduce"
            )
        record = items.fingerprint.record(function, self._options, calls.code)
        if positions := [source.position for source in arguments.sources]:
            record.fingerprint["the order of the arguments"] = repr((arguments.form, positions))
        generation.check_named_map(self._name, record, items.fingerprint.local_files())
        if doubts := items.fingerprint.doubts():
            warn(
                "unstable_pickle",
                f"the next run will not recognise {listed(doubts, '')}, whose pickle differs each "
                f"time, so it computes {self._name!r} again. Make that value inside the function",
            )
        if self._by == "rows" and items.fingerprint.may_use_index():
            self._by = "tasks"
        mark: Mark = {
            "record": self._store(calls, json.dumps(vars(record)).encode()),
            "prints": self._store(calls, fingerprints),
            "after": list(calls.after),
        }
        packages = SentPackages(connection, calls.code)
        user = connection.library.key_owner() or self._options.owner.partition("@")[0]
        key = repr(("reuse", user, self._name, mark["prints"], sorted(record.fingerprint.items())))
        parts: list[Part] = []
        while not parts:
            # In this order, a simultaneous start is either among the earlier jobs, or has our UUID.
            _, counter = end_of_series(connection, key)
            earlier = self._earlier(record, packages, name_of(function))
            job = _native.Reuse.job_id(key, counter)
            parts = self._take_newest(earlier, mark) or self._send(
                job, calls, fingerprints, mark, earlier
            )
        if earlier.equal and (url := items.fingerprint.url):
            say(
                "not_compared",
                f"{self._name}: the content behind URLs such as {url.partition('?')[0]} is not compared",
            )
        warn_of_newer_secrets(connection, parts[0].job, self._options)
        return parts

    def _store(self, calls: Calls, content: bytes) -> object:
        calls.files.append(Stored.by(self._connection, store_bytes(content)))
        return calls.files[-1].pointer

    def _earlier(self, record: Record, packages: SentPackages, function: str) -> _Earlier:
        namesakes = self._native.namesakes(self._name, self._options.owner)
        earlier = _Earlier(newest=namesakes[0] if namesakes else None)
        for job in namesakes:
            try:
                mark = _mark(self._connection, job)
            except JobNotFound:
                continue
            if not mark:
                # The search has decided if such a run ends the older results.
                if job == earlier.newest:
                    earlier.changes = "the earlier job ran without reuse"
                continue
            try:
                before = Record(**json.loads(self._read(mark["record"])))
                differences, edits = record.changes_for_reuse(before)
                differences = differences or packages.changes_since(job).all()
            except ClusterError as error:
                # The loss of one old job's files must not stop all later maps. An outage does stop this one.
                if error.code != "deleted":
                    raise
                continue
            if not differences:
                earlier.equal[job] = mark
                earlier.edits += edits
            elif job == earlier.newest:
                earlier.changes = f"this has changed: {listed(differences, function)}"
        return earlier

    def _take_newest(self, earlier: _Earlier, mark: Mark) -> list[Part]:
        """Returns the parts of the newest job, if it has the same calls and may still do them all."""
        job = earlier.newest
        if job is None or earlier.equal.get(job, {}).get("prints") != mark["prints"]:
            return []
        summary, parts, active = whole(self._connection, job)
        # Waiting calls would miss the arguments that a retry of an earlier stage computes.
        has_same_sources = earlier.equal[job]["after"] == mark["after"]
        goes_on = summary.is_active and not summary.failed and has_same_sources
        if not (goes_on or summary.state == "done"):
            return []
        if defect := self._native.defect(job, only_losses=False):
            say("not_reused", f"the results of the job {job} are not reused, because {defect}")
            return []
        self.ended = [part.job for part in parts if part.job not in active]
        done_parts = (part.in_states(self._connection, ("done",)) for part in parts)
        self.taken = joined([run for part in done_parts for run in part.items()])
        done = sum(end - start for start, end in self.taken)
        rest = f"; {summary.total - done} still to come" if goes_on else ""
        say("reused", f"{self._name}: {done} of {summary.total} calls reused{rest}")
        return parts

    def _send(
        self, job: str, calls: Calls, fingerprints: bytes, mark: Mark, earlier: _Earlier
    ) -> list[Part]:
        """Submits the calls that no earlier job has done. Returns no parts if it must be tried again."""
        files = [_files(old, old_mark) for old, old_mark in earlier.equal.items()]
        reused = self._native.take(job, fingerprints, self._by, files)
        tokens = reused.tokens()
        mark["tokens"] = self._store(calls, tokens) if tokens else None
        try:
            calls.submit(job, self._name, reuse=(mark, reused))
        except ClusterError as error:
            # Garbage collection was faster, or another process.
            if error.code in ("lapsed", "job_differs", "forgotten"):
                return []
            raise
        say("reused", self._line_of_counts(len(calls), reused, earlier))
        return [Part.of(job, [(0, len(calls))])]

    def _line_of_counts(self, total: int, reused: _native.Reused, earlier: _Earlier) -> str:
        taken, failed, unfinished, unusable = reused.counts()
        if earlier.changes:
            new = f"again because {earlier.changes}"
        else:
            new = "new or changed" if earlier.equal else "new"
        counts = {
            new: total - taken - failed - unfinished - unusable,
            "failed before": failed,
            "not finished before": unfinished,
            "whose old results cannot be used": unusable,
        }
        clauses = [f"{self._name}: {taken} of {total} calls reused"]
        if taken < total:
            clauses.append(", ".join(f"{count} {why}" for why, count in counts.items() if count))
            if earlier.equal and self._by != str(self._options.reuse):
                clauses.append(
                    "a moved item counts as new, because the function reads current_task().index"
                )
        if taken and earlier.edits:
            edits = listed(earlier.edits, "")
            clauses.append(f"edits of {edits} do not count, as no call seems to reach them")
        if earlier.newest:
            _, _, active = whole(self._connection, earlier.newest)
            if active:
                clauses.append(f"the earlier job goes on until `remuda cancel {earlier.newest}`")
        return "; ".join(clauses)
