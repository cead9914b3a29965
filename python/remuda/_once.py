"""`once`: an object, such as a model, that each interpreter builds once."""

from __future__ import annotations

import _thread
import contextlib
import functools
import gc
import pickle
import types
from collections.abc import Iterable
from typing import Any, Callable, Generic, TypeVar

from . import _task
from ._on_worker import _parcels, _script
from ._on_worker._parcels import Pointer

T = TypeVar("T")


class Built:
    """An object of this interpreter, with the stored files that it may still read."""

    def __init__(self, once: Once[Any]) -> None:
        self.paths: dict[Pointer, str] = {}
        with _parcels.noting(self.paths):
            args, kwargs = once._given()
        self.value = _script.awaited(once._factory(*args, **kwargs))
        # Its key may have the addresses of its arguments.
        self._once = None if once._key else once
        # The last job that has used it.
        self.job = ""
        # It may have started a server.
        _task.keep_children()


_built: dict[object, Built] = {}
_lock = _thread.RLock()  # type: ignore[attr-defined,unused-ignore]
# The jobs whose objects had to go. One that comes back takes turns with another.
_displaced_jobs: set[str] = set()


def models() -> list[object]:
    """Returns the objects that the current job has used."""
    return [built.value for built in list(_built.values()) if built.job == _current_job()]


def _current_job() -> str:
    return _task.agent.job if _task.agent else ""


def _make_room() -> None:
    """Drops the objects of other jobs, which may fill a GPU."""
    job = _current_job()
    others = [key for key, built in _built.items() if built.job != job]
    if others and job not in _displaced_jobs:
        _displaced_jobs.update([_built.pop(key).job for key in others])
        gc.collect()


def _identity(value: Any, around: tuple[int, ...]) -> object:
    """Returns a key that is equal for equal values of this process. `around` are those that hold it."""
    if id(value) in around:
        return around.index(id(value))
    kind = type(value)
    parts: Iterable[object]
    if kind in (tuple, list):
        parts = value
    elif kind is dict:
        parts = value.items()
    elif kind is functools.partial:
        parts = value.func, value.args, value.keywords
    elif kind is types.FunctionType:
        cells = [gc.get_referents(cell) for cell in value.__closure__ or ()]
        parts = (
            value.__code__,
            id(value.__globals__),
            value.__defaults__,
            value.__kwdefaults__,
            cells,
        )
    else:
        with contextlib.suppress(TypeError):
            return kind, hash(value), value
        with contextlib.suppress(Exception):
            return kind, pickle.dumps(value)
        return kind, id(value)
    return kind, *(_identity(part, (*around, id(value))) for part in parts)


class Once(Generic[T]):
    """The result of `once`. Calling it calls the object."""

    def __init__(
        self,
        factory: Callable[..., T],
        arguments: tuple[tuple[Any, ...], dict[str, Any]] | bytes,
        key: str = "",
    ) -> None:
        self._factory = factory
        # One that was sent has their parcel, and the digest of all that it is made of.
        self._arguments = arguments
        self._key = key
        self.__name__ = str(getattr(factory, "__name__", type(factory).__name__))

    def get(self) -> T:
        """Returns the object of this interpreter, and builds it if there is none."""
        key = self._key or self._identity
        with _lock:
            built = _built.get(key)
            if built is None or (_task.agent and not _parcels.are_there(built.paths)):
                del built
                _built.pop(key, None)
                _make_room()
                built = _built[key] = Built(self)
            built.job = _current_job()
        value: T = built.value
        return value

    @functools.cached_property
    def _identity(self) -> object:
        """A function may call `once` whenever it runs. In another job, its paths may mean other files."""
        return _current_job(), _identity((self._factory, self._arguments), ())

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        model: Any = self.get()
        return model(*args, **kwargs)

    def _given(self) -> Any:
        is_packed = isinstance(self._arguments, bytes)
        return _parcels.unpack(self._arguments) if is_packed else self._arguments  # type: ignore[arg-type]

    def __reduce__(self) -> tuple[Any, ...]:
        from ._stored import active_packer

        if (packer := active_packer()) is None:
            return Once, (self._factory, self._given())
        if self not in packer.reductions:
            packer.reductions[self] = _received, (self._factory, *self._packed(packer.connection))
        return packer.reductions[self]

    def _packed(self, connection: Any) -> tuple[Any, ...]:
        from ._earlier._fingerprint import of_object
        from ._stored import Ref, cached

        key = of_object(connection, self)
        # The arguments may be large, so calls that find the object do not unpack them.
        make = functools.partial(Ref, connection, self._given())
        _, (classes, parcel) = cached(connection, ("once", key), make).__reduce__()
        return classes, parcel, key

    def __repr__(self) -> str:
        return f"<remuda.Once of {self.__name__}>"


def _received(factory: Callable[..., T], classes: list[type], parcel: bytes, key: str) -> Once[T]:
    return Once(factory, parcel, key)


def once(factory: Callable[..., T], /, *args: Any, **kwargs: Any) -> Once[T]:
    """Stands for `factory(*args, **kwargs)`, which each interpreter builds at its first use.

    Give it to `map` as the function, or use its `get()` in one. Equal code and arguments mean the same
    object. After a call has raised, a new interpreter builds it again.
    """
    if not callable(factory):
        raise TypeError("once() takes a class or a function, and then its arguments")
    return Once(factory, (args, kwargs))
