//! `remuda submit`: submits one job, or all jobs of a file, and prints their UUIDs.

use std::cell::OnceCell;

use remuda::flags::Submit;
use remuda::view::Submitted;
use remuda::{Flow, NoteKind};
use terminal::connect;
use terminal::failure::Failure;
use terminal::output::progress::RemoteBar;
use terminal::output::{self, json};

pub(crate) fn run(mut flags: Submit) -> Result<(), Failure> {
    let (commands, found) = (flags.commands()?, OnceCell::new());
    let connect = &|| found.get_or_init(|| connect::cluster(&flags.listing.cluster_args)).clone();
    let mut flow = Flow::check(&commands, connect)?;
    if flags.dry_run {
        for (at, plan) in flow.plans(connect)?.iter().enumerate() {
            output::notes(&plan.notes);
            output::print(if at > 0 && !flags.listing.json { "\n" } else { "" })?;
            super::dry_run::print(plan, flags.listing.json)?;
        }
        return Ok(());
    }
    let (cluster, mut submitted) = (connect()?, Vec::new());
    flow.prepare(&cluster, &mut RemoteBar::default())?;
    // The bar of a job is gone before its UUID is printed.
    let mut submit_next = || flow.submit_next(&cluster, &mut RemoteBar::default());
    while let Some(job) = submit_next()? {
        match flags.listing.json {
            true => json::print(&Submitted::from(job.status()?))?,
            false => output::print(&format!("{}\n", job.id()))?,
        }
        // The wait fails with the same words.
        let notes =
            job.notes_with_kinds().iter().filter(|it| it.0 != NoteKind::Stuck || !flags.wait);
        output::notes(notes.map(|it| it.1));
        submitted.push(job);
    }
    let fetches = submitted.iter().zip(&commands).filter(|it| !it.1.layouts().is_empty());
    if !flags.wait {
        output::notes(fetches.take(1).map(|_| "`get` fetches outputs only with --wait"));
        return Ok(());
    }
    // The results of the done tasks are wanted although others have failed.
    let mut failures =
        Vec::from_iter(super::waiting::wait_for_outcome(&cluster, &submitted)?.err());
    fetches.clone().next().map(|_| super::files::guard_download()).transpose()?;
    for (job, command) in fetches {
        if let Err(failure) = super::files::lay_out(job, command.layouts(), false) {
            output::note(&format!(
                "fetch the results again with: remuda get job:{} --as PATH",
                job.id()
            ));
            failures.push(failure);
        }
    }
    Failure::last_of(failures)
}
