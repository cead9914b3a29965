"""Imports images, conda environments and URLs, through the `remuda` program."""

from __future__ import annotations

import functools
import os
import re
import urllib.parse

from . import _native
from ._connection import Connection
from ._errors import warn
from ._options import Options
from ._parcels import Pointer
from ._requirements import stamps
from ._stored import File, Stored, cached


def is_url(value: object) -> bool:
    return isinstance(value, str) and bool(re.match(r"[A-Za-z0-9+-]+://", value))


# The starts of the program's notes that only give advice.
_ADVICE = ("no name or job uses it", "the cluster keeps this job", "no task left a file")


def pass_on(line: str) -> None:
    """Turns a note of the program into a warning."""
    if not (note := line.removeprefix("note: ")).startswith(_ADVICE):
        warn(note)


def put(connection: Connection, source: str, replicas: int, *flags: str) -> str:
    """Returns the UUID of the imported file or tree."""
    flags += (f"--replicas={replicas}",) if replicas else ()
    return connection.run("put", source, flags=flags, hear=pass_on).strip().removeprefix("file:")


def stored(connection: Connection, source: str, replicas: int, *flags: str) -> Stored:
    """Imports something in a way that can be repeated."""
    return Stored.by(
        connection, lambda to: to.keep(to.pointer(put(connection, source, replicas, *flags)))
    )


def file_of(connection: Connection, url: str, imported: Stored) -> File:
    """Returns imported data for calls. In a folder of its own, a file keeps its name."""
    is_web = not url.startswith("s3://")
    path = urllib.parse.unquote(urllib.parse.urlsplit(url).path) if is_web else url
    name, is_tree = path.rpartition("/")[2], imported.pointer[2]
    if is_tree or name in ("", ".", "..") or "\0" in name or len(os.fsencode(name)) > 255:
        return File(connection, imported)

    def store(files: _native.Files) -> tuple[Pointer, int]:
        imported.renew(connection)
        return files.edit(None, [(name, imported.pointer)])[0], imported.round or 0

    return File(connection, Stored.by(connection, store), name)


def software(connection: Connection, options: Options) -> dict[str, Stored]:
    """Returns the image and the conda environment, by the names of their inputs."""
    found = {}
    for kind, source in (("image", options.image), ("conda", options.conda)):
        if source is None:
            continue
        if source.startswith("name:"):
            source = "file:" + connection.files.name(source[5:])[0][0]
        is_recipe = kind == "conda" and os.path.isfile(source)
        named = stamps(source, os.path.dirname(source)) if is_recipe else []
        overrides = sorted(it for it in os.environ.items() if it[0].startswith("CONDA_OVERRIDE_"))
        sees_cuda = "CONDA_OVERRIDE_CUDA" in os.environ or os.path.exists("/proc/driver/nvidia")
        if is_recipe and dict(options.resources).get("gpu") and not sees_cuda:
            warn(
                "conda may choose builds without CUDA here: set CONDA_OVERRIDE_CUDA, such as to 12.6"
            )
        key = (
            kind,
            source,
            os.path.exists(source) and os.stat(source).st_ctime_ns,
            *named,
            *overrides,
        )
        make = functools.partial(_tree, connection, kind, source, options.replicas)
        found["." + kind] = cached(connection, key, make)
    return found


def _tree(connection: Connection, kind: str, source: str, replicas: int) -> Stored:
    if not source.startswith("file:"):
        return stored(connection, source, replicas, "--" + kind)
    tree = Stored.by(connection, lambda to: to.keep(to.pointer(source[5:])))
    if not tree.pointer[2]:
        raise ValueError(f"{kind} names no stored folder: store it with `remuda put --{kind}`")
    return tree
