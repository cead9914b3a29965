"""Carries the accessors of pandas and xarray to workers, such as `series.pint`.

An import registers them, but a call that uses one names neither its class nor its module.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

from .._on_worker import _notices
from .._on_worker._parcels import unpack
from . import _modules

_OWNERS = {"pandas": ("Series", "DataFrame", "Index"), "xarray": ("DataArray", "Dataset")}


def named(names: set[str]) -> Iterator[tuple[type, str, object]]:
    """Yields the class, the name and the descriptor of each added accessor with one of these names."""
    for library, kinds in _OWNERS.items():
        own = _modules.attributes(sys.modules[library]) if library in sys.modules else {}
        for owner in filter(None, map(own.get, kinds)):
            for name in sorted(names & vars(owner).keys()):
                accessor = _modules.attributes(vars(owner)[name]).get("_accessor")
                if getattr(accessor, "__module__", library).partition(".")[0] != library:
                    yield owner, name, vars(owner)[name]


def register(parcels: list[bytes]) -> None:
    for parcel in parcels:
        try:
            setattr(*unpack(parcel))
        except Exception as error:
            # The call may mean another attribute of that name.
            _notices.note_once(
                "other_value", f"calls lack an accessor that the script has: {error!r}"
            )
