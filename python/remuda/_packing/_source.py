"""Reads the source of the script and of local modules: what it would do in a new interpreter."""

from __future__ import annotations

import ast
import collections
import contextlib
import functools
import hashlib
import os
import re
import sys
import types
from collections.abc import Iterator
from typing import Any

from .. import _scope
from . import _modules

_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)

# The value of an expression with one of these names differs from process to process.
_VOLATILE = frozenset(
    "__file__ __path__ __spec__ time time_ns monotonic perf_counter now today utcnow strftime getpid "  # noqa: SIM905
    "uuid1 uuid4 urandom token_hex gethostname uname node platform getcwd cwd home expanduser abspath "
    "resolve gettempdir mkdtemp TemporaryDirectory cpu_count argv executable Thread id".split()
)

_GENERATORS = ("default_rng", "Random", "RandomState")

_VARIABLE = re.compile(r"""(?:environ(?:\.get)?\s*[\[(]|getenv\s*\()\s*["'](\w+)""")


def script_text() -> str:
    """Returns the source of the script, or of the cells that a notebook has run."""
    main = _modules.attributes(sys.modules.get(_scope.MAIN))
    if is_notebook():
        return "\n".join(main.get("_ih", ()))
    path = main.get("__file__")
    return _read_once(path if isinstance(path, str) else "")


def is_notebook() -> bool:
    return "get_ipython" in _modules.attributes(sys.modules.get(_scope.MAIN))


@functools.cache
def _read_once(path: str) -> str:
    # The file of `python -c` is its command line.
    with contextlib.suppress(OSError), open(path or "/proc/self/cmdline", "rb") as file:
        data = file.read() if path else file.read().partition(b"\0-c\0")[2].partition(b"\0")[0]
        return data.decode(errors="replace")
    return ""


def _names(node: ast.AST) -> set[str]:
    """Returns the names of variables, attributes and imported objects below a node."""
    fields = {ast.Name: "id", ast.Attribute: "attr", ast.alias: "name"}
    return {getattr(it, fields[type(it)]) for it in ast.walk(node) if type(it) in fields}


def _outside_scopes(node: ast.AST) -> Iterator[ast.AST]:
    """Yields the nodes below one, but not those inside functions and classes."""
    for child in ast.iter_child_nodes(node):
        yield child
        if not isinstance(child, (*_SCOPES, ast.Lambda)):
            yield from _outside_scopes(child)


def _literal(node: ast.expr) -> Any:
    if isinstance(node, ast.Call) and ast.unparse(node) in ("dict()", "list()"):
        return {} if ast.unparse(node) == "dict()" else []
    return ast.literal_eval(node)


