//! Collects what workers have said about the tasks of a whole job.
//!
//! A worker stores its notices beside a task's outputs, and marks the outcome. The masters count
//! the marked tasks, so a job without notices costs no reading.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::limits::BLOCK_BYTES;
use proto::segment::Output;
use proto::status::{OutputKind, TaskState};

use super::details::Details;
use super::old_workers::Doubt;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::notes::{Code, Notes, last_notices, notices_among, read_notice};
use crate::results::outputs::output_length;

/// The number of different notices that are shown.
const SHOWN: usize = 5;

/// The bytes at the end of a standard error that are searched, and the most that storage sends.
const END_BYTES: u64 = 16 << 10;
const READ_BYTES: u64 = 256 << 20;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Notice {
    text: String,
    code: Code,
}

/// The tasks that have one notice.
struct Noticed {
    task_count: u64,
    first_task: u64,
}

#[derive(Default)]
struct Tally {
    notices: BTreeMap<Notice, Noticed>,
    is_estimate: bool,
    /// The last reason of a lost attempt.
    trouble: Option<String>,
    /// The last report of a save that is missing.
    unsaved: Option<String>,
}

impl Client {
    /// Returns the sentences that the user of a job must know although its tasks are done, or will
    /// be. Each says how many tasks it concerns.
    pub fn notices(&self, whole: &WholeJob) -> Result<Vec<String>, ClientError> {
        Ok(self.coded_notices(whole)?.texts().to_vec())
    }

    /// Works like [`Client::notices`], with their codes.
    pub fn coded_notices(&self, whole: &WholeJob) -> Result<Notes, ClientError> {
        let mut notes = self.notices_without_repairs(whole)?;
        notes.push(Code::MixedResults, self.mixture(whole)?);
        Ok(notes)
    }

    /// Returns the last reason that a worker has given for losing an attempt of a job.
    pub fn trouble(&self, job: proto::ids::JobId) -> Result<Option<String>, ClientError> {
        Ok(Some(plain(&self.details(job)?.trouble)).filter(|reason| !reason.is_empty()))
    }

    /// Works like [`Client::notices`], but says nothing of repairs.
    pub fn notices_of_workers(&self, whole: &WholeJob) -> Result<Vec<String>, ClientError> {
        Ok(self.notices_without_repairs(whole)?.texts().to_vec())
    }

    fn notices_without_repairs(&self, whole: &WholeJob) -> Result<Notes, ClientError> {
        let tally = self.tally(whole)?;
        let mut notes = tally.sentences();
        notes.push(Code::Checkpoint, tally.unsaved);
        if let Some(reason) = tally.trouble {
            let lost = count_of(whole.summary().lost_attempts, "lost attempt");
            notes.push(Code::LostAttempts, [format!("{lost}; the last reason: {reason}")]);
        }
        let sentence = |doubt: Doubt, whose: &str| {
            let tasks = count_of(doubt.task_count, "task");
            format!("{tasks}{whose}: {}; upgrade all nodes, and run that job again", doubt.reason)
        };
        if let Some(doubt) = self.doubt(whole)? {
            notes.push(Code::OldWorker, [sentence(doubt, "")]);
        } else if let Some((source, doubt)) = self.doubted_source(whole)? {
            notes.push(Code::OldWorker, [sentence(doubt, &format!(" of its source {source}"))]);
        }
        Ok(notes)
    }

    /// Returns the codes of the notices of all tasks.
    pub(crate) fn notice_codes_of_job(&self, whole: &WholeJob) -> Result<Vec<Code>, ClientError> {
        let mut tasks = Vec::new();
        for (position, part) in whole.counted_parts() {
            if part.entry.noticed_count == 0 {
                continue;
            }
            let sample = self.details(part.id())?.noticed;
            if (sample.len() as u64) < part.entry.noticed_count {
                // The masters' sample may lack the only task with some notice.
                return self.notice_codes_in(whole, WholeJob::ALL);
            }
            tasks.extend(counted_tasks(whole, position, &sample));
        }
        tasks.sort_by_key(|task| task.start);
        if tasks.is_empty() { Ok(Vec::new()) } else { self.notice_codes_in(whole, &tasks) }
    }

