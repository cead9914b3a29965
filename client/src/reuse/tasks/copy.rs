//! Writes the results that a new job reuses into segments of its own. Small outputs are copied, and
//! large ones stay references, so the old jobs may be forgotten afterwards.

use std::cmp::Reverse;
use std::ops::Range;

use proto::description::NamedFile;
use proto::ids::JobId;
use proto::limits::SEGMENT_BYTES;
use proto::messages::part::ReusedRun;
use proto::segment::{
    AccountingEntry, ENTRY_BYTES, NOTICE_PREFIX, NewSection, Output, OutputContent, REUSED_ATTEMPT,
    TREE_OUTPUT, TaskOutputs, encode,
};
use proto::status::{OutputKind, RootKind};

use super::origins::{Decision, Origins, Reason, Stored};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::outputs::output_length;

/// The bytes of results that are in memory at a time, as far as the tasks before let one expect.
const BATCH_BYTES: usize = 32 << 20;

/// The tasks of the first batch, and the most of any.
const FIRST_TASKS: usize = 64;
const BATCH_TASKS: usize = 1 << 17;

/// The room for the results in a segment, besides its head and its index.
const ROOM_BYTES: usize = SEGMENT_BYTES - 4_096;

/// The segment that is being filled.
#[derive(Default)]
struct Open {
    entries: Vec<AccountingEntry>,
    outputs: Vec<TaskOutputs>,
    runs: Vec<ReusedRun>,
    bytes: usize,
}

impl Client {
    /// Stores the segments, and returns their runs. A task whose result cannot be had gets another decision.
    pub(super) fn copy_results(
        &self,
        job: JobId,
        origins: &mut Origins,
    ) -> Result<Vec<ReusedRun>, ClientError> {
        let all = Vec::from_iter(origins.reused());
        let mut rest = &all[..];
        let mut batch_tasks = FIRST_TASKS;
        let mut open = Open::default();
        let mut runs = Vec::new();
        while let Some(tasks) =
            rest.split_off(..batch_tasks.min(rest.len())).filter(|it| !it.is_empty())
        {
            let batch = self.sound_results(origins, tasks)?;
            let bytes: usize = batch.iter().map(|it| size_in_segment(&it.1.1)).sum();
            batch_tasks = (tasks.len() * BATCH_BYTES / bytes.max(1))
                .clamp(1, BATCH_TASKS.min(8 * tasks.len()));
            for task in
                tasks.iter().filter(|task| batch.binary_search_by_key(*task, |it| it.0).is_err())
            {
                origins.decisions[*task as usize] = Decision::Run(Reason::Lost);
            }
            for (task, stored) in batch {
                if open.bytes + size_in_segment(&stored.1) > ROOM_BYTES {
                    runs.extend(self.store_segment(job, std::mem::take(&mut open))?);
                }
                let is_noticed = self.has_notices(&stored.1)?;
                open.add(task.into(), stored, is_noticed);
            }
        }
        runs.extend(self.store_segment(job, open)?);
        Ok(drop_shortest(runs, ReusedRun::tasks, ReusedRun::PER_JOB, origins))
    }

    /// Reads the results of tasks, in order, and stamps their files. Leaves out those that are not whole.
    fn sound_results(
        &self,
        origins: &Origins,
        tasks: &[u32],
    ) -> Result<Vec<(u32, Stored)>, ClientError> {
        let mut batch = Vec::new();
        let read = origins.read(self, tasks, &mut |task, stored| {
            let is_cut = stored.1.iter().any(|it| it.is_cut && it.kind == OutputKind::Stdout);
            batch.extend((!is_cut).then_some((task, stored)));
            Ok(())
        });
        is_there(read)?;
        batch.sort_unstable_by_key(|it| it.0);
        let files = Vec::from_iter(batch.iter().flat_map(|it| files_of(&it.1.1)));
        if is_there(self.keep_all(&files))? {
            return Ok(batch);
        }
        let mut sound = Vec::new();
        for (task, stored) in batch {
            let is_whole = is_there(self.keep_all(&Vec::from_iter(files_of(&stored.1))))?;
            sound.extend(is_whole.then_some((task, stored)));
        }
        Ok(sound)
    }

    fn has_notices(&self, outputs: &[Output]) -> Result<bool, ClientError> {
        let Some(stderr) = outputs.iter().find(|it| it.kind == OutputKind::Stderr) else {
            return Ok(false);
        };
        let end = self.read_output_piece(stderr, output_length(stderr).saturating_sub(4_096))?;
        let last = end.trim_ascii_end().rsplit(|it| *it == b'\n').next();
        Ok(last.is_some_and(|line| line.starts_with(NOTICE_PREFIX.as_bytes())))
    }

    fn store_segment(&self, job: JobId, open: Open) -> Result<Vec<ReusedRun>, ClientError> {
        let Open { entries, outputs, runs, .. } = open;
        if entries.is_empty() {
            return Ok(runs);
        }
        let segment = encode(&[NewSection { job, entries: &entries, outputs: &outputs }]);
        let segment_uuid = self.put_bytes(segment)?.to_wire();
        Ok(runs.into_iter().map(|run| ReusedRun { segment_uuid, ..run }).collect())
    }
}

impl Open {
    fn add(&mut self, task_index: u64, (entry, outputs): Stored, is_noticed: bool) {
        self.bytes += size_in_segment(&outputs);
        self.entries.push(AccountingEntry { task_index, attempt: REUSED_ATTEMPT, ..entry });
        self.outputs.push(TaskOutputs { task_index, attempt: REUSED_ATTEMPT, outputs });
        let is_noticed = is_noticed.into();
        match self
            .runs
            .last_mut()
            .filter(|it| (it.tasks().end, it.is_noticed) == (task_index, is_noticed))
        {
            Some(last) => last.task_count += 1,
            None => self.runs.push(ReusedRun {
                first_task: task_index,
                task_count: 1,
                is_noticed,
                ..ReusedRun::default()
            }),
        }
    }
}

/// Keeps the `most` longest of ascending runs. The tasks of the others run again.
pub(super) fn drop_shortest<T>(
    mut runs: Vec<T>,
    tasks: fn(&T) -> Range<u64>,
    most: usize,
    origins: &mut Origins,
) -> Vec<T> {
    runs.sort_by_key(|run| Reverse(tasks(run).count()));
    for task in runs.drain(most.min(runs.len())..).flat_map(|run| tasks(&run)) {
        origins.decisions[task as usize] = Decision::Run(Reason::Scattered);
    }
    runs.sort_by_key(|run| tasks(run).start);
    runs
}

fn size_in_segment(outputs: &[Output]) -> usize {
    ENTRY_BYTES + outputs.iter().map(Output::packed_bytes).sum::<usize>()
}

fn files_of(outputs: &[Output]) -> impl Iterator<Item = NamedFile> {
    outputs.iter().filter_map(|output| {
        let OutputContent::File { file, length } = output.content else { return None };
        let kind = if output.name == TREE_OUTPUT { RootKind::Tree } else { RootKind::File };
        Some(NamedFile { file, kind, length })
    })
}

/// Returns false if some data no longer exists. An outage of storage must not cost all results.
fn is_there(result: Result<(), ClientError>) -> Result<bool, ClientError> {
    match result {
        Err(error) if error.is_of_gone_data() => Ok(false),
        result => result.map(|()| true),
    }
}
