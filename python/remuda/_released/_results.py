"""Unpickles the results and exceptions of any release."""

from __future__ import annotations

import functools
import io
import pickle
from typing import Any, Callable

from .. import _scope
from .._rebuild import copy_class, fill_class, makes_enum, path_opener


def load_with_paths(data: Any, buffers: Any, opener: Any) -> Any:
    token = path_opener.set(opener)
    try:
        return load_result(data, buffers)
    finally:
        path_opener.reset(token)


def load_result(data: bytes | bytearray | Any, buffers: Any = ()) -> Any:
    if data.find(b"_make_skeleton_") < 0 or data.find(b"remuda._rebuild") >= 0:
        return pickle.loads(data, buffers=buffers)
    return _ReleasedUnpickler(io.BytesIO(data), buffers=buffers).load()


class _ReleasedUnpickler(pickle.Unpickler):
    """Reads the results of release 0.2.0, which have cloudpickle's own form of classes."""

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        if not module.startswith("cloudpickle"):
            return found
        if name == "_class_setstate":
            return lambda kind, state: fill_class(kind, (found, state, {}))
        if name in ("_make_skeleton_class", "_make_skeleton_enum"):
            return functools.partial(_released_class, found)
        return found


def _released_class(make: Callable[..., type], *arguments: Any) -> type:
    name, token, is_enum = arguments[1], arguments[-2], makes_enum(make)
    module = arguments[4] if is_enum else arguments[3].get("__module__")
    found = _scope.look_up(name) if module == _scope.MAIN else None
    if isinstance(found, type) and not is_enum:
        return found
    # These results have the values of members, not their names.
    if isinstance(found, type) and arguments[3].items() <= {
        key: it.value for key, it in getattr(found, "__members__", {}).items()
    }.items():  # fmt: skip
        return found
    key = (token, None, arguments[2] if is_enum else name, module == _scope.MAIN, ())
    return copy_class(key, make, (*arguments[:-2], None, None))
