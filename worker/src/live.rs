//! Answers queries about running tasks: which tasks run, their progress, and their output so far.
//!
//! Files are read on request, on the thread of the event loop, and nothing is cached. A request
//! reads at most 64 KiB of a recently written file, or a one-line file per slot, so the data is in
//! the page cache.
//!
//! A task can replace these files, so only regular files are read. A link could expose data that
//! the task may not read, and a pipe could block the worker.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use node::logic::refusal::Refusal;
use proto::access::Reader;
use proto::gap::END_BYTES;
use proto::limits::OUTPUT_CHUNK_BYTES;
use proto::messages::task::{ActivityList, ActivityQuery, OutputChunk, OutputPull, TaskActivity};
use proto::record::{Envelope, Message, Record, RecordError, encode};
use proto::status::{ErrorCode, OutputKind};
use proto::wire::bytes_of;
use rustix::fs::OFlags;

use crate::progress::{self, Progress};
use crate::running::{Running, RunningTask};
use crate::secrets::Secrets;

/// The progress value of a task that reports no progress.
const NO_PROGRESS: u16 = u16::MAX;

/// Returns the reply to a query about running tasks, or `None` if the record has another type.
pub(crate) fn answer(record: &Record<'_>, reader: Reader, running: &Running) -> Option<Vec<u8>> {
    let answer = match record.message_type() {
        ActivityQuery::TYPE => activities(record, reader, running),
        OutputPull::TYPE => printed(record, reader, running),
        _ => return None,
    };
    let refused = |refusal: Refusal| refusal.to_record(record.request_id());
    Some(answer.unwrap_or_else(refused))
}

fn malformed(record: &Record<'_>) -> impl Fn(RecordError) -> Refusal {
    let refused_type = record.message_type();
    move |error| Refusal::new(ErrorCode::Malformed, refused_type, error.to_string())
}

fn envelope(record: &Record<'_>) -> Envelope {
    Envelope { request_id: record.request_id().0, ..Envelope::default() }
}

fn activities(record: &Record<'_>, reader: Reader, running: &Running) -> Result<Vec<u8>, Refusal> {
    let query = record.read::<ActivityQuery>().map_err(malformed(record))?;
    let mut activities = Vec::new();
    let mut texts = String::new();
    for task in running.list() {
        let is_wanted = query.job_uuid.value() == 0 || query.job_uuid == task.job.to_wire();
        if !is_wanted {
            continue;
        }
        let reported = reported(&task);
        let text = match &reported {
            Some(reported) if reader.may_read(task.owner) => reported.text.as_str(),
            _ => "",
        };
        activities.push(TaskActivity {
            job_uuid: task.job.to_wire(),
            task_index: task.task.0,
            attempt: task.attempt,
            start_unix_us: task.start_unix_us,
            progress: reported.as_ref().map_or(NO_PROGRESS, |reported| reported.thousandths),
            // Progress texts are far shorter than `u16::MAX`. A longer one would garble itself and
            // all later texts.
            text_length: u16::try_from(text.len()).unwrap_or(0),
        });
        texts.push_str(text);
    }
    let list = ActivityList { envelope: envelope(record), ..ActivityList::default() };
    Ok(encode(&list, &[bytes_of(&activities), texts.as_bytes()]))
}

/// Reads a task's progress. Returns `None` if it is missing or malformed.
fn reported(task: &RunningTask) -> Option<Progress> {
    let mut bytes = read(&task.progress, 0, progress::FILE_BYTES).ok()?;
    task.secrets.mask(&mut bytes);
    String::from_utf8_lossy(&bytes).parse().ok()
}

