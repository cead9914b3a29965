//! Takes the results of ended tasks: fetches their files, prints their streams, and records them as done.

use std::borrow::Cow;

use client::logic::answers::OutcomeRange;
use client::{Arrival, Client, output_length};
use proto::ids::{JobId, TaskIndex};
use proto::mirror::Report;
use proto::segment::{Output, OutputContent};
use proto::status::{OutputKind, TaskState};
use remuda::view::{Cause, Outcomes, error_in, failure_text, plain_text};
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::holding::LAST_SPARE_BYTES;
use super::{Entry, EventLoop, State};
use crate::mirror::homecoming::Origin;
use crate::mirror::session::{Unwritten, report_in};
use crate::printer::{STREAMS, shown};
use crate::resume::journal::Mark;
use crate::site::Kind;
use crate::task_stream::{TaskStream, remove_files};

/// The most bytes of streams that `-k` holds in memory.
const HELD_BYTES: u64 = 16 << 20;

impl EventLoop<'_> {
    pub(super) fn take_results(&mut self, arrival: Arrival) -> Result<(), Failure> {
        let cluster = self.site.cluster.clone();
        let mut outcomes = Outcomes::new(cluster.client(), arrival.job, arrival.tasks.clone());
        let mut written = arrival.outputs.into_iter().peekable();
        let first_position = self.jobs[&arrival.job].first_position;
        for task in arrival.tasks {
            let mut outputs = written
                .next_if(|next| next.task_index == task)
                .map(|next| next.outputs)
                .unwrap_or_default();
            cluster.client().expand(&mut outputs).or_fail()?;
            let position = first_position + task;
            let outcome = outcomes.of(task)?;
            if let Some(notices) = arrival.notices.get(&task) {
                self.progress.hide();
                let label = shown(&self.entries[&position].label);
                for (code, text) in notices.coded() {
                    terminal::output::note(code, &format!("{label:?}: {text}"));
                }
            }
            let is_done = self.judge(position, &outcome, &mut outputs)?;
            outputs.retain(|output| STREAMS.contains(&output.kind));
            self.hold(position, outputs, is_done)?;
            self.await_turn(position);
            if !self.flags.keep_order {
                self.print(position)?;
            }
            while let Some((&first, entry)) = self.entries.first_key_value()
                && !matches!(entry.state, State::Unfinished)
            {
                self.print(first)?;
            }
        }
        Ok(())
    }

    /// Counts a task, and fetches its files. Returns true if `--resume` has nothing to do for it.
    fn judge(
        &mut self,
        position: u64,
        outcome: &OutcomeRange,
        outputs: &mut Vec<Output>,
    ) -> Result<bool, Failure> {
        let entry = self.entries.get_mut(&position).expect("each task arrives once");
        let open = self.jobs.get_mut(&entry.job).expect("each entry has its job");
        if outcome.earlier_attempts > 0
            && let Some(live) = &entry.live
        {
            // The printed lines may be those of an attempt that does not count.
            let attempt =
                attempt_of(self.site.cluster.client(), entry.job, entry.task).or_fail()?;
            if attempt != Some(live.attempt) {
                entry.live = None;
            }
        }
        let has_traces = self.flags.line_buffer || matches!(self.site.kind, Kind::InPlace);
        let has_restarted = outcome.earlier_attempts > 0 && outcome.state != TaskState::Cancelled;
        if has_restarted && has_traces && !self.site.has_limit("retries") {
            self.tally.restarted.add(format!("{:?}", shown(&entry.label)));
        }
        open.has_cancelled_tasks |= outcome.state == TaskState::Cancelled;
        let cluster = self.site.cluster.clone();
        let client = cluster.client();
        let report = open.has_mirror.then(|| report_in(outputs, client)).transpose().or_fail()?;
        let report = report.unwrap_or_default();
        let is_adopted = open.is_adopted;
        let origin = Origin {
            job: entry.job,
            task: entry.task,
            is_adopted,
            is_in_turn: self.site.takes_turns(),
        };
        let counts = !open.is_outdated || self.marks.contains_key(&Mark::of(entry.job, entry.task));
        match outcome.state {
            TaskState::Done if report.refused.is_empty() && counts => {
                let unwritten = self.bring_home(report, outputs, origin)?;
                let entry = self.entries.get_mut(&position).expect("each task arrives once");
                // In its turn, the task runs again.
                if is_adopted
                    && origin.is_in_turn
                    && unwritten.as_ref().is_some_and(|it| it.is_conflict)
                {
                    entry.is_interrupted = true;
                    outputs.clear();
                    return Ok(false);
                }
                self.tally.task_count += u64::from(is_adopted);
                self.tally.done_count += 1;
                let Some(unwritten) = unwritten else { return Ok(true) };
                if is_adopted {
                    self.unfetched.extend(&entry.keys);
                }
                self.tally.has_conflicts |= unwritten.is_conflict;
                self.tally.unwritten.add(unwritten.text);
                self.jobs.entry(origin.job).and_modify(|open| open.has_unwritten_files = true);
            }
            _ if is_adopted => {
                entry.is_interrupted = self.site.is_local() || outcome.state == TaskState::Done;
                outputs.clear();
            }
            TaskState::Done | TaskState::Failed => {
                open.has_failures = true;
                let mut subject = shown(&entry.label).to_string();
                if !self.site.is_local() {
                    subject += &format!(" (job:{}/{})", entry.job, entry.task);
                }
                let mut reasons = Vec::new();
                let cause = Cause::of(outcome.cause);
                if outcome.state == TaskState::Failed {
                    let how = match cause {
                        // The run's own worker refuses a second attempt, but the first has started.
                        Some(Cause::NotStarted) if has_restarted && self.site.is_local() => {
                            "lost".to_owned()
                        }
                        cause => failure_text(outcome.exit_code, cause),
                    };
                    reasons.push(how + &last_error(client, outputs)?);
                }
                if !report.refused.is_empty()
                    && let Some(mirror) = self.site.mirror()
                {
                    reasons.push(mirror.explain(&report.refused));
                // After these, the files are not what the task has made.
                } else if !matches!(cause, Some(Cause::DiskFull | Cause::OutputFailed)) {
                    let unwritten = self.bring_home(report, outputs, origin)?;
                    reasons.extend(unwritten.map(|it| format!("not written here: {}", it.text)));
                }
                self.tally.failures.add(format!("{subject}: {}", reasons.join("; ")));
            }
            _ => {
                entry.is_interrupted = self.stop.is_requested();
                self.tally.cancelled_count += u64::from(!self.is_cancelled);
            }
        }
        Ok(false)
    }

    /// Applies the changes of a task in a mirror, unless an earlier run has.
    fn bring_home(
        &mut self,
        report: Report,
        outputs: &[Output],
        origin: Origin,
    ) -> Result<Option<Unwritten>, Failure> {
        let Origin { job, task, .. } = origin;
        if let Some(is_on_disk) = self.marks.get(&Mark::of(job, task)) {
            let text = format!(
                "job:{job}/{task}: this machine stopped soon after its files came, so check them"
            );
            return Ok((!is_on_disk).then_some(Unwritten { text, is_conflict: true }));
        }
        let Some(mirror) = self.site.mirror() else { return Ok(None) };
        let given_away = report.placements.iter().filter(|placement| placement.has_other_owner);
        given_away.for_each(|it| self.tally.without_owner.add(format!("{:?}", it.path.0)));
        mirror.bring_home((report, outputs), origin, &mut self.journal)
    }

    fn hold(&mut self, position: u64, streams: Vec<Output>, is_done: bool) -> Result<(), Failure> {
        let entry = self.entries.get_mut(&position).expect("each task arrives once");
        self.unfinished_count -= 1;
        if !is_done {
            entry.keys.clear();
        }
        // Standard output may be the result, so such a task is done only when that is printed.
        if streams.iter().all(|stream| stream.kind != OutputKind::Stdout) {
            self.journal.add_done(&std::mem::take(&mut entry.keys))?;
        }
        entry.state = if self.held_bytes > HELD_BYTES && !streams.is_empty() {
            State::Stored
        } else {
            self.held_bytes += packed_bytes(&streams);
            State::Ended(streams)
        };
        Ok(())
    }

    fn print(&mut self, position: u64) -> Result<(), Failure> {
        let client = self.site.cluster.client();
        let mut entry = self.entries.remove(&position).expect("each task is printed once");
        self.has_gap |= entry.is_interrupted && self.flags.keep_order;
        if let State::Ended(streams) = &entry.state {
            self.held_bytes -= packed_bytes(streams);
        }
        // Only a done task with standard output still has its keys.
        if self.has_gap && !entry.keys.is_empty() {
            entry.save(&self.site, &mut self.journal, LAST_SPARE_BYTES)?;
            // Without room for its streams, it runs again.
            self.tally.done_count -= u64::from(entry.held.is_none());
            return self.release(entry.job);
        }
        let live = entry.live.take().unwrap_or_default();
        let streams = entry.streams(client)?;
        for (kind, read) in STREAMS.into_iter().zip(live.streams) {
            if let Some(stream) = streams.iter().find(|stream| stream.kind == kind) {
                self.progress.hide();
                self.printer.print_stored(client, stream, read.printed_bytes, &entry.label)?;
            }
        }
        // Another run's copy stays if this one has not found the task done.
        self.journal.add_printed(
            &entry.keys,
            if entry.keys.is_empty() { None } else { entry.held.as_ref() },
        )?;
        remove_files(&streams);
        entry.followers.into_iter().try_for_each(|task| self.print_held(task))?;
        self.release(entry.job)
    }
}

