//! Decodes the reports of workers on running tasks, and tracks how much of a task's output was
//! shown.
//!
//! [`Position`] shows every byte of an attempt once, whether it comes from the worker or later from
//! storage. The caller decides which workers to query and when.

use proto::gap;
use proto::ids::{JobId, TaskIndex};
use proto::messages::task::{ActivityList, ActivityQuery, OutputChunk, OutputPull, TaskActivity};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::OutputKind;
use proto::wire::items_of;

/// The progress value of a task that reports no progress.
const NO_PROGRESS: u16 = u16::MAX;

/// The progress value for 100%.
const WHOLE: u16 = 1_000;

/// A running task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activity {
    pub job: JobId,
    pub task: TaskIndex,
    pub attempt: u64,
    /// The start time on the worker's clock, in microseconds since 1970.
    pub start_unix_us: u64,
    /// The progress that the task reports, in thousandths, if any.
    pub progress: Option<u16>,
    /// The status text that the task reports, without control characters. May be empty.
    pub text: String,
}

/// A piece of a running task's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk<'a> {
    /// The attempt that printed it.
    pub attempt: u64,
    /// Standard output or standard error.
    pub kind: OutputKind,
    /// The offset of `content` in the stream.
    pub offset: u64,
    /// The bytes. Empty if the task has printed nothing new.
    pub content: &'a [u8],
}

/// Encodes a request for a worker's running tasks, of one job or of all jobs.
#[must_use]
pub fn activity_query(job: Option<JobId>) -> Vec<u8> {
    let job_uuid = job.map(JobId::to_wire).unwrap_or_default();
    encode(&ActivityQuery { job_uuid, ..ActivityQuery::default() }, &[])
}

/// Encodes a request for a task's output from `offset` on.
#[must_use]
pub fn output_pull(job: JobId, task: TaskIndex, kind: OutputKind, offset: u64) -> Vec<u8> {
    let pull = OutputPull {
        job_uuid: job.to_wire(),
        task_index: task.0,
        kind: kind.to_wire(),
        offset,
        follows_end: 1,
        ..OutputPull::default()
    };
    encode(&pull, &[])
}

/// Decodes a worker's list of running tasks.
///
/// # Errors
/// Fails if the record is a different message or its parts are inconsistent.
pub fn read_activities(record: &Record<'_>) -> Result<Vec<Activity>, RecordError> {
    let (_, [items, mut texts]) = record.open::<ActivityList, 2>()?;
    let part = |part| RecordError::Part { message_type: ActivityList::TYPE, part };
    let items = items_of::<TaskActivity>(items).ok_or(part("activities"))?;
    let mut activities = Vec::with_capacity(items.len());
    for item in items {
        let length = usize::from(item.text_length);
        let (text, rest) = texts.split_at_checked(length).ok_or(part("texts"))?;
        texts = rest;
        let text = String::from_utf8_lossy(text);
        let progress = item.progress;
        activities.push(Activity {
            job: item.job_uuid.into(),
            task: TaskIndex(item.task_index),
            attempt: item.attempt,
            start_unix_us: item.start_unix_us,
            progress: (progress != NO_PROGRESS).then_some(progress.min(WHOLE)),
            // The text may reach a terminal, so do not trust the worker to omit control characters.
            text: text.chars().map(|it| if it.is_control() { ' ' } else { it }).collect(),
        });
    }
    Ok(activities)
}

/// Decodes a piece of a task's output.
///
/// # Errors
/// Fails if the record is a different message, has inconsistent parts, or is for another task.
pub fn read_chunk<'a>(
    record: &Record<'a>,
    job: JobId,
    task: TaskIndex,
) -> Result<Chunk<'a>, RecordError> {
    let (chunk, [content]) = record.open::<OutputChunk, 1>()?;
    let value = |field| RecordError::Value { message_type: OutputChunk::TYPE, field };
    if (chunk.job_uuid, { chunk.task_index }) != (job.to_wire(), task.0) {
        return Err(value("task_index"));
    }
    let kind = OutputKind::from_wire(chunk.kind).ok_or(value("kind"))?;
    Ok(Chunk { attempt: chunk.attempt, kind, offset: chunk.offset, content })
}

