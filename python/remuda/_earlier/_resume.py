"""Named maps: finds the jobs of earlier starts, and submits only the missing tasks.

The UUIDs of a map's jobs follow from a key and a counter. The key has the user, the name and the
items. Two starts at the same moment therefore make one job. Each job's header has a mark that points
to the digests of its code.
"""

from __future__ import annotations

import dataclasses
import functools
import json
import pickle
import uuid
from collections.abc import Sequence
from typing import Any, Callable, Literal, Union

from .. import _native
from .._connection import Connection
from .._errors import ClusterError, FunctionChanged, JobNotFound, say, warn
from .._native import Reuse
from .._options import Options
from .._parts import Part, joined, whole
from .._released import _map_digests
from .._sending._submission import Arguments, Calls, name_of, prepare_map
from .._stored import read_whole
from ._fingerprint import FingerprintForResume
from ._generation import generation
from ._late_calls import LateCalls
from ._record import Record, listed
from ._renewal import Renewal
from ._sent_packages import SentPackages
from ._staleness import Comparison, Context, Present

Resume = Union[bool, Literal["anyway", "auto"]]

# `key` and `counter` give the job's UUID. `record` points to a `Record`. `origins` are the first jobs
# of the maps whose results are arguments, and `after` are all their parts. `context` points to a
# `Context`, and `has_stamps` says that it has the named files. Release 0.2.0 wrote only `key`, `counter`
# and `function`; `has_released` says that it has used the name.
Mark = dict[str, Any]

_FINAL = ("done", "failed", "cancelled")


@dataclasses.dataclass
class History:
    """The jobs since the last start from scratch, their marks, and the counter of the next job."""

    key: str
    parts: list[Part]
    marks: list[Mark]
    counter: int


def _mark(program: bytes | None) -> Mark:
    return (pickle.loads(program)["resume"] if program else None) or {}


def end_of_series(
    connection: Connection, key: str, last: int | None = None, known: int = 0
) -> tuple[str | None, int]:
    """Returns the last job of a key that began from scratch, and the counter of the next job.

    It stops after the counter `last`. `known` is that of a job that may lie behind a long gap.
    """
    search = Reuse(connection.native)
    first = None
    counter = 0
    while last is None or counter <= last:
        found, is_retry = search.next_in_series(key, counter)
        if is_retry is None and found < known:
            behind_gap, is_retry = search.next_in_series(key, known)
            found = found if is_retry is None else behind_gap
        if found > counter:
            # The results of a forgotten job are gone, and later jobs hold only the rest.
            first = None
        if is_retry is None:
            return first, found
        if not is_retry:
            first = Reuse.job_id(key, found)
        counter = found + 1
    return first, counter


def _history(connection: Connection, key: str, last: int | None = None, known: int = 0) -> History:
    first, counter = end_of_series(connection, key, last, known)
    parts = whole(connection, first)[1] if first else []
    marks = [_mark(connection.jobs.describe(part.job)[0]) for part in parts]
    return History(key, parts, marks, counter)


def parts_of(
    connection: Connection, job: str, program: bytes | None
) -> tuple[list[Part], str | None]:
    """Returns the parts of the named map that `job` belongs to, and the map's key."""
    mark = _mark(program)
    if not _is_own(job, mark):
        return [], None
    return _history(
        connection, mark["key"], last=mark["counter"], known=mark["counter"]
    ).parts, mark["key"]


def id_of(connection: Connection, parts: list[Part]) -> uuid.UUID:
    """Returns the newest part whose UUID leads to the whole map. That of a plain retry does not."""
    own = (
        it
        for it in reversed(parts[1:])
        if _is_own(it.job, _mark(connection.jobs.describe(it.job)[0]))
    )
    return uuid.UUID(next(own, parts[0]).job)


def _is_own(job: str, mark: Mark) -> bool:
    return bool(mark) and Reuse.job_id(mark["key"], mark["counter"]) == job


