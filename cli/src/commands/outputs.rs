//! Fetches, prints, lists and stores the outputs of tasks.

use std::collections::BTreeMap;
use std::path::Path;

use client::logic::answers::JobSummary;
use client::{Client, OutputAt, output_length, output_path};
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::download::{is_link, print, refuse_used, show};
use super::entries;
use super::entries::EntryJson;
use super::source::{OutputSource, tidy_path};
use crate::failure::{Context, Failure};
use crate::flags::Put;
use crate::output::human::Table;
use crate::output::progress::Progress;
use crate::output::{self, json};

/// Fetches the selected outputs into a new folder or file.
pub(super) fn get(client: &Client, source: &OutputSource, to: &Path) -> Result<(), Failure> {
    let job = client.status(source.job()).or_fail()?;
    fetch(client, &job, source, to)?;
    // The download succeeded, so ignore it if the masters have stopped responding since.
    if let Ok(Some(kept)) = client.kept(&job) {
        output::note(&format!("the cluster keeps this job {}", super::jobs::kept_text(kept)));
    }
    Ok(())
}

fn fetch(
    client: &Client,
    job: &JobSummary,
    source: &OutputSource,
    to: &Path,
) -> Result<(), Failure> {
    let mut bar = Progress::files();
    let Some(task) = source.task else {
        refuse_used(to)?;
        client.get_job_outputs(job.job, to, &mut |so_far| bar.count(so_far)).or_fail()?;
        drop(bar);
        note_rest(job);
        if job.done_count + job.failed_count > 0 {
            note_no_files(to, 1);
        }
        if let Some(original) = job.retry_of {
            output::note(&format!(
                "this job retries tasks of job {original}; for all tasks under their first index: remuda put job:{original} NAME; remuda get name:NAME"
            ));
        }
        return Ok(());
    };
    match client.output_at(job.job, task, &source.path).or_fail()? {
        OutputAt::Folder(outputs) => {
            refuse_used(to)?;
            client.get_outputs(&outputs, to, &mut |so_far| bar.count(so_far)).or_fail()?;
            drop(bar);
            outputs.iter().for_each(note_cut);
            if source.path.is_empty() {
                note_no_files(to, 0);
            }
            Ok(())
        }
        OutputAt::One(output) => {
            drop(bar);
            note_cut(&output);
            get_one(client, &output, to)
        }
    }
}

fn get_one(client: &Client, output: &Output, to: &Path) -> Result<(), Failure> {
    match &output.content {
        OutputContent::Packed(target) if output.kind == OutputKind::Link => Err(is_link(target)),
        // A device such as /dev/stdout must not be replaced.
        OutputContent::Packed(bytes)
            if to.metadata().is_ok_and(|it| !it.is_file()) || to.starts_with("/dev") =>
        {
            std::fs::write(to, bytes).context(|| format!("write {}", to.display()))
        }
        _ => {
            let mut bar = None;
            client.get_output(output, to, &mut |so_far| show(&mut bar, so_far)).or_fail()
        }
    }
}

/// Prints a note on where tasks must write their files, if a download has only stdout and stderr.
fn note_no_files(to: &Path, depth: usize) {
    fn has_file(folder: &Path, depth: usize) -> bool {
        std::fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| match depth {
            0 => entry.file_name() != "stdout" && entry.file_name() != "stderr",
            _ => has_file(&entry.path(), depth - 1),
        })
    }
    if !has_file(to, depth) {
        output::note("no task left a file: files are kept in $REMUDA_OUTPUTS, or by --output");
    }
}

