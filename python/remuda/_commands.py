"""The arguments of jobs that run programs. Crate `remuda` checks and submits them."""

from __future__ import annotations

import dataclasses
import operator
import os
import uuid
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Protocol, TypedDict, Union

from ._connection import Connection
from ._declared import FORMS, JobArguments, LimitArguments, ProgramArguments
from ._errors import warn
from ._options import Options, StrPath, reused_unit
from ._packing import _remote
from ._stored import File


class HasId(Protocol):
    """A `Job`."""

    id: uuid.UUID


# A job, its UUID, its name, or "last".
JobName = Union[HasId, uuid.UUID, str]

Input = Union[StrPath, File, HasId]


class _Options(JobArguments, ProgramArguments, total=False):
    gpus: int
    env: Mapping[str, str | None] | Iterable[str]
    image: StrPath | None
    conda: StrPath | None
    in_place: bool
    workdir: StrPath | None
    include: StrPath | Iterable[StrPath]
    reuse: bool | Literal["tasks", "rows"]
    accept: bool
    umask: int


class _Outputs(TypedDict, total=False):
    outputs: Iterable[str]


class FileArguments(_Options, _Outputs, total=False):
    """The keywords of `Client.submit_file`."""


class CommandArguments(_Options, total=False):
    """The further keywords of `Client.submit_command`."""

    array: str | range | None
    each_line: StrPath | None
    table: StrPath | Iterable[Mapping[str, object]] | None
    each_file: StrPath | Iterable[StrPath]
    params: Mapping[str, Iterable[object]]
    stdin: Input | bytes | None
    keep_links: bool
    script: StrPath | bytes | None
    upload: bool
    directives: bool
    after: JobName | Iterable[JobName]
    after_any: JobName | Iterable[JobName]
    after_each: JobName | Iterable[JobName]
    id: uuid.UUID | str | None


class PlanArguments(CommandArguments, _Outputs, total=False):
    """All keywords of `Client.submit_command`, which are those of `Client.plan_command`."""

    count: int | None
    lines: Iterable[StrPath] | None
    inputs: Mapping[str, Input] | None
    name: str | None


class _RetryOptions(LimitArguments, total=False):
    gpus: int
    env: Mapping[str, str | None] | Iterable[str]
    workdir: StrPath | None
    include: StrPath | Iterable[StrPath]


class RetryArguments(_RetryOptions, total=False):
    """The keywords of `Job.retry`."""

    cancelled: bool
    cause: str | None
    exit_code: int | None
    fresh: bool
    args: Sequence[StrPath]
    script: StrPath | bytes | None


@dataclasses.dataclass
class Request:
    """A submission, as the native module reads it."""

    options: Options
    file: str | None = None
    args: Sequence[str] = ()
    script: bytes | None = None
    upload: bool = False
    directives: bool | None = None
    count: int | None = None
    array: str | None = None
    lines: list[str] | None = None
    each_line: str | None = None
    table: str | tuple[list[str], list[list[str]]] | None = None
    each_file: Sequence[str] = ()
    params: Sequence[tuple[str, list[str]]] = ()
    inputs: Sequence[tuple[str, str, bool]] = ()
    stdin: str | bytes | None = None
    keep_links: bool = False
    after: Sequence[str] = ()
    after_any: Sequence[str] = ()
    after_each: Sequence[str] = ()
    name: str | None = None
    id: str | None = None
    reuse: str | None = None
    accept: bool = False
    umask: int = 0o022

    @staticmethod
    def of(options: Options, arguments: Mapping[str, Any], keywords: type) -> Request:
        own, rest = _split(arguments, keywords)
        own.setdefault("reuse", options.reuse)
        if len(given := [it for it in ("count", "lines", "each_line", "table") if it in own]) > 1:
            raise ValueError(f"give {given[0]} or {given[1]}, not both")
        for first, second in (("count", "array"), ("id", "reuse")):
            if own.get(first) and own.get(second):
                raise ValueError(f"give {first} or {second}, not both")
        return Request(options.changed(rest, keywords), **own)

    def with_program(self, args: Sequence[StrPath]) -> Request:
        if isinstance(args, (str, bytes)) or not (args or self.script):
            raise TypeError('args must be a list such as ["sh", "-c", "echo {index}"]')
        self.args = words = _words(args, has_program=not self.script)
        folder, program = self.options.workdir, "" if self.script else words[0]
        is_local = os.sep in program and os.path.exists(program)
        if is_local and folder and not os.path.exists(os.path.join(folder, program)):
            warn(
                "other_program",
                f"workdir has no {program}, so the program of the current folder runs",
                "program",
            )
            words[0], self.upload = os.path.abspath(program), True
        return self

    def with_stored_software(self, connection: Connection) -> Request:
        """Takes the image and the conda environment that this connection has stored before."""
        for name, tree in _remote.software(connection, self.options, rescan=True).items():
            tree.renew(connection)
            # The connection's cache must not keep it for ever. The submission protects it by itself.
            tree.release()
            self.options = self.options.changed({name[1:]: f"file:{tree.pointer[0]}"})
        return self