class NamedMap:
    """One start of a map with a name."""

    def __init__(self, connection: Connection, name: str, resume: Resume) -> None:
        self._connection, self._name, self._resume = connection, name, resume
        self._read = functools.cache(functools.partial(read_whole, connection))
        self._person = connection.library.key_owner()
        # The job that the name means now, which may be that of a colleague.
        self._named = ""
        # The user's newest job with this name, with any items, and its mark.
        self._namesake = ""
        self._latest = Mark()
        try:
            found = connection.jobs.status(name)
            if found.name == name:
                self._named = found.id
                is_own = self._owns(found.id)
                own = [found.id] if is_own else Reuse(connection.native).namesakes(name, "")
                if own:
                    program, _ = connection.jobs.describe(own[0])
                    self._namesake = own[0]
                    self._latest = _mark(program)
        except (JobNotFound, ValueError):
            pass
        # The parts that an earlier run has completed.
        self.ended: list[str] = []
        # Set if other parts were running. It says if one of their results so far is stale.
        self.check: Callable[[], str] | None = None
        self._has_released = "function" in self._latest or "has_released" in self._latest

    @property
    def needs_values(self) -> bool:
        """True if release 0.2.0 began the map. It knew a job among the iterables by its results."""
        return bool(self._resume) and "function" in self._latest

    def submit(
        self,
        options: Options,
        function: Callable[..., Any],
        arguments: Arguments,
        upstream: Sequence[tuple[str, str]],
    ) -> tuple[list[Part], str | None]:
        """Submits the map, or its missing tasks. Returns its parts and its key.

        `upstream` has the key and the first job of each source.
        """
        fingerprint = FingerprintForResume(self._connection)
        released = _map_digests.Items()
        looks_back = self._resume and self._has_released and not arguments.sources
        digests = [fingerprint.add, released.add] if looks_back else [fingerprint.add]
        if upstream:
            positions = [it.position for it in arguments.sources]
            fingerprint.add((arguments.form, positions, [key for key, _ in upstream]))
        calls = prepare_map(self._connection, options, function, arguments, digests)
        if not calls:
            return [], None
        record = fingerprint.record(function, options, calls.code)
        generation.check_named_map(self._name, record, fingerprint.local_files())
        self._package_changes = functools.cache(
            SentPackages(self._connection, calls.code).changes_since
        )
        self._context = Context(named=fingerprint.named, named_by=fingerprint.named_by)
        if self._resume in (True, "auto") and (doubts := fingerprint.doubts()):
            warn(
                "unstable_pickle",
                f"the next run will not recognise {listed(doubts, '')}, whose pickle differs each time, "
                f"so it cannot resume {self._name!r}. Make that value inside the function; unless it is an "
                'item, resume="anyway" also keeps the results',
            )
        mark: Mark = {"origins": [job for _, job in upstream], "after": list(calls.after)}
        if self._has_released:
            mark["has_released"] = True
        # A user keeps their work when they log in to another machine.
        user = options.owner.partition("@")[0]
        history = self._own_history(user, fingerprint.of_items())
        if looks_back and not history.parts:
            older = _history(self._connection, repr((user, self._name, released.digest())))
            if older.parts and self._owns(older.parts[0].job):
                history = older
                mark["function"] = _map_digests.of_function(function, options.modules)
        while not (parts := self._go_on(calls, history, mark, record, name_of(function))):
            # Another process took this counter first.
            history = _history(self._connection, history.key, known=history.counter)
        warn_of_newer_secrets(self._connection, parts[0].job, options)
        return parts, history.key

    def _own_history(self, login: str, items: str) -> History:
        """Finds the user's jobs with these items. In a closed cluster, people may share a login name."""

        def history_of(user: object) -> History:
            key = repr((user, self._name, items))
            return _history(self._connection, key, known=self._latest.get("counter", 0))

        if self._person is None:
            return history_of(login)
        # The tuple keeps a person apart from an equal login name.
        history = history_of(("person", self._person))
        if history.counter == 0:
            # Releases before 0.5.0 used the login name in closed clusters too.
            older = history_of(login)
            if older.parts and self._owns(older.parts[0].job):
                return older
        return history

    def _owns(self, job: str) -> bool:
        """False if the job was submitted with the key of another person."""
        if self._person is None:
            return True
        owner = self._connection.jobs.status(job).owner
        login = _native.owner().partition("@")[0]
        # A job from before the cluster was closed has the owner USER@HOST.
        return owner == self._person or owner.startswith(login + "@")

    def _go_on(
        self, calls: Calls, history: History, mark: Mark, record: Record, function: str
    ) -> list[Part]:
        connection = self._connection
        parts = self._kept(history, mark, record, function) if self._resume else []
        present = Present(calls, self._context) if self._resume else None
        renewal = None
        self.check = None
        if present and parts and self._resume == "anyway":
            present.context.links.update(Comparison(present, [], parts[-1].job).context.links)
        elif present and parts:
            is_active = whole(connection, parts[0].job)[0].is_active
            if is_active:
                self.check = LateCalls(present, self._name, parts, parts[-1].job).problem
            renewal = Renewal(present, parts, len(calls), is_active)
        job = Reuse.job_id(history.key, history.counter)
        reused = None
        if renewal and (renewal.changes or renewal.change_for_unfinished):
            reused = self._renew(history, renewal, job)
            parts = []
            self.check = None
        elif renewal:
            self._warn_of_accepted_changes(history, record, function)
        missing = joined([run for part in parts for run in _missing(connection, part).items()])
        if not parts or missing:
            mark = {
                **mark,
                "key": history.key,
                "counter": history.counter,
                "record": calls.store(json.dumps(vars(record)).encode()),
            }
            if present:
                mark["context"] = calls.store(present.context.encoded())
                mark["has_stamps"] = True
            try:
                retry = (parts[0].job, missing) if parts else None
                is_repair = bool(parts and self._changes(history, mark, record, function))
                continues = self._continued(history, record) if parts else None
                calls.submit(
                    job,
                    self._name,
                    resume=mark,
                    retry=retry,
                    is_repair=is_repair,
                    continues=continues,
                    reused=reused,
                )
            except ClusterError as error:
                if error.code not in ("job_differs", "forgotten", "lapsed"):
                    raise
                return []
            if not parts:
                return [Part.of(job, [(0, len(calls))])]
        elif all(part.job != self._named for part in parts):
            connection.jobs.record_reuse(parts[0].job, self._name)
        summary, _, active = whole(connection, parts[0].job)
        self.ended = [part.job for part in parts if part.job not in active]
        again = sum(end - start for start, end in missing)
        # The new part may have done some of its tasks already.
        done = min(summary.done, len(calls) - again)
        counts = {"still to come": len(calls) - done - again, "submitted again": again}
        rest = "".join(f", {count} {what}" for what, count in counts.items() if count > 0)
        rest += str(renewal.caveats) if renewal else ""
        # The recorded checks of release 0.2.0 expect silence.
        if self._resume == "auto" or "function" not in mark:
            say("reused", f"took up {self._name!r}: {done} of {len(calls)} results are there{rest}")
        earlier = [part.without_items(missing) for part in parts]
        return [*earlier, Part.of(job, missing)] if missing else parts

    def _renew(self, history: History, renewal: Renewal, job: str) -> _native.Reused | None:
        """Returns the results for a new first job. No further part could replace a done call."""
        changes = listed(renewal.changes, "")
        if changes and self._resume != "auto":
            raise self._refusal(changes)
        if changes:
            say(
                "not_reused",
                f"{len(renewal.changes)} done calls of {self._name!r} run again after a change of "
                f"{changes}{renewal.caveats}. client.job({history.parts[0].job!r}) has the old "
                'results; resume="anyway" would have kept them',
            )
        else:
            say(
                "not_reused",
                f"the unfinished calls of {self._name!r} start anew after a change of "
                f"{renewal.change_for_unfinished}{renewal.caveats}",
            )
        self._cancel(history)
        # An interpreter of this run may have loaded the old state.
        generation.begin()
        return renewal.take(job)

    def _kept(self, history: History, mark: Mark, record: Record, function: str) -> list[Part]:
        """Returns the parts whose results still count. Cancels those that should not go on."""
        if not history.parts:
            if self._namesake:
                is_active = self._connection.jobs.status(self._namesake).is_active
                rest = f"; the old one goes on until `remuda cancel {self._namesake}`" * is_active
                (say if self._resume == "auto" else warn)(
                    "not_reused",
                    f"the job {self._name!r} ({self._namesake}) has other items, another owner or "
                    f"forgotten parts, so this map starts anew{rest}",
                )
            return []
        last, jobs = history.marks[-1], self._connection.jobs
        # The UUID of a forgotten job comes back.
        times = [jobs.status(it).submitted_us for it in (history.parts[0].job, *mark["origins"])]
        if last.get("origins", []) != mark["origins"] or max(times) > times[0]:
            return self._start_anew(history, "the job whose results it takes has started anew")
        only_losses = self._resume == "anyway"
        if defect := Reuse(self._connection.native).defect(history.parts[0].job, only_losses):
            return self._start_anew(history, defect)
        changes = self._changes(history, mark, record, function)
        if changes and self._resume == "auto":
            self._start_anew(history, f"this has changed: {changes}")
            say(
                "not_reused",
                f"client.job({history.parts[0].job!r}) has the old results; "
                'resume="anyway" would have kept them',
            )
            return []
        if changes and self._resume != "anyway":
            raise self._refusal(changes)
        # Waiting calls would miss the arguments that an earlier stage now computes again.
        if changes or not set(mark["after"]) <= set(last.get("after", ())):
            self._cancel(history)
        return history.parts

    def _refusal(self, changes: str) -> FunctionChanged:
        return FunctionChanged(
            f"this has changed since the job {self._name!r} began: {changes}. Give "
            'resume="auto" to compute again what depends on that, resume=False or another name to '
            'start anew, or resume="anyway" to keep the finished results and compute only the rest'
        )

    def _changes(self, history: History, mark: Mark, record: Record, function: str) -> str:
        last = history.marks[-1]
        if "record" in last:
            return listed(self._changes_since(history.parts[-1], last, record), function)
        is_same = last.get("function") == mark.get("function")
        return "" if is_same else f"the function {function}, or a value that it uses"

    def _changes_since(self, part: Part, mark: Mark, record: Record) -> list[str]:
        changes = record.changes(self._record(mark), "has_stamps" in mark)
        return changes + self._package_changes(part.job)

    def _continued(self, history: History, record: Record) -> str | None:
        """Returns the last part, if its checkpoints are from the same code and files."""
        last = history.marks[-1]
        is_same = "record" in last and not record.changes(self._record(last))
        job = history.parts[-1].job
        return job if is_same and not self._package_changes(job) else None

    def _start_anew(self, history: History, reason: str) -> list[Part]:
        say("not_reused", f"{self._name!r} starts anew, because {reason}")
        self._cancel(history)
        return []

    def _cancel(self, history: History) -> None:
        for part in history.parts:
            self._connection.jobs.cancel(part.job)

    def _record(self, mark: Mark) -> Record:
        return Record(**json.loads(self._read(mark["record"])))

    def _warn_of_accepted_changes(self, history: History, record: Record, function: str) -> None:
        """Names the changes before the last part. Only resume="anyway" keeps results across those."""
        changes: list[str] = []
        for part, mark in zip(history.parts[:-1], history.marks):
            if part.pieces and "record" in mark:
                changes += self._changes_since(part, mark, record)
        if changes:
            warn(
                "older_code",
                f"the map {self._name!r} keeps results from before a change of: "
                f"{listed(changes, function)}. If that matters to them, start anew with resume=False",
            )


def warn_of_newer_secrets(connection: Connection, job: str, options: Options) -> None:
    """Warns if `job` has results from before a change of its secrets."""
    used = options.secrets
    if used and (note := connection.jobs.note_of_newer_secrets(job, used)):
        warn("newer_secret", note)


def _missing(connection: Connection, part: Part) -> Part:
    """The tasks that failed, and those that will not run any more."""
    has_ended = connection.jobs.status(part.job).state in _FINAL
    unfinished = ("queued", "running") if has_ended else ()
    return part.in_states(connection, ("failed", "cancelled", *unfinished))
