"""Stores installed packages for `options(packages=...)`. Workers never run pip."""

from __future__ import annotations

import functools
import glob
import hashlib
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from typing import Callable

from .._connection import Connection
from .._errors import ClusterError
from .._stored import Stored, cached
from .._task import platform
from ._modules import is_site
from ._requirements import stamps

# Otherwise uv takes an earlier build of a local project.
_UV_INSTALL = ("pip", "install", "--reinstall")

_INSTALL_SECONDS = 3600

# The start of a command as installers write it, and one that Python takes for two comments.
_OWN_FIRST_LINES = re.compile(rb"#!.*python.*\n|#!/bin/sh\n'{3}exec' .*\n' '{3}\n")
_FIRST_LINES = b'#!/bin/sh\n\f#/ 2>/dev/null; exec "$_REMUDA_PYTHON" "$0" "$@"\n'


def cache_folder(kind: str, key: str) -> str:
    """Returns the path for something that is made once, in the user's cache."""
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return os.path.join(cache, "remuda", kind, hashlib.sha256(key.encode()).hexdigest()[:32])


def make_once(folder: str, fill: Callable[[str], None]) -> str:
    """Makes a folder whole or not at all, unless it is there. Returns its path."""
    if os.path.isdir(folder):
        return folder
    os.makedirs(os.path.dirname(folder), exist_ok=True)
    with tempfile.TemporaryDirectory(dir=os.path.dirname(folder)) as room:
        target = os.path.join(room, "new")
        os.mkdir(target)
        fill(target)
        try:
            os.rename(target, folder)
        except OSError:
            # Another process may have been faster.
            if not os.path.isdir(folder):
                raise
    return folder


def trees(connection: Connection, packages: str | tuple[str, ...] | None) -> list[Stored]:
    """Returns a tree for each folder of packages."""
    if not packages:
        return []
    if packages == "mine":
        folders = [it for it in sys.path if is_site(os.path.basename(it)) and os.path.isdir(it)]
    else:
        folders = [_install(packages)]
    # pip changes the time of the folder. The tree keeps times, because .pyc files need them.
    return [
        cached(
            connection,
            (folder, os.stat(folder).st_mtime_ns),
            functools.partial(_store, connection, folder),
        )
        for folder in folders
    ]


def _store(connection: Connection, folder: str) -> Stored:
    return Stored.by(connection, lambda files: files.put_folder(folder, True))


def _install(packages: str | tuple[str, ...]) -> str:
    """Installs requirements into a folder of the user's cache once, and returns the folder."""
    content = b""
    arguments = ["--", *packages]
    if isinstance(packages, str):
        arguments = ["--requirement", packages]
        with open(packages, "rb") as file:
            content = file.read()
    key = repr(
        (_FIRST_LINES, arguments, content, sys.version_info[:2], platform(), *stamps(packages))
    )

    def fill(target: str) -> None:
        if isinstance(packages, str) and os.path.basename(packages) == "uv.lock":
            _install_locked(packages, target)
        else:
            name, command = _installer()
            _run(name, [*command, "--quiet", "--target", target, *arguments], packages)
        _relocate_commands(target)

    return make_once(cache_folder("packages", key), fill)


def _relocate_commands(target: str) -> None:
    """Makes the packages' commands start the call's Python, instead of that of this machine."""
    for path in filter(os.path.isfile, glob.glob(os.path.join(glob.escape(target), "bin", "*"))):
        with open(path, "rb") as file:
            content = file.read()
        if start := _OWN_FIRST_LINES.match(content):
            # It may be a link into uv's cache.
            os.unlink(path)
            with open(path, "wb") as new:
                new.write(_FIRST_LINES + content[start.end() :])
            os.chmod(path, 0o755)


def _install_locked(lock: str, target: str) -> None:
    """Installs the files that uv has locked. The project's own code travels as local modules."""
    if (uv := _uv()) is None:
        raise ClusterError('packages="uv.lock" needs uv: install it, or use packages="mine"')
    # Unlike requirements, this form keeps the index of each package.
    exported = os.path.join(os.path.dirname(target), "pylock.toml")
    shared = ["--quiet", "--directory", os.path.dirname(lock), "--python", sys.executable]
    export = [
        "--frozen",
        "--no-emit-workspace",
        "--format",
        "pylock.toml",
        "--output-file",
        exported,
    ]
    _run("uv", [uv, "export", *shared, *export], lock)
    _run("uv", [uv, *_UV_INSTALL, *shared, "--target", target, "-r", exported], lock)


def _run(name: str, command: list[str], packages: object) -> None:
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
        timeout=_INSTALL_SECONDS,
    )
    if done.returncode:
        raise ClusterError(f"{name} cannot install packages={packages!r}:\n{done.stderr.strip()}")


def _uv() -> str | None:
    # `uv run` names itself in this variable.
    folders = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
    return shutil.which(os.environ.get("UV", "uv"), path=folders)


def _installer() -> tuple[str, list[str]]:
    """Returns the name and the command of a program that installs packages for this Python."""
    install = ["install", "--disable-pip-version-check", "--no-input"]
    if importlib.util.find_spec("pip"):
        return "pip", [sys.executable, "-m", "pip", *install]
    if uv := _uv():
        return "uv", [uv, *_UV_INSTALL, "--python", sys.executable]
    standard = glob.escape(sysconfig.get_path("stdlib"))
    for wheel in glob.glob(os.path.join(standard, "ensurepip", "_bundled", "pip-*.whl")):
        return "pip", [sys.executable, os.path.join(wheel, "pip"), *install]
    if pip := shutil.which("pip") or shutil.which("pip3"):
        return "pip", [pip, "--python", sys.executable, *install]
    raise ClusterError(
        'packages=[...] needs pip or uv: install one of them, or use packages="mine"'
    )
