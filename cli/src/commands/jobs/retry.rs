//! `remuda retry`: creates a new job from the failed or cancelled tasks of another job.

use remuda::flags::{script, variables};
use remuda::view::Retried;
use remuda::{FrontEnd, Retry};
use terminal::connect::{cluster, job_to_read};
use terminal::failure::Failure;
use terminal::output::{self, json};

use super::waiting::wait_for;
use crate::flags;

/// Submits the new job and prints its UUID on standard output.
pub(crate) fn run(flags: &flags::Retry) -> Result<(), Failure> {
    let (job, command) = match (&flags.job, &flags.command[..]) {
        (Some(job), command) => (job.into(), command),
        // Scripts put `--` before a name that may begin with a dash.
        (None, [job]) => (job.to_string_lossy(), &[][..]),
        (None, _) => {
            return Err(Failure::usage("name the job before --, and the program after it"));
        }
    };
    let (mut retry, states) = match (flags.failed, flags.cancelled) {
        (true, true) => (Retry::unsuccessful(), "failed or cancelled"),
        (false, true) => (Retry::cancelled(), "cancelled"),
        (_, false) => (Retry::failed(), "failed"),
    };
    retry.written_by(FrontEnd::Flags).limits(&flags.limits).fresh(flags.fresh);
    retry.keep_checkpoints(flags.keep_checkpoints);
    if let Some(name) = &flags.name {
        retry.name(name);
    }
    flags.cause.map(|it| retry.cause(it));
    flags.exit_code.map(|it| retry.exit_code(it));
    flags.workdir.as_ref().map(|folder| retry.workdir(folder));
    for path in &flags.include {
        retry.include(path);
    }
    variables(&flags.environment)?.into_iter().for_each(|(name, value)| _ = retry.env(name, value));
    retry.words(flags.script.as_deref().map(script).transpose()?, command);
    let such = if flags.cause.is_some() || flags.exit_code.is_some() { "such " } else { "" };
    let cluster = cluster(&flags.listing.cluster_args)?;
    let other = job_to_read(&cluster, &job)?;
    let Some(job) = other.retry(&retry)? else {
        return Err(Failure::usage(format!("job {} has no {such}{states} tasks", other.id()))
            .hint(format!("list its tasks: remuda tasks {}", other.id())));
    };
    match flags.listing.json {
        true => json::print(&Retried::from(job.status()?))?,
        false => output::print(&format!("{}\n", job.id()))?,
    }
    output::all_notes(job.notes_with_kinds());
    if flags.wait { wait_for(&cluster, &[job]) } else { Ok(()) }
}
