"""The hook that builds the `remuda` program and the extension, and puts both into the wheel.

One run of Cargo makes both, so their libraries are compiled once. REMUDA_GLIBC=2.28 links them for that
glibc; it needs cargo-zigbuild and ziglang (`make wheel`).
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


def _build(glibc: str | None) -> dict[str, str]:
    """Returns the file that Cargo has made for each kind of target."""
    if shutil.which("cargo") is None:
        sys.exit(
            "error: building remuda needs Rust (cargo), g++ and make; a wheel needs none of them"
        )
    print("remuda: compiling the program and the extension takes some minutes", file=sys.stderr)
    target = f"{platform.machine()}-unknown-linux-gnu.{glibc}"
    cargo = ["cargo-zigbuild", "zigbuild", "--target", target] if glibc else ["cargo", "build"]
    cargo += ["--locked", "--release", "--package=cli", "--package=python", "--timings"]
    cargo.append("--message-format=json-render-diagnostics")
    lines = subprocess.run(cargo, stdout=subprocess.PIPE, check=True).stdout.splitlines()
    made = (it for it in map(json.loads, lines) if it["reason"] == "compiler-artifact")
    return {it["target"]["kind"][0]: it["filenames"][0] for it in made}


class Hook(BuildHookInterface):  # type: ignore[misc]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if self.target_name != "wheel":
            sys.exit(
                "error: remuda has no source distribution; install a wheel, or the git repository"
            )
        glibc = os.environ.get("REMUDA_GLIBC")
        files = _build(glibc)
        system = f"manylinux_{glibc.replace('.', '_')}" if glibc else "linux"
        build_data["tag"] = f"cp39-abi3-{system}_{platform.machine()}"
        build_data["pure_python"] = False
        build_data["force_include"][files["cdylib"]] = "remuda/_native.abi3.so"
        build_data["shared_scripts"][files["bin"]] = "remuda"
