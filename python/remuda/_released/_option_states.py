"""The form in which `Options` are pickled.

A call may capture a client, so stored jobs of released versions have this form. It is also part of
what `resume` compares.
"""

from __future__ import annotations

import json
from typing import Any

_ALL_CPUS = 2**32 - 1

# The fields in their order. Those that are plain options today have their defaults.
_FIELDS: dict[str, Any] = {
    "owner": None,
    "cpu_milli": 1000,
    "resources": (),
    "memory_bytes": 0,
    "time_limit": None,
    "retries": 0,
    "duplicate_after": 0,
    "max_fails": None,
    "priority": 0,
    "env": None,
    "secrets": (),
    "access": False,
    **dict.fromkeys(["image", "conda", "python", "packages", "modules"]),
    "replicas": 0,
}

_SAME = ("time_limit", "retries", "duplicate_after", "max_fails", "priority", "access", "replicas")


def state_of(fields: dict[str, Any]) -> dict[str, Any]:
    """Returns the state for the fields of today. Options that came later are under "settings"."""
    plain = json.loads(fields.pop("settings"))
    state = {**_FIELDS, **fields, **{name: plain.pop(name) for name in _SAME if name in plain}}
    cpus = plain.pop("cpus", 1)
    state["cpu_milli"] = _ALL_CPUS if cpus == "all" else round(cpus * 1000)
    state["resources"] = tuple(sorted(plain.pop("resources", {}).items()))
    state["memory_bytes"] = plain.pop("mem", 0)
    state["secrets"] = tuple(sorted(set(plain.pop("secrets", ()))))
    return {**state, "settings": plain} if plain else state


def fields_of(state: dict[str, Any]) -> dict[str, Any]:
    """Reverses `state_of`."""
    fields = dict(state)
    plain = dict(fields.pop("settings", {}))
    for name in (*_SAME, "secrets", "resources", "memory_bytes", "cpu_milli"):
        if (value := fields.pop(name, _FIELDS[name])) == _FIELDS[name]:
            continue
        if name == "cpu_milli":
            plain["cpus"] = "all" if value == _ALL_CPUS else value / 1000
        elif name == "memory_bytes":
            plain["mem"] = value
        else:
            plain[name] = dict(value) if name == "resources" else value
    return {**fields, "settings": json.dumps(plain, sort_keys=True)}
