//! Waits for the tasks that a planner wants to learn of, and reads what they have made.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use client::planning::{AwaitedTask, Made, News, TaskEnd};
use client::{Client, ClientError, Interest, Watch, WholeJob};
use node::clock::Clock;
use node::logic::range_set::RangeSet;
use proto::flow::TaskAddress;
use proto::ids::{FileId, JobId};
use proto::messages::job::JobWatch;
use proto::status::TaskState;
use proto::time::{Duration, Instant};

use crate::runtime::cancel::Cancel;

/// The longest delay in noticing a cancellation of the planner.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A watch tells neither of single cancelled tasks nor of all jobs of a very long flow.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The outcomes in one reply.
const PAGE: u32 = 1_000;

pub(super) struct Arrivals<'a> {
    client: &'a Client,
    jobs: BTreeMap<JobId, AwaitedJob>,
    /// It begins after the first round, which names all jobs.
    watch: Option<Watch<'a>>,
    look_due: Instant,
    /// The parts of traces that the planner has got.
    sent_traces: BTreeSet<FileId>,
}

#[derive(Default)]
struct AwaitedJob {
    tasks: RangeSet,
    is_temporary: bool,
    /// The done and failed tasks in its last update.
    ended_count: u64,
    has_ended: bool,
    has_news: bool,
}

impl<'a> Arrivals<'a> {
    /// Also returns the first news, which name the jobs that have ended.
    pub(super) fn begin(
        client: &'a Client,
        planned: &[JobId],
    ) -> Result<(Arrivals<'a>, News), ClientError> {
        let mut jobs = BTreeMap::from_iter(planned.iter().map(|job| (*job, AwaitedJob::default())));
        let mut news = News::default();
        for (id, job) in &mut jobs {
            job.has_ended = has_ended(client, *id)?;
            news.ended_jobs.extend(job.has_ended.then_some(*id));
        }
        let sent_traces = BTreeSet::new();
        Ok((Arrivals { client, jobs, watch: None, look_due: Instant(0), sent_traces }, news))
    }

    pub(super) fn add(&mut self, awaited: &[AwaitedTask]) {
        for AwaitedTask { task: TaskAddress { job, task }, is_temporary } in awaited {
            let job = self.jobs.entry(*job).or_default();
            job.tasks.insert(*task..task + 1);
            job.is_temporary |= is_temporary;
            // It may have ended long ago.
            job.has_news = true;
        }
    }

    /// Returns `None` if the planner is cancelled.
    pub(super) fn next(
        &mut self,
        clock: Clock,
        cancel: &Cancel,
    ) -> Result<Option<News>, ClientError> {
        let mut news = News::default();
        while news.ended_tasks.is_empty() && news.ended_jobs.is_empty() {
            if cancel.is_cancelled() {
                return Ok(None);
            } else if clock.now() >= self.look_due {
                self.look_due = clock.now() + LOOK_INTERVAL;
                self.jobs.values_mut().for_each(|job| job.has_news = true);
            } else if !self.jobs.values().any(|job| job.has_news) {
                self.await_update(clock, cancel, &mut news)?;
            }
            for (id, job) in &mut self.jobs {
                if std::mem::take(&mut job.has_news) {
                    job.read(self.client, *id, &mut self.sent_traces, &mut news)?;
                }
            }
        }
        Ok(Some(news))
    }

    fn await_update(
        &mut self,
        clock: Clock,
        cancel: &Cancel,
        news: &mut News,
    ) -> Result<(), ClientError> {
        let watch = match &mut self.watch {
            Some(watch) if !watch.is_over() => watch,
            watch => {
                let open = self.jobs.iter().filter(|(_, job)| !job.has_ended).map(|(id, _)| *id);
                let open = Vec::from_iter(open.take(JobWatch::JOBS));
                if open.is_empty() {
                    cancel.wait(clock, clock.now() + POLL_INTERVAL);
                }
                watch.insert(self.client.watch(&open, Interest::Counts)?)
            }
        };
        for update in watch.next_news(POLL_INTERVAL)? {
            let job = self.jobs.entry(update.job).or_default();
            let ended_count = update.summary.map_or(0, |it| it.done_count + it.failed_count);
            job.has_news |= update.is_last || ended_count != job.ended_count;
            job.ended_count = ended_count;
            job.has_ended = update.is_last;
            news.ended_jobs.extend(update.is_last.then_some(update.job));
        }
        Ok(())
    }
}

