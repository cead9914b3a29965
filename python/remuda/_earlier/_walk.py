"""Follows the code and the values that calls can reach, with a digest for each name."""

from __future__ import annotations

import collections
import contextlib
import enum
import functools
import os
import pathlib
import sys
import types
from concurrent import futures
from typing import Any

from .. import _arrow, _scope
from .._connection import Connection
from .._errors import ClusterError, ClusterNotFound
from .._on_worker._parcels import Pointer
from .._packing import _accessors, _bytecode, _local_state, _modules, _source
from .._packing._constant import ATOMS
from .._reads import STORED, UPLOAD
from .._reducers import CACHED, DEFINITIONS
from .._stored import File, Ref
from ._digest import Digester, code_form
from ._record import DOCSTRING
from ._trees import Trees

# Python's and libraries' own attributes of a class begin and end with an underscore. These count.
_MEANINGFUL = ("__annotations__", "__pydantic_fields__", "__private_attributes__", "__slots__")

_METHODS = (types.FunctionType, staticmethod, classmethod, property, functools.cached_property)

# The most texts and paths to look up as files.
_INPUTS = 100_000


class Walk(Digester):
    """Follows own code. A global is known by its name, and gets a digest of its own."""

    def __init__(self) -> None:
        super().__init__()
        self.parts: dict[str, str] = {}
        self._named: set[tuple[int, str]] = set()
        self._waiting: collections.deque[tuple[str, object]] = collections.deque()
        self._modules: set[str] = set()
        # The modules that functions import, and the names that these functions use.
        self._imported: set[str] = set()
        self._used: set[str] = set()
        self._classes: dict[type, object] = {}
        # The labels of the parts that will differ in the next run, each with the class at fault.
        self.doubts: dict[str, str] = {}
        self.paths: set[str] = set()
        # True for each absolute path that the functions only write.
        self.only_writes: dict[str, bool] = {}
        # The names of all globals and attributes in the functions.
        self.words: set[str] = set()
        self.docstrings: dict[str, object] = {}

    def form_of_part(self, label: str, value: Any) -> object:
        try:
            return self._content(value) if _is_own_code(value) else self.whole_form(value)
        except (ClusterError, ClusterNotFound):
            raise
        except Exception as error:
            # An object's own methods may raise anything. In doubt, the part has changed.
            self.unstable.append(repr(error))
            return os.urandom(16)
        finally:
            if self.unstable:
                self.doubts.setdefault(label, self.unstable[0])
                self.unstable.clear()

    def form(self, value: Any) -> object:
        if len(self.paths) < _INPUTS:
            for it in _members(value):
                if issubclass(type(it), (str, bytes)) and len(it) < 400:
                    # The texts of numpy have a class of their own.
                    text = it if type(it) is str else str.__str__(os.fsdecode(it))
                    if ("." in text or "/" in text) and "\0" not in text:
                        self.paths.add(text)
        return super().form(value)

    def add_part(self, label: str, value: Any) -> None:
        """Adds the content of a value, also if it has a name."""
        self.is_ordered = True
        content = self.form_of_part(label, value)
        self.parts[label] = self.hash((self.parts.get(label), content))

    def finish(self) -> dict[str, str]:
        size = -1
        while size < (size := len(self._named) + len(self._imported) + len(self._used)):
            while self._waiting:
                self.add_part(*self._waiting.popleft())
            self._add_imported()
        if not self.words.isdisjoint(("__doc__", "getdoc", "model_json_schema")):
            self.parts.update({name: self.digest(it) for name, it in self.docstrings.items()})
        for module in self._modules:
            if source := _local_state.edited_source(module):
                label = f"the file of {module} (edited after its import)"
                self.parts[label] = source.reached(None)[0]
        return self.parts

    def _name(self, namespace: dict[str, Any], name: str, value: object) -> str:
        module = namespace.get("__name__")
        label = name if module in _scope.SCRIPT else f"{module}.{name}"
        if (id(namespace), name) not in self._named:
            self._named.add((id(namespace), name))
            self._modules.add(str(module))
            self._waiting.append((label, value))
        return label

    def definition(self, value: Any) -> object:
        if isinstance(value, types.ModuleType):
            self._add_module(value)
            return value.__name__
        name, module = getattr(value, "__qualname__", ""), str(value.__module__)
        if _scope.look_up(name, module) is value:
            if _modules.is_own(module):
                return self._name(vars(sys.modules[module]), name, value)
            return module, name
        if not isinstance(value, type):
            return self._content(value)
        if value not in self._classes:
            self._classes[value] = self._content(value)
        return self._classes[value]

    def other(self, value: Any) -> object:
        if issubclass(type(value), pathlib.PurePath) and len(self.paths) < _INPUTS:
            self.paths.add(str(value))
        if type(value).__module__ == "remuda._once":
            return "once", self.form((value._factory, value._given()))
        if isinstance(value, Ref):
            return "ref", self.form(value._value)
        if isinstance(value, File):
            return "file", value._stored().pointer, value._inside
        if isinstance(value, futures.Future):
            return "future", self.form(value.result())
        if type(value).__module__.startswith("remuda."):
            # A client or a job.
            return type(value).__name__, str(getattr(value, "id", ""))
        return super().other(value)

    def _content(self, value: Any) -> object:
        if isinstance(value, type):
            return self._class(value)
        if isinstance(value, CACHED):
            return "cached", self.form(value.__wrapped__)
        cells = {}
        for name, cell in zip(value.__code__.co_freevars, value.__closure__ or ()):
            with contextlib.suppress(ValueError):
                cells[name] = cell.cell_contents
        if _modules.is_own(value.__globals__.get("__name__")):
            return self._function(value, cells)
        # A library's wrapper. Its other variables may be caches.
        kept = [it for it in cells.values() if type(it) in (*ATOMS, tuple) or callable(it)]
        wrapped = [vars(value).get(name) for name in ("__wrapped__", "registry")]
        return value.__code__.co_name, self.form((kept, wrapped))

    def _class(self, kind: Any) -> object:
        if not _modules.is_own(kind.__module__) and not hasattr(kind, "_fields"):
            return kind.__module__, kind.__qualname__
        self.docstrings[DOCSTRING + kind.__qualname__] = vars(kind).get("__doc__")
        members = {
            name: member
            for name, member in sorted(vars(kind).items())
            if (isinstance(member, _METHODS) and not name.startswith("__annotate"))
            or not name[0] == name[-1] == "_"
        }
        for name in _MEANINGFUL:
            with contextlib.suppress(Exception):
                members[name] = getattr(kind, name)
        if issubclass(kind, enum.Enum):
            members["__members__"] = dict(kind.__members__)
        return kind.__qualname__, self.form((kind.__bases__, type(kind), members))

    def _function(self, function: types.FunctionType, cells: dict[str, Any]) -> object:
        uses, namespace = _bytecode.uses(function.__code__), function.__globals__
        self._modules.add(str(namespace.get("__name__")))
        self.words |= uses.names
        for (is_name, word), writes in uses.only_writes.items():
            path = cells.get(word, namespace.get(word)) if is_name else word
            if type(path) is str or issubclass(type(path), pathlib.PurePath):
                if is_name and len(str(path)) < 400:
                    self.paths.add(str(path))
                path = os.path.abspath(str(path))
                self.only_writes[path] = self.only_writes.get(path, True) and writes
        self.paths.update(it for it in uses.texts if it.startswith(("/", STORED)) and len(it) < 400)
        used: list[object] = []
        for name, *attributes in sorted(uses.chains):
            value = cells[name] if name in cells else namespace.get(name)
            if isinstance(value, types.ModuleType):
                used.append(self._attribute(value, attributes))
            elif name not in cells and name in namespace and name != "__file__":
                self._name(namespace, name, value)
        for name, value in _bytecode.hidden_globals(function).items():
            self._name(namespace, name, value)
        for name, value in _bytecode.formula_globals(function).items():
            if not isinstance(value, types.ModuleType):
                self._name(namespace, name, value)
        for owner, name, accessor in _accessors.named(set(uses.names)):
            self._name(vars(_accessors), f"{owner.__name__}.{name}", vars(accessor)["_accessor"])
        if uses.reads_argv and namespace.get("__name__") in _scope.SCRIPT:
            self._name(vars(sys), "argv", sys.argv[1:])
        if "globals" in uses.names:
            self._add_module(sys.modules.get(namespace.get("__name__", "")))
        if imported := _bytecode.imported(function):
            self._imported |= imported
            self._used |= uses.names | uses.texts
        values = [it for it in cells.values() if not isinstance(it, types.ModuleType)]
        own = (function.__defaults__, function.__kwdefaults__, vars(function), values)
        return code_form(function.__code__), used, self.form(own)

    def _attribute(self, module: types.ModuleType, attributes: list[str]) -> str:
        """Adds what `module.a.b` means: one global, or a whole module."""
        for name in attributes:
            own = _modules.attributes(module)
            if not _is_local(module) or name == "__file__":
                return module.__name__
            if name not in own:
                break
            if not isinstance(own[name], types.ModuleType):
                return self._name(own, name, own[name])
            module = own[name]
        self._add_module(module)
        return module.__name__

    def _add_module(self, module: types.ModuleType | None) -> None:
        if module is None or not _is_local(module):
            return
        own = _modules.attributes(module)
        for name, value in sorted(own.items()):
            is_inner = _modules.attributes(value).get("__name__") == f"{module.__name__}.{name}"
            if not name.startswith("__") and (is_inner or not isinstance(value, types.ModuleType)):
                self._name(own, name, value)

    def _add_imported(self) -> None:
        """Adds modules by their source, because the script has imported them only in some runs."""
        for module in sorted(
            self._imported | {it.rpartition(".")[0] for it in self._imported if "." in it}
        ):
            path = None if _modules.is_carried(module) else _modules.locate(module)[0]
            if not path or _modules.is_installed(path) or not (source := _source.of(module, path)):
                continue
            self.parts[f"the module {module}"], self._used, imports = source.reached(self._used)
            self._imported |= imports
            for name, value in _local_state.assigned(module).items():
                if name.rpartition(".")[2] in self._used:
                    self._name(vars(sys.modules[module]), name, value)


