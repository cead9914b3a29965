//! Describes the jobs that commands would make, with the plan of their reuse. It changes nothing.

use client::{Code, InputFrom, Notes, ReusePlan};

use super::inputs::{JobInput, Origin};
use super::plan::CheckedCommand;
use super::resolve::Connect;
use super::send::SentSteps;
use crate::blocking::Cluster;
use crate::command::Identity;
use crate::error::Result;
use crate::view::Plan;

/// How long a dry run waits for masters that it can do without.
const OPTIONAL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Describes each job, and finds the errors that would otherwise appear only during an upload.
pub(super) fn describe(
    commands: &[&CheckedCommand],
    names: &[String],
    connect: Connect<'_>,
) -> Result<Vec<Plan>> {
    let mut plans = Vec::new();
    for command in commands {
        plans.push(command.plan_in_flow(names)?);
        for input in &command.job.inputs {
            look_up(input, connect)?;
        }
    }
    Ok(plans)
}

/// Fails if an input that is to come from the cluster does not exist there.
fn look_up(input: &JobInput, connect: Connect<'_>) -> Result<()> {
    let found = match &input.origin {
        Origin::Files(InputFrom::Name { name, path }) => {
            let cluster = connect()?;
            cluster.client().resolve(cluster.client().name(name)?.pointer, path)?
        }
        Origin::Files(InputFrom::File { file, path }) => {
            connect()?.client().resolve_file(*file, path)?
        }
        _ => return Ok(()),
    };
    if !input.entry.is_empty() && !matches!(found, client::Resolved::Folder(_)) {
        return Err(client::ClientError::NoEntry { path: input.entry.clone() }.into());
    }
    Ok(())
}

/// Adds to each description which tasks would run.
pub(super) fn add_reuse(
    commands: &[&CheckedCommand],
    plans: &mut [Plan],
    connect: Connect<'_>,
) -> Result<()> {
    if commands.iter().any(|command| matches!(command.identity, Identity::OfTasks(_))) {
        return plan_reuse(commands, plans, &connect()?);
    }
    if commands.iter().any(|command| command.identity == Identity::OfContent) {
        // Released scripts check such jobs without a cluster.
        let planned = connect().and_then(|cluster| {
            plan_reuse(commands, plans, &cluster.with_timeout(OPTIONAL_TIMEOUT))
        });
        if let Err(error) = planned
            && let Some(plan) = plans.first_mut()
        {
            let mut notes = Notes::default();
            notes.push(Code::NotCompared, [format!("cannot tell what would be reused: {error}")]);
            plan.notes.extend_from_slice(notes.texts());
            plan.note_codes.extend(notes.code_names());
        }
    }
    Ok(())
}

fn plan_reuse(commands: &[&CheckedCommand], plans: &mut [Plan], cluster: &Cluster) -> Result<()> {
    // Its uploads only compute the UUIDs of files.
    let client = cluster.client().rehearsing();
    let mut steps = SentSteps::default();
    for (&command, plan) in commands.iter().zip(plans) {
        let mut command = command.clone();
        let mut notes = Notes::default();
        let mut reuse = ReusePlan::run_all(command.choose_uuid()?);
        match command.identity {
            Identity::Random | Identity::Given(_) => {}
            Identity::OfContent | Identity::OfTasks(_) if command.needs_workers() => {
                let text =
                    "a dry run imports nothing, so it cannot tell which tasks would be reused";
                notes.push(Code::NotCompared, [text.to_owned()]);
            }
            Identity::OfContent | Identity::OfTasks(_) => {
                let stored = command.store(cluster, &client, &steps.jobs, &mut |_| {})?;
                if let Some(unit) = &stored.reuse {
                    reuse = stored.client.plan_reuse(&stored.submission, unit, &steps.results)?;
                }
                notes = cluster.notes_of_reuse(&reuse, &command.job);
                let counts = reuse.run_counts(plan.tasks).into_iter();
                plan.tasks_to_run =
                    Some(counts.map(|(reason, count)| (reason.name().to_owned(), count)).collect());
            }
        }
        plan.notes.extend(notes.sentences().map(|text| command.front_end.spell(&text)));
        plan.note_codes.extend(notes.code_names());
        steps.add(reuse);
    }
    Ok(())
}
