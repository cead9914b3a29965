"""A Snakemake executor that runs each job on a Remuda cluster, and carries its files both ways."""

import glob
import json
import os
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Optional

from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor
from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

_TIMEOUT_S = 24 * 3600
_NO_CLUSTER = 3
# Outputs travel below this folder, so that none has the name of a stream.
_FOLDER = "workflow"


@dataclass
class ExecutorSettings(ExecutorSettingsBase):  # type: ignore[misc]
    """The flags `--remuda-…`. Snakemake understands `Optional`, but not `str | None`."""

    cluster: Optional[str] = field(default=None, metadata={"help": "As `remuda --cluster`."})
    python: str = field(default="python3", metadata={"help": "The Python of the workers."})


common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=True,
    job_deploy_sources=False,
    can_transfer_local_files=True,
    spawned_jobs_assume_shared_fs=True,
    auto_deploy_default_storage_provider=False,
    pass_envvar_declarations_to_cmd=False,
)


class _UnreachableError(WorkflowError):  # type: ignore[misc]
    """No master answers at the moment."""


def _inside(path: str) -> Path | None:
    """The path from the working folder on, or None if it lies outside."""
    relative = Path(os.path.relpath(path))
    return None if relative.parts[:1] == ("..",) else relative


def _local(files: Iterable[Any]) -> list[str]:
    return [str(it) for it in files if not getattr(it, "is_storage", False)]


def _results(job: Any) -> list[Path]:
    """The files that come back from a job."""
    benchmark = getattr(job, "benchmark", None)
    paths = []
    for name in _local([*job.output, *job.log, *([benchmark] if benchmark else [])]):
        if (path := _inside(name)) is None:
            raise WorkflowError(f"The output {name} lies outside of the working folder.")
        paths.append(path)
    return paths


def _limits(job: Any) -> list[str]:
    flags = [f"--cpus={job.threads}"]
    for name, flag in (
        ("mem_mb", "--mem={}M"),
        ("runtime", "--time-limit={}m"),
        ("gpu", "--resource=gpu={}"),
    ):
        value = job.resources.get(name)
        if isinstance(value, int) and value > 0:
            flags.append(flag.format(value))
    return flags


class Executor(RemoteExecutor):  # type: ignore[misc]
    """Submits, watches and cancels jobs through the `remuda` program."""

    def _remuda(self, command: str, *arguments: str) -> str:
        cluster = self.executor_settings.cluster
        line = ["remuda", command, *([f"--cluster={cluster}"] if cluster else []), *arguments]
        try:
            done = subprocess.run(line, capture_output=True, timeout=_TIMEOUT_S, check=False)
        except FileNotFoundError:
            raise WorkflowError("The program remuda is not on the PATH.") from None
        if done.returncode != 0:
            kind = _UnreachableError if done.returncode == _NO_CLUSTER else WorkflowError
            raise kind(f"remuda {command}: {done.stderr.decode(errors='replace')}")
        return done.stdout.decode(errors="replace")

    def get_python_executable(self) -> str:
        """The Python of the workers."""
        return shlex.quote(self.executor_settings.python)

    def _stage(self, job: Any, stage: Path) -> None:
        """Links the job's files into `stage`. The upload follows the links."""
        names = [*self.workflow.dag.get_sources(), *self.workflow.configfiles, *_local(job.input)]
        paths = {path for name in names if (path := _inside(str(name))) and path.exists()}
        for path in paths:
            # A folder brings its files.
            if paths.isdisjoint(path.parents):
                (stage / path).parent.mkdir(parents=True, exist_ok=True)
                (stage / path).symlink_to(path.resolve())

    def run_job(self, job: Any) -> None:
        """Uploads the job's files and submits it."""
        # The workers have the workflow under another path.
        command = self.format_job_exec(job).replace(f"{Path.cwd()}/", "")
        flags = [f"--name=snakemake-{job.name}", *_limits(job)]
        flags += [f"--output={_FOLDER}/{glob.escape(str(it))}" for it in _results(job)]
        flags += [f"--env={name}={value}" for name, value in self.envvars().items()]
        with tempfile.TemporaryDirectory(dir=self.tmpdir) as stage:
            self._stage(job, Path(stage, _FOLDER))
            # Remuda does not look for placeholders in a script.
            script = Path(stage, "run")
            script.write_text(f"#!/bin/sh\ncd {_FOLDER} && {command}\n")
            script.chmod(0o755)
            uuid = self._remuda("submit", f"--workdir={stage}", *flags, "--", "./run").strip()
        self.report_job_submission(SubmittedJobInfo(job, external_jobid=uuid))

    def _fetch(self, info: SubmittedJobInfo) -> None:
        with tempfile.TemporaryDirectory(dir=self.tmpdir) as folder:
            self._remuda("get", f"job:{info.external_jobid}", f"{folder}/job")
            for path in _results(info.job):
                fetched = Path(folder, "job", "0", _FOLDER, path)
                if os.path.lexists(fetched):
                    path.parent.mkdir(parents=True, exist_ok=True)
                    shutil.move(fetched, path)

    async def check_active_jobs(
        self, active_jobs: list[SubmittedJobInfo]
    ) -> AsyncIterator[SubmittedJobInfo]:
        """Reports the jobs that have ended, and yields the others."""
        for info in active_jobs:
            uuid = info.external_jobid
            try:
                state = json.loads(self._remuda("status", "--json", uuid))["state"]
                if state in ("done", "failed"):
                    self._fetch(info)
            except _UnreachableError:
                state = "running"
            if state == "done":
                self.report_job_success(info)
            elif state in ("failed", "cancelled"):
                self.report_job_error(info, msg=f"The job is {state}; see: remuda logs {uuid}\n")
            else:
                yield info

    def cancel_jobs(self, active_jobs: list[SubmittedJobInfo]) -> None:
        """Cancels the jobs of an interrupted workflow."""
        if active_jobs:
            self._remuda("cancel", *(it.external_jobid for it in active_jobs))
