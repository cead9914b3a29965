"""`Client`: the entrance to a cluster."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import operator
import os
import pickle
import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Callable, Literal, TypeVar

from . import _commands, _native, _reads, _task
from ._commands import CommandArguments, FileArguments, Input, JobName, PlanArguments, Request
from ._connection import Connection, Connector, HasConnector, find_program
from ._display import _notebook
from ._earlier import _resume, _reuse
from ._earlier._generation import generation
from ._errors import ClusterError, ClusterNotFound, say, tell, warn
from ._flow import FlowRun, variable_text
from ._future import Future, gather
from ._job import Job, interrupt_jobs
from ._lock import Lock
from ._options import OptionArguments, Options, StrPath
from ._output import TaskOutput
from ._packing import _remote
from ._padded_job import PaddedJob
from ._parts import Part, whole
from ._sending import _stages
from ._sending._call import Call
from ._sending._dispatcher import Dispatcher
from ._sending._stream import Stream
from ._sending._submission import Arguments, name_of, nested, prepare_map
from ._stored import File, Ref, Stored, lowest_round, read_pieces
from ._values import Registers, Values

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

T = TypeVar("T")


# The calls of an interpreter share their connections to the worker's cluster; by connect_timeout.
_in_call: dict[float, Connector] = {}


def _unpickled(cluster: str | None, connect_timeout: float, options: Options) -> Client:
    client = Client(None if _task.header else cluster, connect_timeout=connect_timeout)
    client._options = options
    return client


class Client:
    """A client of one cluster. It connects at its first request.

    `cluster` is a `LocalCluster`, or a name, a file or addresses, as the flag `--cluster` takes them.
    Without it, the client uses $REMUDA_CLUSTER, this process's newest `LocalCluster`, or the cluster
    that `remuda` finds. A request raises `ClusterNotFound` after `connect_timeout` seconds without
    a master.

    Threads may share a client, a forked child may go on using it, and a call may capture it.
    """

    def __init__(
        self, cluster: StrPath | HasConnector | None = None, *, connect_timeout: float = 10
    ) -> None:
        if not connect_timeout > 0:
            raise ValueError(
                f"connect_timeout is a number of seconds above 0, not {connect_timeout!r}"
            )
        if cluster is None and _task.header:
            self._connector = _in_call.setdefault(connect_timeout, Connector(None, connect_timeout))
        elif cluster is None or isinstance(cluster, (str, os.PathLike)):
            self._connector = Connector(
                None if cluster is None else os.fspath(cluster), connect_timeout
            )
        elif hasattr(cluster, "_connect"):
            self._connector = cluster._connect(connect_timeout)
        else:
            raise TypeError(
                f"cluster is a LocalCluster or an address, not a {type(cluster).__name__}"
            )
        self._options = Options()

    def _connection(self) -> Connection:
        return self._connector.get(self._options.replicas)

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickled, (self._connector.cluster, self._connector.connect_timeout, self._options)

    def __repr__(self) -> str:
        return f"<remuda.Client {self._connector.cluster or 'not connected'}>"

    def _repr_html_(self) -> str:
        return _notebook.titled("Client", self._overview)

    def _overview(self) -> str:
        jobs = self._connection().jobs
        active = [it for it in jobs.newest(1000) if it.is_active]
        return _notebook.table(
            {
                "cluster": self._connector.cluster,
                "workers": len(slots := jobs.slots()),
                "slots": sum(slots),
                "unfinished jobs": len(active),
                "running tasks": sum(it[6] for it in active),
                "dashboard": "print(client.dashboard_link)",
            }
        )

    @property
    def dashboard_link(self) -> str:
        """A new link to the dashboard, which works once and within five minutes.

        The first use starts `remuda dashboard` on this machine. It ends with the client.
        """
        return self._connector.dashboard.link(find_program(), self._connection().address)

    def close(self) -> None:
        """Ends the connection, also for the clients from `options`. Submitted work goes on.

        Open futures fail with `ClusterNotFound`, so read them first.
        """
        # The calls of an interpreter share theirs.
        if self._connector not in _in_call.values():
            self._connector.flush()
            self._connector.close("the client")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if isinstance(error, KeyboardInterrupt) and not self._connector.closed:
            self._connector.interrupt()
            interrupt_jobs(lambda it: it is self._connector)
        self.close()

    def options(self, **options: Unpack[OptionArguments]) -> Client:
        """Returns this client with other settings for the tasks that it submits.

        cpus: CPUs of a task, such as 0.5, or "all". Default 1.
        gpus: GPUs of a task. resources: other amounts and labels, such as {"a100": 1}.
        mem: the memory limit, in bytes or as "4G". The interpreter counts too. With two sizes, as in
            ("4G", "32G"), a call that exceeds the first runs again with the second.
        checkpoint: the least time between two saves of `current_task().checkpoint()`.
        time_limit: for each attempt, in seconds or as "1h30m".
        retries: how often a failed task runs again. A lost worker costs no retry.
        preemptible: running calls make room for a higher priority, and start again later.
        retry_delay: the wait before the first retry. It doubles with each further one.
        duplicate_after: a task that has run this many times as long as the median runs a second time.
        max_fails: a job stops after more failed tasks than this.
        max_crashes: a task fails after its worker has died this often while running it.
        at_most: the tasks that run at once, or such limits by name for several jobs: {"matlab": 5}.
        time_request: a worker needs this much time left. grace: between SIGTERM and SIGKILL of a program.
        hold: no task starts before `Job.release`.
        priority: higher runs first. replicas: copies on storage.
        env: environment variables; a list of names sends those of this process.
        secrets: names of secrets that tasks get as variables; see `set_secret`.
        access: tasks may use a closed cluster in your name, so calls can submit calls.
        image: "docker://NAME", an archive, a .sif or "name:NAME". conda: an environment's file.
        in_place: tasks start in the current folder. workdir: each starts in a copy of this folder.
        include: the keys and the hidden entries at its top that `workdir` sends all the same.
        python: the path of the interpreter on the workers.
        packages: "mine", a list of requirements, a requirements file or uv.lock; they travel along.
        modules: local modules to send although this process has not imported them.
        exclude: patterns of files and folders in local packages that do not travel.
        fresh: a new interpreter for each call. max_calls: a new one after this many calls.
        initializer, initargs: a call that each interpreter makes first. Its globals stay.
        echo: False keeps what calls print out of this process's standard error.
        reuse: "tasks" runs only the calls that no earlier map of the same name has done with the same
            function and item at the same position; with "rows", items may move.
        after_each: a call of a map over a job starts as soon as its own argument is there.
        batch: the function of a map takes a list of up to this many items, and returns a list as long.
        depends: paths, patterns and other values that count for reuse and resume, though no call is seen
            to read them.
        """
        client = object.__new__(Client)
        client._connector, client._options = self._connector, self._options.changed(options)
        return client

    def set_secret(self, name: str, value: str | bytes) -> None:
        """Stores a value that only your tasks get, with `options(secrets=[name])`."""
        self._connection().library.set_secret(name, os.fsencode(value))

    def remove_secret(self, name: str) -> None:
        """Removes a secret. Tasks that need it and have not started fail."""
        self._connection().library.set_secret(name, None)

    def secrets(self) -> list[str]:
        """Returns the names of your secrets."""
        return self._connection().library.secrets()

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        """Calls `fn(*args, **kwargs)` on a worker.

        The arguments are pickled at once. A `Future` among them is replaced by its result, and the
        call waits for that in this process. For many calls, `map` is faster.
        """
        connection = self._connection()
        call = Call(connection, self._options, (fn, args, kwargs))
        Dispatcher.of(connection).add(call)
        return call.future

    def map(
        self,
        fn: Callable[..., T],
        /,
        *iterables: Iterable[Any],
        name: str | None = None,
        resume: _resume.Resume = False,
        buffersize: int | None = None,
        **kwargs: Any,
    ) -> Job[T]:
        """Calls `fn` for each item, as the built-in `map` does, in one job on the cluster.

        Other keywords go to `fn`. A `Job` among the iterables stands for its results: the cluster
        starts the map when that job has ended, and passes them on.

        A job with a `name` is kept, and `job(name)` finds it from any process. `resume` takes up the
        job with this name and equal items, and runs only the missing calls. If finished results are
        stale, True raises `FunctionChanged`, "auto" computes them again, and "anyway" keeps them.

        With `buffersize`, at most that many items are ahead of the reader, so they may be endless.
        """
        if not iterables:
            raise TypeError("map() needs a function and at least one iterable")
        return self._stage(_with(fn, kwargs), Arguments("map", iterables), name, resume, buffersize)

    def starmap(
        self,
        fn: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        /,
        *,
        name: str | None = None,
        resume: _resume.Resume = False,
        buffersize: int | None = None,
        **kwargs: Any,
    ) -> Job[T]:
        """Calls `fn(*item)` for each item. All else is as for `map`."""
        arguments = Arguments("starmap", [iterable])
        return self._stage(_with(fn, kwargs), arguments, name, resume, buffersize)

    def reduce(
        self,
        fn: Callable[..., T],
        /,
        *jobs: Iterable[Any],
        name: str | None = None,
        resume: _resume.Resume = False,
        **kwargs: Any,
    ) -> Job[T]:
        """Calls `fn` once, with a list of all results for each job, when the jobs have ended.

        The returned job has one task; `result()` gives its value. All else is as for `map`.
        """
        if not jobs:
            raise TypeError("reduce() needs a function and at least one job")
        return self._stage(_with(fn, kwargs), Arguments("reduce", jobs), name, resume, None)

    def gather(
        self,
        futures: Iterable[Future[T] | Job[T]] | Job[T],
        errors: Literal["raise", "return"] = "raise",
        timeout: float | None = None,
    ) -> list[Any]:
        """Returns the results of futures or of a job, as `remuda.gather` does."""
        return gather(futures, errors, timeout)

    def _stage(
        self,
        fn: Callable[..., T],
        arguments: Arguments,
        name: str | None,
        resume: _resume.Resume,
        buffersize: int | None,
    ) -> Job[T]:
        if resume not in (True, False, "anyway", "auto"):
            raise ValueError(f'resume must be True, False, "auto" or "anyway", not {resume!r}')
        if resume and (not name or buffersize is not None):
            raise ValueError("resume needs a name and all items at once, without buffersize")
        if self._options.reuse and (not name or resume or self._options.reuse == "job"):
            raise ValueError(
                'a map reuses calls with reuse="tasks" or "rows", a name, and no resume'
            )
        if buffersize is not None:
            if operator.index(buffersize) < 1:
                raise ValueError("buffersize must be None or above 0")
            return Stream(self, fn, arguments, name, buffersize)._own()
        connection = self._connection()
        _stages.warn_of_single_result(arguments)
        named = (
            _resume.NamedMap(connection, name, resume) if name and not self._options.reuse else None
        )
        sources: list[Job[Any]] = []
        if not (named and named.needs_values):
            arguments, sources = _stages.with_sources(self, arguments, bool(resume))
        kind: type[Job[T]] = PaddedJob if arguments.is_padded else Job
        ended: Sequence[str] = ()
        if name and not named:
            reusing = _reuse.ReusingMap(connection, name, nested(self._options))
            parts = reusing.submit(fn, arguments, [it._parts[0].job for it in sources])
            job = Job[T](self, parts, name, has_calls=True)
            job._taken = reusing.taken
            job._find_stale = reusing.check
            ended = reusing.ended
            job.id = uuid.UUID(parts[0].job) if parts else job.id
        elif named:
            upstream = [(it._key or it._parts[0].job, it._parts[0].job) for it in sources]
            parts, key = named.submit(nested(self._options), fn, arguments, upstream)
            job = kind(self, parts, name, has_calls=True)
            job._key, ended = key if resume else None, named.ended
            job._find_stale = named.check
            job.id = _resume.id_of(connection, parts) if parts else job.id
        else:
            job = self._map(fn, arguments, None, self._options)
        job._sources, job._follows = sources, bool(arguments.followed)
        return job._own(name_of(fn), ended)

    def _map(
        self, fn: Callable[..., T], arguments: Arguments, name: str | None, options: Options
    ) -> Job[T]:
        """A map that cannot be resumed."""
        calls = prepare_map(self._connection(), nested(options), fn, arguments)
        if not calls:
            return Job(self, [], name, has_calls=True)
        job = str(uuid.uuid4())
        try:
            calls.submit(job, name or "")
        except KeyboardInterrupt:
            with contextlib.suppress(ClusterError, ClusterNotFound):
                calls.connection.jobs.cancel(job)
            raise
        kind: type[Job[T]] = PaddedJob if arguments.is_padded else Job
        return kind(self, [Part.of(job, [(0, len(calls))])], name, has_calls=True)

    def submit_command(
        self,
        args: Sequence[StrPath],
        *,
        count: int | None = None,
        lines: Iterable[StrPath] | None = None,
        inputs: Mapping[str, Input] | None = None,
        outputs: Iterable[str] = (),
        name: str | None = None,
        **keywords: Unpack[CommandArguments],
    ) -> Job[TaskOutput]:
        """Runs a program, as `remuda submit` does. The options of `options` are keywords too.

        There is one task for each of `count`, `array`, `lines`, the lines of the file `each_line`, or
        the rows of `table`, which is a path or a list of dicts; or for each file of the pattern
        `each_file`, and each combination of `params`.
        "{index}", "{line}" and "{COLUMN}" in the arguments are replaced.
        "./program" is uploaded; `script` is the text of one. With `directives`, its #REMUDA lines count.

        Tasks find `inputs` in $REMUDA_INPUTS. Each, like `stdin`, is a path, a URL, a `File`, a `Job`,
        "name:NAME/path" or "job:JOB/{task}/path". `outputs` are patterns of files to keep in addition
        to $REMUDA_OUTPUTS. `after` and `after_any` are jobs to wait for; `after_each` takes the tasks of
        a job, and starts each when its own is done. With `reuse=True`, an equal job is returned instead
        of a new one; "tasks" and "rows" run only the tasks that no earlier job of this name has done.
        """
        given = dict(keywords, count=count, lines=lines, inputs=inputs, outputs=outputs, name=name)
        return self._submit(self._request(given, PlanArguments).with_program(args))[0]

    def submit_file(
        self, path: StrPath, **keywords: Unpack[FileArguments]
    ) -> list[Job[TaskOutput]]:
        """Submits the jobs of a TOML file, as `remuda submit --file` does. Keywords win over the file."""
        _commands.refuse_removals(keywords, "a job file")
        request = self._request(keywords, FileArguments)
        request.file = os.fspath(path)
        return self._submit(request)

    def submit_flow(
        self,
        path: StrPath,
        variables: Mapping[str, object] | None = None,
        *,
        fresh: str | Iterable[str] = (),
        accept: bool | str | Iterable[str] = False,
        until: str | Iterable[str] = (),
    ) -> FlowRun:
        """Submits a file with `flow = "NAME"`. `variables` is `--set`; the others are named as flags."""
        texts = {name: variable_text(value) for name, value in (variables or {}).items()}
        # The empty name stands for all steps.
        accepted = [""] * accept if isinstance(accept, bool) else accept
        lists = ([it] if isinstance(it, str) else list(it) for it in (fresh, accepted, until))
        return FlowRun(
            _native.FlowRun.submit(self._connection().native, os.fspath(path), texts, *lists)
        )

    def flow_run(self, path: StrPath) -> FlowRun:
        """Finds the last run of the flow in this file."""
        return FlowRun(_native.FlowRun.find(self._connection().native, os.fspath(path)))

    def plan_command(
        self, args: Sequence[StrPath], **keywords: Unpack[PlanArguments]
    ) -> dict[str, Any]:
        """Checks a job and stores nothing. Returns what `remuda submit --dry-run --json` prints."""
        request = self._request(keywords, PlanArguments).with_program(args)
        (plan,) = json.loads(self._connection().library.plan(request))
        for code, note in zip(plan["note_codes"], plan["notes"]):
            # The plan of reuse is what was asked for, and no likely mistake.
            (say if code in ("reused", "not_reused") else warn)(code, note)
        return dict(plan)

    def _request(self, arguments: Mapping[str, Any], keywords: type) -> Request:
        if arguments.get("directives"):
            _commands.refuse_removals(arguments, "a script")
        request = Request.of(self._options, arguments, keywords)
        request.options = nested(request.options)
        return request

    def _submit(self, request: Request) -> list[Job[TaskOutput]]:
        connection = self._connector.get(request.options.replicas)
        receipts = connection.library.submit(request.with_stored_software(connection))
        jobs = []
        for (job, notes), is_new in receipts:
            for note in notes:
                tell(*note)
            # Ctrl-C must not cancel a job that somebody else has submitted.
            jobs.append(self.job(job)._own() if is_new else self.job(job))
        return jobs

    def scatter(self, value: object) -> Ref:
        """Stores a value once, for many calls. The calls on a machine share its arrays' memory."""
        return Ref(self._connection(), value)

    def upload(self, path: StrPath, name: str | None = None, *, shared: bool = False) -> File:
        """Stores a file, folder or URL. With a `name` it stays, as "name:NAME" and "remuda://NAME".

        A link that leads out of a folder brings its target. Sockets and pipes are left out.
        With `shared`, all members of a closed cluster can read the name.
        """
        if shared and name is None:
            raise ValueError("shared=True needs a name")
        connection, path = self._connection(), os.fspath(path)
        if _remote.is_url(path):
            stored = _remote.stored(connection, "data", path, self._options.replicas)
            file, named = _remote.file_of(connection, path, stored), stored.pointer
        elif os.path.isdir(path := os.path.abspath(path)):
            stored = Stored.by(connection, lambda files: files.put_folder(path, False))
            file, named = File(connection, stored, label=os.path.basename(path)), stored.pointer
        else:
            if os.path.exists(path) and not os.path.isfile(path):
                raise ValueError(f"{path} is neither a file nor a folder")
            # In a folder of its own, the file keeps its name for the calls.
            inside = os.path.basename(path)
            stored = Stored.by(
                connection, lambda files: files.put_files([(inside, path)], must_be_complete=True)
            )
            file = File(connection, stored, inside)
            found, _ = connection.files.look(stored.pointer, inside)
            named = (found.uuid, found.length, False)
        generation.note_upload(path, stored.pointer)
        if name is not None:
            try:
                connection.files.set_name(name, named, lowest_round([stored.stamp]), None)
            except ClusterError as error:
                if error.code != "lapsed":
                    raise
                stored.renew(connection)
                connection.files.set_name(name, named, lowest_round([stored.stamp]), None)
            if shared:
                connection.files.share_name(name)
            file._stored().release()
            stored.release()
        return file

    def file(self, address: str) -> File:
        """Returns the file or folder that is at "name:NAME/path" now."""
        _note_read()
        name, _, inside = address.removeprefix("name:").removeprefix("remuda://").partition("/")
        connection = self._connection()
        pointer, _ = connection.files.name(name)
        # The name may move on before a job has the file.
        stored = Stored(connection.address, *connection.files.keep(pointer))
        file = File(connection, stored, label=name if pointer[2] else "") / inside
        connection.files.look(pointer, file._inside)
        return file

    def download(
        self, source: File | TaskOutput | str, path: StrPath, *, overwrite: bool = False
    ) -> None:
        """Fetches a `File`, all files of a `TaskOutput`, "name:NAME/path" or "job:JOB/TASK/path".

        The two addresses can also go to "s3://BUCKET/PREFIX/"; `overwrite` replaces objects there.
        """
        _note_read()
        if _remote.is_url(path):
            if not isinstance(source, str):
                raise TypeError(
                    'for S3, give the source as "name:NAME/path" or "job:JOB/TASK/path"'
                )
            self._connection().library.export(source, os.fspath(path), overwrite)
            return
        if overwrite:
            raise ValueError("overwrite is only for a destination in S3")
        path = os.path.abspath(path)
        if isinstance(source, TaskOutput):
            os.makedirs(path, exist_ok=True)
            for inside, file in source.files.items():
                os.makedirs(os.path.dirname(os.path.join(path, inside)), exist_ok=True)
                self.download(file, os.path.join(path, inside))
        elif not isinstance(source, File):
            self._connection().library.download(source, path)
        elif (content := source._resolve()) is None:
            self.download(f"file:{source._stored().pointer[0]}/{source._inside}", path)
        else:
            _write_whole(path, read_pieces(self._connection(), content))

    def lock(self, name: str, *, shared: bool = False, timeout: float | None = None) -> Lock:
        """Returns a lock of the whole cluster, for a `with` block.

        Clients get the lock in the order in which they ask. The block raises `TimeoutError` if the
        lock is not free after `timeout` seconds.
        """
        return Lock(self._connection(), name, shared, timeout)

    @property
    def kv(self) -> Values:
        """The cluster's keys and their values, as a dictionary of bytes."""
        _note_read()
        return Values(self._connection)

    @property
    def registers(self) -> Registers:
        """The cluster's registers, which are faster than keys: `client.registers[7] = b"on"`."""
        _note_read()
        return Registers(self._connection)

    def events(
        self,
        *,
        after: int | None = None,
        job: JobName | None = None,
        kinds: Iterable[str] = (),
        limit: int = 100,
    ) -> list[dict[str, Any]]:
        """Returns the newest events, or those `after` an ID, as `remuda events --json` prints them.

        The oldest is first. `limit` is at most 1,000.
        """
        if not 1 <= limit <= 1000:
            raise ValueError("limit is from 1 to 1000; read on with after=ID")
        connection, names = self._connection(), [kinds] if isinstance(kinds, str) else list(kinds)
        subject = None if job is None else whole(connection, _commands.name_of(job))[0].id
        return list(json.loads(connection.library.events(after, subject, names, limit)))

    def job(self, job: str | uuid.UUID) -> Job[Any]:
        """Returns a job by its UUID, its name (the last one submitted under it) or "last".

        It includes its retries. Only a retry's own UUID, or "last", gives just the retried tasks.
        """
        connection = self._connection()
        _note_read()
        found, parts, _ = whole(connection, str(job))
        program, retried = connection.jobs.describe(found.id)
        resumed, key = _resume.parts_of(connection, found.id, program)
        if not resumed and (note := connection.library.part_note(found.id)):
            say("part_of_job", note)
        if note := connection.library.owner_note(str(job)):
            warn("other_owner", note)
        is_padded = program and retried is None and pickle.loads(program).get("is_padded")
        kind: type[Job[Any]] = PaddedJob if is_padded else Job
        handle = kind(self, resumed or parts, found.name, program is not None)
        handle.id = (
            uuid.UUID(found.id) if str(job) == found.id else _resume.id_of(connection, parts)
        )
        handle._key = key or found.id
        handle._found_as = None if str(job) == found.id else str(job)
        return handle

    def jobs(self, limit: int = 100) -> list[Job[Any]]:
        """Returns the cluster's jobs, the newest first."""
        newest = self._connection().jobs.newest(limit)
        return [Job(self, [Part.of(it.id, [(0, it.total)])], it.name) for it in newest]


def _with(fn: Callable[..., T], kwargs: dict[str, Any]) -> Callable[..., T]:
    """Returns the function with its keywords. Refuses those that every call would refuse."""
    if not (kwargs and callable(fn)):
        return fn
    try:
        inspect.signature(fn, follow_wrapped=False).bind_partial(**kwargs)
    except ValueError:
        # A compiled function may have no signature.
        pass
    except TypeError as error:
        options = ", ".join(f"{it}=..." for it in kwargs if it in OptionArguments.__annotations__)
        hint = f". Settings of the job go into client.options({options})" if options else ""
        raise TypeError(f"the other keywords go to {name_of(fn)}(), which {error}{hint}") from None
    return functools.partial(fn, **kwargs)


def _note_read() -> None:
    _task.note_unseen("what calls read from the cluster through a Client", _reads.READS_NO_FILES)


def _write_whole(path: str, pieces: Iterable[bytes]) -> None:
    """Replaces a file in one step, so that an error leaves the old one."""
    part = os.path.join(os.path.dirname(path), f".{uuid.uuid4().hex}.part")
    try:
        with open(part, "xb") as file:
            file.writelines(pieces)
        os.replace(part, path)
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(part)
