"""A Snakemake executor that runs each job on a Remuda cluster, and carries its files both ways."""

import glob
import json
import os
import shlex
import subprocess
import tempfile
import threading
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Optional
from uuid import uuid4

from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor
from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

from . import containers, credentials, files

# Estimated: the longest upload or download.
_TIMEOUT_S = 24 * 3600
# Estimated: a person does not notice this delay after Ctrl-C.
_STOP_CHECK_S = 0.2
# Estimated: a master has stored a submission that was on its way.
_CANCEL_AGAIN_S = 1
# Computed: 1,000 UUIDs take 37 KB of a command line, and Linux allows at least 128 KB.
_CANCEL_COUNT = 1000
_NO_CLUSTER = 3
# Outputs travel below this folder, so that none has the name of a stream.
_FOLDER = "workflow"


@dataclass
class ExecutorSettings(ExecutorSettingsBase):  # type: ignore[misc]
    """The flags `--remuda-…`. Snakemake understands `Optional`, but not `str | None`."""

    cluster: Optional[str] = field(default=None, metadata={"help": "As `remuda --cluster`."})
    python: str = field(default="python3", metadata={"help": "The Python of the workers."})
    containers: bool = field(
        default=False, metadata={"help": "Run the rules that have `container:` in their images."}
    )
    share_credentials: bool = field(
        default=False,
        metadata={"help": "Put credentials into jobs. They keep them, and admins can read them."},
    )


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
    """No master answers at the moment, or the workflow stops before the answer."""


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

    def __init__(self, workflow: Any, logger: Any) -> None:
        if workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("With --immediate-submit, no output would come back from Remuda.")
        # Snakemake's own list of active jobs is empty during each round of status checks.
        self._unfinished: set[str] = set()
        self._stopping = threading.Event()
        self._omitted: set[str] = set()
        super().__init__(workflow, logger)

    def get_python_executable(self) -> str:
        """The Python of the workers."""
        return shlex.quote(self.executor_settings.python)

    def run_job(self, job: Any) -> None:
        """Uploads the job's files and submits it."""
        # The workers have the workflow under another path.
        command = self.format_job_exec(job).replace(f"{Path.cwd()}/", "")
        # The job stays in its copy of the working folder, despite `--directory` or `workdir:`.
        command += " --directory ."
        if (snakefile := Path(self.snakefile)).parts[0] == "..":
            # Otherwise `workflow.basedir` leads through the working folder, unlike here.
            home, name = shlex.quote(str(snakefile.parent)), shlex.quote(snakefile.name)
            command += f' --snakefile "$(cd {home} && pwd)"/{name}'
        image = self.executor_settings.containers and containers.image(job)
        if image:
            # The check for credentials must see the configuration, which a shell rule may quote.
            self._variables(command)
            command = containers.command(job, self.get_python_executable(), command)
        variables = self._variables(command)
        uuid = str(uuid4())
        flags = [f"--job={uuid}", f"--name=snakemake-{job.name}", *_limits(job)]
        flags += [f"--image={image}"] if image else []
        # The values stay off the command line, which other users of this machine can see.
        flags += [f"--env={name}" for name in variables]
        with tempfile.TemporaryDirectory(dir=self.tmpdir) as stage:
            folder = _FOLDER / files.stage(self.workflow, job, Path(stage, _FOLDER))
            flags += [f"--output={glob.escape(str(folder / it))}" for it in files.results(job)]
            # Remuda does not look for placeholders in a script.
            script = Path(stage, "run")
            quoted = shlex.quote(str(folder))
            script.write_text(f"#!/bin/sh\nmkdir -p {quoted} && cd {quoted} && {command}\n")
            script.chmod(0o755)
            # The job may exist even if the submission is interrupted.
            self._unfinished.add(uuid)
            self._remuda("submit", f"--workdir={stage}", *flags, "--", "./run", variables=variables)
        self.report_job_submission(SubmittedJobInfo(job, uuid, aux={"folder": folder}))

    async def check_active_jobs(
        self, active_jobs: list[SubmittedJobInfo]
    ) -> AsyncIterator[SubmittedJobInfo]:
        """Reports the jobs that have ended, and yields the others."""
        for info in active_jobs:
            uuid = info.external_jobid
            try:
                # Asks for each job by its UUID, because a list of jobs can be cut.
                state = json.loads(self._remuda("status", "--json", uuid))["state"]
                if state in ("done", "failed"):
                    self._fetch(info)
            except _UnreachableError:
                state = "running"
            except (WorkflowError, OSError) as error:
                self._report_failure(info, f"Cannot get the result of the job {uuid}: {error}")
                continue
            if state not in ("done", "failed", "cancelled"):
                yield info
                continue
            self._unfinished.discard(uuid)
            if state == "done":
                self.report_job_success(info)
            else:
                self._report_failure(info, f"The job is {state}; see: remuda logs {uuid}")

    def cancel_jobs(self, active_jobs: list[SubmittedJobInfo]) -> None:
        """Does nothing. Snakemake calls `shutdown` next, which knows all jobs."""

    def shutdown(self) -> None:
        """Cancels the unfinished jobs, after Ctrl-C and also after an error."""
        self._stopping.set()
        uuids = sorted(self._unfinished.copy())
        for start in range(0, len(uuids), _CANCEL_COUNT):
            self._cancel(uuids[start : start + _CANCEL_COUNT])
        self._unfinished.clear()
        super().shutdown()

    def _variables(self, command: str) -> dict[str, str]:
        """The job's variables. Refuses credentials, unless the user shares them."""
        variables: dict[str, str] = dict(self.envvars())
        for name in sorted(credentials.unused_variables(self.workflow) & variables.keys()):
            del variables[name]
            if name not in self._omitted:
                self._omitted.add(name)
                self.logger.info(f"Jobs do not get {name}: the workflow does not use that storage.")
        if not self.executor_settings.share_credentials:
            credentials.refuse(self.workflow, variables, command)
        return variables

    def _fetch(self, info: SubmittedJobInfo) -> None:
        with tempfile.TemporaryDirectory(dir=self.tmpdir) as folder:
            self._remuda("get", f"job:{info.external_jobid}", f"{folder}/job")
            files.deliver(info.job, Path(folder, "job", "0", info.aux["folder"]))

    def _report_failure(self, info: SubmittedJobInfo, message: str) -> None:
        if info.job.is_group():
            # Snakemake drops the message of a group.
            self.logger.error(message)
        self.report_job_error(info, msg=f"{message}\n")

    def _cancel(self, uuids: list[str]) -> None:
        line = self._line("cancel", *uuids)
        for delay_s in (0, _CANCEL_AGAIN_S):
            time.sleep(delay_s)
            try:
                done = subprocess.run(
                    line, capture_output=True, start_new_session=True, timeout=_TIMEOUT_S
                )
            except FileNotFoundError:
                # Without the program, the submission has failed too.
                return
            if done.returncode == 0:
                return
        errors = done.stderr.decode(errors="replace").splitlines()
        # A submission that has failed leaves no job.
        if not all("there is no job" in it for it in errors):
            hint = f"hint: {shlex.join(line)}"
            self.logger.error("\n".join(["Cannot cancel the jobs.", *errors, hint]))

    def _line(self, command: str, *arguments: str) -> list[str]:
        cluster = self.executor_settings.cluster
        return ["remuda", command, *([f"--cluster={cluster}"] if cluster else []), *arguments]

    def _remuda(
        self, command: str, *arguments: str, variables: dict[str, str] | None = None
    ) -> str:
        """Runs `remuda` and returns its output. Ends it early if the workflow stops."""
        if self._stopping.is_set():
            raise _UnreachableError("The workflow has stopped.")
        try:
            # In its own session the program gets no Ctrl-C, which would look like a failed job.
            process = subprocess.Popen(
                self._line(command, *arguments),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env={**os.environ, **(variables or {})},
                start_new_session=True,
            )
        except FileNotFoundError:
            raise WorkflowError("The program remuda is not on the PATH.") from None
        deadline = time.monotonic() + _TIMEOUT_S
        with process:
            try:
                while True:
                    with suppress(subprocess.TimeoutExpired):
                        output, errors = process.communicate(timeout=_STOP_CHECK_S)
                        break
                    if self._stopping.is_set() or time.monotonic() > deadline:
                        raise _UnreachableError(f"remuda {command} has not finished.")
            finally:
                process.kill()
        if process.returncode != 0:
            kind = _UnreachableError if process.returncode == _NO_CLUSTER else WorkflowError
            raise kind(f"remuda {command}: {errors.decode(errors='replace')}")
        return output.decode(errors="replace")
