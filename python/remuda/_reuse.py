"""Maps with `options(reuse=...)`: runs only the calls that no earlier job of the name has done.

Such a job's header has a mark that points to the digests of its code, to a print of each call, and
to the tokens of the results that it has taken over; see `client/src/reuse/tasks/calls.rs`.
"""

from __future__ import annotations

import hashlib
import json
import pickle
import uuid
from collections.abc import Sequence
from typing import Any, Callable

from . import _native
from ._connection import Connection
from ._errors import ClusterError, JobNotFound, say, warn
from ._fingerprint import Fingerprint, Record
from ._generation import generation
from ._options import Options
from ._parts import Part, whole
from ._resume import Mark, listed, warn_of_newer_secrets
from ._sent_packages import SentPackages
from ._stored import Stored, read_whole, store_bytes
from ._submission import Arguments, Calls, name_of, prepare_map

_PRINT_BYTES = 16

# The comparison takes about 100 bytes for each call.
_CALLS = 10_000_000


class _Prints:
    """Takes the items of a map as they are read."""

    def __init__(self, connection: Connection) -> None:
        self.fingerprint = Fingerprint(connection)
        self.all = bytearray()

    def add(self, items: tuple[Any, ...] | range) -> None:
        count = len(items) if isinstance(items, range) else 1
        if len(self.all) // _PRINT_BYTES + count > _CALLS:
            raise ValueError(f"a map that reuses calls has at most {_CALLS:,} items")
        for item in zip(items) if isinstance(items, range) else (items,):
            form = self.fingerprint.of_item(item)
            self.all += hashlib.blake2b(form, digest_size=_PRINT_BYTES).digest()


def _mark(connection: Connection, job: str) -> Mark:
    """A retry has the header of its first job, but other tasks."""
    program, retried = connection.jobs.describe(job)
    return (pickle.loads(program).get("reuse") if program and retried is None else None) or {}


def _files(job: str, mark: Mark) -> tuple[str, str | None, str | None]:
    prints, tokens = mark.get("prints"), mark.get("tokens")
    return job, prints and prints[0], tokens and tokens[0]


