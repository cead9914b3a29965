//! `remuda logs`: prints task output, from the worker while a task runs and from storage
//! afterwards.
//!
//! Task output is passed through unchanged, so that it can be piped. The command's own messages are
//! notes on standard error.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;

use client::logic::answers::OutcomeRange;
use client::logic::jobs::JobSelector;
use client::logic::live::OutputEvent;
use client::{Attempt, Client, Code, FollowEvent, Interest, StoredAttempt, TaskEnded, WholeJob};
use proto::ids::{JobId, TaskIndex};
use proto::segment::TaskOutputs;
use proto::status::{Cause, JobState, OutputKind, Reason, TaskState};
use proto::time::Duration;
use remuda::blocking::Job;
use remuda::view;
use terminal::connect::{OrFail, job_to_read};
use terminal::failure::Failure;
use terminal::output::style::Stream;
use terminal::output::{note, wrote};

use super::selection::Selection;
use super::waiting::summary;
use crate::flags::Logs;

/// How long to wait for news of a followed job before checking that a master still responds.
const SILENCE: Duration = Duration::from_secs(5);

/// Prints the output of a whole job or of one task.
pub(crate) fn run(flags: &Logs) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.cluster_args)?;
    let cluster = &selection.cluster;
    let Some(tasks) = selection.tasks(&flags.job)? else {
        let (job, task) = parse(&flags.job)?;
        return show(flags, cluster.client(), &job_to_read(cluster, job)?, task);
    };
    let first = cluster.job_with_id(tasks[0].job);
    if tasks.iter().all(|task| task.job == tasks[0].job)
        && first.whole()?.task_count() == tasks.len() as u64
    {
        return show(flags, cluster.client(), &first, None);
    }
    let shown = tasks.iter().map(|task| {
        show(flags, cluster.client(), &cluster.job_with_id(task.job), Some(TaskIndex(task.task)))
    });
    Failure::last_of(shown.filter_map(Result::err).collect())
}

fn show(
    flags: &Logs,
    client: &Client,
    handle: &Job,
    task: Option<TaskIndex>,
) -> Result<(), Failure> {
    let whole = handle.whole()?;
    let job = whole.summary();
    if let Some(task) = task.filter(|task| task.0 >= job.task_count) {
        return Err(Failure::usage(format!("job {} has no task {task}", job.job))
            .hint(format!("its tasks are 0 to {}", job.task_count - 1)));
    }
    let mut printer = Printer::new(flags);
    if flags.tag {
        let mut row_of = handle.row_reader()?;
        printer.prefix =
            Some(Box::new(move |task| row_of(task.0).unwrap_or(task.to_string()) + "\t"));
    }
    if flags.failed {
        return show_failed(client, &whole, task, &mut printer);
    }
    let tasks = task.map_or(0..job.task_count, |task| task.0..task.0 + 1);
    match task.or((job.task_count == 1).then_some(TaskIndex(0))) {
        Some(task) if flags.attempts => show_attempts(client, &whole, task, &mut printer),
        None if flags.attempts => Err(Failure::usage("--attempts shows one task")
            .hint(format!("name it: remuda logs {}/TASK --attempts", flags.job))),
        Some(task) if flags.follow => follow_task(client, &whole, task, &mut printer),
        Some(task) => show_task(client, &whole, task, &mut printer),
        None if flags.follow => follow_job(client, &whole, &mut printer),
        None => show_job(client, &whole, &mut printer),
    }?;
    if flags.stdout {
        return Ok(());
    }
    let whole = if flags.follow { handle.whole()? } else { whole };
    let tell = |task, code, text: &str| note(code, &format!("task {task}: {text}"));
    client.visit_notices(&whole, tasks, tell).or_fail()
}

/// Parses `JOB` or `JOB/TASK`. A job with a slash in its name must be selected by UUID.
fn parse(text: &str) -> Result<(&str, Option<TaskIndex>), Failure> {
    let Some((job, task)) = text.split_once('/') else { return Ok((text, None)) };
    match task.parse() {
        Ok(task) if !job.is_empty() => Ok((job, Some(TaskIndex(task)))),
        _ => Err(Failure::usage(format!("{text:?} is not a task"))
            .hint("write JOB/TASK with the task's index, such as last/0")),
    }
}