    fn notice_codes_in(
        &self,
        whole: &WholeJob,
        tasks: &[Range<u64>],
    ) -> Result<Vec<Code>, ClientError> {
        let mut codes = BTreeSet::new();
        let mut sections = self.sections_in(whole, tasks);
        while let Some(section) = sections.next_section()? {
            for task in section.outputs_with_notices()? {
                codes.extend(self.notice_codes(&task.outputs)?);
            }
        }
        Ok(Vec::from_iter(codes))
    }

    pub(crate) fn notice_codes(&self, outputs: &[Output]) -> Result<Vec<Code>, ClientError> {
        Ok(self.notices_in(outputs)?.into_iter().map(|notice| notice.code).collect())
    }

    /// Calls `visit` with each notice that is stored beside the outputs of these tasks.
    pub fn visit_notices(
        &self,
        whole: &WholeJob,
        tasks: Range<u64>,
        mut visit: impl FnMut(u64, Code, &str),
    ) -> Result<(), ClientError> {
        if whole.counted_parts().all(|(_, part)| part.entry.noticed_count == 0) {
            return Ok(());
        }
        let mut sections = self.sections_in(whole, &[tasks]);
        while let Some(section) = sections.next_section()? {
            for task in section.outputs_with_notices()? {
                for (code, text) in notices_among(&task.outputs).coded() {
                    visit(task.task_index, code, &plain(text.as_bytes()));
                }
            }
        }
        Ok(())
    }

    fn notices_in(&self, outputs: &[Output]) -> Result<Vec<Notice>, ClientError> {
        let notice = |(code, text): (Code, &str)| Notice { text: plain(text.as_bytes()), code };
        if outputs.iter().any(Output::is_notices) {
            return Ok(notices_among(outputs).coded().map(notice).collect());
        }
        // Workers up to 0.5.0 have stored them in the standard error.
        let Some(stderr) = stderr_among(outputs) else { return Ok(Vec::new()) };
        let start = output_length(stderr).saturating_sub(END_BYTES);
        let end = self.read_output_piece(stderr, start)?;
        Ok(last_notices(&end).map(|line| notice(read_notice(&line))).collect())
    }

    fn tally(&self, whole: &WholeJob) -> Result<Tally, ClientError> {
        let mut tally = Tally::default();
        for (position, part) in whole.counted_parts() {
            let noticed_count = part.entry.noticed_count;
            let lost_count = part.summary.lost_attempts;
            // The masters name only a sample of the marked tasks.
            let Details { trouble, noticed: sample, .. } = self.details(part.id())?;
            match read_notice(&plain(&trouble)) {
                (Code::Checkpoint, text) => tally.unsaved = Some(text.to_owned()),
                _ if lost_count > 0 && !trouble.is_empty() => tally.trouble = Some(plain(&trouble)),
                _ => {}
            }
            if noticed_count == 0 {
                continue;
            }
            // A retry may have replaced some of them. We take the sample's share for that of all.
            let counted = counted_tasks(whole, position, &sample);
            let sample_size = sample.len() as u64;
            let task_count =
                noticed_count.max(sample_size) * counted.len() as u64 / sample_size.max(1);
            self.add_notices(whole, &counted, task_count, &mut tally)?;
        }
        Ok(tally)
    }

