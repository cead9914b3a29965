"""Passes the files whose paths a call returns to the calls of the next stage."""

from __future__ import annotations

import copy
import functools
import os
import pathlib
import pickle
import shutil
from typing import Any, Callable

from .. import _rebuild, _task
from .._packing._pickler import ResultPickler
from . import _parcels
from ._parcels import PACKED_BYTES, Pointer


def _inbox(agent: _task.Agent) -> pathlib.Path:
    """Returns the folder for the files of earlier stages. It has one folder for each result."""
    return pathlib.Path(agent.progress).with_name("arguments")


def _replace_links(top: pathlib.Path) -> None:
    """Makes each link a copy of its target, which the next stage may not have."""
    for path in [top] if top.is_symlink() else [it for it in top.rglob("*") if it.is_symlink()]:
        target = pathlib.Path(os.path.realpath(path))
        if target.exists() and not path.is_relative_to(target):
            path.unlink()
            _copy(target, path)


def _copy(source: pathlib.Path, to: pathlib.Path) -> None:
    if source.is_dir():
        shutil.copytree(source, to, dirs_exist_ok=True, copy_function=shutil.copyfile)
    else:
        shutil.copyfile(source, to)


class OutputPickler(ResultPickler):
    """Pickles the result of a call."""

    def __init__(self, agent: _task.Agent) -> None:
        super().__init__(PACKED_BYTES + 1)
        self._agent = agent
        self._outputs = pathlib.Path(agent.outputs)
        # The outputs that the last result names.
        self._named: list[pathlib.Path] = []

    def dumps(self, value: object) -> tuple[bytes, list[pickle.PickleBuffer]]:
        self._named.clear()
        return super().dumps(value)

    def reducer_override(self, value: Any) -> Any:
        if type(value) is not pathlib.PosixPath:
            return super().reducer_override(value)
        path = pathlib.Path(os.path.abspath(value))
        if path.is_relative_to(_inbox(self._agent)) and path.exists():
            path = self._passed_on(path)
        is_stream = path in (self._outputs / "stdout", self._outputs / "stderr")
        if path.is_relative_to(self._outputs) and path.exists() and not is_stream:
            _replace_links(path)
            self._named.append(path)
            return _rebuild.returned_path, (str(value), None, str(path.relative_to(self._outputs)))
        for root in (value, *value.parents):
            if pointer := _parcels.provided.get(str(root)):
                _task.note_unseen("what later stages read beside a returned input", "files")
                return _rebuild.returned_path, (str(value), pointer, str(value.relative_to(root)))
        return NotImplemented

    def _passed_on(self, argument: pathlib.Path) -> pathlib.Path:
        """Copies a file of an earlier stage into the outputs, under its old name if that is free."""
        inside = argument.relative_to(_inbox(self._agent))
        output = self._outputs.joinpath(*inside.parts[1:])
        if output.exists():
            output = self._outputs / inside
        output.parent.mkdir(parents=True, exist_ok=True)
        _copy(argument, output)
        return output

    def named_files(self) -> dict[str, bytes]:
        """Returns the contents of the outputs that the last result names."""
        paths = (path for top in self._named for path in (top, *top.rglob("*")) if path.is_file())
        return {str(path.relative_to(self._outputs)): path.read_bytes() for path in paths}


class Inbox:
    """The files of one result of an earlier stage. They last only as long as a call."""

    def __init__(self, agent: _task.Agent, name: str, files: dict[str, Any]) -> None:
        self._agent = agent
        self._folder = _inbox(agent) / name
        self._files = files
        self._tree = files.get(_parcels.TREE)
        # By their identities, the paths in the result, each with the function that makes it valid.
        self._paths: dict[int, tuple[pathlib.Path, Callable[[], object]]] = {}

    def open(self, text: str, stored: Pointer | None, name: str) -> pathlib.Path:
        if stored:
            path = _parcels.path_of(stored, name)
            self._paths[id(path)] = path, functools.partial(_parcels.path_of, stored, name)
        else:
            path = self._folder / name
            self._paths[id(path)] = path, functools.partial(self._write, name)
        return path

    def provide_all(self) -> None:
        for _, provide in self._paths.values():
            provide()

    def provide(self, part: Any) -> Any:
        """Returns a copy of a part of the result, and provides the files in it."""
        copied: dict[int, Any] = {}
        part = copy.deepcopy(part, copied)
        for key in copied.keys() & self._paths.keys():
            self._paths[key][1]()
        return part

    def _write(self, name: str) -> None:
        # The agent then empties the folder after the call.
        self._agent.has_outputs = True
        if name not in self._files:
            (self._folder / name).mkdir(parents=True, exist_ok=True)
        for inside, content in _parcels.outputs_at(self._files, name).items():
            path = self._folder / inside
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True)
            if isinstance(content, bytes):
                path.write_bytes(content)
            elif self._tree:
                path.symlink_to(_parcels.path_of((*self._tree[:2], True), inside))
            else:
                path.symlink_to(_parcels.path_of(content, ""))