fn printed(record: &Record<'_>, reader: Reader, running: &Running) -> Result<Vec<u8>, Refusal> {
    let pull = record.read::<OutputPull>().map_err(malformed(record))?;
    let refused = |code, text: String| Refusal::new(code, OutputPull::TYPE, text);
    let path: fn(&RunningTask) -> &Path = match OutputKind::from_wire(pull.kind) {
        Some(OutputKind::Stdout) => |task| &task.stdout,
        Some(OutputKind::Stderr) => |task| &task.stderr,
        _ => {
            let text = "a running task is asked for standard output or standard error".to_owned();
            return Err(refused(ErrorCode::Invalid, text));
        }
    };
    let job = pull.job_uuid.into();
    let task = proto::ids::TaskIndex(pull.task_index);
    let Some(found) = running.find(job, task) else {
        let text = format!("this worker does not execute task {task} of job {job}");
        return Err(refused(ErrorCode::NotFound, text));
    };
    if !reader.may_read(found.owner) {
        return Err(refused(ErrorCode::Private, format!("job {job} is private to its owner")));
    }
    let path = path(&found);
    let mut offset = pull.offset;
    // Earlier clients expect only bytes that the stored stream has at the same offsets.
    let end = if pull.follows_end == 1 { u64::MAX } else { END_BYTES };
    let longest = end.saturating_sub(offset).min(OUTPUT_CHUNK_BYTES as u64) as usize;
    // A chunk does not cross the end of the head, behind which bytes may be dropped.
    let in_head = END_BYTES.checked_sub(offset).filter(|left| *left > 0);
    let longest = in_head.map_or(longest, |left| longest.min(left as usize));
    let mut content = read_masked(path, offset, longest, &found.secrets);
    // This look comes after the read, because the slot may drop bytes at any time.
    if longest > 0
        && let Some(dropped) = dropped_middle(path).filter(|dropped| dropped.contains(&offset))
    {
        // The task goes on, and the first bytes of the tail are the next to go.
        offset = dropped.end + END_BYTES / 2;
        content = read_masked(path, offset, longest, &found.secrets);
    }
    let content = content.map_err(|error| {
        let text = format!("cannot read the output of task {task} of job {job}: {error}");
        refused(ErrorCode::Unavailable, text)
    })?;
    let chunk = OutputChunk {
        envelope: envelope(record),
        job_uuid: pull.job_uuid,
        task_index: pull.task_index,
        attempt: found.attempt,
        kind: pull.kind,
        offset,
        ..OutputChunk::default()
    };
    Ok(encode(&chunk, &[&content]))
}

/// Returns the bytes that may be missing from a stream, if its slot has punched a hole into it.
fn dropped_middle(path: &Path) -> Option<std::ops::Range<u64>> {
    let file = open(path).ok()?;
    let hole = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0)).ok()?;
    let length = file.metadata().ok()?.len();
    (hole < length).then(|| END_BYTES..length.saturating_sub(END_BYTES))
}

fn open(path: &Path) -> io::Result<File> {
    // `NONBLOCK` keeps the open from blocking on a pipe.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)
}

/// Works like [`read`], but hides secrets, and stops before an end that may become one.
fn read_masked(path: &Path, offset: u64, longest: usize, secrets: &Secrets) -> io::Result<Vec<u8>> {
    let margin = secrets.margin();
    let before = offset.min(margin as u64) as usize;
    let mut bytes = read(path, offset - before as u64, before + longest + margin)?;
    let end = (bytes.len() - secrets.undecided(&bytes)).min(before + longest);
    secrets.mask(&mut bytes);
    Ok(bytes.get(before..end).unwrap_or_default().to_vec())
}

