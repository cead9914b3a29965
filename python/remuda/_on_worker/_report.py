"""Describes the exception of a call on a worker. See `_output.py` for how the script rebuilds it."""

from __future__ import annotations

import contextlib
import os
import pickle
import re
import sys
import traceback
from typing import Any

from .. import _task
from .._errors import RemoteTraceback
from .._packing._pickler import ErrorPickler, ResultPickler
from ._masks import masked
from ._script import FILES_HINT
from ._upstream import ArgumentFailed

# The most causes and contexts that travel with an exception.
_LINKS = 16

# Patterns in a traceback, each with its hint.
_HINTS = (
    (
        r"managers\.py.* in RebuildProxy",
        "The objects of a multiprocessing.Manager work only in the script's own child processes. Return "
        "values instead, and report progress with remuda.current_task().progress().",
    ),
    (
        r"(Type|Attribute)Error: .*'Job'",
        "Only a job among the iterables stands for its results. Pass job.result(), or call that in the "
        "function.",
    ),
    (
        r"(Patsy|FactorEvaluation)Error: .*(NameError|not present)",
        "Calls get only the globals that their code names. If the formula means one, name it in the "
        "function too.",
    ),
)


def report(error: BaseException) -> bytes:
    """Prints the traceback, and returns the content of `error.pickle`."""
    if isinstance(error, ArgumentFailed):
        described = error.report
    else:
        frames = error.__traceback__
        package = os.path.dirname(os.path.dirname(__file__)) + os.sep
        while frames and frames.tb_frame.f_code.co_filename.startswith(package):
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))
        described = {**_describe(error, [error]), "traceback": text, "hint": _hint(error, text)}
    with contextlib.suppress(OSError, ValueError):
        print(printed(described), end="", file=sys.__stderr__, flush=True)
    return pickle.dumps(masked(described))


def printed(described: dict[str, Any]) -> str:
    """Returns what a report adds to the call's standard error."""
    return f"{described['traceback']}{described['hint']}{chr(10) if described['hint'] else ''}"


def _describe(error: BaseException, seen: list[BaseException]) -> dict[str, Any]:
    kind = type(error)
    name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    described: dict[str, Any] = {"type": name, "text": "", "pickle": _pickled(error)}
    with contextlib.suppress(Exception):
        described["text"] = str(error)
    for key, other in (("cause", error.__cause__), ("context", error.__context__)):
        # The text has an inner call's traceback already. A second copy would double at each level.
        if isinstance(other, RemoteTraceback):
            continue
        if other is not None and len(seen) <= _LINKS and not any(other is it for it in seen):
            seen.append(other)
            described[key] = _describe(other, seen)
    return described


def _pickled(error: BaseException) -> bytes | None:
    for pickler in (ErrorPickler, ResultPickler):
        with contextlib.suppress(Exception):
            data = pickler().dumps(error)[0]
            pickle.loads(data)
            return data
    return None


def _hint(error: BaseException, trace: str) -> str:
    header = _task.header
    for name, version in _task.versions().items():
        of_script = header["versions"].get(name, version)
        if (
            of_script != version
            and name in trace
            and isinstance(error, (ImportError, AttributeError))
        ):
            return (
                f"The script has {name} {of_script}, and calls have {version}. Install one version on "
                'both sides, or send yours with options(packages="mine").'
            )
    if found := next((hint for sign, hint in _HINTS if re.search(sign, trace)), ""):
        return found
    if isinstance(error, ModuleNotFoundError):
        name = (error.name or "NAME").partition(".")[0]
        return (
            f"The worker's Python ({sys.executable}) has no module {error.name!r}. Send your "
            'installed packages with options(packages="mine"), some of them with '
            f'options(packages=["..."]), or a module of your own with options(modules=["{name}"]).'
        )
    if isinstance(error, ImportError) and header["platform"] != _task.platform():
        return f"The job's packages come from {header['platform']}, and this worker has {_task.platform()}."
    # Libraries raise a plain OSError for a missing file or folder.
    is_missing = isinstance(error, FileNotFoundError) or (
        type(error) is OSError and not error.errno
    )
    if is_missing and any(os.path.dirname(it) in str(error) for it in _task.code_folders):
        return (
            "Only modules and the folders of packages travel to the workers. Put the file into the "
            "module's package, or pass client.upload(PATH) as an argument."
        )
    return f"{FILES_HINT}." if is_missing and not (header["in_place"] or header["workdir"]) else ""
