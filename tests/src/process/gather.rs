//! Reads the outputs of a finished job and compares them with those expected from the job's seed.

use std::collections::BTreeMap;
use std::ops::Range;

use client::logic::client::Client;
use client::logic::transfer::{GetId, Output, TransferError};
use node::logic::network::NetworkEffect;
use proto::ids::{FileId, TaskIndex};
use proto::segment::Segment;
use proto::status::OutputKind;
use proto::time::{Duration, Instant};

use super::events::{Observation, Request};
use crate::checkers::{Violation, check};
use crate::plans::JobPlan;
use crate::report::Counter;

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The maximum number of segments read at once.
const AT_ONCE: usize = 4;

/// How long a segment may stay unreadable after all faults have ended.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The guarantee that this module checks.
const PROMISE: &str = "invariant 7: what tasks wrote is there once they are finished";

/// The progress of reading a finished job's results.
pub(super) struct Gather {
    plan: JobPlan,
    /// True if every task of the job has an outcome.
    is_whole: bool,
    /// The next page of the segment list, or `None` once the list is complete.
    page: Option<u64>,
    /// The accepted tasks of each unread segment.
    wanted: BTreeMap<FileId, Vec<Range<u64>>>,
    readings: BTreeMap<GetId, (FileId, Vec<u8>)>,
    /// For each task, true if its result was found or was in an unreadable segment.
    seen: Vec<bool>,
    rest_until: Instant,
}

impl Gather {
    pub(super) fn new(plan: JobPlan, is_whole: bool) -> Gather {
        let seen = vec![false; plan.task_count as usize];
        let wanted = BTreeMap::new();
        let readings = BTreeMap::new();
        Gather { plan, is_whole, page: Some(0), wanted, readings, seen, rest_until: Instant(0) }
    }

    /// Returns the next page of the segment list to request.
    pub(super) fn next_page(&self) -> Option<u64> {
        self.page
    }

    /// Records a page of the segment list: the accepted tasks of each segment, and the next page.
    pub(super) fn listed(
        &mut self,
        ranges: impl Iterator<Item = (FileId, Range<u64>)>,
        next: Option<u64>,
    ) -> Result<(), Violation> {
        for (file, tasks) in ranges {
            self.wanted.entry(file).or_default().push(tasks);
        }
        self.page = next;
        if self.is_done() { self.complete() } else { Ok(()) }
    }

    pub(super) fn is_done(&self) -> bool {
        self.page.is_none() && self.wanted.is_empty()
    }

    /// Returns when to call [`Gather::read`] if nothing else happens.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let is_waiting = self.readings.is_empty() && !self.wanted.is_empty();
        is_waiting.then_some(self.rest_until)
    }

    /// Starts reading the listed segments, a few at a time.
    pub(super) fn read(
        &mut self,
        now: Instant,
        client: &mut Client,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if now < self.rest_until {
            return;
        }
        for &file in self.wanted.keys() {
            if self.readings.len() >= AT_ONCE {
                break;
            }
            if self.readings.values().any(|(reading, _)| *reading == file) {
                continue;
            }
            let transfer = client.transfer_mut();
            let get = transfer.get_file(now, file, 0..u64::MAX, None, effects);
            self.readings.insert(get.expect("a client has few transfers"), (file, Vec::new()));
        }
    }

    /// Handles the output of a transfer. `mended` is the time at which all faults ended.
    pub(super) fn transferred(
        &mut self,
        now: Instant,
        mended: Option<Instant>,
        output: &Output,
        requests: &mut Vec<Request>,
    ) {
        match output {
            Output::Piece { get, offset, content } => {
                let Some((_, bytes)) = self.readings.get_mut(get) else { return };
                let begin = usize::try_from(*offset).expect("a segment is short");
                bytes.resize(bytes.len().max(begin + content.len()), 0);
                bytes[begin..begin + content.len()].copy_from_slice(content);
            }
            Output::Fetched { get, result } => {
                let Some((file, bytes)) = self.readings.remove(get) else { return };
                let Some(tasks) = self.wanted.remove(&file) else { return };
                match result {
                    Ok(_) => {
                        if let Err(broken) = self.compare(file, &bytes, &tasks) {
                            requests.push(Request::Note(Observation::Broken(broken)));
                        }
                        let count: u64 = tasks.iter().map(|tasks| tasks.end - tasks.start).sum();
                        requests.push(Request::Note(Observation::Count(Counter::Results, count)));
                    }
                    Err(error) => {
                        let since = mended.map_or(Duration::ZERO, |at| now.since(at));
                        if !matches!(error, TransferError::NotFound { .. }) && since <= TIMEOUT {
                            self.wanted.insert(file, tasks);
                            self.rest_until = now + RETRY_DELAY;
                            return;
                        }
                        let why = error.to_string();
                        requests.push(Request::Note(Observation::Unreadable { file, why }));
                        for task in tasks.into_iter().flatten() {
                            self.seen[task as usize] = true;
                        }
                    }
                }
                if self.is_done()
                    && let Err(broken) = self.complete()
                {
                    requests.push(Request::Note(Observation::Broken(broken)));
                }
            }
            _ => {}
        }
    }

    /// Checks the accounting and outputs of the tasks that were accepted from a segment.
    fn compare(
        &mut self,
        file: FileId,
        bytes: &[u8],
        accepted: &[Range<u64>],
    ) -> Result<(), Violation> {
        let JobPlan { job, noop, .. } = self.plan;
        let wrong = |seen: String| Violation {
            promise: PROMISE,
            seen: format!("segment {file}, job {job}: {seen}"),
        };
        let segment = Segment::open(bytes).map_err(|error| wrong(error.to_string()))?;
        let sections: Vec<_> = segment.sections().iter().filter(|it| it.job == job).collect();
        for task in accepted.iter().cloned().flatten() {
            let entries = sections.iter().flat_map(|section| section.entries);
            if !entries.clone().any(|entry| entry.task_index == task) {
                return Err(wrong(format!("task {task} has no accounting")));
            }
            let printed = noop.printed(TaskIndex(task));
            let outputs = sections.iter().flat_map(|section| section.outputs_of(TaskIndex(task)));
            let outputs: Vec<_> = outputs.map(|output| (output.kind, output.content)).collect();
            let expected = (OutputKind::Stdout, Ok(&printed[..]));
            let is_same = outputs.iter().all(|output| *output == expected);
            if outputs.is_empty() != printed.is_empty() || !is_same {
                return Err(wrong(format!("task {task} wrote something else")));
            }
            self.seen[task as usize] = true;
        }
        Ok(())
    }

    /// Checks that every task with output has a segment. A crash may lose only accounting.
    fn complete(&self) -> Result<(), Violation> {
        let missing = self.seen.iter().position(|seen| !seen);
        let is_stamp_expired = !self.is_whole || self.plan.noop.output_bytes == 0;
        let is_complete = missing.is_none() || is_stamp_expired;
        check(is_complete, PROMISE, || {
            format!("job {}: nothing is left of task {missing:?}", self.plan.job)
        })
    }
}