fn reason(exit_code: i32, cause: Cause) -> String {
    view::failure_text(exit_code, view::Cause::of(cause))
}

fn follow_task(
    client: &Client,
    whole: &WholeJob,
    task: TaskIndex,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let (job, position) = whole.locate(task.0);
    let mut follow = client.follow_task(job, position).or_fail()?;
    while let Some(event) = follow.next_event().or_fail()? {
        let is_cancelled =
            matches!(event, FollowEvent::Ended(TaskEnded { state: TaskState::Cancelled, .. }));
        if is_cancelled && !printer.has_printed {
            show_newest(client, whole, task, printer)?;
        }
        printer.event(task, event)?;
    }
    Ok(())
}

/// Prints the newest attempt of a task that has no outcome.
fn show_newest(
    client: &Client,
    whole: &WholeJob,
    task: TaskIndex,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let part = whole.part_of(task.0);
    let position = whole.locate(task.0).1.0;
    let newest = newest_attempts(client, whole, part, position..position + 1)?;
    newest.values().try_for_each(|it| printer.attempt(client, task, it))
}

/// Returns the newest attempt of each of these tasks of a part that has no outcome.
fn newest_attempts(
    client: &Client,
    whole: &WholeJob,
    part: usize,
    tasks: Range<u64>,
) -> Result<BTreeMap<u64, Attempt>, Failure> {
    let job = whole.parts()[part].id();
    let mut found = BTreeMap::new();
    let attempts = client.other_attempts(job, tasks).or_fail()?;
    for newest in attempts.chunk_by(|a, b| a.task == b.task).filter_map(<[_]>::last) {
        let Some(task) = whole.counted_number(part, newest.task.0) else { continue };
        let range = client.outcomes(job, newest.task.0, 1).or_fail()?.items.pop();
        if range.is_some_and(|it| !matches!(it.state, TaskState::Done | TaskState::Failed)) {
            found.insert(task, *newest);
        }
    }
    Ok(found)
}

/// Prints every earlier attempt of a task that left output, then the final or running attempt.
fn show_attempts(
    client: &Client,
    whole: &WholeJob,
    task: TaskIndex,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let (job, position) = whole.locate(task.0);
    if job != whole.id() {
        note(Code::Attempts, &format!("these are the attempts in the retry {job}"));
    }
    let stored = client.stored_attempts(whole, task).or_fail()?;
    let hidden = stored.iter().filter(|stored| stored.part != job);
    for StoredAttempt { label, .. } in hidden {
        note(
            Code::Attempts,
            &format!(
                "another run has left its files and logs: remuda ls job:{}/{task}@{label}",
                whole.id()
            ),
        );
    }
    let range = client.outcomes(job, position.0, 1).or_fail()?.items.pop();
    let attempts = client.other_attempts(job, position.0..position.0 + 1).or_fail()?;
    let earlier = range.as_ref().map_or(0, |range| range.earlier_attempts);
    let missing = (earlier as usize)
        .saturating_sub(attempts.iter().filter(|it| it.number <= earlier).count());
    if missing > 0 {
        note(
            Code::Attempts,
            &format!(
                "{missing} of {earlier} earlier attempts left no output: they printed nothing, died with their worker, or came before the last five"
            ),
        );
    }
    for attempt in &attempts {
        note(Code::Attempts, &format!("attempt {}: {}", attempt.number, end_text(attempt.ended)));
        printer.attempt(client, task, attempt)?;
    }
    let Some(OutcomeRange { state, exit_code, cause, .. }) =
        range.filter(|it| it.state != TaskState::Cancelled)
    else {
        return Ok(());
    };
    let end = if state == TaskState::Queued {
        "not finished".to_owned()
    } else {
        end_text(TaskEnded { state, exit_code, cause })
    };
    note(Code::Attempts, &format!("attempt {}: {end}", earlier.saturating_add(1)));
    let mut follow = client.follow_task(job, position).or_fail()?;
    while let Some(event) = follow.next_so_far().or_fail()? {
        if !matches!(event, FollowEvent::Ended(_)) {
            printer.event(task, event)?;
        }
    }
    Ok(())
}