/// Reads up to `longest` bytes of a regular file from `offset`. A missing file reads as empty.
fn read(path: &Path, offset: u64, longest: usize) -> io::Result<Vec<u8>> {
    let file = match open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let metadata = file.metadata()?;
    // A hard link may point to another user's file.
    if !metadata.is_file() || metadata.nlink() > 1 {
        return Err(io::Error::other("it is not a plain file"));
    }
    let there = metadata.len().saturating_sub(offset);
    let mut content = vec![0; longest.min(usize::try_from(there).unwrap_or(usize::MAX))];
    let mut count = 0;
    while let Some(rest) = content.get_mut(count..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + count as u64) {
            Ok(0) => break,
            Ok(read) => count += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    content.truncate(count);
    Ok(content)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use proto::ids::{JobId, RequestId, TaskIndex};
    use proto::record::{Records, set_request_id};
    use proto::wire::{WireUuid, items_of};

    use super::*;
    use crate::running::RunningGuard;

    const JOB: JobId = JobId(0x0b);

    struct Fixture {
        folder: tempfile::TempDir,
        running: Running,
        listed: Vec<RunningGuard>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let folder = tempfile::tempdir().unwrap();
            Fixture { folder, running: Running::default(), listed: Vec::new() }
        }

        /// Registers a running task whose files are `stdout-N`, `stderr-N` and `progress-N`.
        fn begin(&mut self, job: JobId, task: u64, attempt: u64) {
            let file = |what: &str| self.folder.path().join(format!("{what}-{task}"));
            let task = RunningTask {
                has_checkpoints: false,
                job,
                owner: proto::access::OwnerId::of("anna"),
                task: TaskIndex(task),
                attempt,
                start_unix_us: 1_000 + task,
                stdout: file("stdout"),
                stderr: file("stderr"),
                progress: file("progress"),
                input_names: [].into(),
                secrets: Secrets::new(vec![("A".into(), b"#secret".into())]),
            };
            self.listed.push(self.running.begin(task));
        }

        fn write(&self, name: &str, content: &[u8]) {
            fs::write(self.folder.path().join(name), content).unwrap();
        }

        /// Sends a query and passes the reply to `look`.
        fn ask<T>(&self, mut question: Vec<u8>, look: impl FnOnce(&Record<'_>) -> T) -> T {
            set_request_id(&mut question, RequestId(7));
            let question = Records::of(&question).next().unwrap().unwrap();
            let answer = answer(&question, Reader::All, &self.running).unwrap();
            let answer = Records::of(&answer).next().unwrap().unwrap();
            assert_eq!(answer.request_id(), RequestId(7));
            look(&answer)
        }

        fn activities(&self, job: WireUuid) -> Vec<(u64, u64, u64, u16, String)> {
            let query = ActivityQuery { job_uuid: job, ..ActivityQuery::default() };
            self.ask(encode(&query, &[]), |answer| {
                let (_, [items, mut texts]) = answer.open::<ActivityList, 2>().unwrap();
                let mut read = Vec::new();
                for item in items_of::<TaskActivity>(items).unwrap() {
                    let (text, rest) = texts.split_at(usize::from(item.text_length));
                    let text = String::from_utf8(text.to_vec()).unwrap();
                    let TaskActivity { task_index, attempt, start_unix_us, progress, .. } = *item;
                    read.push((task_index, attempt, start_unix_us, progress, text));
                    texts = rest;
                }
                assert!(texts.is_empty());
                read
            })
        }

        fn pull(&self, task: u64, kind: OutputKind, offset: u64) -> Result<Vec<u8>, ErrorCode> {
            let pull = OutputPull {
                job_uuid: JOB.to_wire(),
                task_index: task,
                kind: kind.to_wire(),
                offset,
                ..OutputPull::default()
            };
            self.ask(encode(&pull, &[]), |answer| {
                if let Ok(refusal) = Refusal::from_record(answer) {
                    assert!(!refusal.text.is_empty());
                    return Err(refusal.code);
                }
                let (chunk, [content]) = answer.open::<OutputChunk, 1>().unwrap();
                assert_eq!(({ chunk.task_index }, { chunk.offset }), (task, offset));
                Ok(content.to_vec())
            })
        }
    }

    #[test]
    fn running_tasks_are_listed_with_their_progress() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.activities(WireUuid::default()), []);
        fixture.begin(JOB, 3, 1);
        fixture.begin(JobId(0x0c), 4, 2);
        fixture.begin(JOB, 5, 6);
        fixture.write("progress-3", b"3/4 nearly\n");
        fixture.write("progress-4", b"what?\n");
        fixture.write("progress-5", "50% größer".as_bytes());
        let third = (3, 1, 1_003, 750, "nearly".to_owned());
        let fifth = (5, 6, 1_005, 500, "größer".to_owned());
        let fourth = (4, 2, 1_004, NO_PROGRESS, String::new());
        let all = fixture.activities(WireUuid::default());
        assert_eq!(all, [third.clone(), fourth, fifth.clone()]);
        assert_eq!(fixture.activities(JOB.to_wire()), [third, fifth.clone()]);
        fixture.listed.remove(0);
        assert_eq!(fixture.activities(JOB.to_wire()), [fifth]);
    }

    #[test]
    fn output_is_served_in_bounded_chunks_from_any_offset() {
        let mut fixture = Fixture::new();
        fixture.begin(JOB, 3, 1);
        assert_eq!(fixture.pull(3, OutputKind::Stdout, 0), Ok(Vec::new()), "nothing is there yet");
        let content: Vec<u8> = (0..200_000u32).map(|at| (at % 251) as u8).collect();
        fixture.write("stdout-3", &content);
        fixture.write("stderr-3", b"oh");
        let mut read = Vec::new();
        loop {
            let piece = fixture.pull(3, OutputKind::Stdout, read.len() as u64).unwrap();
            assert!(piece.len() <= OUTPUT_CHUNK_BYTES);
            if piece.is_empty() {
                break;
            }
            read.extend(piece);
        }
        assert!(read == content);
        assert_eq!(fixture.pull(3, OutputKind::Stderr, 1), Ok(b"h".to_vec()));
        assert_eq!(fixture.pull(3, OutputKind::Stdout, u64::MAX), Ok(Vec::new()));
        assert_eq!(fixture.pull(4, OutputKind::Stdout, 0), Err(ErrorCode::NotFound));
        assert_eq!(fixture.pull(3, OutputKind::File, 0), Err(ErrorCode::Invalid));
        // Output that may be truncated later is not served while the task runs.
        let stdout = File::options().write(true).open(fixture.folder.path().join("stdout-3"));
        stdout.unwrap().set_len(END_BYTES + 10).unwrap();
        assert_eq!(fixture.pull(3, OutputKind::Stdout, END_BYTES - 3).unwrap().len(), 3);
        assert_eq!(fixture.pull(3, OutputKind::Stdout, END_BYTES), Ok(Vec::new()));
    }

    #[test]
    fn a_secret_stays_hidden_wherever_a_write_or_a_read_ends() {
        let mut fixture = Fixture::new();
        fixture.begin(JOB, 3, 1);
        let printed = b"a #secret #sec.";
        let masked = b"a ******* #sec.";
        for length in 0..=printed.len() {
            fixture.write("stdout-3", &printed[..length]);
            for offset in 0..=length {
                let piece = fixture.pull(3, OutputKind::Stdout, offset as u64).unwrap();
                assert!(masked[offset..].starts_with(&piece), "{offset} of {length}");
            }
        }
        assert_eq!(fixture.pull(3, OutputKind::Stdout, 0).unwrap(), masked);
        fixture.write("progress-3", b"1/2 #secret");
        assert_eq!(fixture.activities(JOB.to_wire())[0].4, "*******");
    }

    #[test]
    fn links_pipes_and_folders_in_place_of_task_files_are_not_read() {
        let mut fixture = Fixture::new();
        let path = |name: &str| fixture.folder.path().join(name);
        fs::write(path("secret"), b"40% secret").unwrap();
        symlink(path("secret"), path("stdout-1")).unwrap();
        fs::hard_link(path("secret"), path("stderr-1")).unwrap();
        symlink(path("secret"), path("progress-1")).unwrap();
        let pipe = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mkfifoat(rustix::fs::CWD, path("stdout-2"), pipe).unwrap();
        fs::create_dir(path("stderr-2")).unwrap();
        fixture.begin(JOB, 1, 1);
        fixture.begin(JOB, 2, 1);
        for task in [1, 2] {
            for kind in [OutputKind::Stdout, OutputKind::Stderr] {
                assert_eq!(
                    fixture.pull(task, kind, 0),
                    Err(ErrorCode::Unavailable),
                    "{task} {kind}"
                );
            }
        }
        let activities = fixture.activities(WireUuid::default());
        assert!(activities.iter().all(|it| it.3 == NO_PROGRESS && it.4.is_empty()));
    }

    #[test]
    fn other_message_types_are_ignored() {
        let running = Running::default();
        let record = encode(&ActivityList::default(), &[b"", b""]);
        let record = Records::of(&record).next().unwrap().unwrap();
        assert_eq!(answer(&record, Reader::All, &running), None);
    }
}
