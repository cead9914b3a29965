"""The build backend: builds the `remuda` program, then lets maturin build the wheel around it.

maturin builds one artefact, here the extension. It copies the folder `remuda.data` into the wheel.
REMUDA_GLIBC=2.28 links both for that glibc; it needs cargo-zigbuild and ziglang (`make wheel`).
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import maturin

DATA = Path("remuda.data")


def _build_program(glibc: str | None) -> str:
    """Returns the path of the program."""
    if shutil.which("cargo") is None:
        sys.exit(
            "error: building remuda needs Rust (cargo), g++ and make; a wheel needs none of them"
        )
    print("remuda: compiling the program and the extension takes some minutes", file=sys.stderr)
    target = f"{platform.machine()}-unknown-linux-gnu.{glibc}"
    cargo = ["cargo-zigbuild", "zigbuild", "--target", target] if glibc else ["cargo", "build"]
    flags = ["--locked", "--release", "--package=cli", "--message-format=json-render-diagnostics"]
    messages = subprocess.run([*cargo, *flags], stdout=subprocess.PIPE, check=True).stdout
    programs = (json.loads(line).get("executable") for line in messages.splitlines())
    return str(next(filter(None, programs)))


def build_wheel(
    wheel_directory: str,
    config_settings: dict[str, Any] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """The hook of PEP 517."""
    glibc = os.environ.get("REMUDA_GLIBC")
    os.environ.setdefault("CARGO_PROFILE_RELEASE_STRIP", "true")
    os.environ.setdefault("CARGO_PROFILE_RELEASE_DEBUG", "false")
    program = _build_program(glibc)
    if glibc:
        tag = f"manylinux_{glibc.replace('.', '_')}"
        # maturin calls zig in another way, so one folder would be rebuilt by turns.
        folder = str(Path(program).parents[2] / "extension")
        config_settings = {"build-args": ["--zig", "--compatibility", tag, "--target-dir", folder]}
    (DATA / "scripts").mkdir(parents=True, exist_ok=True)
    try:
        shutil.copy(program, DATA / "scripts")
        return str(maturin.build_wheel(wheel_directory, config_settings, metadata_directory))
    finally:
        shutil.rmtree(DATA)


def build_sdist(sdist_directory: str, config_settings: dict[str, Any] | None = None) -> str:
    """The hook of PEP 517."""
    sys.exit("error: remuda has no source distribution; install a wheel, or the git repository")