/// An event in the output of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutputEvent {
    /// The start of an attempt. Its output follows from the first byte.
    Attempt {
        attempt: u64,
        /// The attempt that was shown before and no longer counts, or `None` if this is the first.
        instead_of: Option<u64>,
    },
    /// More output of the current attempt.
    Printed {
        /// Standard output or standard error.
        kind: OutputKind,
        /// The bytes. Never empty.
        content: Vec<u8>,
    },
}

/// How much of a task's output was shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The current attempt, or 0 before the first.
    attempt: u64,
    stdout: u64,
    stderr: u64,
}

impl Position {
    /// Returns the attempt whose output is shown, or `None` before the first.
    #[must_use]
    pub fn attempt(&self) -> Option<u64> {
        (self.attempt > 0).then_some(self.attempt)
    }

    /// Returns the offset of the next byte to show in a stream.
    #[must_use]
    pub fn offset(&self, kind: OutputKind) -> u64 {
        match kind {
            OutputKind::Stderr => self.stderr,
            _ => self.stdout,
        }
    }

    /// Processes output from the worker that runs the task. Ignores earlier attempts, because a
    /// worker keeps running for a while after the masters have given up on it.
    pub fn live(&mut self, chunk: Chunk<'_>) -> Vec<OutputEvent> {
        if chunk.attempt < self.attempt {
            return Vec::new();
        }
        let mut shown = Vec::new();
        let next = self.offset(chunk.kind);
        // The worker has dropped the bytes in between.
        if chunk.attempt == self.attempt && (gap::END_BYTES..chunk.offset).contains(&next) {
            let content = gap::line(chunk.offset - next).into_bytes();
            shown.push(OutputEvent::Printed { kind: chunk.kind, content });
            *self.offset_mut(chunk.kind) = chunk.offset;
        }
        shown.extend(self.take(chunk));
        shown
    }

    /// Moves to the same place in a stored stream that lacks `missing_bytes` behind its head. If that
    /// place is missing, moves to the line that says so.
    pub(crate) fn pass_gap(&mut self, kind: OutputKind, missing_bytes: u64) {
        let offset = self.offset_mut(kind);
        let in_tail = offset.checked_sub(gap::END_BYTES.saturating_add(missing_bytes));
        let line_bytes = gap::line(missing_bytes).len() as u64;
        *offset = gap::END_BYTES + in_tail.map_or(0, |in_tail| line_bytes + in_tail);
    }

    fn offset_mut(&mut self, kind: OutputKind) -> &mut u64 {
        match kind {
            OutputKind::Stderr => &mut self.stderr,
            _ => &mut self.stdout,
        }
    }

    /// Processes output from storage. The attempt with the recorded result always counts, even if a
    /// later attempt was shown.
    pub fn recorded(&mut self, chunk: Chunk<'_>) -> Vec<OutputEvent> {
        self.take(chunk)
    }

