//! `remuda explain`: prints why a job or task is in its state, and what to do; or what has made a file of a flow.

use std::path::Path;

use remuda::FileOrigin;
use terminal::failure::Failure;
use terminal::output::{self, json};

use super::selection::Selection;
use crate::flags::Explain;

/// Runs `remuda explain`.
pub(crate) fn run(flags: &Explain) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.listing.cluster_args)?;
    let text = flags.job.as_str();
    // A folder of results may have the name of its step.
    if let Some(flow) = &selection.flow
        && Path::new(text).exists()
        && !flow.run().has_step(text)
    {
        let origin = flow.run().origin(text)?;
        return if flags.listing.json {
            json::print(&origin)
        } else {
            output::print(&words_of(&origin))
        };
    }
    let of_row = if text.contains('/') { selection.task(text)? } else { None };
    let found = match of_row {
        Some(task) => selection.cluster.job_with_id(task.job).explain(Some(task.task))?,
        None => selection.job(text)?.explain(flags.task)?,
    };
    if flags.listing.json { json::print(&found) } else { output::print(&found.to_string()) }
}

fn words_of(FileOrigin { task, command, inputs, is_current, .. }: &FileOrigin) -> String {
    let mut text = format!("step     {}\n", format!("{} {}", task.step, task.row).trim_end());
    text += &format!("task     {}/{}\n", task.job, task.task);
    text += &format!("command  {}\n", command.trim().replace('\n', "\n         "));
    text.extend(inputs.iter().map(|input| format!("input    {input}\n")));
    if !is_current {
        text += "The file differs from the output of that task: it was changed, or is from an earlier run.\n";
    }
    text.split('\n')
        .map(|line| remuda::view::plain_text(line.as_bytes()))
        .collect::<Vec<_>>()
        .join("\n")
}