fn end_text(TaskEnded { state, exit_code, cause }: TaskEnded) -> String {
    match (state, cause) {
        (TaskState::Failed, _) => format!("failed ({})", reason(exit_code, cause)),
        (TaskState::Lost, Cause::Shutdown) => "stopped with its worker".to_owned(),
        (TaskState::Lost, cause) => cause.to_string(),
        (state, _) => state.to_string(),
    }
}

fn show_task(
    client: &Client,
    whole: &WholeJob,
    task: TaskIndex,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let (job, position) = whole.locate(task.0);
    let mut follow = client.follow_task(job, position).or_fail()?;
    let mut next = follow.next_so_far().or_fail()?;
    let mut has_ended = false;
    if follow.worker().is_none() {
        show_newest(client, whole, task, printer)?;
    }
    while let Some(event) = next {
        has_ended |= matches!(event, FollowEvent::Ended(_));
        printer.event(task, event)?;
        next = follow.next_so_far().or_fail()?;
    }
    match follow.worker() {
        _ if has_ended => {}
        Some(worker) => note(
            Code::TaskState,
            &format!(
                "task {task} is still running on worker {}; use --follow to wait for it",
                client.roster().or_fail()?.name(worker.node)
            ),
        ),
        None => note(
            Code::TaskState,
            &match follow.unreachable_workers().first() {
                Some(worker)
                    if client.status(JobSelector::Id(job)).or_fail()?.running_count > 0 =>
                {
                    format!(
                        "task {task} may be running on worker {}: cannot reach {} from here; use --follow \
                 to get its output when it ends",
                        client.roster().or_fail()?.name(worker.node),
                        proto::access::without_key(&worker.address)
                    )
                }
                _ if is_being_stored(client, job, position)? => format!(
                    "task {task} has ended, but its outputs are not stored yet; `remuda explain` says why, \
                     and --follow waits for them"
                ),
                _ => format!("task {task} has not started yet; use --follow to wait for it"),
            },
        ),
    }
    Ok(())
}

fn is_being_stored(client: &Client, job: JobId, task: TaskIndex) -> Result<bool, Failure> {
    let explained = client.explain(JobSelector::Id(job), Some(task)).or_fail()?;
    Ok(explained.told.iter().any(|told| matches!(told.reason, Reason::Reporting | Reason::Storage)))
}

fn show_job(client: &Client, whole: &WholeJob, printer: &mut Printer<'_>) -> Result<(), Failure> {
    let job = whole.summary();
    let cancelled = whole.cancelled_count();
    let mut stopped = BTreeMap::new();
    if cancelled > 0 && job.state.is_final() {
        for (at, part) in whole.parts().iter().enumerate() {
            stopped.extend(newest_attempts(client, whole, at, 0..part.summary.task_count)?);
        }
    }
    let mut stopped = stopped.iter().map(|(task, it)| (TaskIndex(*task), it)).peekable();
    for log in client.logs_in(whole) {
        let log = log.or_fail()?;
        while let Some((task, attempt)) = stopped.next_if(|it| it.0.0 < log.task_index) {
            printer.attempt(client, task, attempt)?;
        }
        printer.log(client, &log)?;
    }
    stopped.try_for_each(|(task, attempt)| printer.attempt(client, task, attempt))?;
    if cancelled > 0 {
        note(Code::FailedTasks, &format!("{cancelled} of {} tasks were cancelled", job.task_count));
    }
    if let left @ 1.. = job.task_count - job.done_count - job.failed_count - cancelled {
        note(
            Code::Incomplete,
            &format!(
                "{left} of {} tasks are not finished; use --follow to wait for them",
                job.task_count
            ),
        );
    }
    if job.failed_count > 0 {
        let failed = job.failed_count;
        let all = job.task_count;
        let which = format!("remuda tasks {} --state failed", job.job);
        note(Code::FailedTasks, &format!("{failed} of {all} tasks failed; which: {which}"));
    }
    Ok(())
}

