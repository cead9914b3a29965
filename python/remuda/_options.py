"""The settings of jobs, checked where the user gives them."""

from __future__ import annotations

import dataclasses
import datetime
import math
import operator
import os
import types
import uuid
from collections.abc import Iterable, Mapping
from typing import Any, Callable, TypedDict, Union

from . import _native

ALL_CPUS = 2**32 - 1

StrPath = Union[str, "os.PathLike[str]"]


class OptionArguments(TypedDict, total=False):
    """The keywords of `Client.options`."""

    cpus: float | str
    gpus: int
    resources: Mapping[str, int]
    mem: int | str | None
    time_limit: float | str | datetime.timedelta | None
    retries: int
    duplicate_after: int
    max_fails: int | None
    priority: int
    env: Mapping[str, str | None] | Iterable[str]
    secrets: Iterable[str]
    access: bool
    image: StrPath | None
    conda: StrPath | None
    python: StrPath | None
    packages: StrPath | Iterable[str] | None
    modules: Iterable[str | types.ModuleType]
    replicas: int | None
    fresh: bool
    max_calls: int | None
    initializer: Callable[..., object] | None
    initargs: Iterable[Any]
    in_place: bool
    workdir: StrPath | None
    exclude: Iterable[str]
    echo: bool


@dataclasses.dataclass(frozen=True, eq=False)
class Initializer:
    """A function that runs once in each interpreter. Only jobs with its `token` share those."""

    function: Callable[..., object]
    arguments: tuple[Any, ...]
    token: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)


@dataclasses.dataclass(frozen=True)
class Options:
    """Settings in the units of the native module."""

    owner: str = dataclasses.field(default_factory=_native.owner)
    cpu_milli: int = 1000
    resources: tuple[tuple[str, int], ...] = ()
    memory_bytes: int = 0
    time_limit: float | None = None
    retries: int = 0
    duplicate_after: int = 0
    max_fails: int | None = None
    priority: int = 0
    env: tuple[tuple[str, str], ...] = ()
    secrets: tuple[str, ...] = ()
    access: bool = False
    # An address, or an absolute path.
    image: str | None = None
    conda: str | None = None
    python: str = ""
    # "mine", the path of a requirements file, or requirements.
    packages: str | tuple[str, ...] | None = None
    modules: tuple[str, ...] = ()
    replicas: int = 0
    fresh: bool = False
    max_calls: int | None = None
    initializer: Initializer | None = None
    # Absolute paths.
    in_place: str | None = None
    workdir: str | None = None
    exclude: tuple[str, ...] = ()
    echo: bool = True

    def changed(self, arguments: Mapping[str, Any]) -> Options:
        """Returns these options with some of them replaced."""
        options = self
        # The arguments of an initializer come after it.
        for name, value in sorted(arguments.items(), key=lambda it: it[0] == "initargs"):
            if name not in OptionArguments.__annotations__:
                known = ", ".join(OptionArguments.__annotations__)
                raise TypeError(f"there is no option {name!r}; the options are {known}")
            try:
                options = dataclasses.replace(options, **options._fields(name, value))
            except (TypeError, ValueError) as error:
                kind = TypeError if isinstance(error, TypeError) else ValueError
                shown = name if name == "secrets" else f"{name}={value!r}"
                raise kind(f"{shown}: {error}") from None
        if options.in_place and options.workdir:
            raise ValueError("give in_place or workdir, not both")
        return options

    def _fields(self, name: str, value: Any) -> dict[str, Any]:
        if name == "cpus":
            return {"cpu_milli": _cpu_milli(value)}
        if name in ("gpus", "resources"):
            given = {"gpu": value} if name == "gpus" else dict(value)
            amounts = {**dict(self.resources), **{k: _whole(n, 0) for k, n in given.items()}}
            return {"resources": tuple(sorted(item for item in amounts.items() if item[1]))}
        if name == "mem":
            if isinstance(value, str):
                return {"memory_bytes": _native.parse_size(value)}
            return {"memory_bytes": 0 if value is None else _whole(value, 1 << 20, 2**63)}
        if name == "replicas":
            return {name: 0 if value is None else _whole(value, 1, 5)}
        if name == "initargs":
            arguments, known = tuple(value), self.initializer
            if arguments and not known:
                raise ValueError("give an initializer too")
            return {"initializer": known and Initializer(known.function, arguments)}
        return {name: _READERS[name](value)}


