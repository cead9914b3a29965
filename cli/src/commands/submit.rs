//! `remuda submit`: checks jobs, uploads their files, and submits them.
//!
//! - `layers.rs` merges the flags from the command line, a script and a file.
//! - `flow.rs` reads the jobs of `--file`.
//! - `draft.rs` turns flags into a checked command, using `array.rs`, `inputs.rs` and `needed.rs`.
//! - `notes.rs` warns about settings that are valid but probably unintended.

mod array;
mod draft;
mod flow;
mod inputs;
mod layers;
mod needed;
mod notes;

use client::InputFrom;
use proto::ids::JobId;
use proto::status::Reason;
use remuda::ErrorKind;
use remuda::blocking::{Cluster, Job};
use remuda::view::Submitted;

pub(super) use self::array::Numbers;
use self::draft::Planned;
pub(super) use self::draft::{limits, variables};
pub(super) use self::layers::script;
use self::needed::Finder;
use crate::flags::Submit;
use terminal::connect::OrFail;
use terminal::failure::Failure;
use terminal::output::progress::TransferBar;
use terminal::output::{self, json};

/// Submits one job, or all jobs of a file, and prints their UUIDs on standard output.
pub(crate) fn run(flags: &Submit) -> Result<(), Failure> {
    let (script, given) = match &flags.file {
        Some(_) => (None, flags.clone()),
        None => layers::with_script(flags.clone())?,
    };
    let mut finder = Finder::new(&given.listing.cluster_args);
    let mut jobs = match &flags.file {
        Some(path) => flow::plan(path, flags, &mut finder)?,
        None => vec![draft::plan(given.clone(), script, &mut finder)?],
    };
    if given.dry_run || jobs.len() > 1 {
        rehearse(&mut jobs, &given, &mut finder)?;
    }
    if given.dry_run {
        return Ok(());
    }
    let imported = finder.import()?;
    let (cluster, mut submitted): (_, Vec<Job>) = (finder.cluster()?, Vec::new());
    for Planned { flags, mut command, notes, _stdin } in jobs {
        let earlier = |at: usize| JobId(submitted[at].id().as_u128());
        command.draft().rename_jobs(|job| needed::position(job.0).map_or(job, earlier));
        command.draft().rename_files(|file| {
            Some(*needed::position(file.0).and_then(|at| imported.get(at)).unwrap_or(&file))
        });
        let (is_waiting, known) =
            (!command.draft().options().after.is_empty(), command.notes().len());
        let mut bar = TransferBar::default();
        let job = cluster.submit_checked(command, move |so_far| bar.show(so_far))?;
        match given.listing.json {
            true => json::print(&Submitted::from(job.status()?))?,
            false => output::print(&format!("{}\n", job.id()))?,
        }
        output::notes(notes.iter().chain(&job.notes()[known..]));
        if is_waiting && !flags.wait {
            note_if_stuck(&job)?;
        }
        note_if_small(&flags, cluster, &job)?;
        submitted.push(job);
    }
    if given.wait { super::waiting::wait_for(cluster, &submitted) } else { Ok(()) }
}

/// Finds the errors that would otherwise appear only during the upload, and prints a dry run.
fn rehearse(jobs: &mut [Planned], given: &Submit, finder: &mut Finder<'_>) -> Result<(), Failure> {
    for (at, job) in jobs.iter_mut().enumerate() {
        let (mut plan, draft) = (job.command.plan()?, &mut job.command.draft().clone());
        draft.rename_files(|file| needed::position(file.0).is_none().then_some(file));
        if draft.draft().inputs.iter().any(|it| !matches!(it.from, InputFrom::Local(_))) {
            finder.cluster()?.client().look_up_inputs(draft).or_fail()?;
        }
        if given.dry_run {
            output::notes(job.notes.iter().chain(&plan.notes));
            output::print(if at > 0 && !given.listing.json { "\n" } else { "" })?;
            let sources = plan.inputs.iter_mut().map(|it| &mut it.source);
            sources
                .chain([&mut plan.stdin, &mut plan.image, &mut plan.conda].into_iter().flatten())
                .chain(&mut plan.after)
                .chain(&mut plan.after_any)
                .for_each(|it| finder.label(it));
            super::dry_run::print(&plan, given.listing.json)?;
        }
    }
    Ok(())
}

/// Prints a note if a job depends on a failed or cancelled job.
fn note_if_stuck(job: &Job) -> Result<(), Failure> {
    match job.check_dependencies() {
        Err(stuck) if stuck.kind() == ErrorKind::Unsuccessful => {
            output::note(&format!("{stuck}; {}", stuck.hint().unwrap_or_default()));
        }
        other => _ = other?,
    }
    Ok(())
}

/// Prints a note if the cluster is too small for the job.
fn note_if_small(flags: &Submit, cluster: &Cluster, job: &Job) -> Result<(), Failure> {
    let (client, job) = (cluster.client(), JobId(job.id().as_u128()));
    if let Some(wanted) = flags.replicas
        && let Ok(answer) = client.ring()
    {
        let node_count = answer.ring.members().iter().filter(|it| it.weight > 0).count();
        output::notes(client::too_few_nodes(wanted, node_count));
    }
    if flags.limits.cpus.is_none_or(|milli| milli <= 1_000) && flags.limits.mem.is_none() {
        return Ok(());
    }
    let reasons = client.explained_by_masters(job, None).or_fail()?.told;
    if let Some(reason) = reasons.iter().find(|it| it.reason == Reason::TooLarge) {
        output::note(&format!(
            "no worker is large enough for these tasks: the largest has {}; they wait \
                for a larger one (remuda explain {job})",
            reason.text
        ));
    } else if reasons.iter().any(|it| it.reason == Reason::NoWorker) {
        output::note("the cluster has no worker: the tasks wait for one that is large enough");
    }
    Ok(())
}