/// Runs `remuda put job:…`, which stores results so that they outlive their job.
pub(super) fn put(flags: &Put, source: &OutputSource, name: Option<&str>) -> Result<(), Failure> {
    let name = name.ok_or_else(|| {
        Failure::usage("results need a name to be kept").hint("remuda put job:JOB NAME")
    })?;
    let mut client = connect(&flags.cluster_args)?;
    client.set_replicas(flags.replicas.unwrap_or(0));
    let job = client.status(source.job()).or_fail()?;
    let task = source.task.map(|task| task.to_string()).unwrap_or_default();
    let path = tidy_path(&[b"./", task.as_bytes(), b"/", &source.path].concat());
    let (pointer, round) =
        client.put_results(&client.lineage(job.job).or_fail()?, &path).or_fail()?;
    client.set_name(name, pointer, round).or_fail()?;
    output::print(&format!("file:{}\n", pointer.file))?;
    note_rest(&job);
    if job.state.is_final() && job.done_count < job.task_count {
        output::note("only the tasks that are done are in it, also those of retries");
    }
    Ok(())
}

/// Prints one output.
pub(super) fn cat(client: &Client, source: &OutputSource) -> Result<(), Failure> {
    let is_folder = || {
        Failure::usage("the outputs of a task are a folder")
            .hint("print a file of it: remuda cat job:JOB/TASK/stdout")
    };
    let Some(task) = source.task else {
        return Err(is_folder());
    };
    let job = client.status(source.job()).or_fail()?.job;
    match client.output_at(job, task, &source.path).or_fail()? {
        OutputAt::Folder(_) => Err(is_folder()),
        OutputAt::One(output) => {
            note_cut(&output);
            match &output.content {
                OutputContent::Packed(target) if output.kind == OutputKind::Link => {
                    Err(is_link(target))
                }
                OutputContent::Packed(bytes) => output::print_bytes(bytes),
                OutputContent::File { file, .. } => print(client, *file),
            }
        }
    }
}

/// The JSON summary of one task's outputs.
#[derive(Debug, Serialize)]
struct TaskOutputsJson {
    task: u64,
    outputs: usize,
    bytes: u64,
}

/// Lists the selected outputs.
pub(super) fn list(client: &Client, source: &OutputSource, as_json: bool) -> Result<(), Failure> {
    let job = client.status(source.job()).or_fail()?;
    let Some(task) = source.task else {
        return list_tasks(client, &job, as_json);
    };
    let outputs = match client.output_at(job.job, task, &source.path).or_fail()? {
        OutputAt::Folder(outputs) => outputs,
        OutputAt::One(output) => vec![output],
    };
    let mut outputs: Vec<&Output> = outputs.iter().collect();
    outputs.sort_by_key(|output| output_path(output));
    entries::print(outputs.into_iter().map(EntryJson::of_output).collect(), as_json)
}

fn list_tasks(client: &Client, job: &JobSummary, as_json: bool) -> Result<(), Failure> {
    // Tasks arrive in the order in which they were recorded, so sort them by index.
    let mut tasks = BTreeMap::new();
    let mut written = client.outputs(job.job, 0..u64::MAX);
    while let Some(task) = written.next_task().or_fail()? {
        let bytes: u64 = task.outputs.iter().map(output_length).sum();
        tasks.insert(task.task_index, (task.outputs.len(), bytes));
    }
    let shown =
        tasks.into_iter().map(|(task, (outputs, bytes))| TaskOutputsJson { task, outputs, bytes });
    if as_json {
        json::print(&shown.collect::<Vec<_>>())?;
    } else {
        let mut table = Table::new(&["task", "outputs", "bytes"]);
        for it in shown {
            table.row(vec![it.task.to_string(), it.outputs.to_string(), it.bytes.to_string()]);
        }
        output::print(&table.render())?;
    }
    note_rest(job);
    Ok(())
}

/// Prints a note that more outputs may follow, if the job has not finished.
fn note_rest(job: &JobSummary) {
    if !job.state.is_final() {
        let ended = job.done_count + job.failed_count;
        output::note(&format!(
            "the job is {}; these are the outputs of {ended} of {} tasks",
            job.state, job.task_count
        ));
    }
}

/// Prints a note if an output is truncated.
fn note_cut(written: &Output) {
    if written.is_cut {
        let path = String::from_utf8_lossy(output_path(written));
        output::note(&format!("the task wrote more to {path} than is kept: its middle is missing"));
    }
}
