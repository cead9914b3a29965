"""Decides if a named map is the same as in an earlier run, and says what differs.

The fingerprint has a digest for each function, class and global of the script and of local modules
that the calls can reach. No fingerprint sees everything, so the surroundings have coarse digests of
all files, options and packages.
"""

from __future__ import annotations

import functools
import hashlib
import os
import re
import sys
from collections.abc import Iterable
from typing import Any

from .. import _scope
from .._connection import Connection
from .._options import Options
from .._packing import _layout, _modules, _settings, _source
from .._packing._code import Code
from . import _depends
from ._digest import encoded
from ._record import (
    DOCSTRING,
    FILE,
    FUNCTION,
    INPUT,
    KEYWORD,
    LISTING,
    ORDER,
    SCRIPT,
    VERSION,
    Record,
    input_of,
)
from ._stamps import Stamps
from ._walk import Walk, WalkForReuse

_URL = re.compile(r"(?!remuda:)[a-z0-9]+://")

_LISTS_FOLDERS = ("listdir", "scandir", "walk", "glob", "iglob", "rglob", "iterdir")


def of_function(function: object) -> dict[str, str]:
    """Returns the digests of a function and of all that it uses."""
    walk = Walk()
    walk.add_part(FUNCTION, function)
    return walk.finish()


def of_object(connection: Connection, value: object) -> str:
    """Returns one digest of a value, of the code that it leads to, and of the files that they name."""
    walk = Walk()
    walk.add_part(FUNCTION, value)
    parts = walk.finish()
    paths = sorted(path for path in walk.paths if not walk.only_writes.get(os.path.abspath(path)))
    return walk.hash((sorted(parts.items()), Stamps(connection).exact(paths)))


def call_at(position: int) -> bytes:
    """Returns the fingerprint of a call of a resumed map. Its items are equal in each run."""
    return position.to_bytes(4, "big")


