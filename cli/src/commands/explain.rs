//! `remuda explain`: explains the state of a job or task and suggests what to do.
//!
//! This module builds the sentences. Nodes send a reason code, a number and the node concerned.

use client::logic::answers::NodeSummary;
use client::logic::explain::ReportedReason;
use client::{ClientError, TaskExplanation};
use node::clock::time_of_day;
use proto::ids::{NodeId, TaskIndex};
use proto::status::{Cause, JobState, Reason, Role, TaskState};
use proto::time::Duration;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::jobs::{seen_state, selector};
use super::owners;
use super::roster::place;
use crate::failure::Failure;
use crate::flags::Explain;
use crate::output::{self, json};
use crate::quantity::{format_bytes, format_time};

/// The JSON form of a reason.
#[derive(Debug, Serialize)]
struct ReasonJson {
    reason: &'static str,
    /// The first task that the reason applies to.
    first_task: u64,
    /// The number of such tasks, which need not be consecutive.
    tasks: u64,
    /// The tier of the reporting node.
    told_by: &'static str,
    /// The reporting node.
    node: String,
    /// The node that the reason is about.
    subject: Option<String>,
    subject_name: Option<String>,
    /// A number whose meaning depends on the reason.
    number: u64,
    /// Additional text from the reporting node.
    text: String,
    /// The human-readable sentence.
    words: String,
    /// The suggested action, or `None` if none is needed.
    advice: Option<String>,
}

/// The JSON form of an unresponsive node.
#[derive(Debug, Serialize)]
struct SilentNodeJson {
    node: String,
    name: String,
    tier: &'static str,
    address: String,
}

/// The JSON form of the whole explanation.
#[derive(Debug, Serialize)]
struct ExplanationJson {
    job: String,
    task: Option<u64>,
    state: &'static str,
    reasons: Vec<ReasonJson>,
    silent: Vec<SilentNodeJson>,
    /// The owner's share in words, if tasks wait for slots that other owners use too.
    share: Option<String>,
}

/// Runs `remuda explain`.
pub(crate) fn run(flags: &Explain) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let task = flags.task.map(TaskIndex);
    let explained = match client.explain(selector(&flags.job), task) {
        Err(error @ ClientError::NoTask { .. }) => {
            return Err(Failure::usage(error.to_string()).hint("task indexes start at 0"));
        }
        other => other.or_fail()?,
    };
    let roster = client.roster().or_fail()?;
    let words = ExplanationFormatter { explained: &explained, roster, task, now: time_of_day() };
    let waits = |it: &ReportedReason| matches!(it.reason, Reason::SlotsBusy | Reason::Behind);
    let owners = if explained.told.iter().any(waits) { owners::list(&client) } else { Vec::new() };
    let share = owners::sentence(&owners, &explained.job.owner);
    if flags.listing.json {
        return json::print(&ExplanationJson { share, ..words.shown() });
    }
    output::print(&(words.text() + &share.map(|it| format!("- {it}\n")).unwrap_or_default()))
}

/// A formatter for an explanation.
struct ExplanationFormatter<'a> {
    explained: &'a TaskExplanation,
    roster: client::Roster,
    task: Option<TaskIndex>,
    /// The current wall-clock time.
    now: Duration,
}