    /// Reads the notices of tasks that stand for `task_count` tasks.
    fn add_notices(
        &self,
        whole: &WholeJob,
        tasks: &[Range<u64>],
        task_count: u64,
        tally: &mut Tally,
    ) -> Result<(), ClientError> {
        let mut sections = self.sections_in(whole, tasks);
        let mut byte_count = 0;
        let mut read_count = 0;
        let mut found = BTreeMap::<Notice, BTreeSet<u64>>::new();
        while byte_count < READ_BYTES
            && let Some(section) = sections.next_section()?
        {
            for task in section.outputs_with_notices()? {
                if byte_count >= READ_BYTES {
                    break;
                }
                for notice in self.notices_in(&task.outputs)? {
                    found.entry(notice).or_default().insert(task.task_index);
                }
                read_count += 1;
                let stderr_bytes = stderr_among(&task.outputs).map_or(0, output_length);
                byte_count += stderr_bytes.min(BLOCK_BYTES as u64);
            }
            byte_count += section.byte_count();
        }
        for (notice, tasks) in found {
            let first_task = tasks.first().copied().unwrap_or_default();
            let noticed =
                tally.notices.entry(notice).or_insert(Noticed { task_count: 0, first_task });
            noticed.task_count += task_count * tasks.len() as u64 / read_count;
            noticed.first_task = noticed.first_task.min(first_task);
            tally.is_estimate |= read_count < task_count && (tasks.len() as u64) < read_count;
        }
        Ok(())
    }

    /// Says how many tasks each version has done, if there are several.
    fn mixture(&self, whole: &WholeJob) -> Result<Option<String>, ClientError> {
        let versions = if whole.has_retries() { self.versions(whole)? } else { Vec::new() };
        let mut counts = BTreeMap::<u32, u64>::new();
        for (range, part) in
            whole.outcomes(0..u64::MAX).filter(|(range, _)| range.state == TaskState::Done)
        {
            *counts.entry(versions[part]).or_default() += range.tasks.end - range.tasks.start;
        }
        let each = counts
            .iter()
            .map(|(it, count)| format!("{} by version {it}", count_of(*count, "task")));
        let each = each.collect::<Vec<_>>().join(", ");
        Ok((counts.len() > 1)
            .then(|| format!("the job was repaired, and its results are mixed: {each}")))
    }
}

impl Tally {
    /// Returns the commonest notices, and the number of the others.
    fn sentences(&self) -> Notes {
        let mut all = Vec::from_iter(&self.notices);
        all.sort_by_key(|(_, tasks)| (std::cmp::Reverse(tasks.task_count), tasks.first_task));
        // Each worker says this once, with its own example.
        let mut has_example = false;
        all.retain(|(notice, _)| {
            notice.code != Code::DroppedFiles || !std::mem::replace(&mut has_example, true)
        });
        let about = if self.is_estimate { "about " } else { "" };
        let mut notes = Notes::default();
        for (Notice { text, code }, Noticed { task_count, first_task }) in all.iter().take(SHOWN) {
            let tasks = match task_count {
                _ if *code == Code::DroppedFiles => format!("task {first_task}"),
                1 => format!("1 task (task {first_task})"),
                _ => format!("{about}{task_count} tasks, such as task {first_task}"),
            };
            notes.push(*code, [format!("{tasks}: {text}")]);
        }
        let more: u64 = all.iter().skip(SHOWN).map(|(_, tasks)| tasks.task_count).sum();
        if more > 0 {
            notes.push(
                Code::MoreEntries,
                [format!("{about}{} in `remuda logs --stderr`", count_of(more, "more notice"))],
            );
        }
        notes
    }
}

/// Returns the tasks of one part's sample that still count, by their numbers in the whole job.
fn counted_tasks(whole: &WholeJob, position: usize, sample: &[Range<u64>]) -> Vec<Range<u64>> {
    let counted = sample.iter().filter_map(|range| whole.counted_number(position, range.start));
    counted.map(|task| task..task + 1).collect()
}

fn stderr_among(outputs: &[Output]) -> Option<&Output> {
    outputs.iter().find(|output| output.kind == OutputKind::Stderr)
}

fn count_of(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn plain(text: &[u8]) -> String {
    format!("{:.500}", String::from_utf8_lossy(text).replace(char::is_control, " "))
}
