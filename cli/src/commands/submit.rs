//! `remuda submit`: checks jobs, uploads their files, and submits them.
//!
//! - `layers.rs` merges the flags from the command line, a script and a file.
//! - `flow.rs` reads the jobs of `--file`.
//! - `draft.rs` turns flags into a checked draft, using `array.rs`, `inputs.rs` and `needed.rs`.
//! - `notes.rs` warns about settings that are valid but probably unintended.

mod array;
mod draft;
mod flow;
mod inputs;
mod layers;
mod needed;
mod notes;

use client::logic::jobs::JobSelector;
use client::{Client, InputFrom};
use proto::ids::JobId;
use proto::status::{ErrorCode, Reason};
use serde::Serialize;

use self::draft::Planned;
pub(super) use self::draft::apply_limits;
use self::needed::Cluster;
use super::connect::{OrFail, failure};
use super::jobs::seen_state;
use super::waiting;
use crate::failure::Failure;
use crate::flags::Submit;
use crate::output::progress::Progress;
use crate::output::{self, json};
use crate::quantity;

/// The JSON form of a submitted job.
#[derive(Debug, Serialize)]
struct SubmissionJson {
    job: String,
    tasks: u64,
}

/// Submits one job, or all jobs of a file, and prints their UUIDs on standard output.
pub(crate) fn run(flags: &Submit) -> Result<(), Failure> {
    let (script, given) = match &flags.file {
        Some(_) => (None, flags.clone()),
        None => layers::with_script(flags.clone())?,
    };
    let mut cluster = Cluster::new(&given.listing.cluster_args);
    let jobs = match &flags.file {
        Some(path) => flow::plan(path, flags, &mut cluster)?,
        None => vec![draft::plan(given.clone(), script, &mut cluster)?],
    };
    if given.dry_run || jobs.len() > 1 {
        // Check now for errors that would otherwise only appear during the upload.
        for (at, job) in jobs.iter().enumerate() {
            let (survey, notes) = job.draft.survey_with_notes().or_fail()?;
            if job.draft.draft().inputs.iter().any(|it| !matches!(it.from, InputFrom::Local(_))) {
                cluster.client()?.look_up_inputs(&job.draft).or_fail()?;
            }
            if given.dry_run {
                job.notes.iter().chain(&notes).for_each(|note| output::note(note));
                output::print(if at > 0 && !given.listing.json { "\n" } else { "" })?;
                let label = |job| cluster.label(job);
                super::dry_run::run(&job.draft, &survey, &label, given.listing.json)?;
            }
        }
    }
    if given.dry_run {
        return Ok(());
    }
    let client = cluster.client()?;
    let mut submitted: Vec<JobSelector> = Vec::new();
    let mut ids = Vec::new();
    for mut planned in jobs {
        planned.draft.rename_jobs(|job| needed::position(job).map_or(job, |at| ids[at]));
        let job = submit(client, &mut planned)?;
        match given.listing.json {
            true => json::print(&SubmissionJson {
                job: job.to_string(),
                tasks: planned.draft.task_count(),
            })?,
            false => output::print(&format!("{job}\n"))?,
        }
        planned.notes.iter().for_each(|note| output::note(note));
        about_cluster(&planned, client, job)?;
        ids.push(job);
        submitted.push(JobSelector::Id(job));
    }
    if given.wait {
        super::waiting::wait_for(client, &submitted)?;
    }
    Ok(())
}

fn submit(client: &mut Client, planned: &mut Planned) -> Result<JobId, Failure> {
    client.set_replicas(planned.flags.replicas.unwrap_or(0));
    let job = planned.flags.job.map_or_else(client::new_job_id, Ok).or_fail()?;
    let mut bar = Progress::files();
    loop {
        let uploaded =
            client.upload_with_notes(planned.draft.clone(), job, &mut |so_far| bar.count(so_far));
        let (submission, notes) = uploaded.or_fail()?;
        let accepted = match planned.flags.reuse {
            true => client.submit_once(&submission),
            false => client.submit(submission).map(|_| (job, None)),
        };
        match accepted {
            Ok((job, equal)) => {
                planned.notes.extend(notes);
                planned.notes.extend(equal.map(|it| {
                    let (age, state) = (quantity::span(it.age), seen_state(&it));
                    format!("job {job} of {age} ago is the same, nothing new runs; it is {state}")
                }));
                return Ok(job);
            }
            // The upload took so long that some of it may have been deleted.
            Err(error) if error.is_lapsed() => {}
            // Earlier releases left `--replicas` out of the description.
            Err(error)
                if error.code() == Some(ErrorCode::JobDiffers)
                    && planned.draft.remove_replicas() =>
            {
                let note =
                    "the job exists already, and its outputs have the default number of replicas";
                planned.notes.push(note.into());
            }
            // Version 0.1.0 may have submitted the same command line without these variables.
            Err(error)
                if error.code() == Some(ErrorCode::JobDiffers) && !planned.implied.is_empty() =>
            {
                for name in std::mem::take(&mut planned.implied) {
                    planned.draft.remove_variable(name);
                }
            }
            Err(error) => return Err(failure(&error)),
        }
    }
}

/// Prints a note if the cluster is too small for the job, or if a dependency has already failed.
fn about_cluster(planned: &Planned, client: &Client, job: JobId) -> Result<(), Failure> {
    if !planned.flags.wait && !planned.draft.options().after.is_empty() {
        waiting::note_if_stuck(client, job)?;
    }
    if let Some(wanted) = planned.flags.replicas
        && let Ok(answer) = client.ring()
    {
        let node_count = answer.ring.members().iter().filter(|it| it.weight > 0).count();
        if let Some(note) = super::files::too_few_nodes(wanted, node_count) {
            output::note(&note);
        }
    }
    let limits = &planned.flags.limits;
    if limits.cpus.is_none_or(|milli| milli <= 1_000) && limits.mem.is_none() {
        return Ok(());
    }
    let told = client.explained_by_masters(job, None).or_fail()?.told;
    if let Some(told) = told.iter().find(|it| it.reason == Reason::TooLarge) {
        output::note(&format!(
            "no worker is large enough for these tasks: the largest has {}; they wait \
                for a larger one (remuda explain {job})",
            told.text
        ));
    } else if told.iter().any(|it| it.reason == Reason::NoWorker) {
        output::note("the cluster has no worker: the tasks wait for one that is large enough");
    }
    Ok(())
}