impl ExplanationFormatter<'_> {
    fn shown(&self) -> ExplanationJson {
        let TaskExplanation { job, told, silent, .. } = self.explained;
        let reason = |it: &ReportedReason| {
            let (words, advice) = self.sentence(it);
            ReasonJson {
                reason: it.reason.name(),
                first_task: it.first_task,
                tasks: it.task_count,
                told_by: it.tier.name(),
                node: it.by.to_string(),
                subject: it.subject.map(|node| node.to_string()),
                subject_name: it.subject.map(|node| self.roster.name(node)),
                number: it.number,
                text: it.text.clone(),
                words,
                advice,
            }
        };
        let silent = silent.iter().map(|node| SilentNodeJson {
            node: node.node.to_string(),
            name: self.roster.name(node.node),
            tier: node.role.name(),
            address: node.plain_address().to_owned(),
        });
        ExplanationJson {
            job: job.job.to_string(),
            task: self.task.map(|task| task.0),
            state: self.state(),
            reasons: told.iter().map(reason).collect(),
            silent: silent.collect(),
            share: None,
        }
    }

    /// Returns the state of the requested job or task.
    fn state(&self) -> &'static str {
        let TaskExplanation { job, task, told, .. } = self.explained;
        let is_running = told.iter().any(|it| it.reason == Reason::Running);
        match task {
            Some(run) if run.state == TaskState::Queued && is_running => TaskState::Running.name(),
            Some(run) => run.state.name(),
            None if !job.state.is_final() && !job.is_held && is_running => JobState::Running.name(),
            None => seen_state(job),
        }
    }

    fn text(&self) -> String {
        let TaskExplanation { job, told, silent, .. } = self.explained;
        let head = match self.task {
            Some(task) => format!("task {task} of job {} is {}", job.job, self.state()),
            None => format!(
                "job {} is {}: {} of {} tasks are finished",
                job.job,
                self.state(),
                job.done_count + job.failed_count,
                job.task_count
            ),
        };
        let mut lines = vec![head];
        let mut say = |text: String, advice: Option<String>| {
            lines.push(format!("- {text}"));
            lines.extend(advice.map(|advice| format!("  hint: {advice}")));
        };
        let does_not_answer = |node: &NodeSummary| {
            let text = format!("{} {} does not answer", node.role, place(&self.roster, node));
            (text, Some("check the cluster: remuda health".to_owned()))
        };
        // An unresponsive auxiliary does not prevent dispatching.
        let matters = |node: &&NodeSummary| node.role != Role::Balancer || node.leads;
        for node in silent.iter().filter(matters) {
            let (text, advice) = does_not_answer(node);
            say(text, advice);
        }
        for it in told {
            let (words, advice) = self.sentence(it);
            say(self.tasks(it) + &words, advice);
        }
        for node in silent.iter().filter(|node| !matters(node)) {
            let (text, advice) = does_not_answer(node);
            say(text, advice);
        }
        if told.is_empty() && silent.is_empty() {
            say("no reason for a delay was found; try again".to_owned(), None);
        }
        lines.join("\n") + "\n"
    }

    /// Returns a prefix that names the tasks of a reason, unless they are obvious.
    fn tasks(&self, told: &ReportedReason) -> String {
        match told.task_count {
            _ if self.task.is_some() => String::new(),
            0 => String::new(),
            count if count == self.explained.job.task_count => String::new(),
            1 => format!("task {}: ", told.first_task),
            count => format!("{count} tasks, starting at {}: ", told.first_task),
        }
    }

    fn name(&self, node: Option<NodeId>) -> String {
        let known = self.explained.nodes.iter().find(|it| Some(it.node) == node);
        match (known, node) {
            (Some(node), _) => format!("{} {}", node.role, place(&self.roster, node)),
            (None, Some(node)) => format!("node {node}"),
            (None, None) => "a node".to_owned(),
        }
    }

    /// Returns the sentence for one reason, and the suggested action.
    fn sentence(&self, told: &ReportedReason) -> (String, Option<String>) {
        let TaskExplanation { job, cpu_milli, memory_bytes, .. } = self.explained;
        let id = job.job;
        let number = told.number;
        let beside = |words: String| match &*told.text {
            "" => words,
            text => format!("{words}: {text}"),
        };
        let plain = |words: &str| (words.to_owned(), None);
        let health = || Some("check the cluster: remuda health".to_owned());
        match told.reason {
            Reason::Finished => (self.finished(told), None),
            Reason::Cancelled if job.state == JobState::Failed => plain(
                "not started: the job had failed because more tasks failed than \
                --max-fails allows",
            ),
            Reason::Cancelled => plain("never executed: the job was cancelled"),
            Reason::Held => (
                "the job is on hold: no more of its tasks are started".to_owned(),
                Some(format!("resume it: remuda release {id}")),
            ),
            Reason::After => {
                let (other, state) =
                    (&told.text, u8::try_from(number).ok().and_then(JobState::from_wire));
                match state.filter(|it| it.is_final()) {
                    Some(state) => (
                        format!("the job waits for job {other}, which is {state}"),
                        Some(format!(
                            "remuda retry {other} --failed --cancelled: this job then starts by itself; or start it now: remuda release {id}"
                        )),
                    ),
                    None => (
                        format!("the job waits for job {other} to finish"),
                        Some(format!("see why that one is not done: remuda explain {other}")),
                    ),
                }
            }
            Reason::AtMost => {
                let of = if told.text.is_empty() {
                    "this job".to_owned()
                } else {
                    format!("{:?}", told.text)
                };
                (format!("{} of {of} run, and {number} may (--at-most)", tasks(number)), None)
            }
            Reason::NoTime => (
                format!(
                    "no worker has {} left, which a task asks for",
                    crate::quantity::span(Duration::from_secs(number))
                ),
                Some(
                    "start a worker with more time, or submit with a shorter --time-request"
                        .to_owned(),
                ),
            ),
            Reason::NoFolder => (
                format!("no worker sees the folder of --in-place ({number} tried)"),
                Some("submit from a folder that the workers share, or with --workdir .".to_owned()),
            ),
            Reason::Avoided => (
                beside(format!("{} gets none of its tasks", self.name(told.subject))),
                Some("check that machine: remuda doctor".to_owned()),
            ),
            Reason::Running => (self.running(told), None),
            Reason::Reporting => {
                let words = format!(
                    "finished on {}; the masters have not recorded the outcome yet",
                    self.name(told.subject)
                );
                (beside(words), None)
            }
            Reason::AtWorker => {
                let worker = self.name(told.subject);
                match number {
                    _ if told.tier == Role::Balancer => (format!("assigned to {worker}"), None),
                    0 => (beside(format!("next on {worker}")), None),
                    _ => (beside(format!("queued on {worker} behind {}", tasks(number))), None),
                }
            }
            Reason::NearInputs => {
                let worker = self.name(told.subject);
                (format!("placed on {worker}, whose machine has most of its input data"), None)
            }
            Reason::FarFromInputs => {
                let worker = self.name(told.subject);
                let why = "no machine with more of its input data had a free slot";
                (format!("placed on {worker}, because {why}"), None)
            }
            Reason::Inputs => {
                let worker = self.name(told.subject);
                (format!("waiting on {worker} for its inputs"), None)
            }
            Reason::NoBalancer if told.tier == Role::Balancer => {
                let words =
                    format!("{} is not starting any tasks at the moment", self.name(Some(told.by)));
                (beside(words), health())
            }
            Reason::NoBalancer => {
                (format!("balancer group {number} has no active balancer at the moment"), health())
            }
            Reason::NotGranted => {
                let words = format!("starts later, when most tasks before {number} are finished");
                (words, None)
            }
            Reason::TakingOver if number > 0 => {
                let left = format_time(Duration::from_millis(number));
                let words = "a new balancer took over and is collecting the workers' task lists";
                (format!("{words}, for {left} more"), None)
            }
            Reason::TakingOver => (beside("the balancer takes over".to_owned()), None),
            Reason::Asked => {
                let worker = self.name(told.subject);
                let words = format!(
                    "{worker} no longer has it; the balancer is asking the masters for the \
                outcome"
                );
                (words, None)
            }
            Reason::NoWorker => {
                let is_drained = |it: &NodeSummary| self.roster.profile(it.node).drain.is_some();
                let advice = match self.roster.nodes.iter().find(|it| is_drained(it)) {
                    Some(it) => format!("resume one: remuda nodes resume {}", it.node),
                    None => "start one: remuda serve worker --config FILE".to_owned(),
                };
                (beside("no worker is available".to_owned()), Some(advice))
            }
            Reason::TooLarge => {
                let needs = match memory_bytes {
                    0 => cpus(*cpu_milli),
                    bytes => format!("{} and {} of memory", cpus(*cpu_milli), format_bytes(*bytes)),
                };
                let largest = self.name(told.subject);
                let has = match &*told.text {
                    "" => cpus(number),
                    text => text.to_owned(),
                };
                let advice = "start a larger worker, or submit the job with less --cpus and --mem";
                let words = format!("no worker is large enough: a task needs {needs}");
                (format!("{words}; the largest, {largest}, has {has}"), Some(advice.to_owned()))
            }
            Reason::SlotsBusy => {
                let advice = "nothing to do; more workers would make it faster".to_owned();
                (beside(format!("all slots are busy, with {}", tasks(number))), Some(advice))
            }
            Reason::Behind => (
                format!("{} of jobs with a higher priority come first", tasks(number)),
                Some(format!("raise the priority of this job: remuda priority {id} N")),
            ),
            Reason::WorkersFull => {
                let advice = "check the free space of the storage nodes (remuda df) and of the \
                workers' disks";
                let words = match number {
                    1 => format!("{} accepts no tasks", self.name(told.subject)),
                    number => format!("{number} workers accept no tasks"),
                };
                let words =
                    format!("{words}: results cannot be stored or recorded, or a disk is full");
                (beside(words), Some(advice.to_owned()))
            }
            Reason::Retried => {
                let times = if number == 1 { "one attempt" } else { "attempts" };
                let count = if number == 1 { String::new() } else { format!("{number} ") };
                let most = if self.task.is_some() { "" } else { "up to " };
                let most = if number == 1 { "" } else { most };
                (beside(format!("retried after {most}{count}{times} without an outcome")), None)
            }
            Reason::Next => (beside("ready: it starts next".to_owned()), None),
            Reason::NoLeader => {
                (plain("the masters have no leader: nothing is accepted or recorded").0, health())
            }
        }
    }

    fn finished(&self, told: &ReportedReason) -> String {
        let Some(run) = &self.explained.task else {
            let all = told.task_count == self.explained.job.task_count;
            return if all { "all tasks have" } else { "they have" }.to_owned() + " their outcome";
        };
        let attempts = match run.earlier_attempts {
            0 => String::new(),
            earlier => format!(", in attempt {}", u64::from(earlier) + 1),
        };
        let cause = match run.cause {
            Cause::None => String::new(),
            cause => format!(" ({cause})"),
        };
        match run.state {
            TaskState::Done => format!("done{attempts}"),
            TaskState::Failed => {
                format!("failed with exit code {}{cause}{attempts}", run.exit_code)
            }
            state => state.name().to_owned(),
        }
    }

    fn running(&self, told: &ReportedReason) -> String {
        let worker = self.name(told.subject);
        let there = self.explained.running.iter().filter(|(node, _)| Some(*node) == told.subject);
        // Clock skew between machines can put the start in the future.
        let since = |start: u64| Duration::from_micros(self.now.as_micros().saturating_sub(start));
        let longest = there.clone().map(|(_, activity)| since(activity.start_unix_us)).max();
        let span = longest.map(|it| format!(", for {}", format_time(it))).unwrap_or_default();
        let part = match (self.task, there.clone().next()) {
            (Some(_), Some((_, activity))) => {
                activity.progress.map(|it| format!(", reports {:.1} % done", f64::from(it) / 10.0))
            }
            _ => None,
        };
        format!("runs at {worker}{span}{}", part.unwrap_or_default())
    }
}

fn tasks(count: u64) -> String {
    match count {
        1 => "1 task".to_owned(),
        count => format!("{count} tasks"),
    }
}

fn cpus(milli: u64) -> String {
    match milli {
        1_000 => "1 CPU".to_owned(),
        all if all == u64::from(proto::description::ALL_CPUS) => "all CPUs".to_owned(),
        milli => format!("{} CPUs", milli as f64 / 1_000.0),
    }
}
