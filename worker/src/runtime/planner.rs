//! The runtime that acts for the planner of a flow: it brings the results to it, and its rounds to the masters.
//!
//! All that an attempt knows is in the job's input and pages. So after any trouble it simply begins again.

mod arrivals;
mod child;
mod rounds;
mod stop;

use std::collections::BTreeSet;
use std::io;

use client::planning::{Answer, News, Round, Start};
use client::{Client, ClientError};
use proto::description::InputSource;
use proto::flow::TaskAddress;
use proto::ids::JobId;
use proto::status::Cause;
use proto::time::Duration;

use self::arrivals::Arrivals;
use self::child::Child;
use self::rounds::Rounds;
use self::stop::Stop;
use super::cancel::Cancel;
use super::context::RuntimeContext;
use super::error::RunError;
use super::process::conclusion::{Conclusion, FAILURE_PAUSE, conclude};
use super::task::{Ending, Task};
use crate::inputs::other_jobs::ReadJobs;
use crate::inputs::{InputError, missing};
use crate::logic::packing::add_reason;
use crate::logic::verdict::{Circumstances, End};

/// The most refusals in a row. One is usual if another attempt is still alive, or a job has just been cancelled.
const REFUSALS: u32 = 10;

/// The longest pause after a round that took long to plan.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

struct Attempt<'a> {
    context: &'a RuntimeContext,
    task: &'a Task<'a>,
    cancel: &'a Cancel,
    readable: ReadJobs,
    lost: BTreeSet<u128>,
    refusal_count: u32,
}

pub(super) fn execute(context: &RuntimeContext, task: &Task<'_>, cancel: &Cancel) -> Ending {
    let mut attempt = Attempt {
        context,
        task,
        cancel,
        readable: ReadJobs::default(),
        lost: BTreeSet::new(),
        refusal_count: 0,
    };
    let end = attempt.run().map(|()| End::Succeeded);
    let Conclusion { mut ending, notes } =
        conclude(context, task, end, Circumstances::default(), cancel);
    notes.iter().for_each(|note| add_reason(&mut ending.outputs, note));
    ending
}

impl Attempt<'_> {
    fn run(&mut self) -> Result<(), RunError> {
        let RuntimeContext { client, clock, .. } = self.context;
        let spec = self.task.spec;
        // The job names the secrets of its steps, so that a worker which may not have them hands it on.
        if spec.options.secret_names().next().is_some() {
            self.context.admit(spec, self.cancel)?;
        }
        let failed = |text| Err(RunError::Task(Cause::NotStarted, text));
        while !self.cancel.is_cancelled() {
            match self.plan(client) {
                Ok(()) => return Ok(()),
                Err(Stop::Cancelled) => {}
                Err(Stop::Lost(keys)) if !keys.iter().all(|key| self.lost.contains(key)) => {
                    self.lost.extend(keys);
                }
                Err(Stop::Lost(_)) => return failed("a result of this run is lost".to_owned()),
                Err(Stop::Failed(text)) => return failed(text),
                Err(Stop::Process(error)) if error.kind() == io::ErrorKind::OutOfMemory => {
                    return failed(
                        "the flow has too many rows for its planner's memory".to_owned(),
                    );
                }
                Err(Stop::Process(error)) => return Err(RunError::Machine(Cause::CutOff, error)),
                Err(Stop::Cluster(error)) => {
                    match missing(client, "the state of the flow", &error) {
                        InputError::Outage(text) => self.context.tell_trouble(spec.job, &text),
                        _ if self.refusal_count == REFUSALS => {
                            return failed(node::log::chain(&error));
                        }
                        _ => self.refusal_count += 1,
                    }
                    if self.refusal_count != 1 || error.code().is_none() {
                        self.cancel.wait(*clock, clock.now() + FAILURE_PAUSE);
                    }
                }
            }
        }
        Err(RunError::Cancelled)
    }

    /// Reads the rounds so far, and makes the others.
    fn plan(&mut self, client: &Client) -> Result<(), Stop> {
        let spec = self.task.spec;
        let clock = self.context.clock;
        let Some(InputSource::File { file, .. }) =
            spec.description.inputs.first().map(|it| &it.source)
        else {
            return Err(Stop::Failed("the planner has no flow".to_owned()));
        };
        let mut child = Child::start().map_err(Stop::Process)?;
        client.catch_up()?;
        let (mut rounds, record) = Rounds::load(client, spec)?;
        let start = Start { input: client.get_bytes(*file)?, record, lost: self.lost.clone() };
        child.begin(&start).map_err(Stop::Process)?;
        drop(start);
        let (mut arrivals, mut news) = Arrivals::begin(client, &spec.options.planned_jobs)?;
        for count in 0.. {
            let began = clock.now();
            let round = self.next_round(client, &mut child, news)?;
            // Rounds then grow with the flow, and planning takes at most a third of one CPU. The first two only
            // catch up.
            let pause = if count < 2 { Duration::ZERO } else { clock.now().since(began).times(2) };
            let next_round = clock.now() + pause.min(LONGEST_PAUSE);
            let reused = round.jobs.iter().flat_map(|new| new.reused.iter().flatten());
            let awaited = round.awaited.iter().map(|awaited| awaited.task);
            self.check_rights(client, awaited.chain(reused.map(|old| old.from)))?;
            if rounds.send(&round)? {
                self.refusal_count = 0;
            }
            if round.is_last {
                break;
            }
            arrivals.add(&round.awaited);
            self.cancel.wait(clock, next_round);
            news = arrivals.next(clock, self.cancel)?.ok_or(Stop::Cancelled)?;
        }
        Ok(())
    }

    fn next_round(
        &self,
        client: &Client,
        child: &mut Child,
        mut news: News,
    ) -> Result<Round, Stop> {
        loop {
            let wanted = match child.ask(&news).map_err(Stop::Process)? {
                Answer::Round(round) => return Ok(round),
                Answer::Failed(text) => return Err(Stop::Failed(text)),
                Answer::Wants(wanted) => wanted,
            };
            self.check_rights(client, wanted.iter().map(|file| file.task))?;
            news = News::default();
            for file in wanted {
                let content = match file.read(client) {
                    Err(error) if error.is_of_gone_data() || error.is_of_missing_job() => {
                        return Err(Stop::Lost(vec![file.key]));
                    }
                    content => content?,
                };
                news.files.insert(file.content, content);
            }
        }
    }

    /// The worker's key reads all jobs, and the flow comes from a user.
    fn check_rights(
        &self,
        client: &Client,
        tasks: impl Iterator<Item = TaskAddress>,
    ) -> Result<(), ClientError> {
        let spec = self.task.spec;
        for job in BTreeSet::<JobId>::from_iter(tasks.map(|task| task.job)) {
            match self.readable.check(client, (spec.job, spec.reader()), job) {
                Err(error) if !error.is_of_missing_job() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