@dataclasses.dataclass
class RetryRequest:
    """A retry, as the native module reads it."""

    limits: str
    env: Sequence[tuple[str, str]]
    workdir: str | None
    include: Sequence[str]
    cancelled: bool = False
    cause: str | None = None
    exit_code: int | None = None
    fresh: bool = False
    args: Sequence[str] = ()
    script: bytes | None = None

    @staticmethod
    def of(arguments: Mapping[str, Any]) -> RetryRequest:
        refuse_removals(arguments, "the job")
        own, rest = _split(arguments, RetryArguments)
        options = Options().changed(rest, RetryArguments)
        own["args"] = _words(own.get("args", ()), has_program="script" not in own)
        return RetryRequest(options.settings, options.env, options.workdir, options.include, **own)


def refuse_removals(arguments: Mapping[str, Any], below: str) -> None:
    """Options are laid over those of `below`, so a value that means "none" would do nothing."""
    for name, value in arguments.items():
        amounts = [value] if name == "gpus" else dict(value).values() if name == "resources" else ()
        if 0 in amounts or (value is None and name in FORMS):
            raise ValueError(f"{name}={value!r} cannot take away what {below} has: give a value")


def _split(arguments: Mapping[str, Any], keywords: type) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the converted arguments that are not None, and those that are options."""
    own = {it for it in arguments if it in _READERS and it in keywords.__annotations__}
    return (
        {it: _READERS[it](arguments[it]) for it in own if arguments[it] is not None},
        {name: value for name, value in arguments.items() if name not in own},
    )


def _words(args: Sequence[StrPath], has_program: bool) -> list[str]:
    words = [os.fspath(it) for it in args]
    if has_program and args and isinstance(args[0], os.PathLike):
        # pathlib drops the "./" that marks a program of this machine.
        words[0] = os.path.join(os.curdir, words[0])
    return words


def _args(value: Any) -> Any:
    if isinstance(value, (str, bytes)):
        raise TypeError('args must be a list such as ["./fit.sh", "{index}"]')
    return value


def _count(value: Any) -> int:
    if not 1 <= (count := operator.index(value)) <= 2**32:
        raise ValueError(f"a job has 1 to {2**32} tasks, not {count}")
    return count


def _umask(value: Any) -> int:
    if not 0 <= (mask := operator.index(value)) <= 0o777:
        raise ValueError("umask is from 0 to 0o777")
    return mask


def _array(value: Any) -> str:
    if isinstance(value, range) and value and value.step > 0:
        return f"{value[0]}-{value[-1]}:{value.step}"
    if not isinstance(value, str):
        raise TypeError(
            'array must be a rising range that is not empty, or a text such as "1-9,20"'
        )
    return value


def _lines(lines: Iterable[StrPath]) -> list[str]:
    if isinstance(lines, (str, bytes, os.PathLike)):
        raise TypeError("lines must be a list of strings, or an open file")
    texts = [os.fsdecode(it).removesuffix("\n").removesuffix("\r") for it in lines]
    # Windows puts a byte order mark before the first line of a file.
    texts[:1] = [it.removeprefix("\ufeff") for it in texts[:1]]
    for number, line in enumerate(texts, 1):
        if "\n" in line or "\0" in line:
            raise ValueError(
                f"line {number} has a line break or a NUL byte; a UTF-16 file needs "
                'open(path, encoding="utf-16")'
            )
    return texts


def _table(value: Any) -> str | tuple[list[str], list[list[str]]]:
    if isinstance(value, (str, os.PathLike)):
        return str(os.fspath(value))
    rows = list(value)
    if not rows or not all(isinstance(it, Mapping) and it.keys() == rows[0].keys() for it in rows):
        raise TypeError(
            "table must be a path, or dictionaries with the same keys, such as those of "
            'frame.to_dict("records")'
        )
    names = list(rows[0])
    cells = [["" if row[name] is None else str(row[name]) for name in names] for row in rows]
    if any("\0" in cell for row in cells for cell in row):
        raise ValueError("a value of table has a NUL byte, which no argument can")
    # The first name of a file from Excel may still have its byte order mark.
    return [str(name).removeprefix("\ufeff").strip() for name in names], cells


def _params(value: Any) -> list[tuple[str, list[str]]]:
    if any(isinstance(it, (str, bytes)) or not isinstance(it, Iterable) for it in value.values()):
        raise TypeError('params must have a list for each name, such as {"lr": [0.1, 0.01]}')
    return [(name, list(map(str, values))) for name, values in value.items()]


def _is_literal(value: Input) -> bool:
    """True for what is there under this very name, even if that has braces or begins with "job:"."""
    is_path = isinstance(value, (str, os.PathLike)) and os.path.lexists(value)
    return is_path or isinstance(value, File)


def _input(value: Input) -> str:
    if isinstance(value, File):
        (stored := value._stored()).renew(value._connection)
        return f"file:{stored.pointer[0]}/{value._inside}"
    if isinstance(value, str) and not (value.startswith("job:") and _is_literal(value)):
        return value
    if isinstance(value, (str, os.PathLike)):
        # A path never is an address.
        return os.path.join(os.curdir, value) if ":" in os.fspath(value) else os.fspath(value)
    return f"job:{name_of(value)}"


def name_of(job: JobName) -> str:
    found = getattr(job, "id", job)
    if not isinstance(found, (str, uuid.UUID)):
        raise TypeError(f"give a path, a job or its name, not a {type(job).__name__}")
    return str(found)


def _jobs(value: Any) -> list[str]:
    is_single = isinstance(value, (str, uuid.UUID)) or hasattr(value, "id")
    return [name_of(it) for it in ([value] if is_single else value)]


_READERS: dict[str, Any] = {
    **dict.fromkeys(["upload", "directives", "keep_links", "cancelled", "fresh", "accept"], bool),
    "reuse": reused_unit,
    "each_file": lambda it: list(
        map(os.fspath, [it] if isinstance(it, (str, os.PathLike)) else it)
    ),
    "params": _params,
    "exit_code": operator.index,
    "umask": _umask,
    **dict.fromkeys(["after", "after_any", "after_each"], _jobs),
    **dict.fromkeys(["id", "cause"], str),
    "name": lambda value: value or None,
    "args": _args,
    "script": lambda it: Path(it).read_bytes() if isinstance(it, os.PathLike) else os.fsencode(it),
    "count": _count,
    "array": _array,
    "lines": _lines,
    "each_line": os.fspath,
    "table": _table,
    "inputs": lambda value: [
        (name, _input(it), _is_literal(it)) for name, it in dict(value).items()
    ],
    "stdin": lambda value: value if isinstance(value, bytes) else _input(value),
}
