//! Collects what workers have said about the tasks of a whole job.
//!
//! A worker appends its notices to a task's standard error, and marks the outcome. The masters count
//! the marked tasks, so a job without notices costs no reading.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::limits::BLOCK_BYTES;
use proto::segment::{DROPPED_FILES, NOTICE_PREFIX};
use proto::status::{OutputKind, TaskState};

use super::details::Details;
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::Lineage;
use crate::outputs::output_length;

/// The number of different notices that are shown.
const SHOWN: usize = 5;

/// The bytes at the end of a standard error that are searched, and the most that storage sends.
const END_BYTES: u64 = 16 << 10;
const READ_BYTES: u64 = 256 << 20;

/// The tasks with each notice.
#[derive(Default)]
struct Tally {
    /// Their number, and the first of them.
    by_text: BTreeMap<String, (u64, u64)>,
    is_estimate: bool,
}

impl Client {
    /// Returns the sentences that the user of a job must know although its tasks are done, or will
    /// be. Each says how many tasks it concerns.
    pub fn notices(&self, whole: &Lineage) -> Result<Vec<String>, ClientError> {
        Ok(self.notices_of_workers(whole)?.into_iter().chain(self.mixture(whole)?).collect())
    }

    /// Returns the last reason that a worker has given for losing an attempt of a job.
    pub fn trouble(&self, job: proto::ids::JobId) -> Result<Option<String>, ClientError> {
        Ok(Some(plain(&self.details(job)?.trouble)).filter(|it| !it.is_empty()))
    }

    /// Works like [`Client::notices`], but says nothing of repairs.
    pub fn notices_of_workers(&self, whole: &Lineage) -> Result<Vec<String>, ClientError> {
        let (tally, trouble) = self.tally(whole)?;
        let lost = count_of(whole.summary().lost_attempts, "lost attempt");
        let trouble = trouble.map(|reason| format!("{lost}; the last reason: {reason}"));
        let doubt = match self.doubt(whole)? {
            Some(own) => Some((String::new(), own)),
            None => {
                self.doubted_source(whole)?.map(|(job, it)| (format!(" of its source {job}"), it))
            }
        };
        let doubt = doubt.map(|(whose, it)| {
            let tasks = count_of(it.task_count, "task");
            format!("{tasks}{whose}: {}; upgrade all nodes, and run that job again", it.reason)
        });
        Ok(tally.sentences().chain(trouble).chain(doubt).collect())
    }

    pub(crate) fn has_notice(&self, whole: &Lineage, text: &str) -> Result<bool, ClientError> {
        Ok(self.tally(whole)?.0.by_text.keys().any(|notice| notice.starts_with(text)))
    }

    /// Returns the notices, and the last reason of a lost attempt.
    fn tally(&self, whole: &Lineage) -> Result<(Tally, Option<String>), ClientError> {
        let mut tally = Tally::default();
        let mut trouble = None;
        for (at, part) in whole.counted_parts() {
            let noticed_count = part.entry.noticed_count;
            let lost_count = part.summary.lost_attempts;
            if noticed_count + lost_count == 0 {
                continue;
            }
            let Details { trouble: reason, noticed: tasks, .. } = self.details(part.id())?;
            trouble = (lost_count > 0 && !reason.is_empty()).then(|| plain(&reason)).or(trouble);
            let counted = tasks.iter().filter_map(|it| whole.counted_number(at, it.start));
            let counted: Vec<_> = counted.map(|task| task..task + 1).collect();
            let sampled = tasks.len() as u64;
            let all = noticed_count.max(tasks.len() as u64);
            self.add_notices(
                whole,
                &counted,
                all * counted.len() as u64 / sampled.max(1),
                &mut tally,
            )?;
        }
        Ok((tally, trouble))
    }

    /// Reads the notices of tasks that stand for `task_count` tasks.
    fn add_notices(
        &self,
        whole: &Lineage,
        tasks: &[Range<u64>],
        task_count: u64,
        tally: &mut Tally,
    ) -> Result<(), ClientError> {
        let mut sections = self.sections_in(whole, tasks);
        let mut byte_count = 0;
        let mut read_count = 0;
        let mut found = BTreeMap::<String, BTreeSet<u64>>::new();
        while byte_count < READ_BYTES
            && let Some(section) = sections.next_section()?
        {
            for task in section.outputs()? {
                let stderr = task.outputs.iter().find(|it| it.kind == OutputKind::Stderr);
                let Some(stderr) = stderr.filter(|_| byte_count < READ_BYTES) else { continue };
                let length = output_length(stderr);
                let end = self.read_output_piece(stderr, length.saturating_sub(END_BYTES))?;
                let lines = end.trim_ascii_end().rsplit(|it| *it == b'\n');
                for text in lines.map_while(|line| line.strip_prefix(NOTICE_PREFIX.as_bytes())) {
                    found.entry(plain(text)).or_default().insert(task.task_index);
                }
                (read_count, byte_count) =
                    (read_count + 1, byte_count + length.min(BLOCK_BYTES as u64));
            }
            byte_count += section.byte_count();
        }
        for (text, tasks) in found {
            let (count, first) = tally.by_text.entry(text).or_insert((0, u64::MAX));
            *count += task_count * tasks.len() as u64 / read_count;
            *first = tasks.first().map_or(*first, |it| (*first).min(*it));
            tally.is_estimate |= read_count < task_count && (tasks.len() as u64) < read_count;
        }
        Ok(())
    }

    /// Says how many tasks each version has done, if there are several.
    fn mixture(&self, whole: &Lineage) -> Result<Option<String>, ClientError> {
        let versions = if whole.has_retries() { self.versions(whole)? } else { Vec::new() };
        let mut counts = BTreeMap::<u32, u64>::new();
        for (run, part) in whole.outcomes(0..u64::MAX).filter(|it| it.0.state == TaskState::Done) {
            *counts.entry(versions[part]).or_default() += run.tasks.end - run.tasks.start;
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
    fn sentences(self) -> impl Iterator<Item = String> {
        let mut all: Vec<_> = self.by_text.into_iter().collect();
        all.sort_by_key(|(_, (count, first))| (std::cmp::Reverse(*count), *first));
        // Each worker says this once, with its own example.
        let mut has_example = false;
        all.retain(|(text, _)| {
            !text.starts_with(DROPPED_FILES) || !std::mem::replace(&mut has_example, true)
        });
        let about = if self.is_estimate { "about " } else { "" };
        let more: u64 = all.iter().skip(SHOWN).map(|(_, (count, _))| count).sum();
        let more = (more > 0)
            .then(|| format!("{about}{} in `remuda logs --stderr`", count_of(more, "more notice")));
        let shown = all.into_iter().take(SHOWN).map(move |(text, (count, first))| match count {
            _ if text.starts_with(DROPPED_FILES) => format!("task {first}: {text}"),
            1 => format!("1 task (task {first}): {text}"),
            _ => format!("{about}{count} tasks, such as task {first}: {text}"),
        });
        shown.chain(more)
    }
}

fn count_of(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn plain(text: &[u8]) -> String {
    format!("{:.500}", String::from_utf8_lossy(text).replace(char::is_control, " "))
}