    fn take(&mut self, chunk: Chunk<'_>) -> Vec<OutputEvent> {
        let mut shown = Vec::new();
        if chunk.attempt != self.attempt {
            shown.push(OutputEvent::Attempt { attempt: chunk.attempt, instead_of: self.attempt() });
            *self = Position { attempt: chunk.attempt, stdout: 0, stderr: 0 };
        }
        let at = self.offset_mut(chunk.kind);
        // Skip bytes that were already shown. Bytes after a gap were requested for another attempt;
        // drop them, and the next request starts at the gap.
        let passed = at.checked_sub(chunk.offset).and_then(|it| usize::try_from(it).ok());
        let new = passed.and_then(|passed| chunk.content.get(passed..)).unwrap_or_default();
        if !new.is_empty() {
            *at += new.len() as u64;
            shown.push(OutputEvent::Printed { kind: chunk.kind, content: new.to_vec() });
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Records;
    use proto::wire::bytes_of;

    use super::*;

    const JOB: JobId = JobId(0x0b);
    const STDOUT: OutputKind = OutputKind::Stdout;
    const STDERR: OutputKind = OutputKind::Stderr;

    fn chunk(attempt: u64, kind: OutputKind, offset: u64, content: &str) -> Chunk<'_> {
        Chunk { attempt, kind, offset, content: content.as_bytes() }
    }

    fn printed(kind: OutputKind, content: &str) -> OutputEvent {
        OutputEvent::Printed { kind, content: content.into() }
    }

    fn attempt(attempt: u64, instead_of: Option<u64>) -> OutputEvent {
        OutputEvent::Attempt { attempt, instead_of }
    }

    #[test]
    fn every_byte_of_an_attempt_is_shown_once_live_and_from_storage() {
        let mut position = Position::default();
        assert_eq!(position.attempt(), None);
        let first = position.live(chunk(1, STDOUT, 0, "ab"));
        assert_eq!(first, [attempt(1, None), printed(STDOUT, "ab")]);
        assert_eq!(position.live(chunk(1, STDERR, 0, "x")), [printed(STDERR, "x")]);
        assert_eq!(position.live(chunk(1, STDOUT, 2, "")), []);
        assert_eq!(position.live(chunk(1, STDOUT, 1, "bc")), [printed(STDOUT, "c")]);
        assert_eq!((position.offset(STDOUT), position.offset(STDERR)), (3, 1));
        assert_eq!(position.recorded(chunk(1, STDOUT, 0, "abcd")), [printed(STDOUT, "d")]);
        assert_eq!(position.recorded(chunk(1, STDERR, 0, "x")), []);
        assert_eq!(position.attempt(), Some(1));
    }

    #[test]
    fn a_new_attempt_is_shown_from_its_first_byte() {
        let mut position = Position::default();
        position.live(chunk(1, STDOUT, 0, "abc"));
        // This replies to a request that used the offset of the previous attempt.
        assert_eq!(position.live(chunk(3, STDOUT, 3, "zz")), [attempt(3, Some(1))]);
        assert_eq!(position.offset(STDOUT), 0);
        assert_eq!(position.live(chunk(3, STDOUT, 0, "a")), [printed(STDOUT, "a")]);
        // Output of an abandoned worker is ignored, unless its result was recorded.
        assert_eq!(position.live(chunk(1, STDOUT, 1, "bcd")), []);
        let recorded = position.recorded(chunk(1, STDOUT, 0, "abcd"));
        assert_eq!(recorded, [attempt(1, Some(3)), printed(STDOUT, "abcd")]);
    }

    #[test]
    fn replies_of_workers_are_validated() {
        let item = |task, progress, text: &str| TaskActivity {
            job_uuid: JOB.to_wire(),
            task_index: task,
            attempt: 2,
            start_unix_us: 9,
            progress,
            text_length: u16::try_from(text.len()).unwrap(),
        };
        let items = [item(1, 400, "a\x1bb"), item(2, u16::MAX, ""), item(3, 2_000, "cd")];
        let list = |texts: &[u8]| encode(&ActivityList::default(), &[bytes_of(&items), texts]);
        let read = |bytes: &[u8]| read_activities(&Records::of(bytes).next().unwrap().unwrap());
        let reported: Vec<(u64, Option<u16>, String)> = read(&list(b"a\x1bbcd"))
            .unwrap()
            .into_iter()
            .map(|it| (it.task.0, it.progress, it.text))
            .collect();
        let wanted = [
            (1, Some(400), "a b".to_owned()),
            (2, None, String::new()),
            (3, Some(1_000), "cd".into()),
        ];
        assert_eq!(reported, wanted);
        assert!(read(&list(b"a\x1bbc")).is_err(), "a text is missing");

        let answer = |kind, task| {
            let chunk = OutputChunk {
                job_uuid: JOB.to_wire(),
                task_index: task,
                attempt: 2,
                kind,
                offset: 5,
                ..OutputChunk::default()
            };
            encode(&chunk, &[b"text"])
        };
        let check = |bytes: &[u8], wanted: Option<Chunk<'_>>| {
            let record = Records::of(bytes).next().unwrap().unwrap();
            assert_eq!(read_chunk(&record, JOB, TaskIndex(7)).ok(), wanted);
        };
        check(&answer(STDERR.to_wire(), 7), Some(chunk(2, STDERR, 5, "text")));
        check(&answer(0, 7), None);
        check(&answer(STDERR.to_wire(), 8), None);
        check(&list(b"a\x1bbcd"), None);
    }
}
