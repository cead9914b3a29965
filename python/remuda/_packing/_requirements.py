"""Finds the local files that requirements name, so that a change of one installs them again."""

from __future__ import annotations

import codecs
import functools
import hashlib
import os
import re
import urllib.parse
from collections.abc import Iterable, Iterator

_LIST = re.compile(r"""(?<![\w-])(?:-[rc]|--requirement|--constraint)[ =]*["']?([^#"',\]]+)""")
_PATH = re.compile(r"""[^\s"',@=;#\[\]]+""")
_LOCKED = re.compile(r'^source = \{ (?:directory|path) = "(.*)" \}', re.MULTILINE)
_ARCHIVES = (".whl", ".zip", ".tar", ".tgz", ".gz", ".bz2", ".xz", ".conda")
_SOURCES = (
    ".py",
    ".pyx",
    ".pxd",
    ".c",
    ".h",
    ".cc",
    ".cpp",
    ".hpp",
    ".cu",
    ".f90",
    ".rs",
    ".toml",
    ".cfg",
)


def stamps(packages: str | tuple[str, ...]) -> list[tuple[str, str]]:
    """Returns each file with its digest."""
    paths: Iterable[str]
    folder = "."
    if isinstance(packages, tuple):
        paths = _named("\n".join(packages), "", set())
    elif os.path.basename(packages) == "uv.lock":
        paths, folder = _LOCKED.findall(_text(packages)), os.path.dirname(packages)
    else:
        paths = _named(_text(packages), packages, set())
    files = {it for path in paths for it in _files(os.path.abspath(os.path.join(folder, path)))}
    return sorted((it, _digest(it, os.stat(it).st_ctime_ns)) for it in files if os.path.isfile(it))


@functools.lru_cache(maxsize=1 << 16)
def _digest(path: str, changed_ns: int) -> str:
    """Times alone would not do, because a build may write its file of versions anew."""
    with open(path, "rb") as file:
        return hashlib.sha256(file.read()).hexdigest()


def _text(path: str) -> str:
    with open(path, "rb") as file:
        content = file.read()
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return content.decode("utf-16" if is_wide else "utf-8-sig", "replace")


def _named(text: str, file: str, seen: set[str]) -> Iterator[str]:
    for whole in os.path.expandvars(re.sub(r"(?m)^([^#\n]*)\\\r?\n", r"\1", text)).splitlines():
        line = re.sub(r"(^|\s)#.*", "", whole).strip()
        for name in _LIST.findall(line):
            path = os.path.abspath(os.path.join(os.path.dirname(file), _local(name.strip())))
            if os.path.isfile(path) and path not in seen:
                seen.add(path)
                yield path
                yield from _named(_text(path), path, seen)
        # Editable code travels as modules, and other options name no package.
        if not re.match(r"-\S", line):
            for word in [line, *_PATH.findall(line)]:
                if word.startswith(".") or "/" in word or word.endswith(_ARCHIVES):
                    yield _local(word)


def _local(word: str) -> str:
    is_url = word.startswith("file:")
    return urllib.parse.unquote(urllib.parse.urlsplit(word).path) if is_url else word


def _files(path: str) -> Iterator[str]:
    """Yields a path, and of a project its sources and its packages' data, but not what builds leave."""
    yield path
    if not any(os.path.exists(os.path.join(path, it)) for it in ("pyproject.toml", "setup.py")):
        return
    packages = set()
    for at, folders, names in os.walk(path):
        if "__init__.py" in names or os.path.dirname(at) in packages:
            packages.add(at)
        elif {"pyvenv.cfg", "CACHEDIR.TAG"} & set(names) or at == os.path.join(path, "build"):
            folders.clear()
            continue
        folders[:] = [it for it in folders if not it.startswith((".", "__pycache__"))]
        yield from (os.path.join(at, it) for it in names if at in packages or it.endswith(_SOURCES))
