//! `remuda submit`: submits one job, or all jobs of a file, and prints their UUIDs.

use std::cell::OnceCell;

use client::Code;
use client::find::ClusterLookup;
use node::text::quoted;
use remuda::blocking::Job;
use remuda::flags::Submit;
use remuda::view::Submitted;
use remuda::{Command, Flow};
use rustix::fs::FileType;
use terminal::connect;
use terminal::failure::Failure;
use terminal::output::progress::RemoteBar;
use terminal::output::{self, json};

pub(crate) fn run(mut flags: Submit) -> Result<(), Failure> {
    if let Some((path, limits)) = flags.flow_file()? {
        return runner::flow::submit(path, &limits, &flags);
    }
    let commands = flags.commands()?;
    let found = OnceCell::new();
    let connect = &|| found.get_or_init(|| connect::cluster(&flags.listing.cluster_args)).clone();
    let mut flow = Flow::check(&commands, connect)?;
    note_shell(&flags, &commands);
    if flags.dry_run {
        for (at, plan) in flow.plans(connect)?.iter().enumerate() {
            for (name, text) in plan.note_codes.iter().zip(&plan.notes) {
                output::note(Code::from_name(name).unwrap_or(Code::Other), text);
            }
            output::print(if at > 0 && !flags.listing.json { "\n" } else { "" })?;
            super::dry_run::print(plan, flags.listing.json)?;
        }
        return Ok(());
    }
    let cluster = connect()?;
    let mut submitted = Vec::new();
    flow.prepare(&cluster, &mut RemoteBar::default())?;
    // The bar of a job is gone before its UUID is printed.
    let mut submit_next = || flow.submit_next(&cluster, &mut RemoteBar::default());
    while let Some(job) = submit_next()? {
        match flags.listing.json {
            true => json::print(&Submitted::from(job.status()?))?,
            false => output::print(&format!("{}\n", job.id()))?,
        }
        for (code, text) in job.notes_with_kinds().coded() {
            // The wait fails with the same words.
            if code != Code::Stuck || !flags.wait {
                output::note(code, text);
            }
        }
        submitted.push(job);
    }
    let fetches = submitted.iter().zip(&commands).filter(|it| !it.1.layouts().is_empty());
    let has_downloads = commands.iter().any(|command| !command.layouts().is_empty());
    if !flags.wait {
        output::notes(
            Code::NotFetched,
            has_downloads.then_some("`get` fetches outputs only with --wait"),
        );
        return Ok(());
    }
    // The results of the done tasks are wanted although others have failed.
    let outcome = super::waiting::wait_for_outcome(&cluster, &submitted).inspect_err(|_| {
        output::notes(
            Code::NotFetched,
            fetches.clone().map(|(job, command)| {
                format!("then fetch its results with: {}", get_command(job, command))
            }),
        );
    })?;
    let mut failures = Vec::from_iter(outcome.err());
    if has_downloads {
        terminal::download::guard_download()?;
    }
    for (job, command) in fetches {
        if let Err(failure) =
            crate::commands::files::transfer::lay_out(job, command.layouts(), false)
        {
            output::note(
                Code::NotFetched,
                &format!(
                    "the outputs that the job has kept are still there; mend the cause, and fetch with: {}",
                    get_command(job, command)
                ),
            );
            failures.push(failure);
        }
    }
    Failure::last_of(failures)
}

fn get_command(job: &Job, command: &Command) -> String {
    let layouts =
        command.layouts().iter().map(|layout| format!(" --as {}", quoted(&layout.text())));
    format!("remuda get job:{}{}", job.id(), String::from_iter(layouts))
}

/// Says what the tasks do not get of this shell: its programs, and its pipe.
fn note_shell(flags: &Submit, commands: &[Command]) {
    if let Ok(found) = ClusterLookup::of_process(flags.listing.cluster_args.cluster.clone()).find()
        && let Some(path) = found.folder.as_deref().and_then(launch::dev::path_of_tasks)
    {
        output::notes(
            Code::OtherProgram,
            commands.iter().find_map(|command| command.note_of_path(path.as_ref())),
        );
    }
    if commands.iter().all(Command::awaits_an_item) && has_unread_pipe() {
        output::note(
            Code::HabitOfRun,
            "submit does not read this pipe: `remuda run` runs a task for each line, and --stdin - passes it on",
        );
    }
}

fn has_unread_pipe() -> bool {
    let stdin = std::io::stdin();
    rustix::fs::fstat(&stdin)
        .is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::Fifo)
        && rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes > 0)
}