fn has_ended(client: &Client, job: JobId) -> Result<bool, ClientError> {
    match client.status(client::logic::jobs::JobSelector::Id(job)) {
        Err(error) if error.is_of_missing_job() => Ok(true),
        status => Ok(status?.state.is_final()),
    }
}

/// Returns `None` for a job that has no retry, or is gone.
fn with_retries(client: &Client, job: JobId) -> Result<Option<WholeJob>, ClientError> {
    match client.whole(job) {
        Err(error) if error.is_of_missing_job() => Ok(None),
        whole => Ok(Some(whole?).filter(|whole| whole.parts().len() > 1)),
    }
}

impl AwaitedJob {
    /// Takes the tasks that have ended out of the set.
    fn take_ended(
        &mut self,
        client: &Client,
        id: JobId,
    ) -> Result<Vec<(Range<u64>, TaskState)>, ClientError> {
        let mut ended = Vec::new();
        let mut next = Some(0);
        while let Some(first) = next.and_then(|from| self.tasks.first_within(&(from..u64::MAX))) {
            let page = match client.outcomes(id, first.start, PAGE) {
                Err(error) if error.is_of_missing_job() => {
                    ended.extend(self.tasks.iter().map(|tasks| (tasks, TaskState::Cancelled)));
                    break;
                }
                page => page?,
            };
            for range in page.items.iter().filter(|range| range.state != TaskState::Queued) {
                ended.extend(
                    self.tasks.within(&range.tasks).into_iter().map(|it| (it, range.state)),
                );
            }
            next = page.next;
        }
        ended.iter().for_each(|(tasks, _)| self.tasks.remove(tasks.clone()));
        Ok(ended)
    }

    fn read(
        &mut self,
        client: &Client,
        job: JobId,
        sent_traces: &mut BTreeSet<FileId>,
        news: &mut News,
    ) -> Result<(), ClientError> {
        let ended = self.take_ended(client, job)?;
        let mut done = RangeSet::default();
        for (tasks, _) in ended.iter().filter(|(_, state)| *state == TaskState::Done) {
            done.insert(tasks.clone());
        }
        // A retry may have done the others.
        let has_others = ended.iter().any(|(_, state)| *state != TaskState::Done);
        let whole = if has_others { with_retries(client, job)? } else { None };
        let retried = whole.as_ref().map(|whole| client.usable_tasks(whole)).transpose()?;
        for (tasks, state) in ended.into_iter().filter(|(_, state)| *state != TaskState::Done) {
            for task in tasks {
                let end =
                    if state == TaskState::Failed { TaskEnd::Failed } else { TaskEnd::Cancelled };
                if retried.as_ref().is_some_and(|retried| retried.contains(task)) {
                    done.insert(task..task + 1);
                } else {
                    news.ended_tasks.push((TaskAddress { job, task }, end));
                }
            }
        }
        let done = Vec::from_iter(done.iter());
        if done.is_empty() {
            return Ok(());
        }
        let mut results =
            BTreeMap::from_iter(done.iter().cloned().flatten().map(|task| (task, Made::default())));
        let mut sections = match &whole {
            Some(whole) => client.sections_in(whole, &done),
            None => client.sections_of(job, done),
        };
        while let Some(section) = sections.next_section()? {
            for task in section.outputs_with_notices()? {
                let (made, trace) = Made::of(client, task.outputs)?;
                for (id, output) in made.trace.iter().zip(&trace) {
                    if self.is_temporary && sent_traces.insert(*id) {
                        news.files.insert(*id, client.read_output(output)?);
                    }
                }
                results.insert(task.task_index, made);
            }
        }
        let end = |(task, made)| (TaskAddress { job, task }, TaskEnd::Done(Arc::new(made)));
        news.ended_tasks.extend(results.into_iter().map(end));
        Ok(())
    }
}