class WalkForReuse(Walk):
    """Knows an entry of an upload and a slice of a table by themselves, and not by their whole."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self._trees = Trees(connection)
        self._content_of = functools.cache(
            lambda *place: self.hash(list(self._trees.contents(*place)))
        )
        self.uploads: dict[str, Pointer] = {}
        # The names of the entries that count by their content, and of the folders that the function has.
        self.entries: set[str] = set()
        self.folders: set[str] = set()
        self.is_in_function = False

    def other(self, value: Any) -> object:
        if _arrow.is_data(type(value)):
            return type(value).__name__, self.form(_arrow.content(value))
        if isinstance(value, File) and value._label:
            tree = value._stored().pointer
            # A second folder of the same name counts as a whole.
            if self.uploads.setdefault(value._label, tree) == tree:
                return self._entry(
                    tree, value._inside, f"{UPLOAD}{value._label}/{value._inside}".rstrip("/")
                )
        return super().other(value)

    def _entry(self, tree: Pointer, inside: str, name: str) -> object:
        entry = self._trees.entry(tree, inside)
        if self.is_in_function and entry and entry.kind == "directory":
            self.folders.add(name)
            return name
        self.entries.add(name)
        return name, self._content_of(tree, inside)


def _members(value: Any) -> Any:
    """Returns the first members of a value that is digested in one piece, or else the value alone."""
    if type(value) in (tuple, list):
        return value[:_INPUTS]
    if (
        type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)
        and value.dtype.kind in "UST"
    ):
        return value.flat[:_INPUTS].tolist()
    return (value,)


def _is_own_code(value: Any) -> bool:
    is_code = issubclass(type(value), DEFINITIONS)
    return is_code and _modules.is_own(value.__module__)


def _is_local(module: types.ModuleType) -> bool:
    """True for a local module, and for a package without `__init__.py`."""
    own = _modules.attributes(module)
    return bool(_modules.local_file(module.__name__)) or (
        "__path__" in own and not own.get("__file__")
    )
