"""Notices calls that draw random numbers from a copy of the script's generator.

Each copy begins with the same numbers. A model may hold a generator and never use it, so the worker
compares the generator before and after the call.
"""

from __future__ import annotations

import contextlib
import importlib
import pickle
import sys
from collections.abc import Iterator
from typing import Any

# The most generators that are compared after each call. One comparison takes about 20 µs.
_WATCHED = 8

# The calls of a job and interpreter after which the global generators count as unused.
_GLOBAL_CHECKS = 100

_MODULES = ("random", "numpy.random")

# The classes whose state changes with a draw or a spawn.
_OF_NUMPY = ("Generator", "RandomState", "BitGenerator", "SeedSequence")

_RECIPE = (
    "Give each call a seed of its own: map over numpy.random.SeedSequence(SEED).spawn(COUNT), and "
    "begin the call with numpy.random.default_rng(seed)"
)

# The generators that were unpickled since the last `take`.
loaded: list[Any] = []

# The latest generators among arguments, by their identities.
_sent: dict[int, Any] = {}


def is_generator(kind: type) -> bool:
    for owner in kind.__mro__:
        if owner.__module__ == "random":
            return owner.__name__ == "Random"
        if owner.__module__.startswith("numpy.random.") and owner.__name__ in _OF_NUMPY:
            return True
    return False


def _global_generators() -> dict[str, Any]:
    functions = {name: getattr(sys.modules.get(name), "random", None) for name in _MODULES}
    return {name: it.__self__ for name, it in functions.items() if hasattr(it, "__self__")}  # type: ignore[union-attr]


def module_of_global(generator: object) -> str | None:
    """Returns the module whose functions draw from this generator, if there is one."""
    return next((name for name, it in _global_generators().items() if it is generator), None)


def reseed_globals() -> None:
    for generator in _global_generators().values():
        generator.seed()


@contextlib.contextmanager
def globals_kept() -> Iterator[None]:
    """Gives the global generators their present states again after the block."""
    with contextlib.ExitStack() as stack:
        for it in _global_generators().values():
            get = "getstate" if hasattr(it, "getstate") else "get_state"
            stack.callback(getattr(it, get.replace("get", "set")), getattr(it, get)())
        yield


def was_sent_before(generator: object) -> bool:
    if id(generator) in _sent:
        return True
    if len(_sent) > 1000:
        _sent.clear()
    _sent[id(generator)] = generator
    return False


def watched(generator: Any) -> tuple[Any, ...]:
    """Returns a reduction that adds the generator's copy to `loaded`."""
    make, arguments, *state = generator.__reduce_ex__(5)
    return make, arguments, state[:1], None, None, _load


def _load(generator: Any, states: list[Any]) -> None:
    if states and states[0] is not None:
        generator.__setstate__(states[0])
    # Its state includes those of its parts, which were loaded just before.
    bits = getattr(generator, "bit_generator", getattr(generator, "_bit_generator", generator))
    parts = (bits, getattr(bits, "_seed_seq", None))
    while loaded and any(loaded[-1] is part for part in parts):
        loaded.pop()
    loaded.append(generator)


def _set_back(generator: Any, pickled: bytes) -> None:
    before = pickle.loads(pickled)
    if hasattr(generator, "bit_generator"):
        generator.bit_generator.state = before.bit_generator.state
    elif hasattr(generator, "random_raw"):
        generator.state = before.state
    else:
        generator.__setstate__(before.__reduce__()[2])


class Watch:
    """The generators of a job, or of one call."""

    def __init__(self, is_seeded: bool = False) -> None:
        self._pickles: list[tuple[Any, bytes]] = []
        self._checks = 0
        if is_seeded and "numpy" in sys.modules:
            # numpy imports this at its first use, which a new interpreter has yet to make.
            importlib.import_module("numpy.random")
        # The global generators, if the script seeds them and the calls do not.
        self._globals = (
            [(it, pickle.dumps(it)) for it in _global_generators().values()] if is_seeded else []
        )

    def __bool__(self) -> bool:
        return bool(self._pickles or self._globals)

    def take(self) -> Watch:
        """Adds the generators that were loaded."""
        for generator in loaded[: _WATCHED - len(self._pickles)]:
            try:
                self._pickles.append((generator, pickle.dumps(generator)))
            except Exception:
                # Its class is one that only `_pickler.py` can pickle.
                continue
        loaded.clear()
        return self

    def forget_draws(self) -> None:
        """Takes the global generators as they are now, after the calls of another script."""
        self._globals = [(it, pickle.dumps(it)) for it, _ in self._globals]

    def check(self, sets_back: bool = True) -> dict[str, str]:
        """Returns a text for each way in which the call has drawn, by its code.

        Sets the copies back, so the order of calls has no effect.
        """
        draws = {}
        for generator, before in self._pickles:
            if pickle.dumps(generator) != before:
                if sets_back:
                    _set_back(generator, before)
                draws["copied_value"] = (
                    "each call gets its own copy of a random generator of the script, so all calls "
                    f"draw the same random numbers. {_RECIPE}"
                )
        self._checks += 1
        if any(pickle.dumps(generator) != before for generator, before in self._globals):
            self.forget_draws()
            self._checks = 0
            draws["other_value"] = (
                "the script seeds the global random generator, but calls draw from that of their "
                f"worker, so each run gives other numbers. {_RECIPE}"
            )
        if self._checks == _GLOBAL_CHECKS:
            self._globals = []
        return draws
