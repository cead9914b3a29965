"""Decides if a named map is the same as in an earlier run, and says what differs.

The fingerprint has a digest for each function, class and global of the script and of local modules
that the calls can reach. No fingerprint sees everything, so the surroundings have coarse digests of
all files, options and packages.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import enum
import functools
import hashlib
import os
import pathlib
import re
import sys
import types
from concurrent import futures
from typing import Any

from .. import _scope
from .._connection import Connection
from .._errors import ClusterError, ClusterNotFound
from .._options import Options
from .._packing import _accessors, _bytecode, _layout, _local_state, _modules, _settings, _source
from .._packing._code import Code
from .._packing._constant import ATOMS
from .._reducers import CACHED, DEFINITIONS
from .._stored import File, Ref
from ._digest import Digester, code_form, encoded
from ._stamps import STORED, Stamps

FUNCTION = "the function"

# Python's and libraries' own attributes of a class begin and end with an underscore. These count.
_MEANINGFUL = ("__annotations__", "__pydantic_fields__", "__private_attributes__", "__slots__")

_METHODS = (types.FunctionType, staticmethod, classmethod, property, functools.cached_property)

# The keys of a `Record` begin with these. Jobs store them, so they are codes, and never change.
_FILE = "the file "
_VERSION = "the version of "
_INPUT = "the input "
_LISTING = "the files in "
_DOCSTRING = "the docstring of "
_SCRIPT = "the script"
_RESOURCES = ("the option cpus", "the option resources")

_URL = re.compile(r"(?!remuda:)[a-z0-9]+://")

_LISTS_FOLDERS = ("listdir", "scandir", "walk", "glob", "iglob", "rglob", "iterdir")

# The most texts and paths to look up as files.
_INPUTS = 100_000


class _Walk(Digester):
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
        self._docstrings: dict[str, object] = {}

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
            self.parts.update({name: self.digest(it) for name, it in self._docstrings.items()})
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
        if isinstance(value, pathlib.PurePath) and len(self.paths) < _INPUTS:
            self.paths.add(str(value))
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
        self._docstrings[_DOCSTRING + kind.__qualname__] = vars(kind).get("__doc__")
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


@dataclasses.dataclass
class Record:
    """Digests by what they stand for. A named job stores these two dicts."""

    fingerprint: dict[str, str]
    surroundings: dict[str, str]

    def changes(self, before: Record) -> list[str]:
        """Names the parts of the fingerprint that differ."""
        # Releases before 0.4.0 recorded no docstrings.
        return _differences(self.fingerprint, before.fingerprint, (_DOCSTRING,))

    def other_changes(self, before: Record) -> list[str]:
        # A script may import a package in one run and not in the next, and calls may make files.
        return _differences(self.surroundings, before.surroundings, (_VERSION, _INPUT, _LISTING))

    def changes_for_reuse(self, before: Record) -> tuple[list[str], list[str]]:
        """Returns the changes after which calls run again, and the edits of code that no call reaches."""
        others = _differences(self.surroundings, before.surroundings, (_VERSION,))
        others = [it for it in others if it not in _RESOURCES]
        edits = [
            it for it in others if it == _SCRIPT or (it.startswith(_FILE) and it.endswith(".py"))
        ]
        return self.changes(before) + [it for it in others if it not in edits], edits


def _differences(now: dict[str, str], then: dict[str, str], optional: tuple[str, ...]) -> list[str]:
    """Works like `differences`. A key with one of the `optional` prefixes may be on one side only."""
    found = differences(now, then)
    return [it for it in found if (it in now and it in then) or not it.startswith(optional)]


def differences(now: dict[str, str], then: dict[str, str]) -> list[str]:
    """Returns the keys with other values, then those that only one side has."""
    changed = [key for key in now if key in then and now[key] != then[key]]
    return changed + sorted(now.keys() ^ then.keys())


def of_function(function: object) -> dict[str, str]:
    """Returns the digests of a function and of all that it uses."""
    walk = _Walk()
    walk.add_part(FUNCTION, function)
    return walk.finish()


class Fingerprint:
    """Takes the items of a map as they are read, and then its function."""

    def __init__(self, connection: Connection) -> None:
        self._walk, self._stamps = _Walk(), Stamps(connection)
        # An example of the URLs that items name. Nothing tells if their content has changed.
        self.url = ""
        self._walk.is_ordered = False
        self._items = hashlib.blake2b(digest_size=16)
        # The first items as a range, as long as they are single numbers at equal distances.
        self._numbers = range(0)
        self._is_range = True

    def add(self, item: Any) -> None:
        """Adds the arguments of one call, or a range of numbers for all calls."""
        if self._is_range and self._extend_range(item):
            return
        self._is_range = False
        self._items.update(encoded(self._walk.form_of_part("an item", item)))

    def of_item(self, item: Any) -> bytes:
        """Returns the form of one call's arguments, with the state of the files that they name."""
        walk = self._walk
        # The order of a dict may decide a result, and in doubt a call runs.
        walk.is_ordered = True
        form, paths = walk.form_of_part("an item", item), sorted(walk.paths)
        walk.paths.clear()
        if paths:
            self.url = next((it for it in paths if _URL.match(it)), self.url)
            for files in self._stamps.listings(paths, [os.getcwd()]).values():
                paths += files
        return encoded((form, [(it, stamp) for it in paths if (stamp := self._stamps.of(it))]))

    def _extend_range(self, item: Any) -> bool:
        if type(item) is range:
            self._numbers = item
            return True
        if len(item) != 1 or type(number := item[0]) is not int:
            return False
        known = self._numbers
        start = known.start if known else number
        step = known.step if len(known) > 1 else number - start if known else 1
        if step == 0 or number != start + step * len(known):
            return False
        self._numbers = range(start, number + step, step)
        return True

    def of_items(self) -> str:
        numbers = self._numbers
        return self._walk.hash((list(numbers[:2]), len(numbers), self._items.digest()))

    def record(self, function: object, options: Options, code: Code) -> Record:
        walk = self._walk
        walk.add_part(FUNCTION, function)
        walk.add_part("the version of Python", sys.version_info[:2])
        if options.initializer:
            walk.add_part("the initializer", options.initializer.function)
            walk.add_part("initargs", options.initializer.arguments)
        for name, value in options.env:
            walk.add_part(f"the variable {name} of env", value)
        for name, tree in code.software.items():
            walk.add_part(f"the content of the option {name[1:]}", tree.pointer)
        for name in options.secrets:
            walk.add_part(f"the secret {name}", True)
        for name, path in _layout.of_named(options.modules).items():
            walk.parts[_FILE + name] = _file_digest(path)
        around = {_FILE + name: _file_digest(path) for name, path in code.files.items()}
        if not _source.is_notebook():
            around[_SCRIPT] = walk.digest(_source.script_text())
        state = options.__getstate__()
        for name in ("cpu_milli", "resources", "python", "packages", "in_place"):
            around[f"the option {name.replace('cpu_milli', 'cpus')}"] = repr(state[name])
        if context := _settings.of_script(False).get("decimal"):
            around["the context of decimal"] = repr(context)
        around["the content of workdir"] = repr(code.workdir and code.workdir.pointer)
        around.update({_VERSION + name: it for name, it in _versions().items()})
        parts = walk.finish()
        # Code counts by its content.
        script = _modules.attributes(sys.modules.get(_scope.MAIN)).get("__file__")
        own = {os.path.abspath(it) for it in (script, *code.files.values()) if isinstance(it, str)}
        paths = sorted(it for it in walk.paths if not walk.only_writes.get(os.path.abspath(it)))
        for folder, files in self._stamps.listings(paths, [os.getcwd(), *own]).items():
            paths += files
            # Otherwise a new file is more likely an output.
            if not walk.words.isdisjoint(_LISTS_FOLDERS):
                around[_LISTING + folder] = walk.digest(files)
        for path in paths:
            if (stamp := self._stamps.of(path)) and os.path.abspath(path) not in own:
                around[_INPUT + path] = stamp
        return Record(parts, around)

    def local_files(self) -> set[str]:
        """Returns the local files that the items and the recorded code name."""
        return self._stamps.local_files

    def may_use_index(self) -> bool:
        """True if the recorded code seems to read the position of its call."""
        return {"current_task", "index"} <= self._walk.words

    def doubts(self) -> list[str]:
        """Names the parts whose digests will be others in the next run."""
        return [f"{label} ({kind})" for label, kind in self._walk.doubts.items()]


def _file_digest(path: str) -> str:
    state = os.stat(path)
    return _hashed(path, (state.st_mtime_ns, state.st_ctime_ns, state.st_size))


@functools.lru_cache(maxsize=1 << 16)
def _hashed(path: str, version: object) -> str:
    digest = hashlib.blake2b(digest_size=16)
    with open(path, "rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()


# Stored results must outlive an upgrade of Remuda. The other is a hook that setuptools loads into
# every interpreter.
_NOT_COMPARED = ("remuda", "_distutils_hack")


def _versions() -> dict[str, str]:
    """Returns the version of each imported package that is installed."""
    found = {}
    for name in [it for it in list(sys.modules) if "." not in it and not _modules.is_carried(it)]:
        if name in _NOT_COMPARED:
            continue
        own = _modules.attributes(sys.modules.get(name))
        path = own.get("__file__")
        if isinstance(path, str) and any(map(_modules.is_site, path.split(os.sep))):
            root = os.path.dirname(os.path.dirname(path) if "__path__" in own else path)
            found[name] = f"{_modules.distributions(root).get(name)} {own.get('__version__')}"
    return found
