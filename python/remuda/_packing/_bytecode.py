"""Reads from a function's code which names it uses, which modules it imports, and its texts."""

from __future__ import annotations

import dataclasses
import dis
import functools
import re
import types
from typing import Any

from . import _modules

_LOADS = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "LOAD_FROM_DICT_OR_GLOBALS")

_WRITING = ("a", "ab", "at", "w", "wb", "wt")


@dataclasses.dataclass
class Uses:
    """What a code object, and all code in it, uses."""

    # Globals and free variables, each with the attributes that follow it: `a.b.c` is (a, b, c).
    chains: set[tuple[str, ...]]
    # All names of globals, attributes and modules.
    names: set[str]
    # The module, the level and the names of each import statement.
    imports: set[tuple[str, int, tuple[str, ...]]]
    texts: set[str]
    written: set[str]
    # True for each name or text that only serves to write a file. The key of a name has True.
    only_writes: dict[tuple[bool, str], bool]

    @functools.cached_property
    def globals(self) -> list[str]:
        """The names that it reads or writes as globals, in a fixed order."""
        return sorted({it[0] for it in self.chains} | self.written)

    @functools.cached_property
    def hides_globals(self) -> bool:
        """True if the code may use globals that it does not name."""
        names = ("eval", "globals", "query", "__subclasses__")
        return not self.names.isdisjoint(names) or bool(self.in_formulas)

    @functools.cached_property
    def in_formulas(self) -> list[str]:
        """The functions and modules that texts such as "y ~ np.log(x)" name."""
        needs_no_tilde = not self.names.isdisjoint(("dmatrix", "model_matrix"))
        texts = (
            re.sub("'.*?'|\".*?\"", "", it) for it in self.texts if needs_no_tilde or "~" in it
        )
        # Two words in a row are prose.
        formulas = (it for it in texts if not re.search(r"\w\s+\w|~\w*/", it))
        return sorted(
            {name for it in formulas for name in re.findall(r"(?<![\w.])(\w+)[\w.]*\(", it)}
        )

    @functools.cached_property
    def reads_argv(self) -> bool:
        return not self.names.isdisjoint(("argv", "parse_args", "parse_known_args"))


@functools.lru_cache(maxsize=4096)
def uses(code: types.CodeType) -> Uses:
    found = Uses(set(), set(), set(), set(), set(), {})
    for inner in _modules.nested_code(code):
        found.names.update(inner.co_names)
        found.texts.update(it for it in inner.co_consts if isinstance(it, str))
        steps = [it for it in dis.get_instructions(inner) if it.opname != "EXTENDED_ARG"]
        chain: tuple[str, ...] = ()
        for at, step in enumerate(steps):
            if chain and step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                chain += (step.argval,)
                continue
            if chain:
                found.chains.add(chain)
            is_free = step.opname != "LOAD_DEREF" or step.argval in code.co_freevars
            chain = (step.argval,) if step.opname in _LOADS and is_free else ()
            if chain or (step.opname == "LOAD_CONST" and isinstance(step.argval, str)):
                key = (bool(chain), step.argval)
                found.only_writes[key] = found.only_writes.get(key, True) and _writes(steps, at)
            if step.opname in ("STORE_GLOBAL", "DELETE_GLOBAL"):
                found.written.add(step.argval)
            if step.opname == "IMPORT_NAME":
                level, names = steps[at - 2].argval, steps[at - 1].argval
                found.imports.add(
                    (
                        step.argval,
                        level if isinstance(level, int) else 0,
                        names if isinstance(names, tuple) else (),
                    )
                )
    return found


def _writes(steps: list[dis.Instruction], at: int) -> bool:
    """True for the path in `open(path, "a")`, `path.open("a")` or `path.write_text(…)`."""
    before = next((it for it in steps[max(at - 2, 0) : at][::-1] if it.opname != "PUSH_NULL"), None)
    after = steps[at + 1 : at + 3]
    if after and after[0].opname in ("LOAD_ATTR", "LOAD_METHOD"):
        before = after.pop(0)
        if before.argval in ("write_text", "write_bytes"):
            return True
    opens = before is not None and before.argval == "open" and before.opname != "LOAD_CONST"
    return opens and any(it.opname == "LOAD_CONST" and it.argval in _WRITING for it in after[:1])


def imported(function: types.FunctionType) -> set[str]:
    """Returns the names that the import statements in a function may mean as modules."""
    package = function.__globals__.get("__package__")
    found = set()
    for name, level, names in uses(function.__code__).imports:
        if module := _modules.absolute(name, level, package):
            found |= {module, *(f"{module}.{it}" for it in names)}
    return found


def formula_globals(function: types.FunctionType) -> dict[str, Any]:
    namespace = function.__globals__
    return {it: namespace[it] for it in uses(function.__code__).in_formulas if it in namespace}


def hidden_globals(function: types.FunctionType) -> dict[str, Any]:
    """Returns the globals that a function reaches without naming them in its code."""
    found, namespace = uses(function.__code__), function.__globals__
    if not found.hides_globals:
        return {}
    words: set[str] = set()
    for pattern, is_used in (
        (r"\w+", ("eval",) in found.chains or ("globals",) in found.chains),
        # pandas looks up "@name" in the caller's frame.
        (r"(?<=@)\w+", not found.names.isdisjoint(("query", "eval"))),
    ):
        words.update(it for text in found.texts if is_used for it in re.findall(pattern, text))
    if "__subclasses__" in found.names:
        kinds = ((name, it) for name, it in list(namespace.items()) if isinstance(it, type))
        own = namespace.get("__name__")
        words.update(
            name for name, it in kinds if any(base.__module__ == own for base in it.__bases__)
        )
    return {name: it for name, it in list(namespace.items()) if name in words}
