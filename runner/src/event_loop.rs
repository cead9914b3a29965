//! The loop of a run: submits tasks as slots need them, and takes their results as they end.
//!
//! `intake.rs` holds the tasks that have no job yet. `results.rs` prints and fetches, `live.rs` serves
//! `--line-buffer`, `holding.rs` serves `-k`, `adoption.rs` takes over the jobs of a run that has died, and
//! `claims.rs` leaves items to those that go on.

mod adoption;
mod claims;
mod holding;
mod intake;
mod live;
mod results;

use std::collections::{BTreeMap, HashMap, VecDeque};

use client::{Code, Results};
use node::clock::Clock;
use node::stop::Stop;
use proto::ids::JobId;
use proto::segment::Output;
use proto::time::{Duration, Instant};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::lookout::Lookout;
use terminal::output::{self, progress::RunBar};

use self::intake::{BATCH_TASKS, Intake};
use crate::flags::Run;
use crate::interruption::cancel_all;
use crate::items::tasks::{Task, Tasks};
use crate::printer::{Live, Printer, shown};
use crate::resume::held::HeldStreams;
use crate::resume::journal::{Journal, Journals, Key, Mark};
use crate::resume::sharing::Sharing;
use crate::site::{Kind, Site};
use crate::tally::Tally;

/// The longest delay in noticing a new item, or Ctrl-C.
const PAUSE: Duration = Duration::from_millis(25);

/// The most tasks that `-k` holds behind a slow one.
const HELD_TASKS: usize = 100_000;

/// The finished jobs that a run leaves. Thousands would push those of other users out of the cluster.
const KEPT_JOBS: usize = 100;

pub(crate) struct EventLoop<'a> {
    flags: &'a Run,
    site: Site<'a>,
    journal: Journal,
    /// Set with `--resume`.
    sharing: Option<Sharing>,
    clock: Clock,
    stop: Stop,
    results: Results,
    jobs: BTreeMap<JobId, OpenJob>,
    closed_jobs: VecDeque<JobId>,
    /// The tasks that are not printed yet, by their positions in the run.
    entries: BTreeMap<u64, Entry>,
    next_position: u64,
    /// The entries that have not ended.
    unfinished_count: usize,
    /// The bytes of the streams in all entries.
    held_bytes: u64,
    /// True if `-k` has passed an interrupted task, whose output must come before that of the later ones.
    has_gap: bool,
    /// The ended entries, each with the time at which its streams are saved if it still waits.
    saves_due: VecDeque<(Instant, u64)>,
    /// The keys of adopted tasks whose files cannot be written.
    unfetched: Vec<Key>,
    /// The tasks whose changes earlier runs have applied; false if a loss of power may have undone that.
    marks: HashMap<Mark, bool>,
    is_cancelled: bool,
    live_due: Instant,
    /// The time since which `-k` has waited without room for a further task.
    full_since: Option<Instant>,
    lookout: Lookout,
    printer: Printer,
    progress: RunBar,
    tally: Tally,
}

#[derive(Clone, Copy, Default)]
struct OpenJob {
    first_position: u64,
    entry_count: usize,
    has_mirror: bool,
    /// True if an earlier run has submitted it. What it has not done runs again.
    is_adopted: bool,
    /// True if it has got a file that was edited since. Only what has come home counts.
    is_outdated: bool,
    has_failures: bool,
    has_cancelled_tasks: bool,
    has_unwritten_files: bool,
}

struct Entry {
    job: JobId,
    task: u64,
    label: Vec<u8>,
    /// The keys that are yet to be recorded as done.
    keys: Vec<Key>,
    live: Option<Box<Live>>,
    state: State,
    /// Set once a later run could print its streams.
    held: Option<HeldStreams>,
    /// See [`Task::followers`].
    followers: Vec<Task>,
    /// True if the end of a run has ended it, or if it runs again with files that it has missed.
    is_interrupted: bool,
}

enum State {
    Unfinished,
    Ended(Vec<Output>),
    /// Its streams are read again when its turn has come.
    Stored,
}

