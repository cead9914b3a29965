"""Finds a module of a subpackage under the name that it had up to 0.4.0, which stored jobs have.

The modules of the public classes, and those that results name, stay at the top of the package. Their names
are in the digests of resumed maps and in stored results.
"""

from __future__ import annotations

import importlib
import os
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

_PACKAGE = os.path.dirname(os.path.dirname(__file__))
_SUBPACKAGES = ("_display", "_earlier", "_on_worker", "_packing", "_sending")


class Finder:
    """Python asks it only for a module that it has not found."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        package, _, module = name.partition(".")
        if package != "remuda":
            return None
        for folder in _SUBPACKAGES:
            if os.path.isfile(os.path.join(_PACKAGE, folder, module + ".py")):
                # Deriving from `importlib.abc.Loader` would slow down the start of each interpreter.
                loader: Any = _Alias(f"remuda.{folder}.{module}")
                return ModuleSpec(name, loader)
        return None


class _Alias:
    def __init__(self, target: str) -> None:
        self._target = target

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(self._target)


def install() -> None:
    sys.meta_path.append(Finder())
