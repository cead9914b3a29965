"""Jobs of programs, as `remuda submit` makes them."""

from __future__ import annotations

import dataclasses
import operator
import os
from collections.abc import Iterable, Mapping, Sequence

from . import _remote
from ._connection import Connection
from ._errors import warn
from ._options import Options, StrPath
from ._stored import File


@dataclasses.dataclass
class CommandJob:
    """A submission, as the native module reads it."""

    name: str
    options: Options
    program: str
    arguments: list[str]
    count: int
    lines: bytes | None
    inputs: list[tuple[str, str, str, str]]
    outputs: list[str]
    only_changed: bool = False


def describe(
    args: Sequence[StrPath],
    count: int | None,
    lines: Iterable[StrPath] | None,
    inputs: Mapping[str, StrPath | File],
    outputs: Iterable[str],
    name: str,
    options: Options,
) -> CommandJob:
    """Checks the arguments of `Client.submit_command`."""
    if isinstance(args, (str, bytes)) or not args:
        raise TypeError('args must be a list such as ["sh", "-c", "echo {index}"]')
    if count is not None and lines is not None:
        raise ValueError("give count or lines, not both")
    count = 1 if count is None else operator.index(count)
    if not 1 <= count <= 2**32:
        raise ValueError(f"a job has 1 to {2**32} tasks, not {count}")
    program, *arguments = [os.fspath(it) for it in args]
    if isinstance(args[0], os.PathLike) and not os.path.isabs(program):
        # pathlib drops the "./" that marks a program of this machine.
        program = os.path.join(os.curdir, program)
    is_local = os.sep in program and os.path.exists(program)
    if is_local and options.workdir and not os.path.exists(os.path.join(options.workdir, program)):
        warn(f"workdir has no {program}, so the program of the current folder runs")
    return CommandJob(
        name,
        options,
        program,
        arguments,
        count,
        None if lines is None else _text_of(lines),
        [(key, *_source(value)) for key, value in inputs.items()],
        [outputs] if isinstance(outputs, str) else list(outputs),
    )


def import_inputs(connection: Connection, job: CommandJob) -> None:
    """Replaces the job's URLs by stored files, and adds its software."""
    for at, (name, _, source, _) in enumerate(job.inputs):
        if _remote.is_url(source):
            job.inputs[at] = (
                name,
                "file",
                _remote.put(connection, source, job.options.replicas),
                "",
            )
    for name, tree in _remote.software(connection, job.options).items():
        tree.renew(connection)
        job.inputs.append((name, "file", tree.pointer[0], ""))


def _text_of(lines: Iterable[StrPath]) -> bytes:
    if isinstance(lines, (str, bytes, os.PathLike)):
        raise TypeError("lines must be a list of strings, or an open file")
    text = bytearray()
    for number, value in enumerate(lines, 1):
        line = os.fsencode(value).removesuffix(b"\n").removesuffix(b"\r")
        # Windows puts a byte order mark before the first line of a file.
        line = line.removeprefix(b"\xef\xbb\xbf") if number == 1 else line
        if b"\n" in line or b"\0" in line:
            raise ValueError(
                f"line {number} has a line break or a NUL byte; a UTF-16 file needs "
                'open(path, encoding="utf-16")'
            )
        # A list with NULs is taken as it is, so an empty last line stays a task.
        text += line + b"\0"
    return bytes(text)


def _source(value: StrPath | File) -> tuple[str, str, str]:
    if isinstance(value, File):
        return "file", value._stored().pointer[0], value._inside
    if isinstance(value, str) and value.startswith(("name:", "file:")):
        source, _, inside = value[5:].partition("/")
        return value[:4], source, inside
    return "local", os.fspath(value), ""
