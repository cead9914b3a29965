"""Fails a call that is known to give another result than it would give in the script.

A difference that the call's code does not name gives only a warning: most modules also have values
and variables that only the script uses.
"""

from __future__ import annotations

import gc
import os
import types
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from .._errors import ResultDiffers
from .._packing import _modules
from . import _notices

# The most objects to look through for code. Data of any size then costs a few milliseconds.
_OBJECTS = 20_000


class Difference(NamedTuple):
    # The name of the global, the attribute or the environment variable.
    name: str
    text: str
    # True for a variable that calls lack. An initializer or the call itself may still set it.
    is_unset: bool = False


# Those of the current script, and the codes that it has waived with `REMUDA_SILENCE`.
_found: list[Difference] = []
_waived: set[str] = set()
# True if a difference was found after the last `check`, as when a call imports a module.
has_news = False


def begin(waived: Iterable[str]) -> None:
    _found.clear()
    _waived.clear()
    _waived.update(waived)


def note(difference: Difference) -> None:
    global has_news
    if "other_value" not in _waived:
        _found.append(difference)
        has_news = True


def check(used: Iterable[object], modules: Iterable[object]) -> None:
    """Raises if the function or the arguments of a call lead to code that names a difference.

    `modules` are the local ones, which a function may import.
    """
    global has_news
    has_news = False
    found = _remaining()
    names = _names_in_code(used, modules) if found else set()
    if texts := dict.fromkeys(it.text for it in found if it.name in names):
        refuse("other_value", "; ".join(texts))
    warn()


def warn() -> None:
    for difference in _remaining():
        _notices.note_once("other_value", difference.text)


def refuse(code: str, text: str) -> None:
    """Raises unless the script has waived the code."""
    if code not in _waived:
        raise ResultDiffers(f"{text}. To accept that, set REMUDA_SILENCE={code}", code)


def _remaining() -> list[Difference]:
    return [it for it in _found if not (it.is_unset and it.name in os.environ)]


def _names_in_code(roots: Iterable[object], modules: Iterable[object]) -> set[str]:
    """Returns the names and texts in the user's code that these objects lead to."""
    names: set[str] = set()
    spaces = {id(it): it for it in map(_modules.attributes, modules)}
    seen: dict[int, object] = {}
    waiting = list(roots)
    while waiting and len(seen) < _OBJECTS:
        level = {id(it): it for it in waiting[:_OBJECTS] if id(it) not in seen}
        seen.update(level)
        waiting = []
        for value in level.values():
            if type(value) is types.FunctionType:
                if not _modules.is_installed(value.__code__.co_filename):
                    names.update(value.__qualname__.split("."), _names_of(value.__code__))
                    spaces[id(value.__globals__)] = value.__globals__
                waiting += [value.__closure__, value.__defaults__, value.__kwdefaults__]
            elif _may_hold_own_code(value):
                waiting += gc.get_referents(value)
        for space in spaces.values():
            waiting += [space[it] for it in names & space.keys() if id(space[it]) not in seen]
    return names


def _may_hold_own_code(value: object) -> bool:
    if issubclass(type(value), type):
        return _modules.is_own(value.__module__)
    return not issubclass(type(value), types.ModuleType)


def _names_of(code: types.CodeType) -> Iterator[str]:
    for inner in _modules.nested_code(code):
        yield from inner.co_names
        yield from (it for it in inner.co_consts if isinstance(it, str))
