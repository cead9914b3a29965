//! `remuda nodes drain` and `remuda nodes resume`.

use client::logic::answers::NodeSummary;
use client::{Client, Code, Roster};
use node::stop::Stop;
use proto::limits::NAME_BYTES;
use remuda::admin::drain::{self, Until};
use remuda::admin::nodes::described;
use terminal::connect::{OrFail, connect};
use terminal::failure::Failure;
use terminal::output;

use crate::flags::{DrainNodes, Workers};

/// Runs `remuda nodes drain`.
pub(crate) fn drain(flags: &DrainNodes) -> Result<(), Failure> {
    if flags.reason.len() > NAME_BYTES {
        return Err(Failure::usage(format!("--reason takes at most {NAME_BYTES} bytes")));
    }
    let (client, roster, workers) = change(&flags.workers, Some(&flags.reason))?;
    if flags.requeue {
        // A worker that has not heard of the drain would get its tasks back.
        drain::wait(&client, &roster, &workers, Until::Confirmed, &Stop::new())?;
        output::notes(Code::NodeTrouble, drain::requeue(&client, &roster, &workers)?);
    }
    let until = if flags.wait { Until::Idle } else { Until::Confirmed };
    let doubt = drain::wait(&client, &roster, &workers, until, &Stop::new())?;
    for worker in &workers {
        output::print(&format!("{} is drained\n", described(&roster, worker)))?;
    }
    if flags.wait
        && let Some(text) = doubt.as_ref()
    {
        return Err(Failure::failed(text));
    }
    output::notes(Code::NodeTrouble, doubt);
    Ok(())
}

/// Runs `remuda nodes resume`.
pub(crate) fn resume(flags: &Workers) -> Result<(), Failure> {
    let (_, roster, workers) = change(flags, None)?;
    let line = |worker| format!("{} takes tasks again\n", described(&roster, worker));
    output::print(&workers.iter().map(line).collect::<String>())
}

/// Drains or resumes the selected workers, and returns them.
fn change(
    flags: &Workers,
    reason: Option<&str>,
) -> Result<(Client, Roster, Vec<NodeSummary>), Failure> {
    let client = connect(&flags.cluster_args)?;
    let roster = client.roster().or_fail()?;
    let workers = drain::workers(&roster, &flags.nodes)?;
    drain::set(&client, &roster, &workers, reason)?;
    Ok((client, roster, workers))
}