impl Entry {
    /// Returns the streams of a task that has ended.
    pub(super) fn streams(&self, client: &Client) -> Result<Cow<'_, [Output]>, Failure> {
        if let State::Ended(streams) = &self.state {
            return Ok(Cow::Borrowed(streams));
        }
        let mut outputs = client.task_outputs(self.job, TaskIndex(self.task)).or_fail()?;
        outputs.retain(|output| STREAMS.contains(&output.kind));
        Ok(Cow::Owned(outputs))
    }
}

fn packed_bytes(streams: &[Output]) -> u64 {
    streams
        .iter()
        .filter(|stream| matches!(stream.content, OutputContent::Packed(_)))
        .map(output_length)
        .sum()
}

/// Returns the attempt whose outcome a task has.
fn attempt_of(client: &Client, job: JobId, task: u64) -> Result<Option<u64>, client::ClientError> {
    let Some(section) = client.sections(job, task..task + 1).next_section()? else {
        return Ok(None);
    };
    Ok(section
        .entries()?
        .into_iter()
        .find(|entry| { entry.task_index } == task)
        .map(|entry| entry.attempt))
}

/// Returns a colon and the last line of a task's standard error, if it has one.
fn last_error(client: &Client, outputs: &[Output]) -> Result<String, Failure> {
    let Some(stderr) = outputs.iter().find(|output| output.kind == OutputKind::Stderr) else {
        return Ok(String::new());
    };
    let stderr = TaskStream::open(client, stderr)?;
    let end = stderr.piece(stderr.length.saturating_sub(4_096))?;
    let line = error_in(&plain_text(&end));
    Ok(if line.is_empty() { line } else { format!(": {line:.300}") })
}
