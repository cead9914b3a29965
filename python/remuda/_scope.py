"""The script's globals and classes, as one process has them.

A script has its own. An interpreter on a worker gets a new `Scope` from each job, and shows it as the
module `__main__`. A class that travels by value has a token, which is the same in all processes.
"""

from __future__ import annotations

import itertools
import os
import sys
import types
import weakref
from collections.abc import MutableMapping
from typing import Any

MAIN = "__main__"

# A child that `multiprocessing` spawns imports the script under the second name.
SCRIPT = (MAIN, "__mp_main__")


class Scope:
    """Namespaces by their keys, and classes and other shared objects by their tokens."""

    def __init__(self, objects: MutableMapping[str, Any]) -> None:
        self.objects = objects
        # The stand-ins for the markers in results that `main` lacks.
        self.markers: dict[str, object] = {}
        self.main = types.ModuleType(MAIN)
        self.namespaces: dict[str, dict[str, Any]] = {MAIN: vars(self.main)}


current = Scope(weakref.WeakValueDictionary())

# The token of each class, and its name in the script if it came from another process.
origins: weakref.WeakKeyDictionary[type, tuple[str, str | None]] = weakref.WeakKeyDictionary()

_RUN = os.urandom(8).hex()
_numbers = itertools.count()


def enter(scope: Scope) -> None:
    """Makes a scope the script of this process."""
    global current
    current = scope
    for name in SCRIPT:
        sys.modules[name] = scope.main


def look_up(name: str | None, module: str = MAIN) -> Any:
    """Returns the value with a dotted name in an imported module, or None."""
    found: Any = sys.modules.get(module) if name else None
    for part in (name or "").split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found


def name_in_script(value: Any) -> str | None:
    """Returns the name under which the script has defined this function or class, if it still has."""
    name: str | None = getattr(value, "__qualname__", None)
    return name if value.__module__ in SCRIPT and look_up(name) is value else None


def origin(kind: type) -> tuple[str, str | None]:
    """Returns the token of a class, and its name in the script."""
    new = f"{_RUN}{os.getpid()} {next(_numbers)}"
    token, name = origins.setdefault(kind, (new, None))
    current.objects.setdefault(token, kind)
    return token, name_in_script(kind) or name


def namesakes(token: str, qualified_name: str) -> list[type]:
    """Returns the classes with this name that come from another run of the script than `token`."""
    run = token.partition(" ")[0]
    return [
        kind
        for kind, (other, _) in list(origins.items())
        if kind.__qualname__ == qualified_name
        and current.objects.get(other) is kind
        and not other.startswith(run)
    ]


def was_sent(token: str) -> bool:
    """False for the token of a class that a call has made."""
    return isinstance(current.objects, weakref.WeakValueDictionary) or not token.startswith(_RUN)