def _whole(value: Any, least: int, most: int = 2**31 - 1) -> int:
    number = operator.index(value)
    if not least <= number <= most:
        raise ValueError(f"give a whole number from {least} to {most}")
    return number


def _cpu_milli(value: Any) -> int:
    if value == "all":
        return ALL_CPUS
    if isinstance(value, str) or not 0.001 <= value < 1e6:
        raise ValueError('give a number of CPUs from 0.001 on, or "all"')
    return int(round(value * 1000))


def _seconds(value: Any) -> float | None:
    if value is None:
        return None
    if isinstance(value, str):
        return _native.parse_duration(value)
    seconds = value.total_seconds() if isinstance(value, datetime.timedelta) else float(value)
    if not 0.001 <= seconds < math.inf:
        raise ValueError('give seconds from 0.001 on, or a text such as "1h30m"')
    return seconds


def _env(value: Any) -> tuple[tuple[str, str], ...]:
    given = (
        [value] if isinstance(value, str) else value.items() if hasattr(value, "items") else value
    )
    pairs = dict((it, None) if isinstance(it, str) else it for it in given)
    for name in [name for name, text in pairs.items() if text is None]:
        if name not in os.environ:
            raise ValueError(f"this process has no variable {name!r}")
        pairs[name] = os.environ[name]
    if not all(isinstance(text, str) for pair in pairs.items() for text in pair):
        raise TypeError("names and values must be strings")
    return tuple(sorted(pairs.items()))


def _secrets(value: Any) -> tuple[str, ...]:
    names = (value,) if isinstance(value, str) else tuple(value)
    if isinstance(value, Mapping) or not all(isinstance(name, str) for name in names):
        raise TypeError("give a list of names; Client.set_secret stores a value")
    return tuple(sorted(set(names)))


def _software(value: Any) -> str | None:
    if value is None or (
        isinstance(value, str) and value.startswith(("docker://", "name:", "file:"))
    ):
        return value
    if not os.path.exists(value):
        raise ValueError('give a file, "name:NAME", or for an image "docker://NAME"')
    return str(os.path.abspath(value))


def _initializer(value: Any) -> Initializer | None:
    if value is not None and not callable(value):
        raise TypeError("give a function")
    return None if value is None else Initializer(value, ())


def _in_place(value: Any) -> str | None:
    if value not in (True, False):
        raise TypeError("give True for the current folder")
    return os.getcwd() if value else None


def _workdir(value: Any) -> str | None:
    if value is not None and not os.path.isdir(value):
        raise ValueError("give a folder")
    return None if value is None else os.path.abspath(value)


def _packages(value: Any) -> str | tuple[str, ...] | None:
    if value is None or value == "mine":
        return None if value is None else "mine"
    if not isinstance(value, (str, os.PathLike)):
        return tuple(map(str, value))
    if not os.path.isfile(value):
        raise ValueError(
            'give "mine", a list such as ["numpy==2.1"], a requirements file or uv.lock'
        )
    return os.path.abspath(value)


def _modules(value: Any) -> tuple[str, ...]:
    modules = [value] if isinstance(value, (str, types.ModuleType)) else value
    return tuple(it if isinstance(it, str) else it.__name__ for it in modules)


_READERS: dict[str, Any] = {
    "time_limit": _seconds,
    "retries": lambda value: _whole(value, 0),
    "duplicate_after": lambda value: _whole(value, 0),
    "max_fails": lambda value: None if value is None else _whole(value, 0),
    "priority": lambda value: _whole(value, -(2**31)),
    "env": _env,
    "secrets": _secrets,
    "access": bool,
    "image": _software,
    "conda": _software,
    "python": lambda value: "" if value is None else os.fspath(value),
    "packages": _packages,
    "modules": _modules,
    "fresh": bool,
    "max_calls": lambda value: None if value is None else _whole(value, 1),
    "initializer": _initializer,
    "in_place": _in_place,
    "workdir": _workdir,
    "exclude": lambda value: (value,) if isinstance(value, str) else tuple(map(os.fspath, value)),
    "echo": bool,
}
