"""Decides which files travel with a job, and where they lie on the worker.

The worker gets a copy of a part of this machine's tree, so relative paths such as `../Snakefile`
mean the same on both sides.
"""

import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

from snakemake_interface_common.exceptions import WorkflowError

# Estimated: git reads one index file.
_GIT_TIMEOUT_S = 600
# Snakemake's flag on a copy in its source cache. The value is the original's path.
_SOURCE_PATH = "sourcecache_entry"


def results(job: Any) -> list[Path]:
    """The files that come back from a job, from the working folder on, producers first.

    A group's own `output` omits benchmarks and the files that its members pass to each other.
    """
    paths = []
    for name in _local(it for member in members(job) for it in member.products()):
        if any(_flag(name, it) for it in ("pipe", "service", "nodelocal")):
            continue
        if not _absolute(name).is_relative_to(Path.cwd()):
            raise WorkflowError(f"The output {name} lies outside of the working folder.")
        paths.append(Path(os.path.relpath(name)))
    return paths


def stage(workflow: Any, job: Any, folder: Path) -> Path:
    """Links the job's files into `folder`, and returns the working folder's place in there."""
    paths = map(_absolute, [*_sources(workflow, job), *_inputs(workflow, job)])
    origins = {path: path for path in paths if path.exists()}
    for name in workflow.configfiles:
        # Snakemake may have read the file before a `workdir:` line, which the worker skips.
        for origin in (_absolute(name), Path(workflow.workdir_init, name)):
            if origin.exists():
                origins.setdefault(_absolute(name), origin)
    root = os.path.commonpath([Path.cwd(), *(path.parent for path in origins)])
    for path in _outermost(set(origins)):
        link = folder / path.relative_to(root)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(origins[path].resolve())
    return Path.cwd().relative_to(root)


def deliver(job: Any, fetched: Path) -> None:
    """Moves the job's results from `fetched` to the working folder, in place of older ones."""
    paths = [path for path in results(job) if os.path.lexists(fetched / path)]
    for path in _outermost(set(paths)):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(fetched / path, path)
    # Snakemake repeats a rule if an input is newer than an output, so the order matters.
    for path in paths:
        for stamped in (path, path / ".snakemake_timestamp"):
            if os.path.lexists(stamped):
                os.utime(stamped, follow_symlinks=False)


def _sources(workflow: Any, job: Any) -> Iterator[Any]:
    """The Snakefiles, scripts, Conda files and files in git.

    Snakemake's `get_sources` takes the whole project, with all data, if a script lies next to the
    Snakefile and the working folder is elsewhere.
    """
    home = _absolute(workflow.main_snakefile).parent
    is_apart = not home.is_relative_to(Path.cwd())
    # A source that is not a path is a URL, which the worker fetches itself.
    yield from (it for it in workflow.included if isinstance(it, os.PathLike))
    for rule in workflow.rules:
        # The worker opens the files of `workflow.source_path` for every rule that it parses.
        yield from filter(None, (_flag(it, _SOURCE_PATH) for it in [*rule.input, *rule.params]))
        if (name := rule.script or rule.notebook) and isinstance(rule.basedir, os.PathLike):
            script = _absolute(Path(rule.basedir, name))
            is_project = Path.cwd().is_relative_to(script.parent) or (
                is_apart and script.parent == home
            )
            yield script if is_project else script.parent
    # With checkpoints, the worker also looks at the environments of earlier rules.
    environments = [(rule, rule.conda_env) for rule in workflow.rules]
    environments += [(it.rule, getattr(it.conda_env_spec, "file", None)) for it in members(job)]
    for rule, name in environments:
        if all(isinstance(it, (str, os.PathLike)) for it in (rule.basedir, name)):
            yield from filter(Path.is_file, [Path(rule.basedir, name)])
    yield from _tracked(Path.cwd())
    if is_apart:
        yield from _tracked(home)


def _tracked(folder: Path) -> list[Path]:
    """The files below `folder` that git tracks. Empty without git or without a repository."""
    line = ["git", "-C", str(folder), "ls-files", "-z", "--recurse-submodules"]
    try:
        done = subprocess.run(line, capture_output=True, timeout=_GIT_TIMEOUT_S, check=False)
    except FileNotFoundError:
        return []
    return [folder / os.fsdecode(name) for name in done.stdout.split(b"\0") if name]


def _inputs(workflow: Any, job: Any) -> Iterator[Any]:
    """The files that the job reads, without those that the workers must have themselves."""
    folders = (Path.cwd(), _absolute(workflow.main_snakefile).parent)
    names = list(job.input)
    for member in members(job):
        names += _checkpoint_outputs(workflow, member, job.jobid if job.is_group() else None)
        names += [it for it in member.output if _flag(it, "update")]
    for name in _local(names):
        if source := _flag(name, _SOURCE_PATH):
            yield source
        elif not os.path.isabs(name) or any(map(_absolute(name).is_relative_to, folders)):
            yield name


def _checkpoint_outputs(workflow: Any, job: Any, group_id: str | None) -> list[Any]:
    """The outputs of the checkpoints that the job's input functions ask for.

    The worker calls these functions again. Snakemake keeps no record of what they ask for, so this
    function calls them and watches. To send all checkpoints would give each sample's job the files
    of all samples.
    """
    from snakemake.checkpoints import Checkpoint

    finished = workflow.checkpoints.created_output
    if not finished:
        return []
    outputs: list[Any] = []
    get = Checkpoint.get

    def watch(checkpoint: Any, /, **wildcards: Any) -> Any:
        answer = get(checkpoint, **wildcards)
        outputs.extend(answer.output)
        return answer

    with patch.object(Checkpoint, "get", watch):
        job.rule.expand_input(job.wildcards_dict, groupid=group_id)
    if job.is_updated and not outputs and finished.isdisjoint(job.input):
        # A checkpoint has changed this job, so a function answers from a cache.
        return list(finished)
    return outputs


def members(job: Any) -> list[Any]:
    """The jobs of a group, producers first, or the job itself."""
    return list(job) if job.is_group() else [job]


def _outermost(paths: set[Path]) -> list[Path]:
    """Omits each path that lies in another one, because a folder brings its files."""
    return [path for path in paths if paths.isdisjoint(path.parents)]


def _local(files: Iterable[Any]) -> list[Any]:
    return [it for it in files if not getattr(it, "is_storage", False)]


def _flag(file: Any, name: str) -> Any:
    # A parameter can be any object, and an array of NumPy has `flags` too.
    flags = getattr(file, "flags", None)
    return flags.get(name) if isinstance(flags, dict) else None


def _absolute(name: Any) -> Path:
    return Path(os.path.abspath(name))
