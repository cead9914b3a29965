//! `remuda debug`: rebuilds a task on this machine.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use client::Code;
use node::text::quoted;
use proto::access::OwnerId;
use proto::description::Runtime;
use remuda::blocking::Debugged;
use terminal::connect::{find, job_to_read};
use terminal::failure::{Context, Failure};
use terminal::output;
use worker::logic::job::JobSpec;
use worker::runtime::{Rebuilding, RebuiltTask};

use super::selection::Selection;
use crate::flags::DebugTask;

pub(crate) fn run(flags: &DebugTask) -> Result<(), Failure> {
    flags.dir.as_deref().map(refuse_used).transpose()?;
    let text = flags.task.strip_prefix("job:").unwrap_or(&flags.task);
    let numbered =
        text.rsplit_once('/').and_then(|(job, task)| Some((job, task.parse::<u64>().ok()?)));
    let unnamed = || {
        Failure::usage(format!("{:?} names no task", flags.task))
            .hint("write JOB/TASK, such as last/0; `remuda tasks JOB --failed` lists some")
    };
    if numbered.is_none() && flags.file.is_none() {
        return Err(unnamed());
    }
    let selection = Selection::open(flags.file.as_deref(), &flags.cluster_args)?;
    let cluster = &selection.cluster;
    let (job, task) = match (selection.task(text)?, numbered) {
        (Some(found), _) => (cluster.job_with_id(found.job), found.task),
        (None, Some((job, task))) => (job_to_read(cluster, job)?, task),
        (None, None) => return Err(unnamed()),
    };
    let local_masters = selection.flow.as_ref().and_then(|flow| flow.local_masters());
    let Debugged { part, position, description, mut options, script, notes } =
        job.debugged(task, ("--trust-owner", flags.trust_owner))?;
    match description.runtime {
        Runtime::Command { .. } if !options.is_transfer => {}
        Runtime::Calls(_) => {
            let hint = format!("in Python: {}", job.debug_lines()?(task));
            return Err(Failure::usage("this task is a Python call").hint(hint));
        }
        _ => return Err(Failure::usage("this task runs no program of yours")),
    }
    output::notes(Code::Debugging, notes);
    options.checkpoint.take_if(|_| flags.fresh);
    // The tasks of a local flow have the variables of the shell.
    let is_passed = |name: &OsString| {
        options.secrets.iter().any(|it| name == it.as_str())
            || local_masters.is_some() && !name.as_encoded_bytes().starts_with(b"REMUDA_")
    };
    let variables = std::env::vars_os().filter(|(name, _)| is_passed(name)).collect();
    let spec = JobSpec {
        job: part,
        task_count: position.0 + 1,
        program: script,
        input_files: Vec::new(),
        description,
        options,
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: OwnerId::NONE,
    };
    let rebuilding = Rebuilding {
        spec,
        task: position,
        masters: local_masters
            .map_or_else(|| find(&flags.cluster_args).map(|it| it.addresses), Ok)?,
        variables,
    };
    let place = flags.dir.clone().unwrap_or_else(std::env::temp_dir);
    let make = || {
        tempfile::Builder::new()
            .prefix(".remuda-debug-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(&place)
    };
    let data = fs::create_dir_all(&place)
        .and_then(|()| make())
        .context(|| format!("make a folder in {}", place.display()))?
        .keep();
    let status = rebuilding.visit(cluster.client().with_replicas(0), &data, |it| visit(it, flags));
    if let Err(error) = worker::remove_data(&data) {
        output::note(Code::Leftovers, &format!("cannot remove {}: {error}", data.display()));
    }
    match status.context(|| format!("debug {}", flags.task))? {
        status if status.success() => Ok(()),
        status => std::process::exit(status.code().unwrap_or(128 + status.signal().unwrap_or(0))),
    }
}

fn refuse_used(folder: &Path) -> Result<(), Failure> {
    if folder.exists() && !fs::read_dir(folder).is_ok_and(|mut all| all.next().is_none()) {
        return Err(Failure::usage(format!("{} is not an empty folder", folder.display()))
            .hint("name a new one"));
    }
    Ok(())
}

fn visit(task: &RebuiltTask<'_>, flags: &DebugTask) -> io::Result<ExitStatus> {
    output::notes(Code::Debugging, &task.notes);
    let status = if flags.run {
        task.run()?
    } else {
        let mut words = Vec::from_iter(task.words().map(|it| quoted(&String::from_utf8_lossy(it))));
        words.extend(task.stdin().map(|it| format!("<{}", quoted(&it.to_string_lossy()))));
        let end = if flags.dir.is_some() { "leaves it" } else { "leaves it and removes its files" };
        output::essential_note(&format!(
            "this shell is in the task's folder; `exit` {end}. The task runs:"
        ));
        eprintln!("{}", words.join(" "));
        task.open_shell()?
    };
    flags.dir.iter().try_for_each(|it| task.keep_files(it))?;
    Ok(status)
}
