//! Writes the results that a new job reuses into segments of its own. Small outputs are copied, and
//! large ones stay references, so the old jobs may be forgotten afterwards.

use proto::description::NamedFile;
use proto::ids::JobId;
use proto::limits::SEGMENT_BYTES;
use proto::messages::part::ReusedRange;
use proto::segment::{
    AccountingEntry, ENTRY_BYTES, NewSection, Output, OutputContent, REUSED_ATTEMPT, TREE_OUTPUT,
    TaskOutputs, encode,
};
use proto::status::{OutputKind, RootKind};

use super::old_results::OldResult;
use super::plan::{Decision, TaskPlan};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::notes::{Code, RunReason};

/// The bytes of results that are in memory at a time, as far as the tasks before let one expect.
const BATCH_BYTES: usize = 32 << 20;

/// The tasks of the first batch, and the most of any.
const FIRST_TASKS: usize = 64;
const BATCH_TASKS: usize = 1 << 17;

/// The room for the results in a segment, besides its head and its index.
const ROOM_BYTES: usize = SEGMENT_BYTES - 4_096;

/// The segment that is being filled.
#[derive(Default)]
struct OpenSegment {
    entries: Vec<AccountingEntry>,
    outputs: Vec<TaskOutputs>,
    ranges: Vec<ReusedRange>,
    bytes: usize,
}

impl Client {
    /// Stores the segments, and returns their ranges. A task whose result cannot be had gets another decision.
    pub(super) fn copy_results(
        &self,
        job: JobId,
        plan: &mut TaskPlan,
    ) -> Result<Vec<ReusedRange>, ClientError> {
        let reused = Vec::from_iter(plan.reused());
        let mut next = 0;
        let mut batch_size = FIRST_TASKS;
        let mut open = OpenSegment::default();
        let mut ranges = Vec::new();
        while next < reused.len() {
            let tasks = &reused[next..reused.len().min(next + batch_size)];
            next += tasks.len();
            let results = self.whole_results(plan, tasks)?;
            let byte_count: usize =
                results.iter().map(|result| size_in_segment(&result.outputs)).sum();
            // Later results may be larger, so a batch grows only by steps.
            let most = BATCH_TASKS.min(8 * tasks.len());
            batch_size = (tasks.len() * BATCH_BYTES / byte_count.max(1)).clamp(1, most);
            for task in tasks {
                if results.binary_search_by_key(task, |result| result.task).is_err() {
                    plan.decisions[*task as usize] = Decision::Run(RunReason::Lost);
                }
            }
            for result in results {
                let notices = self.notice_codes(&result.outputs)?;
                // Its files may be cut.
                if notices.contains(&Code::FullDisk) {
                    plan.decisions[result.task as usize] = Decision::Run(RunReason::Lost);
                    continue;
                }
                if open.bytes + size_in_segment(&result.outputs) > ROOM_BYTES {
                    ranges.extend(self.store_segment(job, std::mem::take(&mut open))?);
                }
                open.add(result, !notices.is_empty());
            }
        }
        ranges.extend(self.store_segment(job, open)?);
        plan.keep_longest(&mut ranges, ReusedRange::tasks, ReusedRange::PER_JOB);
        Ok(ranges)
    }

    /// Reads the results of tasks, in order, and protects their files from garbage collection. Leaves out
    /// those that are not whole.
    fn whole_results(&self, plan: &TaskPlan, tasks: &[u32]) -> Result<Vec<OldResult>, ClientError> {
        let mut results = Vec::new();
        is_there(self.read_old_results(plan, tasks, &mut |result| {
            if !result
                .outputs
                .iter()
                .any(|output| output.is_cut && output.kind == OutputKind::Stdout)
            {
                results.push(result);
            }
            Ok(())
        }))?;
        results.sort_unstable_by_key(|result| result.task);
        for result in &mut results {
            if let Some(renewed) = plan.renewed_traces.get(&result.task) {
                result.outputs.retain(|output| !output.is_trace());
                result.outputs.extend(renewed.iter().cloned());
                result.outputs.sort_by(|one, other| one.name.cmp(&other.name));
            }
        }
        let files = Vec::from_iter(results.iter().flat_map(|result| files_of(&result.outputs)));
        if is_there(self.keep_all(&files))? {
            return Ok(results);
        }
        // Some file is gone. Only asking for each task tells which.
        let mut whole = Vec::new();
        for result in results {
            if is_there(self.keep_all(&Vec::from_iter(files_of(&result.outputs))))? {
                whole.push(result);
            }
        }
        Ok(whole)
    }

    fn store_segment(
        &self,
        job: JobId,
        open: OpenSegment,
    ) -> Result<Vec<ReusedRange>, ClientError> {
        let OpenSegment { entries, outputs, ranges, .. } = open;
        if entries.is_empty() {
            return Ok(ranges);
        }
        let segment = encode(&[NewSection { job, entries: &entries, outputs: &outputs }]);
        let segment_uuid = self.put_bytes(segment)?.to_wire();
        Ok(ranges.into_iter().map(|range| ReusedRange { segment_uuid, ..range }).collect())
    }
}

impl OpenSegment {
    fn add(&mut self, result: OldResult, is_noticed: bool) {
        let OldResult { task, accounting, outputs } = result;
        let task_index = u64::from(task);
        self.bytes += size_in_segment(&outputs);
        self.entries.push(AccountingEntry { task_index, attempt: REUSED_ATTEMPT, ..accounting });
        self.outputs.push(TaskOutputs { task_index, attempt: REUSED_ATTEMPT, outputs });
        let is_noticed = is_noticed.into();
        match self
            .ranges
            .last_mut()
            .filter(|last| last.tasks().end == task_index && last.is_noticed == is_noticed)
        {
            Some(last) => last.task_count += 1,
            None => self.ranges.push(ReusedRange {
                first_task: task_index,
                task_count: 1,
                is_noticed,
                ..ReusedRange::default()
            }),
        }
    }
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
