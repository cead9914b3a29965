//! Reads the logs of a job's finished tasks in task order, and continues as more tasks finish.
//!
//! The masters record the segment of a task together with its result. A log consists of standard
//! output and standard error only, not of the files that a task wrote.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use proto::ids::{FileId, JobId};
use proto::segment::{Section, TaskOutputs};
use proto::status::OutputKind;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::SegmentTasks;
use crate::results::output_paths::accepted;
use crate::results::segment_map::{SegmentCache, SegmentMap};

/// A reader of the logs of a job's finished tasks.
#[derive(Debug)]
pub struct JobLogs<'a> {
    client: &'a Client,
    listed: SegmentMap,
    segments: SegmentCache<Printed>,
    /// The ranges that were found but not returned yet, in task order.
    waiting: VecDeque<(Range<u64>, FileId)>,
}

impl Client {
    /// Returns a reader of the logs of a job's finished tasks; see [`JobLogs::next_log`].
    #[must_use]
    pub fn job_logs(&self, job: JobId) -> JobLogs<'_> {
        JobLogs {
            client: self,
            listed: SegmentMap::new(job),
            segments: SegmentCache::new(job),
            waiting: VecDeque::new(),
        }
    }
}

impl JobLogs<'_> {
    /// Returns the log of the next task with a recorded result, or `None` if no new log is
    /// available now.
    ///
    /// The tasks known at one read of the masters' list come in order. The list is read again after
    /// all of them were returned. Tasks that printed nothing are skipped.
    ///
    /// # Errors
    /// [`ClientError`] if the masters or storage do not answer.
    pub fn next_log(&mut self) -> Result<Option<TaskOutputs>, ClientError> {
        if self.waiting.is_empty() {
            self.waiting.extend(self.listed.read(self.client)?);
        }
        self.next_known()
    }

    /// Adds segments that a [`Watch`](crate::Watch) reported, for [`JobLogs::next_known`].
    pub fn add(&mut self, segments: Vec<SegmentTasks>) {
        self.waiting
            .extend(self.listed.unseen(segments).into_iter().map(|it| (it.tasks, it.segment)));
    }

    /// Works like [`JobLogs::next_log`], but does not query the masters for more segments.
    ///
    /// # Errors
    /// [`ClientError`] if storage does not answer.
    pub fn next_known(&mut self) -> Result<Option<TaskOutputs>, ClientError> {
        match self.next_waiting() {
            Err(error) if error.missing_block().is_some() => {
                self.waiting = self.listed.relocate(self.client, &self.waiting)?.into();
                self.next_waiting()
            }
            other => other,
        }
    }

    fn next_waiting(&mut self) -> Result<Option<TaskOutputs>, ClientError> {
        while let Some((tasks, segment)) = self.waiting.front_mut() {
            let (printed, end) = self.segments.load(self.client, *segment, tasks.start, printed)?;
            let known = tasks.start..tasks.end.min(end);
            let next = printed.range(known).next().map(|(_, next)| next.clone());
            tasks.start = next.as_ref().map_or(end, |next| next.task_index + 1);
            if tasks.start >= tasks.end {
                self.waiting.pop_front();
            }
            if next.is_some() {
                return Ok(next);
            }
        }
        Ok(None)
    }

    /// Makes the next read start at the beginning of the list. The masters may add a task's result
    /// to an item that they listed earlier. To get all logs, call this once after the job has
    /// ended.
    pub fn look_again(&mut self) {
        self.listed.look_again();
    }
}

/// The logs of one job's tasks in one segment.
type Printed = BTreeMap<u64, TaskOutputs>;

fn printed(sections: &[Section<'_>]) -> Printed {
    // Accept all tasks here; the caller checks each task against the masters' list.
    let tasks = sections.iter().flat_map(|section| accepted(section, |_| true));
    let streams = tasks.filter_map(|mut task| {
        task.outputs.retain(|it| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr));
        (!task.outputs.is_empty()).then_some((task.task_index, task))
    });
    streams.collect()
}

#[cfg(test)]
mod tests {
    use proto::segment::{AccountingEntry, NewSection, Output, OutputContent, Segment, encode};

    use super::*;

    #[test]
    fn a_segment_yields_the_logs_of_one_job() {
        let job = JobId(7);
        let entry = |task_index| AccountingEntry { task_index, attempt: 1, ..Default::default() };
        let output = |kind, name: &str| Output {
            kind,
            name: name.into(),
            mode: 0,
            is_cut: false,
            content: OutputContent::Packed(b"content".to_vec()),
        };
        let task = |task_index, outputs| TaskOutputs { task_index, attempt: 1, outputs };
        let stream = output(OutputKind::Stderr, "");
        let file = output(OutputKind::File, "file");
        let outputs = [task(3, vec![stream.clone(), file.clone()]), task(4, vec![file])];
        let entries = [1, 3, 4].map(entry);
        let bytes = encode(&[
            NewSection { job, entries: &entries, outputs: &outputs },
            NewSection { job: JobId(8), entries: &entries[..1], outputs: &[] },
        ]);
        let segment = Segment::open(&bytes).unwrap();
        let [first, second] = segment.sections() else { panic!("two jobs") };
        assert_eq!(printed(&[*first]), Printed::from([(3, task(3, vec![stream]))]));
        assert!(printed(&[*second]).is_empty());
    }
}
