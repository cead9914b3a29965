"""Lists the files that local modules need on a worker, by their paths in the job's tree."""

from __future__ import annotations

import contextlib
import fnmatch
import functools
import importlib.machinery
import json
import os
import sys
import urllib.parse
from collections.abc import Iterable, Iterator

from .. import _native
from . import _modules, _packages, _source

# A folder without `__init__.py` may be any folder with a script in it. It travels whole up to this.
_LOOSE_FILES = 2000
LARGE_CODE_BYTES = 20 << 20


def _walk(
    folder: str, inside: str, exclude: tuple[str, ...], above: frozenset[str] = frozenset()
) -> Iterator[tuple[str, str]]:
    """Yields the files of a package. Follows links, except those that lead in a circle."""
    real = os.path.realpath(folder)
    if real in above or os.path.exists(os.path.join(folder, "pyvenv.cfg")):
        return
    for entry in os.scandir(folder):
        name = f"{inside}/{entry.name}"
        if (
            entry.name.startswith(".")
            or entry.name == "__pycache__"
            or _native.holds_keys(entry.path)
        ):
            continue
        if any(
            fnmatch.fnmatch(it, pattern.strip("/"))
            for pattern in exclude
            for it in (name, entry.name)
        ):
            continue
        if entry.is_dir():
            yield from _walk(entry.path, name, exclude, above | {real})
        elif entry.is_file():
            yield name, entry.path


def _if_small(files: Iterator[tuple[str, str]]) -> list[tuple[str, str]]:
    found, size = [], 0
    for name, path in files:
        found.append((name, path))
        size += os.path.getsize(path)
        if size > LARGE_CODE_BYTES or len(found) > _LOOSE_FILES:
            return []
    return found


def _outside_archive(path: str) -> str:
    """Returns the path of a file or folder. One inside a zip file is unpacked into the cache."""
    archive = path
    while not os.path.exists(archive) and archive != os.path.dirname(archive):
        archive = os.path.dirname(archive)
    if archive == path or not os.path.isfile(archive):
        return path
    import zipfile

    def unpack(target: str) -> None:
        with zipfile.ZipFile(archive) as file:
            file.extractall(target)

    state = os.stat(archive)
    key = repr((os.path.abspath(archive), state.st_ctime_ns, state.st_size))
    with contextlib.suppress(zipfile.BadZipFile):
        return (
            _packages.make_once(_packages.cache_folder("archives", key), unpack)
            + path[len(archive) :]
        )
    return path


def _add(files: dict[str, str], name: str, exclude: tuple[str, ...], is_named: bool) -> str | None:
    """Adds a module, and all of its package. Returns its file if it is local, or was named."""
    file, folders = _modules.locate(name)
    inside = name.replace(".", "/")
    if file and not is_named and _modules.is_installed(file):
        return None
    if file and os.path.isfile(file := _outside_archive(file)):
        base = os.path.basename(file)
        suffixes = (it for it in importlib.machinery.all_suffixes() if base.endswith(it))
        suffix = max(suffixes, key=len, default=".py")
        path = f"{inside}/__init__{suffix}" if base.startswith("__init__.") else inside + suffix
        if path in files:
            # The folder of its package has brought it.
            return file
        files[path] = file
    for folder in folders:
        if (is_named or not _modules.is_installed(folder)) and os.path.isdir(
            folder := _outside_archive(folder)
        ):
            found = _walk(folder, inside, exclude)
            for path, local in found if file or is_named else _if_small(found):
                files.setdefault(path, local)
    return file


def of_named(names: Iterable[str], exclude: tuple[str, ...] = ()) -> dict[str, str]:
    """Returns the files of the top-level module of each name, installed or not."""
    files: dict[str, str] = {}
    for name in sorted({name.partition(".")[0] for name in names}):
        if _modules.locate(name) == (None, []):
            text = f"modules=[{name!r}]: this Python has no file for it"
            raise ModuleNotFoundError(text, name=name)
        _add(files, name, exclude, is_named=True)
    return files


def of_local(wanted: Iterable[str], exclude: tuple[str, ...]) -> dict[str, str]:
    """Returns the files of all local modules that are imported, in `wanted`, or imported by those."""
    files: dict[str, str] = {}
    waiting = {name for name, module in list(sys.modules.items()) if _may_be_local(module)}
    waiting.update(wanted)
    seen: set[str] = set()
    while waiting:
        names = {name.rsplit(".", cut)[0] for name in waiting for cut in range(name.count(".") + 1)}
        waiting = set()
        for name in sorted(names - seen):
            file = None if _modules.is_carried(name) else _add(files, name, exclude, is_named=False)
            if file and not _modules.is_library(name, file) and (source := _source.of(name, file)):
                waiting |= source.imports
            if file and "." not in name:
                files.update(_metadata(name, file))
        seen |= names
    return files


def _may_be_local(module: object) -> bool:
    own = _modules.attributes(module)
    file = own.get("__file__")
    return not _modules.is_installed(file) if isinstance(file, str) else "__path__" in own


def _metadata(name: str, file: str) -> Iterator[tuple[str, str]]:
    """Yields the files for `importlib.metadata`: beside the module, or of an editable install."""
    root = _modules.root_of(name, file)
    folders = [os.path.join(root, it) for it in _modules.distributions(root).get(name, [])]
    for site in (
        it for it in sys.path if _modules.is_site(os.path.basename(it)) and os.path.isdir(it)
    ):
        editable = _editable(site, os.stat(site).st_mtime_ns)
        folders += [it for it, project in editable if os.path.realpath(file).startswith(project)]
    for folder in filter(os.path.isdir, folders):
        yield from _walk(folder, os.path.basename(folder), ("RECORD",))


@functools.lru_cache(maxsize=16)
def _editable(site: str, version: int) -> list[tuple[str, str]]:
    """Returns the folder of metadata, and that of the project, for each editable install."""
    found = []
    for folder in (os.path.join(site, it) for it in os.listdir(site) if it.endswith(".dist-info")):
        with contextlib.suppress(OSError, ValueError, KeyError):
            with open(os.path.join(folder, "direct_url.json"), "rb") as file:
                origin = json.load(file)
            if origin["dir_info"]["editable"]:
                project = urllib.parse.unquote(urllib.parse.urlparse(origin["url"]).path)
                found.append((folder, os.path.realpath(project) + os.sep))
    return found
