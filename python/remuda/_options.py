"""The settings of jobs, checked where the user gives them."""

from __future__ import annotations

import dataclasses
import datetime
import functools
import json
import operator
import os
import types
import uuid
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Callable, Literal, Union

from . import _native
from ._declared import FORMS, JobArguments
from ._released import _option_states

StrPath = Union[str, "os.PathLike[str]"]


class OptionArguments(JobArguments, total=False):
    """The keywords of `Client.options`."""

    gpus: int
    env: Mapping[str, str | None] | Iterable[str]
    image: StrPath | None
    conda: StrPath | None
    python: StrPath | None
    packages: StrPath | Iterable[str] | None
    modules: Iterable[str | types.ModuleType]
    fresh: bool
    max_calls: int | None
    initializer: Callable[..., object] | None
    initargs: Iterable[Any]
    in_place: bool
    workdir: StrPath | None
    include: StrPath | Iterable[StrPath]
    exclude: Iterable[str]
    echo: bool
    reuse: bool | Literal["tasks", "rows"] | None
    after_each: bool
    batch: int | None
    depends: object


@dataclasses.dataclass(frozen=True, eq=False)
class Initializer:
    """A function that runs once in each interpreter. Only jobs with its `token` share those."""

    function: Callable[..., object]
    arguments: tuple[Any, ...]
    token: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)


@dataclasses.dataclass(frozen=True, eq=False)
class Depends:
    """What results depend on although no call is seen to read it: paths and patterns, and any values."""

    paths: list[str]
    values: list[object]


@dataclasses.dataclass(frozen=True)
class Options:
    """The settings of a client's jobs."""

    owner: str = dataclasses.field(default_factory=_native.owner)
    # The plain options that are set, as JSON.
    settings: str = "{}"
    env: tuple[tuple[str, str], ...] = ()
    # An address, or an absolute path.
    image: str | None = None
    conda: str | None = None
    python: str = ""
    # "mine", the path of a requirements file, or requirements.
    packages: str | tuple[str, ...] | None = None
    modules: tuple[str, ...] = ()
    fresh: bool = False
    max_calls: int | None = None
    initializer: Initializer | None = None
    # Absolute paths.
    in_place: str | None = None
    workdir: str | None = None
    # Paths inside `workdir`.
    include: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    echo: bool = True
    # "job", "tasks" or "rows".
    reuse: str | None = None
    after_each: bool = False
    batch: int | None = None
    depends: Depends | None = None

    def __getstate__(self) -> dict[str, Any]:
        fields = {it.name: getattr(self, it.name) for it in dataclasses.fields(self)}
        # A captured client of an earlier run stays equal.
        for name in ("reuse", "after_each", "batch", "depends", "include"):
            if not fields[name]:
                del fields[name]
        return _option_states.state_of(fields)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(_option_states.fields_of(state))

    @functools.cached_property
    def plain(self) -> dict[str, Any]:
        """The plain options that are set. Do not change the dictionary."""
        return dict(json.loads(self.settings))

    @property
    def replicas(self) -> int:
        return int(self.plain.get("replicas", 0))

    @property
    def priority(self) -> int:
        return int(self.plain.get("priority", 0))

    @property
    def resources(self) -> dict[str, int]:
        return dict(self.plain.get("resources", {}))

    @property
    def secrets(self) -> list[str]:
        return sorted(set(self.plain.get("secrets", ())))

    @functools.cached_property
    def for_many_jobs(self) -> Options:
        """These options for calls that go out in several jobs, which the user does not see."""
        if self.plain.get("hold"):
            raise ValueError("hold needs a job to release: use map, without buffersize")
        if self.reuse:
            raise ValueError("reuse needs a job with a name: use map, without buffersize")
        caps = dict(self.plain.get("at_most", {}))
        if "" not in caps:
            return self
        # Under a name, the limit counts for all those jobs together.
        caps[f"calls-{uuid.uuid4().hex}"] = caps.pop("")
        return self.changed({"at_most": caps})

    @functools.cached_property
    def for_futures(self) -> Options:
        """One call's failures must not cancel the other calls of its job."""
        if self.batch:
            raise ValueError("batch needs many items at once: use map")
        return self.for_many_jobs.changed({"max_fails": None})

    def changed(self, arguments: Mapping[str, Any], keywords: type = OptionArguments) -> Options:
        """Returns these options with some of them replaced. `keywords` has those that may be."""
        options = self
        # The arguments of an initializer come after it.
        for name, value in sorted(arguments.items(), key=lambda it: it[0] == "initargs"):
            if name not in keywords.__annotations__:
                known = ", ".join(keywords.__annotations__)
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
        if name in ("gpus", "resources"):
            amounts = {**self.resources, **({"gpu": value} if name == "gpus" else dict(value))}
            name, value = "resources", {k: n for k, n in amounts.items() if operator.index(n)}
        if name == "secrets" and isinstance(value, Mapping):
            raise TypeError("give a list of names; Client.set_secret stores a value")
        if name in FORMS:
            plain = {k: v for k, v in self.plain.items() if k != name}
            if value is not None:
                given = json.dumps(_TO_JSON[FORMS[name]](value), allow_nan=False)
                plain[name] = json.loads(_native.check_option(name, given))
            return {"settings": json.dumps(plain, sort_keys=True)}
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