class ReusingMap:
    """One start of such a map."""

    def __init__(self, connection: Connection, name: str, options: Options) -> None:
        if options.in_place:
            raise ValueError(
                "reuse cannot compare the files of in_place: use workdir, or upload them"
            )
        self._connection, self._name, self._options = connection, name, options
        self._by = str(options.reuse)
        self._native = _native.Reuse(connection.native)
        self._namesakes = self._native.namesakes(name, options.owner)
        # The parts that an earlier run has completed.
        self.ended: list[str] = []

    def submit(
        self, function: Callable[..., Any], arguments: Arguments, sources: Sequence[str]
    ) -> list[Part]:
        """Returns the parts of the job. `sources` has the first job of each source."""
        connection, taken = self._connection, _Prints(self._connection)
        has_items = bool(arguments.iterables) or arguments.form == "reduce"
        digests = [taken.add] if has_items else []
        calls = prepare_map(connection, self._options, function, arguments, digests)
        if not calls:
            return []
        prints = bytes(taken.all) if has_items else bytes(_PRINT_BYTES * len(calls))
        for job in sources:
            source = _files(job, _mark(connection, job))
            prints = self._native.with_source(prints, source, arguments.form == "reduce")
        record = taken.fingerprint.record(function, self._options, calls.code)
        if positions := [it.position for it in arguments.sources]:
            record.fingerprint["the order of the arguments"] = repr((arguments.form, positions))
        generation.check_named_map(self._name, record, taken.fingerprint.local_files())
        if doubts := taken.fingerprint.doubts():
            warn(
                "unstable_pickle",
                f"the next run will not recognise {listed(doubts, '')}, whose pickle differs each "
                f"time, so it computes {self._name!r} again. Make that value inside the function",
            )
        if self._by == "rows" and taken.fingerprint.may_use_index():
            self._by = "tasks"
        contents = {"record": json.dumps(vars(record)).encode(), "prints": prints}
        mark: Mark = {name: self._store(calls, it) for name, it in contents.items()}
        mark["after"] = list(calls.after)
        packages = SentPackages(connection, calls.code)
        old, changes, edits = self._earlier(record, packages, name_of(function))
        if old and (url := taken.fingerprint.url):
            say(
                "not_compared",
                f"{self._name}: the content behind URLs such as {url.partition('?')[0]} is not compared",
            )
        return self._same(old, mark) or self._submit(calls, prints, mark, old, (changes, edits))

    def _store(self, calls: Calls, content: bytes) -> object:
        calls.files.append(Stored.by(self._connection, store_bytes(content)))
        return calls.files[-1].pointer

    def _earlier(
        self, record: Record, packages: SentPackages, function: str
    ) -> tuple[dict[str, Mark], str, str]:
        """Returns the jobs with equal code, the changes since the newest, and edits that do not count."""
        equal, changes, edits = {}, "", []
        for job in self._namesakes:
            try:
                mark = _mark(self._connection, job)
            except JobNotFound:
                continue
            if not mark:
                if job == self._namesakes[0]:
                    changes = "the earlier job ran without reuse"
                break
            before = Record(**json.loads(read_whole(self._connection, mark["record"])))
            differences, others = record.changes_for_reuse(before)
            differences = differences or packages.changes_since(job).all()
            if not differences:
                equal[job] = mark
                edits += others
            elif job == self._namesakes[0]:
                changes = f"this has changed: {listed(differences, function)}"
        return equal, changes, listed(edits, function)

    def _same(self, old: dict[str, Mark], mark: Mark) -> list[Part]:
        """Returns the parts of the newest job, if it has the same calls and may still do them all."""
        job = next((it for it in self._namesakes[:1] if it in old), None)
        if job is None or old[job]["prints"] != mark["prints"]:
            return []
        summary, parts, active = whole(self._connection, job)
        # Waiting calls would miss the arguments that a retry of an earlier stage computes.
        goes_on = summary.is_active and not summary.failed and old[job]["after"] == mark["after"]
        is_lost = any(self._connection.jobs.has_lost_results(it.job) for it in parts)
        if is_lost or not (goes_on or summary.state == "done"):
            return []
        if doubt := self._connection.jobs.doubt(job):
            say("not_reused", f"the results of the job {job} are not reused, because {doubt}")
            return []
        warn_of_newer_secrets(self._connection, job, self._options)
        self.ended = [it.job for it in parts if it.job not in active]
        rest = f"; {summary.total - summary.done} still to come" if goes_on else ""
        say("reused", f"{self._name}: {summary.done} of {summary.total} calls reused{rest}")
        return parts

    def _submit(
        self,
        calls: Calls,
        prints: bytes,
        mark: Mark,
        old: dict[str, Mark],
        remarks: tuple[str, str],
    ) -> list[Part]:
        job, earlier = str(uuid.uuid4()), [_files(*it) for it in old.items()]
        while True:
            reused = self._native.take(job, prints, self._by, earlier)
            mark["tokens"] = self._store(calls, tokens) if (tokens := reused.tokens()) else None
            try:
                calls.submit(job, self._name, reuse=(mark, reused))
                break
            except ClusterError as error:
                if error.code != "lapsed":
                    raise
        warn_of_newer_secrets(self._connection, job, self._options)
        count, *others = reused.counts()
        changes, edits = remarks
        new = f"again because {changes}" if changes else "new or changed" if old else "new"
        words = (new, "failed before", "not finished before", "whose old results cannot be used")
        counts = zip((len(calls) - count - sum(others), *others), words)
        line = [f"{self._name}: {count} of {len(calls)} calls reused"]
        line.append(", ".join(f"{it} {what}" for it, what in counts if it))
        if old and self._by != str(self._options.reuse) and count < len(calls):
            line.append(
                "a moved item counts as new, because the function reads current_task().index"
            )
        if count and edits:
            line.append(f"edits of {edits} do not count, as no call seems to reach them")
        line += [
            f"the earlier job goes on until `remuda cancel {it}`"
            for it in self._namesakes[:1]
            if whole(self._connection, it)[2]
        ]
        say("reused", "; ".join(filter(None, line)))
        return [Part.of(job, [(0, len(calls))])]
