//! Computes the fingerprints of what single tasks read: entries of folders, and results of other jobs.

use proto::description::{Input, InputSource, ResultsInput};
use proto::segment::Output;
use proto::status::OutputKind;

use super::trees::{Trees, is_executable};
use super::version::Version;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::results::output_paths::{OutputAt, output_path};
use crate::results::outputs::{content_id, output_length};
use crate::reuse::fingerprint::{Fingerprint, fingerprint_of};
use crate::reuse::plan::TaskPlan;

/// A task's own file or folder of an input. The default stands for an empty cell.
#[derive(Default, PartialEq)]
pub(super) struct OwnEntry {
    pub(super) name: Vec<u8>,
    content: Fingerprint,
}

/// The place in another job that a task reads.
#[derive(Default)]
struct Address {
    task: u32,
    path: Vec<u8>,
}

impl Version<'_> {
    /// Returns a task's entry of an input, or `None` if the input lacks it.
    pub(super) fn entry(
        &self,
        input: &Input,
        task: u32,
        trees: &mut Trees<'_>,
    ) -> Result<Option<OwnEntry>, ClientError> {
        let InputSource::Tree { tree, .. } = input.source else { return Ok(None) };
        let mut name = node::text::tidy_path(&self.path_of(task, &input.entry));
        let Some(mut entry) = trees.find(tree, &name)? else { return Ok(None) };
        if self.options.row_inputs.contains(&input.name) {
            // The file of a row lies alone in a folder with the row's number, which must not count.
            let file =
                trees.folder(&entry.node)?.and_then(|folder| folder.entries().first().cloned());
            let Some(file) = file else { return Ok(Some(OwnEntry::default())) };
            name.clone_from(&file.name);
            entry = file;
        }
        let mut has_link_out = false;
        let own = trees.fingerprint(&entry, 0, &mut has_link_out)?;
        // Through such a link, a task reads other entries of the tree.
        let around = if has_link_out { tree.0 } else { 0 };
        Ok(Some(OwnEntry {
            name,
            content: fingerprint_of(&[&own.to_le_bytes(), &around.to_le_bytes()]),
        }))
    }

    /// Returns the fingerprint of what each of these tasks reads of the `other` job, if that has it.
    pub(super) fn results(
        &self,
        client: &Client,
        input: &ResultsInput,
        other: &TaskPlan,
        tasks: &[u32],
    ) -> Result<Vec<Option<Fingerprint>>, ClientError> {
        if tasks.is_empty() {
            return Ok(Vec::new());
        }
        if input.path.is_empty() {
            return Ok(vec![fingerprint_of_job(client, other)?; tasks.len()]);
        }
        if !input.is_per_task() && tasks.len() > 1 {
            return Ok(self.results(client, input, other, &tasks[..1])?.repeat(tasks.len()));
        }
        // Each is a task of the other job, and the position in `tasks` of one that reads it.
        let mut readers = Vec::new();
        for (position, task) in tasks.iter().enumerate() {
            readers.extend(self.address(input, *task).map(|address| (address.task, position)));
        }
        readers.sort_unstable();
        let read_tasks = Vec::from_iter(readers.iter().map(|(task, _)| *task));
        let mut fingerprints = vec![None; tasks.len()];
        client.read_old_results(other, &read_tasks, &mut |result| {
            let files = client.task_files(result.outputs)?;
            let first = read_tasks.partition_point(|task| *task < result.task);
            for &(_, position) in
                readers[first..].iter().take_while(|(task, _)| *task == result.task)
            {
                let path = self.address(input, tasks[position]).unwrap_or_default().path;
                fingerprints[position] = match files.clone().into_input(&path) {
                    Some(OutputAt::One(output)) => Some(fingerprint_of_outputs(&[output])?),
                    // The inverted bits tell a folder with one file from that file.
                    Some(OutputAt::Folder(outputs)) => Some(!fingerprint_of_outputs(&outputs)?),
                    None => None,
                };
            }
            Ok(())
        })?;
        Ok(fingerprints)
    }

    fn address(&self, input: &ResultsInput, reader: u32) -> Option<Address> {
        let text = self.path_of(reader, &input.path.replace("{task}", &reader.to_string()));
        let mut parts = text.splitn(2, |byte| *byte == b'/');
        let task = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
        Some(Address { task, path: parts.next().unwrap_or_default().to_vec() })
    }
}

/// Returns the fingerprint of all results of a job, if it has all.
fn fingerprint_of_job(client: &Client, job: &TaskPlan) -> Result<Option<Fingerprint>, ClientError> {
    let tasks = Vec::from_iter(job.reused());
    if tasks.is_empty() || tasks.len() < job.decisions.len() {
        return Ok(None);
    }
    let mut fingerprints = vec![[0; 16]; tasks.len()];
    client.read_old_results(job, &tasks, &mut |result| {
        let declared = client.task_files(result.outputs)?.declared;
        fingerprints[result.task as usize] = fingerprint_of_outputs(&declared)?.to_le_bytes();
        Ok(())
    })?;
    Ok(Some(fingerprint_of(&[fingerprints.as_flattened()])))
}

fn fingerprint_of_outputs(outputs: &[Output]) -> Result<Fingerprint, ClientError> {
    let mut fingerprints = Vec::new();
    for output in outputs {
        // A reader cannot tell an empty stream from one that is not stored.
        if matches!(output.kind, OutputKind::Stdout | OutputKind::Stderr)
            && output_length(output) == 0
        {
            continue;
        }
        let flags =
            [output.kind.to_wire(), is_executable(output.mode).into(), output.is_cut.into()];
        let content = content_id(output)?.0.to_le_bytes();
        fingerprints.push(fingerprint_of(&[output_path(output), &flags, &content]).to_le_bytes());
    }
    fingerprints.sort_unstable();
    Ok(fingerprint_of(&[fingerprints.as_flattened()]))
}
