"""Maps with `options(reuse=...)`: runs only the calls that no earlier job of the name has done.

Such a job's header has a mark that points to the digests of its code, to a fingerprint of each call, and
to the tokens of the results that it has taken over; see `client/src/reuse/calls.rs`.
"""

from __future__ import annotations

import contextlib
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
from .._released._call_digests import ReleasedFingerprint
from .._sending._submission import Arguments, Calls, name_of, prepare_map
from .._stored import read_whole
from ._fingerprint import Fingerprint, FingerprintForReuse
from ._generation import generation
from ._late_calls import LateCalls
from ._record import Record, listed
from ._resume import Mark, end_of_series, warn_of_newer_secrets
from ._sent_packages import SentPackages
from ._staleness import Context, Present
from ._survey import FINGERPRINT_BYTES, Survey, split

# The comparison takes about 100 bytes for each call.
_CALLS = 10_000_000


class _Items:
    """Computes the fingerprint of each item of a map as it is read."""

    def __init__(self, connection: Connection, has_released_jobs: bool) -> None:
        self.fingerprint = FingerprintForReuse(connection)
        self.all = bytearray()
        # The paths with files that each item names, by its position.
        self.paths: dict[int, list[str]] = {}
        # The same in the form of release 0.4.0.
        self.released = ReleasedFingerprint(connection) if has_released_jobs else None
        self.all_released = bytearray()

    def add(self, items: tuple[Any, ...] | range) -> None:
        count = len(items) if isinstance(items, range) else 1
        if len(self.all) // FINGERPRINT_BYTES + count > _CALLS:
            raise ValueError(f"a map that reuses calls has at most {_CALLS:,} items")
        for item in zip(items) if isinstance(items, range) else (items,):
            if self.released:
                form = self.released.of_item(item)
                self.all_released += hashlib.blake2b(form, digest_size=FINGERPRINT_BYTES).digest()
            form, paths = self.fingerprint.of_call(item)
            if paths:
                self.paths[len(self.all) // FINGERPRINT_BYTES] = paths
            self.all += hashlib.blake2b(form, digest_size=FINGERPRINT_BYTES).digest()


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
        # Set if that job was running. It says if one of its results so far is stale.
        self.check: Callable[[], str] | None = None

    def submit(
        self, function: Callable[..., Any], arguments: Arguments, sources: Sequence[str]
    ) -> list[Part]:
        """Returns the parts of the job. `sources` has the first job of each source."""
        connection = self._connection
        marks = self._namesakes()
        items = _Items(connection, any(mark and "context" not in mark for mark in marks.values()))
        has_items = bool(arguments.iterables) or arguments.form == "reduce"
        digests = [items.add] if has_items else []
        calls = prepare_map(connection, self._options, function, arguments, digests)
        if not calls:
            return []
        fingerprints, record = self._identify(
            items.fingerprint, items.all, function, calls, arguments, sources
        )
        released_record = None
        from_released = {}
        if items.released:
            released, released_record = self._identify(
                items.released, items.all_released, function, calls, arguments, sources
            )
            from_released = dict(zip(split(released), split(fingerprints)))
        named_by = {
            fingerprints[
                position * FINGERPRINT_BYTES : (position + 1) * FINGERPRINT_BYTES
            ].hex(): paths
            for position, paths in items.paths.items()
        }
        walk = items.fingerprint.walk
        present = Present(
            calls, Context(uploads=walk.uploads, named=items.fingerprint.named, named_by=named_by)
        )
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
            "record": calls.store(json.dumps(vars(record)).encode()),
            "prints": calls.store(fingerprints),
            "after": list(calls.after),
        }
        packages = SentPackages(connection, calls.code)
        user = connection.library.key_owner() or self._options.owner.partition("@")[0]
        key = repr(("reuse", user, self._name, mark["prints"], sorted(record.fingerprint.items())))
        parts: list[Part] = []
        while not parts:
            # In this order, a simultaneous start is either among the earlier jobs, or has our UUID.
            _, counter = end_of_series(connection, key)
            earlier = self._earlier(record, released_record, packages, name_of(function))
            late = self._late_calls(present, earlier.newest)
            survey = Survey(present, walk, fingerprints, self._by, from_released)
            for old, old_mark in earlier.equal.items():
                survey.add(old, old_mark, is_newest=old == earlier.newest)
            if survey.has_changes:
                # An interpreter of this run may have loaded the old state.
                generation.begin()
            job = _native.Reuse.job_id(key, counter)
            parts = self._take_newest(earlier, mark, survey)
            self.check = late.problem if parts and late else None
            parts = parts or self._send(job, calls, survey, mark, earlier)
        if earlier.equal and (url := items.fingerprint.url):
            say(
                "not_compared",
                f"{self._name}: the content behind URLs such as {url.partition('?')[0]} is not compared",
            )
        warn_of_newer_secrets(connection, parts[0].job, self._options)
        return parts

    def _late_calls(self, present: Present, job: str | None) -> LateCalls | None:
        if job is None:
            return None
        _, parts, active = whole(self._connection, job)
        return LateCalls(present, self._name, parts, job) if active else None

    def _identify(
        self,
        fingerprint: Fingerprint,
        of_items: bytearray,
        function: Callable[..., Any],
        calls: Calls,
        arguments: Arguments,
        sources: Sequence[str],
    ) -> tuple[bytes, Record]:
        """Returns the fingerprints of the calls, and the digests of their code."""
        fingerprints = bytes(of_items) or bytes(FINGERPRINT_BYTES * len(calls))
        for job in sources:
            source = _files(job, _mark(self._connection, job))
            fingerprints = self._native.with_source(
                fingerprints, source, arguments.form == "reduce"
            )
        record = fingerprint.record(function, self._options, calls.code)
        if positions := [source.position for source in arguments.sources]:
            record.fingerprint["the order of the arguments"] = repr((arguments.form, positions))
        return fingerprints, record

    def _namesakes(self) -> dict[str, Mark]:
        """Returns the marks of the earlier jobs, the newest first."""
        marks = {}
        for job in self._native.namesakes(self._name, self._options.owner):
            with contextlib.suppress(JobNotFound):
                marks[job] = _mark(self._connection, job)
        return marks

    def _earlier(
        self, record: Record, released: Record | None, packages: SentPackages, function: str
    ) -> _Earlier:
        marks = self._namesakes()
        earlier = _Earlier(newest=next(iter(marks), None))
        for job, mark in marks.items():
            if not mark:
                # The search has decided if such a run ends the older results.
                if job == earlier.newest:
                    earlier.changes = "the earlier job ran without reuse"
                continue
            try:
                before = Record(**json.loads(self._read(mark["record"])))
                is_observed = "context" in mark
                now = record if is_observed else released or record
                differences = now.changes(before, is_observed) or packages.changes_since(job)
            except ClusterError as error:
                # The loss of one old job's files must not stop all later maps. An outage does stop this one.
                if error.code != "deleted":
                    raise
                continue
            if not differences:
                earlier.equal[job] = mark
            elif job == earlier.newest:
                earlier.changes = f"this has changed: {listed(differences, function)}"
        return earlier

    def _take_newest(self, earlier: _Earlier, mark: Mark, survey: Survey) -> list[Part]:
        """Returns the parts of the newest job, if it has the same calls and may still do them all."""
        job = earlier.newest
        if job is None or job not in survey.unchanged:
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
        say(
            "reused",
            f"{self._name}: {done} of {summary.total} calls reused{rest}{survey.caveats if done else ''}",
        )
        return parts

    def _send(
        self, job: str, calls: Calls, survey: Survey, mark: Mark, earlier: _Earlier
    ) -> list[Part]:
        """Submits the calls that no earlier job has done. Returns no parts if it must be tried again."""
        files = [
            _files(old, {**earlier.equal[old], "prints": usable})
            for old, usable in survey.usable.items()
        ]
        reused = self._native.take(job, survey.fingerprints, self._by, files)
        mark["context"] = calls.store(survey.present.context.encoded())
        tokens = reused.tokens()
        mark["tokens"] = calls.store(tokens) if tokens else None
        try:
            calls.submit(job, self._name, reuse=mark, reused=reused)
        except ClusterError as error:
            # Garbage collection was faster, or another process.
            if error.code in ("lapsed", "job_differs", "forgotten"):
                return []
            raise
        say("reused", self._line_of_counts(len(calls), reused, earlier, survey))
        return [Part.of(job, [(0, len(calls))])]

    def _line_of_counts(
        self, total: int, reused: _native.Reused, earlier: _Earlier, survey: Survey
    ) -> str:
        taken, failed, unfinished, unusable = reused.counts()
        if earlier.changes:
            new = f"again because {earlier.changes}"
        else:
            new = "new or changed" if earlier.equal else "new"
        rest = total - taken - failed - unfinished - unusable
        changes = survey.changes()[:rest]
        running = min(survey.running_count(), rest - len(changes))
        counts = {
            new: rest - len(changes) - running,
            f"again after a change of {listed(changes, '')}": len(changes),
            "failed before": failed,
            "not finished before": unfinished + running,
            "whose old results cannot be used": unusable,
        }
        clauses = [f"{self._name}: {taken} of {total} calls reused"]
        if taken < total:
            clauses.append(", ".join(f"{count} {why}" for why, count in counts.items() if count))
            if earlier.equal and self._by != str(self._options.reuse):
                clauses.append(
                    "a moved item counts as new, because the function reads current_task().index"
                )
        if earlier.newest:
            _, _, active = whole(self._connection, earlier.newest)
            if active:
                clauses.append(f"the earlier job goes on until `remuda cancel {earlier.newest}`")
        return "; ".join(clauses) + (str(survey.caveats) if taken else "")