class Fingerprint:
    """Takes the items of a map as they are read, and then its function."""

    def __init__(self, connection: Connection, walk: Walk) -> None:
        self._walk = walk
        self._stamps = Stamps(connection)
        # See `Context.named`.
        self.named: dict[str, dict[str, str]] = {}
        # An example of the URLs that items name. Nothing tells if their content has changed.
        self.url = ""

    def of_call(self, item: Any) -> tuple[bytes, list[str]]:
        """Returns the form of one call's arguments, and the paths among them that have files."""
        form, paths = self._form_and_paths(item)
        for path in paths:
            if _URL.match(path):
                self.url = path
            elif path not in self.named and (files := self._stamps.at(path)):
                self.named[path] = files
        return encoded(form), paths and [path for path in paths if path in self.named]

    def _form_and_paths(self, item: Any) -> tuple[object, list[str]]:
        form = self._walk.form_of_part("an item", item)
        paths = sorted(self._walk.paths)
        self._walk.paths.clear()
        return form, paths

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
        if depends := options.depends:
            for path in depends.paths:
                walk.parts[f"{path} of depends"] = walk.hash(_depends.state_of(path, self._stamps))
            # An upload counts as a whole here.
            walk.parts["a value of depends"] = walk.hash(
                sorted(of_function(depends.values).items())
            )
        if options.batch:
            walk.parts["the option batch"] = ""
        for name in options.secrets:
            walk.add_part(f"the secret {name}", True)
        for name, path in _layout.of_named(options.modules).items():
            walk.parts[FILE + name] = _file_digest(path)
        around = {FILE + name: _file_digest(path) for name, path in code.files.items()}
        if not _source.is_notebook():
            around[SCRIPT] = walk.digest(_source.script_text())
        state = options.__getstate__()
        for name in ("cpu_milli", "resources", "python", "packages", "in_place"):
            around[f"the option {name.replace('cpu_milli', 'cpus')}"] = repr(state[name])
        if context := _settings.of_script(False).get("decimal"):
            around["the context of decimal"] = repr(context)
        around["the content of workdir"] = repr(code.workdir and code.workdir.pointer)
        around.update({VERSION + name: it for name, it in _versions().items()})
        parts = walk.finish()
        # A library may make a schema or a prompt of one. Those that Python has written may have addresses.
        for key, text in walk.docstrings.items():
            if not str(text).startswith(key.removeprefix(DOCSTRING).rpartition(".")[2] + "("):
                around[key] = walk.digest(text)
        # These only let a message name the keyword.
        for name, value in (
            function.keywords.items() if isinstance(function, functools.partial) else ()
        ):
            around[KEYWORD + name] = walk.hash(walk.form_of_part(KEYWORD + name, value))
        inputs = self._inputs(walk.paths, code)
        self.named[""] = self._stamps.exact(filter(None, map(input_of, inputs)))
        return Record(parts, {**around, **inputs})

    def _inputs(self, named: Iterable[str], code: Code) -> dict[str, str]:
        """Returns the entries of a `Record` for the files and folders at these paths."""
        walk = self._walk
        inputs = {}
        # Code counts by its content.
        script = _modules.attributes(sys.modules.get(_scope.MAIN)).get("__file__")
        own = {os.path.abspath(it) for it in (script, *code.files.values()) if isinstance(it, str)}
        paths = sorted(it for it in named if not walk.only_writes.get(os.path.abspath(it)))
        for folder, files in self._stamps.listings(paths, [os.getcwd(), *own]).items():
            paths += files
            # Otherwise a new file is more likely an output.
            if not walk.words.isdisjoint(_LISTS_FOLDERS):
                inputs[LISTING + folder] = walk.digest(files)
        for path in paths:
            if (stamp := self._stamps.of(path)) and os.path.abspath(path) not in own:
                inputs[INPUT + path] = stamp
        return inputs

    def local_files(self) -> set[str]:
        """Returns the local files that the items and the recorded code name."""
        return self._stamps.local_files

    def may_use_index(self) -> bool:
        """True if the recorded code seems to read the position of its call."""
        return {"current_task", "index"} <= self._walk.words

    def doubts(self) -> list[str]:
        """Names the parts whose digests will be others in the next run."""
        return [f"{label} ({kind})" for label, kind in self._walk.doubts.items()]


class FingerprintForReuse(Fingerprint):
    """Knows each call by its own arguments."""

    def __init__(self, connection: Connection) -> None:
        self.walk = WalkForReuse(connection)
        super().__init__(connection, self.walk)

    def record(self, function: object, options: Options, code: Code) -> Record:
        self.walk.is_in_function = True
        return super().record(function, options, code)


class FingerprintForResume(Fingerprint):
    """Makes one digest of all items, by which a later run finds the map."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection, Walk())
        self._items = hashlib.blake2b(digest_size=16)
        # Another order of a dict finds the same map. It may decide a result, so it counts as a change.
        self._walk.is_ordered = False
        self._orders = hashlib.blake2b(digest_size=16)
        # The first items as a range, as long as they are single numbers at equal distances.
        self._numbers = range(0)
        self._later_count = 0
        # See `Context.named_by`.
        self.named_by: dict[str, list[str]] = {}

    def add(self, item: Any) -> None:
        """Adds the arguments of one call, or a range of numbers for all calls."""
        if not self._later_count and self._extend_range(item):
            return
        form, paths = self.of_call(item)
        self._items.update(form)
        self._orders.update(encoded(sorted(self._walk.ignored_orders)))
        self._walk.ignored_orders.clear()
        if paths:
            self.named_by[call_at(len(self._numbers) + self._later_count).hex()] = paths
        self._later_count += 1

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
        of_items = list(self.named)
        record = super().record(function, options, code)
        record.surroundings[ORDER] = self._orders.hexdigest()
        # Checkpoints, and the results of jobs without stamps, depend on all files alike.
        record.surroundings.update(self._inputs(of_items, code))
        return record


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
            folders = " ".join(_modules.distributions(root).get(name, ["None"]))
            found[name] = f"{folders} {own.get('__version__')}"
    return found