fn show_failed(
    client: &Client,
    whole: &WholeJob,
    only: Option<TaskIndex>,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let failed = client.tasks_in(whole, &|range| range.state == TaskState::Failed).or_fail()?;
    let mut outputs = client.outputs_in(whole, &failed);
    while let Some(mut log) = outputs.next_task().or_fail()? {
        if only.is_none_or(|task| task.0 == log.task_index) {
            log.outputs
                .retain(|output| matches!(output.kind, OutputKind::Stdout | OutputKind::Stderr));
            printer.log(client, &log)?;
        }
    }
    Ok(())
}

fn follow_job(client: &Client, whole: &WholeJob, printer: &mut Printer<'_>) -> Result<(), Failure> {
    if whole.has_retries() && whole.summary().state.is_final() {
        return show_job(client, whole, printer);
    }
    (0..whole.parts().len()).try_for_each(|part| follow_part(client, whole, part, printer))?;
    let now = client.whole(whole.id()).or_fail()?;
    let job = now.summary();
    if now.parts().len() > whole.parts().len() {
        note(
            Code::Incomplete,
            "the job was retried meanwhile; run this again for the outputs that count now",
        );
    } else if job.state != JobState::Done {
        let failed = job.failed_count;
        let all = job.task_count;
        note(
            Code::FailedTasks,
            &format!("the job is {}: {failed} of {all} tasks failed", job.state),
        );
    }
    Ok(())
}

fn follow_part(
    client: &Client,
    whole: &WholeJob,
    part: usize,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let job = whole.parts()[part].id();
    let mut logs = client.job_logs(job);
    let mut watch = client.watch(&[job], Interest::Segments).or_fail()?;
    while !watch.is_over() {
        let Some(news) = watch.next_news(SILENCE).or_fail()?.pop() else {
            // A watch waits for the masters forever, but this command should time out.
            client.status(JobSelector::Id(job)).or_fail()?;
            continue;
        };
        summary(client, &news)?;
        logs.add(news.segments);
        while let Some(log) = logs.next_known().or_fail()? {
            if let Some(task_index) = whole.counted_number(part, log.task_index) {
                printer.log(client, &TaskOutputs { task_index, ..log })?;
            }
        }
    }
    Ok(())
}

/// Gives the beginning of each line of a task.
type Prefix<'a> = Box<dyn FnMut(TaskIndex) -> String + 'a>;

fn index_prefix<'a>() -> Prefix<'a> {
    Box::new(|task| format!("{task}: "))
}

/// A writer that routes task output to standard output and standard error.
struct Printer<'a> {
    only: Option<OutputKind>,
    prefix: Option<Prefix<'a>>,
    /// True if a stream's last line gets the line feed that it lacks.
    ends_lines: bool,
    has_printed: bool,
    /// For each stream, the task whose last line is incomplete.
    open: [Option<TaskIndex>; 2],
}

