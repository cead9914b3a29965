"""Runs the jobs of rules with `container:` in their images."""

import shlex
from pathlib import Path
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError

from . import files

# The flags of a file that need no work in addition to the command.
_PLAIN_FLAGS = {"temp", "protected", "ancient", "directory", "report", "multiext"}
_LIBRARIES = ("OMP", "GOTO", "OPENBLAS", "MKL", "NUMEXPR")


def image(job: Any) -> str | None:
    """The value for `--image`."""
    images = {it.container_img_url for it in files.members(job)}
    if len(images) > 1:
        raise WorkflowError(f"The rules of the group {job.name} must have the same container.")
    found = images.pop()
    return None if found is None else str(found)


def command(job: Any, python: str, with_snakemake: str) -> str:
    """A command for the image. Few images have Snakemake, so a plain shell rule runs without it."""
    from snakemake.shell import shell

    if not _is_plain(job):
        why = f"{job.name} is not a plain shell rule, so its container needs Snakemake."
        check = f"python3 -c 'import snakemake' || {{ echo {shlex.quote(why)} >&2; exit 1; }}"
        # The workers' Python is not in the image.
        return f"{{ {check}; }} && " + with_snakemake.replace(f"{python} -m ", "python3 -m ")
    program = Path(job.resources.get("shell_exec") or shell.get_executable() or "sh").name
    text = f"{shell._get_process_prefix(program)} {job.shellcmd} {shell._process_suffix}"
    folders = shlex.join(f"./{it.parent}" for it in files.results(job))
    threads = " ".join(f"{it}_NUM_THREADS={job.threads}" for it in _LIBRARIES)
    return f"mkdir -p . {folders} && {threads} {shlex.join([program, '-c', text])}"


def _is_plain(job: Any) -> bool:
    if job.is_group() or not job.is_shell or job.is_shadow or job.benchmark:
        return False
    if job.is_containerized and job.conda_env_spec:
        return False
    flags = {flag for it in (*job.input, *job.output, *job.log) for flag in it.flags}
    # Only a worker knows these paths and resources.
    return flags <= _PLAIN_FLAGS and not any(
        it in job.shellcmd for it in (f"{Path.cwd()}/", "<TBD>")
    )