class Source:
    """The facts of a module's file. An attribute of one of its classes has a name with a dot."""

    def __init__(self, data: bytes, package: str) -> None:
        try:
            self._tree = ast.parse(data)
        except (SyntaxError, ValueError):
            self._tree = ast.parse("from . import *")
        self.data = data
        self._package = package
        # How often the import binds each name. A function may bind it again later.
        self.bindings: collections.Counter[str] = collections.Counter()
        self.literals: dict[str, Any] = {}
        # The names that a new process would give other values, and those that it imports.
        self.volatile: set[str] = set()
        self.borrowed: dict[str, str] = {}
        self._near_file = {"__file__"}
        self._read(self._tree, "")
        self.literals = {k: v for k, v in self.literals.items() if self.bindings[k] == 1}
        for node in ast.walk(self._tree):
            if isinstance(node, ast.Global):
                self.volatile -= set(node.names)
        self.imports = self._imports(self._tree)
        self.variables = set(_VARIABLE.findall(data.decode(errors="replace")))

    def _read(self, scope: ast.AST, prefix: str) -> None:
        for node in _outside_scopes(scope):
            if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
                self.bindings[prefix + node.id] += 1
            elif isinstance(node, _SCOPES):
                self.bindings[prefix + node.name] += 1
                if isinstance(node, ast.ClassDef) and not prefix:
                    self._read(node, f"{node.name}.")
            elif isinstance(node, (ast.Import, ast.ImportFrom)):
                for alias in node.names:
                    name = prefix + (alias.asname or alias.name.partition(".")[0])
                    self.bindings[name] += 1
                    if isinstance(node, ast.ImportFrom):
                        self.borrowed[name] = self._module_of(node)
            elif isinstance(node, (ast.Assign, ast.AnnAssign)) and node.value:
                for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                    self._assign(prefix, target, node.value)

    def _assign(self, prefix: str, target: ast.expr, value: ast.expr) -> None:
        if isinstance(target, ast.Tuple):
            parts = value.elts if isinstance(value, ast.Tuple) else []
            # Each name depends on the whole of any other value.
            whole = [ast.Starred(value)] * len(target.elts)
            for inner, part in zip(target.elts, parts if len(parts) == len(whole) else whole):
                self._assign(prefix, inner, part)
        names = [prefix + target.id] if isinstance(target, ast.Name) else []
        with contextlib.suppress(ValueError, TypeError):
            self.literals.update(dict.fromkeys(names, _literal(value)))
        used = _names(value)
        is_unseeded = isinstance(value, ast.Call) and not (value.args or value.keywords)
        if used & (_VOLATILE | self.volatile) or (is_unseeded and used.intersection(_GENERATORS)):
            self.volatile.update(names)
        if used & self._near_file:
            self._near_file.update(names)

    def _module_of(self, node: ast.ImportFrom) -> str:
        return _modules.absolute(node.module, node.level, self._package)

    def _imports(self, tree: ast.AST) -> set[str]:
        """Returns the names that the import statements below a node may mean as modules."""
        found = set()
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                found |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and (module := self._module_of(node)):
                found |= {module, *(f"{module}.{alias.name}" for alias in node.names)}
        return found

    @functools.cached_property
    def texts_near_file(self) -> set[str]:
        """The texts in those expressions that use `__file__`, or a variable that comes from it."""
        return {
            it.value
            for node in ast.walk(self._tree)
            if b"__file__" in self.data
            and isinstance(node, (ast.BinOp, ast.Call, ast.JoinedStr))
            and _names(node) & self._near_file
            for it in ast.walk(node)
            if isinstance(it, ast.Constant) and isinstance(it.value, str)
        }

    @functools.cached_property
    def code(self) -> types.CodeType:
        """The module's code, without the plain functions that a later definition replaces."""
        last = {it.name: it for it in self._tree.body if isinstance(it, _SCOPES)}
        body = [
            it
            for it in self._tree.body
            if not isinstance(it, ast.FunctionDef)
            or last[it.name] is it
            or last[it.name].decorator_list
        ]
        return compile(ast.Module(body, []), "", "exec", dont_inherit=True)

    @functools.cached_property
    def seeds(self) -> tuple[bool, bool]:
        """Says if the import seeds a generator, and if a function may."""
        inner = (it for it in self._tree.body if isinstance(it, _SCOPES))
        at_import = (it for it in self._tree.body if isinstance(it, ast.Expr))
        return (
            b"seed" in self.data and any("seed" in _names(it) for it in at_import),
            b"seed" in self.data and any("seed" in name for it in inner for name in _names(it)),
        )

    def reached(self, names: set[str] | None) -> tuple[str, set[str], set[str]]:
        """Returns the digest, the names and the imports of the code that `names` lead to.

        That is all but the plain functions and classes that nothing names. None stands for all names.
        """
        left, kept, used = list(self._tree.body), set(), set(names or ())
        while True:
            takes_all = names is None or not used.isdisjoint(("getattr", "globals", "vars", "eval"))
            new = [
                it
                for it in left
                if takes_all or not isinstance(it, _SCOPES) or it.decorator_list or it.name in used
            ]
            if not new:
                break
            kept.update(new)
            left = [it for it in left if it not in kept]
            used.update(*map(_names, new))
        part = ast.Module([it for it in self._tree.body if it in kept], [])
        return hashlib.sha256(ast.dump(part).encode()).hexdigest(), used, self._imports(part)


def of(name: str, path: str) -> Source | None:
    """Returns the source of a module with this file, unless the module is compiled or gone."""
    package = name if os.path.basename(path) == "__init__.py" else name.rpartition(".")[0]
    try:
        state = os.stat(path)
        version = (state.st_mtime_ns, state.st_ctime_ns, state.st_size)
        return _parsed(path, package, version) if path.endswith(".py") else None
    except OSError:
        return None


@functools.lru_cache(maxsize=2048)
def _parsed(path: str, package: str, version: object) -> Source:
    with open(path, "rb") as file:
        return Source(file.read(), package)