impl<'a> EventLoop<'a> {
    pub(crate) fn new(
        flags: &'a Run,
        mut site: Site<'a>,
        journal: Journal,
    ) -> Result<EventLoop<'a>, Failure> {
        let clock = Clock::start();
        let stop = Stop::on_signals().context(|| "watch for signals".into())?;
        site.mirror().into_iter().for_each(|mirror| mirror.begin(&journal));
        let printer = Printer::new(flags.tag, site.local_name());
        Ok(EventLoop {
            flags,
            site,
            journal,
            sharing: None,
            clock,
            stop,
            results: Results::default(),
            jobs: BTreeMap::new(),
            closed_jobs: VecDeque::new(),
            entries: BTreeMap::new(),
            next_position: 0,
            unfinished_count: 0,
            held_bytes: 0,
            has_gap: false,
            saves_due: VecDeque::new(),
            unfetched: Vec::new(),
            marks: HashMap::new(),
            is_cancelled: false,
            live_due: clock.now(),
            full_since: None,
            lookout: Lookout::new(clock.now()),
            printer,
            progress: RunBar::new(clock),
            tally: Tally::default(),
        })
    }

    pub(crate) fn run(
        mut self,
        tasks: Tasks,
        has_pipe: bool,
        journals: &Journals,
    ) -> Result<(), Failure> {
        let mut ended = self.run_all(tasks, has_pipe, journals);
        let is_reader_gone = ended.as_ref().is_err_and(Failure::is_reader_gone);
        self.progress.hide();
        if is_reader_gone || self.site.is_local() {
            ended = ended.and(self.cancel());
        } else if !self.jobs.is_empty() && !self.is_cancelled {
            output::note(
                Code::Continues,
                "the submitted tasks stay in the cluster; --resume goes on with them",
            );
        }
        if self.site.is_local() || self.jobs.is_empty() {
            self.journal.remove_writer();
        }
        ended = ended.and(self.journal.end()).and(journals.remove_needless_copies());
        let hints = self.site.conclude();
        drop(self.site);
        if is_reader_gone {
            // Unlike a listing, a run that ends so has left work undone.
            node::stop::die_of(rustix::process::Signal::PIPE.as_raw());
        }
        let mut failures = self.tally.conclude(self.flags.halt, hints);
        let has_stopped = ended.is_ok();
        failures.extend(ended.err());
        if self.stop.is_requested() && has_stopped {
            output::note(
                Code::Continues,
                &format!(
                    "stopped after {} done tasks; --resume runs the others",
                    self.tally.done_count
                ),
            );
        }
        if self.stop.is_requested() {
            failures.push(Failure::interrupted(&self.stop));
        }
        Failure::last_of(failures)
    }

    fn run_all(
        &mut self,
        mut tasks: Tasks,
        has_pipe: bool,
        journals: &Journals,
    ) -> Result<(), Failure> {
        let cluster = self.site.cluster.clone();
        let mut workers =
            self.flags.line_buffer.then(|| cluster.client().workers()).transpose().or_fail()?;
        if self.flags.resume {
            tasks.history = self.catch_up(journals, workers.as_mut())?;
        }
        let mut intake = Intake::start(tasks, has_pipe);
        loop {
            self.run_intake(&mut intake, workers.as_mut())?;
            intake.failure.take().map_or(Ok(()), Err)?;
            let returned = self.await_neighbours()?;
            if returned.is_empty() {
                return Ok(());
            }
            let Some(mut tasks) = intake.source else {
                return Ok(());
            };
            tasks.returned = returned.into();
            // The other run may have done them, but not printed them.
            tasks.history = journals.read()?.only_held();
            self.check_held(&mut tasks.history)?;
            intake = Intake::start(tasks, false);
        }
    }

    fn run_intake(
        &mut self,
        intake: &mut Intake,
        mut workers: Option<&mut client::Workers<'_>>,
    ) -> Result<(), Failure> {
        while !intake.is_exhausted() && !self.is_stopping() {
            intake.receive(if self.jobs.is_empty() { PAUSE } else { Duration::ZERO });
            self.site.recount_slots(self.clock.now());
            let mut batch = intake.take(self.room(intake));
            // The end of a job is known at once, and that of one of its tasks within two seconds.
            let single_count =
                if self.flags.halt.is_some() { batch.len().saturating_sub(1) } else { 0 };
            for task in batch.drain(..single_count) {
                self.submit(vec![task], false)?;
            }
            self.submit(batch, intake.is_exhausted() && intake.failure.is_none())?;
            self.progress.task_count = self.tally.task_count + intake.len() as u64;
            self.attend(workers.as_deref_mut())?;
        }
        self.finish_jobs(workers)
    }

    fn finish_jobs(
        &mut self,
        mut workers: Option<&mut client::Workers<'_>>,
    ) -> Result<(), Failure> {
        while !self.jobs.is_empty() {
            self.attend(workers.as_deref_mut())?;
        }
        Ok(())
    }

    /// Returns true if no further task may start. Somebody else may have cancelled a job.
    fn is_stopping(&self) -> bool {
        self.stop.is_requested()
            || self.tally.cancelled_count > 0
            || self.sharing.as_ref().is_some_and(|sharing| sharing.is_behind_fresh_run)
            || self.flags.halt.is_some_and(|halt| self.tally.has_reached(halt))
    }

    /// Returns the most tasks of the next job.
    fn room(&self, intake: &Intake) -> usize {
        let slot_count = self.site.slot_count;
        if self.entries.len() - self.unfinished_count > HELD_TASKS {
            return 0;
        }
        // A task that waits at a worker would start before the news of a failure is here.
        if self.flags.halt.is_some() || self.site.takes_turns() {
            return slot_count.saturating_sub(self.unfinished_count);
        }
        let backlog = match slot_count {
            // Jobs take turns, and one slot must keep the order of the items.
            1 => 0,
            _ if intake.len() >= BATCH_TASKS => 2 * slot_count + BATCH_TASKS / 10,
            _ => 2 * slot_count,
        };
        if self.unfinished_count <= backlog { usize::MAX } else { 0 }
    }

    fn submit(&mut self, mut tasks: Vec<Task>, is_last: bool) -> Result<(), Failure> {
        if !tasks.is_empty()
            && let Some(mirror) = self.site.mirror()
        {
            mirror.grant(&mut tasks, &self.journal)?;
        }
        for task in tasks.extract_if(.., |task| task.refusal.is_some()) {
            self.tally.add_refused(&shown(&task.label), &task.refusal.unwrap_or_default());
        }
        if tasks.is_empty() && !is_last {
            return Ok(());
        }
        let job = client::new_job_id().or_fail()?;
        self.claim(job, &mut tasks)?;
        // Another run must know that by the time it sees these tasks at work.
        if is_last {
            self.journal.end_items()?;
        }
        let mut tasks = self.without_held(tasks)?;
        if tasks.is_empty() {
            return Ok(());
        }
        self.tally.task_count += tasks.len() as u64;
        self.progress.hide();
        self.site.submit(job, &mut tasks)?;
        let open = OpenJob { has_mirror: self.site.mirror().is_some(), ..OpenJob::default() };
        self.follow(job, open, (0..).zip(tasks).collect());
        Ok(())
    }

    /// Begins to wait for some tasks of a job.
    fn follow(&mut self, job: JobId, open: OpenJob, tasks: Vec<(u64, Task)>) {
        let first_position = self.next_position;
        self.results.add(
            job,
            &node::logic::ranges::joined(tasks.iter().map(|(task, _)| *task..task + 1)),
            false,
        );
        self.jobs.insert(job, OpenJob { first_position, entry_count: tasks.len(), ..open });
        self.unfinished_count += tasks.len();
        for (task, Task { label, keys, held, followers, .. }) in tasks {
            self.entries.insert(
                first_position + task,
                Entry {
                    job,
                    task,
                    label,
                    keys,
                    live: None,
                    state: State::Unfinished,
                    held,
                    followers,
                    is_interrupted: false,
                },
            );
            self.next_position = first_position + task + 1;
        }
    }

    /// Waits a moment for results, and does all that is due.
    fn attend(&mut self, workers: Option<&mut client::Workers<'_>>) -> Result<(), Failure> {
        let halts_now = self
            .flags
            .halt
            .is_some_and(|halt| halt.stops_running_tasks && self.tally.has_reached(halt));
        if self.stop.is_requested() || halts_now {
            self.cancel()?;
        }
        let pause = if self.jobs.is_empty() { Duration::ZERO } else { PAUSE };
        match self
            .results
            .next(self.site.cluster.client(), pause)
            .map_err(|(_, error)| error)
            .or_fail()?
        {
            Some(arrival) => self.take_results(arrival)?,
            None if self.is_cancelled => {}
            None => self.check_health()?,
        }
        if !self.is_cancelled
            && let Some(workers) = workers
        {
            self.print_live(workers)?;
        }
        self.progress
            .show(self.tally.done_count + self.tally.failures.count, self.tally.failures.count);
        self.save_waiting()?;
        self.journal.tick(self.clock.now())
    }

    fn check_health(&mut self) -> Result<(), Failure> {
        self.printer.check_reader()?;
        self.site.mirror().map_or(Ok(()), |mirror| mirror.check())?;
        let Some(oldest) = self.entries.values().next() else { return Ok(()) };
        if let Kind::Local { worker, own } = &mut self.site.kind
            && !own.servers.check().and_then(|()| worker.has_joined(self.site.cluster.client()))?
        {
            self.lookout = Lookout::new(self.clock.now());
        }
        let oldest_job = oldest.job;
        self.check_room(oldest_job)?;
        for finding in self.lookout.look(self.clock.now(), &self.site.cluster, oldest_job) {
            // No other worker will come.
            if finding.code == Code::Stuck
                && self.site.is_local()
                && self.site.has_demands()
                && !self.has_started(oldest_job)?
            {
                return Err(Failure::usage("this machine lacks what a task needs").hint(
                    "ask for less with --mem and --resource, or name a cluster with --cluster",
                ));
            }
            self.progress.hide();
            output::note(finding.code, &finding.text);
        }
        Ok(())
    }

    /// Returns true if the worker has taken a task. So it fits, even if it is silent now.
    fn has_started(&self, job: JobId) -> Result<bool, Failure> {
        let status = self.site.cluster.job_with_id(job.to_uuid()).status()?;
        Ok(self.tally.done_count
            + status.running
            + status.failed
            + status.lost_attempts
            + status.crashed_attempts
            > 0)
    }

    fn cancel(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_cancelled, true) {
            return Ok(());
        }
        // The masters would refuse the results that it still has after a cancellation.
        if let Kind::Local { worker, own } = &mut self.site.kind {
            worker.stop();
            own.servers.check()?;
        }
        cancel_all(&self.site.cluster, self.jobs.keys())
    }

    /// Forgets a printed task, and with the last one its job.
    fn release(&mut self, job: JobId) -> Result<(), Failure> {
        let open = self.jobs.get_mut(&job).expect("each entry has its job");
        open.entry_count -= 1;
        if open.entry_count > 0 {
            return Ok(());
        }
        if open.has_cancelled_tasks && matches!(self.site.kind, Kind::InPlace) {
            // They go on writing for their grace, and the user's next command must not meet them.
            let job = self.site.cluster.job_with_id(job.to_uuid());
            output::notes(Code::Overlap, job.await_cancelled()?);
        }
        if open.has_unwritten_files {
            self.journal.set_job_aside(job)?;
        } else {
            self.journal.close_job(job)?;
            self.closed_jobs.extend((!open.has_failures && !self.has_gap).then_some(job));
        }
        self.jobs.remove(&job);
        self.site.mirror().into_iter().for_each(|mirror| mirror.end(job));
        if self.closed_jobs.len() > KEPT_JOBS
            && self.tally.unwritten.count == 0
            && let Some(oldest) = self.closed_jobs.pop_front()
        {
            // Otherwise it expires by itself.
            _ = self.site.cluster.job_with_id(oldest.to_uuid()).forget();
        }
        Ok(())
    }
}
