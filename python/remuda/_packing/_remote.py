"""Imports images, conda environments and URLs."""

from __future__ import annotations

import functools
import os
import re
import urllib.parse

from .. import _native
from .._connection import Connection
from .._errors import warn
from .._on_worker._parcels import Pointer
from .._options import Options
from .._stored import File, Stored, cached


def is_url(value: object) -> bool:
    return isinstance(value, str) and bool(re.match(r"[A-Za-z0-9+-]+://", value))


def stored(connection: Connection, kind: str, source: str, replicas: int) -> Stored:
    """Imports "data", an "image" or a "conda" file in a way that can be repeated."""
    store = functools.partial(connection.library.store, kind, source, replicas)
    return Stored.by(connection, lambda to: to.keep(to.pointer(store())))


def file_of(connection: Connection, url: str, imported: Stored) -> File:
    """Returns imported data for calls. In a folder of its own, a file keeps its name."""
    is_web = not url.startswith("s3://")
    path = urllib.parse.unquote(urllib.parse.urlsplit(url).path) if is_web else url
    name, is_tree = path.rpartition("/")[2], imported.pointer[2]
    if is_tree or name in ("", ".", "..") or "\0" in name or len(os.fsencode(name)) > 255:
        return File(connection, imported)

    def store(files: _native.Files) -> tuple[Pointer, _native.Stamp]:
        imported.renew(connection)
        folder, _protected = files.edit(None, [(name, imported.pointer)])
        kept = files.keep(folder)
        imported.release()
        return kept

    return File(connection, Stored.by(connection, store), name)


def software(connection: Connection, options: Options, *, rescan: bool) -> dict[str, Stored]:
    """Returns the image and the conda environment, by the names of their inputs.

    Without `rescan`, the files in an image's folder count as they were at the last look.
    """
    found = {}
    for kind, source in (("image", options.image), ("conda", options.conda)):
        if source is None:
            continue
        if source.startswith("name:"):
            source = "file:" + connection.files.name(source[5:])[0][0]
        is_recipe = kind == "conda" and os.path.isfile(source)
        if is_recipe and options.resources.get("gpu") and (note := _native.cuda_note()):
            warn("cuda", note, "program")
        if rescan:
            connection.cache.pop(("version", source), None)
        inner = cached(connection, ("version", source), functools.partial(_last_change, source))
        version = os.path.exists(source) and (os.stat(source).st_ctime_ns, inner)
        key = (kind, source, _native.conda_key(source) if is_recipe else version)
        make = functools.partial(_tree, connection, kind, source, options.replicas)
        found["." + kind] = cached(connection, key, make)
    return found


def _last_change(folder: str) -> int:
    """Returns the time of the last change of anything below a folder, or 0."""
    below = (os.path.join(at, it) for at, inner, files in os.walk(folder) for it in inner + files)
    return max((os.lstat(it).st_ctime_ns for it in below), default=0)


def _tree(connection: Connection, kind: str, source: str, replicas: int) -> Stored:
    if not source.startswith("file:"):
        return stored(connection, kind, source, replicas)
    tree = Stored.by(connection, lambda to: to.keep(to.pointer(source[5:])))
    if not tree.pointer[2]:
        raise ValueError(f"{kind} names no stored folder: store it with `remuda put --{kind}`")
    return tree
