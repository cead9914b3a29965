"""Stores installed packages for `options(packages=...)`. Workers never run pip."""

from __future__ import annotations

import functools
import hashlib
import os
import subprocess
import sys
import tempfile

from ._connection import Connection
from ._runner import platform
from ._stored import Stored, cached


def is_site(name: str) -> bool:
    """True for the name of a folder that packages are installed into."""
    return name in ("site-packages", "dist-packages")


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
    key = repr((arguments, content, sys.version_info[:2], platform()))
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    folder = os.path.join(
        cache, "remuda", "packages", hashlib.sha256(key.encode()).hexdigest()[:32]
    )
    if os.path.isdir(folder):
        return folder
    os.makedirs(os.path.dirname(folder), exist_ok=True)
    with tempfile.TemporaryDirectory(dir=os.path.dirname(folder)) as room:
        target = os.path.join(room, "packages")
        os.mkdir(target)
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        done = subprocess.run(
            [*pip, "--no-input", "--target", target, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"pip cannot install packages={packages!r}:\n{done.stderr.strip()}")
        try:
            os.rename(target, folder)
        except OSError:
            # Another process may have been faster.
            if not os.path.isdir(folder):
                raise
    return folder