def _number(value: Any) -> float | str:
    if isinstance(value, datetime.timedelta):
        return value.total_seconds()
    return value if isinstance(value, str) else float(value)


def _sizes(value: Any) -> Any:
    if isinstance(value, (tuple, list)):
        return ",".join(str(_sizes(it)) for it in value)
    # A small number is probably meant as megabytes.
    return value if isinstance(value, str) else _whole(value, 1 << 20, 2**63)


def _texts(value: Any) -> list[str]:
    texts = [value] if isinstance(value, (str, os.PathLike)) else value
    return [os.fspath(it) for it in texts]


def _amounts(value: Any) -> int | dict[str, int]:
    if isinstance(value, Mapping):
        return {name: operator.index(amount) for name, amount in value.items()}
    return operator.index(value)


# The library checks the values.
_TO_JSON: dict[str, Callable[[Any], object]] = {
    "switch": bool,
    "whole": operator.index,
    "wholes": lambda value: list(map(operator.index, value)),
    "number": _number,
    "size": _sizes,
    "texts": _texts,
    "amounts": _amounts,
}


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


def _paths(value: Any) -> tuple[str, ...]:
    return tuple(map(os.fspath, [value] if isinstance(value, (str, os.PathLike)) else value))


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


def reused_unit(value: Any) -> str | None:
    if isinstance(value, str) and value not in ("job", "tasks", "rows"):
        raise ValueError(f'reuse is True, "tasks" or "rows", not {value!r}')
    return value if isinstance(value, str) else "job" if value else None


def _after_each(value: Any) -> bool:
    if value not in (True, False):
        raise TypeError("give True; a command names its jobs in submit_command(after_each=...)")
    return bool(value)


def _depends(value: Any) -> Depends | None:
    if value is None:
        return None
    depends = Depends(paths=[], values=[])
    for one in value if isinstance(value, (list, tuple, set, Iterator)) else [value]:
        if not isinstance(one, (str, os.PathLike)):
            depends.values.append(one)
            members = one.values() if isinstance(one, Mapping) else ()
            depends.paths.extend(
                os.path.abspath(it) for it in members if isinstance(it, os.PathLike)
            )
        elif "://" in (path := os.fspath(one)):
            depends.paths.append(path)
        else:
            depends.paths.append(os.path.abspath(os.path.expanduser(path)))
    return depends


_READERS: dict[str, Any] = {
    "reuse": reused_unit,
    "after_each": _after_each,
    "batch": lambda value: None if value is None else _whole(value, 1, 100_000),
    "depends": _depends,
    "env": _env,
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
    "include": _paths,
    "exclude": _paths,
    "echo": bool,
}
