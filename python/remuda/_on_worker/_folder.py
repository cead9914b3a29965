"""The working folder of calls on a worker."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator

from .. import _task
from . import _checkpoint, _notices
from ._parcels import Pointer, path_of

# The copy of `workdir`, inside the interpreter's own folder, which the agent empties after a call.
_COPY = "work"


class Folder:
    """The folder of `in_place`, a copy of `workdir`, or else the interpreter's empty one."""

    def __init__(self, agent: _task.Agent, in_place: str | None, workdir: Pointer | None) -> None:
        self._agent, self._in_place, self._workdir = agent, in_place, workdir
        self._own = agent.outputs.rpartition(os.sep)[0]
        self.is_empty = not (in_place or workdir)
        self._is_saved = _checkpoint.VARIABLE in os.environ

    def enter_to_import(self) -> None:
        if not self.is_empty:
            os.chdir(path_of(self._workdir, "") if self._workdir else str(self._in_place))

    def enter(self, of_initializer: str) -> None:
        if self._workdir:
            copy = os.path.join(self._own, _COPY)
            self._agent.has_outputs = True
            if not (self._is_saved and os.path.isdir(copy)):
                _copy(str(path_of(self._workdir, "")), copy)
            os.chdir(copy)
        elif self._in_place:
            os.chdir(self._in_place)
        if of_initializer:
            start = self._own if self.is_empty else os.getcwd()
            # The call's own folder is emptied after each call.
            os.makedirs(folder := os.path.join(start, of_initializer), exist_ok=True)
            os.chdir(folder)

    def warn_of_files_left(self) -> None:
        top = os.path.join(self._own, _COPY) if self._workdir else self._own
        names = [it for _, it in zip(range(5), self._new_files(top))]
        if names and not self._is_saved:
            _notices.note_once(
                "dropped_files",
                f"a call left {', '.join(names)} in its working folder, which is deleted when the "
                "call ends. Write files into remuda.current_task().outputs to keep them, or use "
                "options(in_place=True) if the workers see your folder",
                key="files left",
            )

    def _new_files(self, top: str) -> Iterator[str]:
        for parent, folders, files in os.walk(top):
            # Libraries keep caches in hidden folders if this is the call's home.
            folders[:] = sorted(
                it
                for it in folders
                if not it.startswith((".", "__pycache__"))
                and os.path.join(parent, it) != self._agent.outputs
            )
            for path in (os.path.join(parent, it) for it in sorted(files)):
                state = os.lstat(path)
                if stat.S_ISREG(state.st_mode) and not (
                    self._workdir and state.st_mtime == _COPIED
                ):
                    yield os.path.relpath(path, top)


# The modification time of a file that no call has written: 2000-01-01, which zip files can hold.
_COPIED = 946_684_800


def _copy(source: str, target: str) -> None:
    import shutil

    os.mkdir(target)
    for entry in os.scandir(source):
        path = os.path.join(target, entry.name)
        if entry.is_symlink():
            os.symlink(os.readlink(entry.path), path)
        elif entry.is_dir():
            _copy(entry.path, path)
        else:
            shutil.copyfile(entry.path, path)
            os.chmod(path, stat.S_IMODE(entry.stat().st_mode) | 0o600)
            os.utime(path, (_COPIED, _COPIED))