impl<'a> Printer<'a> {
    fn new(flags: &Logs) -> Printer<'a> {
        let only = match (flags.stdout, flags.stderr) {
            (true, _) => Some(OutputKind::Stdout),
            (false, true) => Some(OutputKind::Stderr),
            (false, false) => None,
        };
        Printer {
            only,
            prefix: flags.prefix.then(index_prefix),
            ends_lines: flags.tag,
            has_printed: false,
            open: [None; 2],
        }
    }

    fn event(&mut self, task: TaskIndex, event: FollowEvent) -> Result<(), Failure> {
        match event {
            FollowEvent::Shown(OutputEvent::Attempt { instead_of: None, .. }) => {}
            FollowEvent::Shown(OutputEvent::Attempt { instead_of: Some(_), .. }) => note(
                Code::Attempts,
                &format!("task {task} was restarted; the output of the new attempt follows"),
            ),
            FollowEvent::Shown(OutputEvent::Printed { kind, content }) => {
                self.print(task, kind, &content)?;
            }
            FollowEvent::Cut(kind) => self.cut(task, kind),
            FollowEvent::Ended(TaskEnded { state: TaskState::Done, .. }) => {}
            FollowEvent::Ended(TaskEnded { state: TaskState::Failed, exit_code, cause }) => {
                let how = match cause {
                    Cause::None | Cause::Signal => format!(" with {}", reason(exit_code, cause)),
                    cause => format!(" ({cause})"),
                };
                note(Code::FailedTasks, &format!("task {task} failed{how}"));
            }
            FollowEvent::Ended(TaskEnded { state, .. }) => {
                note(Code::TaskState, &format!("task {task} is {state}"));
            }
        }
        Ok(())
    }

    fn attempt(
        &mut self,
        client: &Client,
        task: TaskIndex,
        attempt: &Attempt,
    ) -> Result<(), Failure> {
        let outputs = client.attempt_streams(attempt).or_fail()?;
        self.log(client, &TaskOutputs { task_index: task.0, attempt: attempt.attempt, outputs })
    }

    fn log(&mut self, client: &Client, log: &TaskOutputs) -> Result<(), Failure> {
        let task = TaskIndex(log.task_index);
        for stream in &log.outputs {
            if self.only.is_some_and(|only| only != stream.kind) {
                continue;
            }
            let mut offset = 0;
            while let piece @ [_, ..] = &client.read_output_piece(stream, offset).or_fail()?[..] {
                self.print(task, stream.kind, piece)?;
                offset += piece.len() as u64;
            }
            // On a terminal, the other stream would continue this line.
            if self.ends_lines && self.open.contains(&Some(task)) {
                self.print(task, stream.kind, b"\n")?;
            }
            if stream.is_cut {
                self.cut(task, stream.kind);
            }
        }
        Ok(())
    }

    fn cut(&self, task: TaskIndex, kind: OutputKind) {
        if self.only.is_none_or(|only| only == kind) {
            note(
                Code::Incomplete,
                &format!(
                    "task {task} printed more than is kept: the middle of its {kind} is missing"
                ),
            );
        }
    }

    fn print(&mut self, task: TaskIndex, kind: OutputKind, content: &[u8]) -> Result<(), Failure> {
        self.has_printed = true;
        let written = match (self.only, kind) {
            (Some(only), kind) if only != kind => Ok(()),
            (Some(_), _) | (None, OutputKind::Stdout) => {
                wrote(Stream::Output, content);
                let mut stdout = io::stdout().lock();
                self.write(&mut stdout, 0, task, content).and_then(|()| stdout.flush())
            }
            (None, _) => {
                wrote(Stream::Error, content);
                self.write(&mut io::stderr().lock(), 1, task, content)
            }
        };
        written.map_err(|error| Failure::output(&error))
    }

    fn write(
        &mut self,
        target: &mut dyn Write,
        stream: usize,
        task: TaskIndex,
        content: &[u8],
    ) -> io::Result<()> {
        let Some(prefix) = self.prefix.as_mut().map(|prefix| prefix(task)) else {
            return target.write_all(content);
        };
        let Some(open) = self.open.get_mut(stream) else { return Ok(()) };
        let mut text = Vec::with_capacity(content.len() + content.len() / 4);
        if open.is_some_and(|open| open != task) {
            text.push(b'\n');
            *open = None;
        }
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            if open.is_none() {
                text.extend_from_slice(prefix.as_bytes());
            }
            text.extend_from_slice(line);
            *open = (!line.ends_with(b"\n")).then_some(task);
        }
        target.write_all(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_index_follows_the_job_after_a_slash() {
        assert_eq!(parse("last"), Ok(("last", None)));
        assert_eq!(parse("my job/17"), Ok(("my job", Some(TaskIndex(17)))));
        for wrong in ["last/", "last/x", "/3", "last/-1", "last/1/2", "last/1/stdout"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn lines_are_prefixed_with_their_task_on_request() {
        let mut printer = Printer {
            only: None,
            prefix: Some(index_prefix()),
            ends_lines: false,
            open: [None; 2],
            has_printed: false,
        };
        let mut text = Vec::new();
        for (task, content) in [(3, "one\ntw"), (3, "o\n\n"), (4, "open"), (5, "next"), (5, "\n")] {
            printer.write(&mut text, 0, TaskIndex(task), content.as_bytes()).unwrap();
        }
        assert_eq!(String::from_utf8(text).unwrap(), "3: one\n3: two\n3: \n4: open\n5: next\n");
        let mut plain = Printer { prefix: None, ..printer };
        let mut text = Vec::new();
        plain.write(&mut text, 0, TaskIndex(3), b"as\xffit is").unwrap();
        assert_eq!(text, b"as\xffit is");
    }
}
