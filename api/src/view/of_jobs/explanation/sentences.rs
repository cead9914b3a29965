//! Puts the reasons that nodes report into words, and gives advice.

use client::logic::explain::ReportedReason;
use client::{Roster, TaskExplanation};
use node::display::{format_bytes, format_time, span};
use proto::ids::NodeId;
use proto::status::{Cause, JobState, Reason, Role, TaskState};
use proto::time::Duration;

pub(super) struct Sentences<'a> {
    pub(super) explained: &'a TaskExplanation,
    pub(super) roster: &'a Roster,
    /// False if the whole job is explained.
    pub(super) is_of_task: bool,
    /// The names of the jobs that the job follows task by task.
    pub(super) followed: Vec<String>,
    /// True if the job has named resources, or a second size of memory. Only balancers look at these.
    pub(super) needs_resources: bool,
    pub(super) has_second_size: bool,
    /// The time of day.
    pub(super) now: Duration,
}

impl Sentences<'_> {
    pub(super) fn words(&self, it: &ReportedReason) -> String {
        let number = it.number;
        let text = &*it.text;
        let subject = self.name(it.subject);
        let detailed = |words: &str| {
            if text.is_empty() { words.to_owned() } else { format!("{words}: {text}") }
        };
        match it.reason {
            Reason::Finished => self.finished(it),
            Reason::Cancelled if self.explained.job.state == JobState::Failed => {
                "no outcome: the job had failed because more tasks failed than --max-fails allows"
                    .into()
            }
            Reason::Cancelled => "no outcome: the job was cancelled".into(),
            Reason::Held => "the job is on hold: no more of its tasks are started".into(),
            Reason::After if self.followed.contains(&it.text) => {
                let state =
                    ended_state(it).map(|it| format!("; that job is {it}")).unwrap_or_default();
                match self.is_of_task {
                    true => format!("it waits for task {text}/{}{state}", it.first_task),
                    false => format!("each waits for its own task of job {text}{state}"),
                }
            }
            Reason::After => match ended_state(it) {
                Some(state) => format!("the job waits for job {text}, which is {state}"),
                None => format!("the job waits for job {text} to finish"),
            },
            Reason::Open => {
                "it is a step of a flow, and gets each task when the tasks that this reads have ended".into()
            }
            Reason::Stopping => format!(
                "the job waits until the cancelled tasks of job {text} have stopped, because they run in place"
            ),
            Reason::RetryDelay => format!(
                "the last attempt has failed, and the next retry is due in {number} s (--retry-delay)"
            ),
            Reason::AtMost => {
                let of = if text.is_empty() { "this job".to_owned() } else { format!("{text:?}") };
                format!("{} of {of} run, and {number} may (--at-most)", tasks(number))
            }
            Reason::NoTime => format!(
                "no worker has {} left, which a task asks for",
                span(Duration::from_secs(number))
            ),
            Reason::NoFolder => format!(
                "no worker sees the folder of --in-place, or the job's `remuda run` is away ({number} tried)"
            ),
            Reason::Avoided => detailed(&format!("{subject} gets none of its tasks")),
            Reason::Running => detailed(&self.running(it)),
            Reason::Storage => detailed(&format!("outputs wait on {subject} for storage")),
            Reason::Reporting => detailed(&format!(
                "finished on {subject}; the masters have not recorded the outcome yet"
            )),
            Reason::AtWorker if it.tier == Role::Balancer => format!("assigned to {subject}"),
            Reason::AtWorker if number == 0 => detailed(&format!("next on {subject}")),
            Reason::AtWorker => detailed(&format!("queued on {subject} behind {}", tasks(number))),
            Reason::NearInputs => {
                format!("placed on {subject}, whose machine has most of its input data")
            }
            Reason::FarFromInputs => format!(
                "placed on {subject}, because no machine with more of its input data had a free slot"
            ),
            Reason::Inputs => format!("waiting on {subject} for its inputs"),
            Reason::NoBalancer if it.tier == Role::Balancer => detailed(&format!(
                "{} is not starting any tasks at the moment",
                self.name(Some(it.by))
            )),
            Reason::NoBalancer => {
                format!("balancer group {number} has no active balancer at the moment")
            }
            Reason::NotGranted => {
                format!("starts later, when most tasks before {number} are finished")
            }
            Reason::TakingOver if number == 0 => detailed("the balancer takes over"),
            Reason::TakingOver => format!(
                "a new balancer took over and is collecting the workers' task lists, for {} more",
                format_time(Duration::from_millis(number))
            ),
            Reason::Asked => format!(
                "{subject} no longer has it; the balancer is asking the masters for the outcome"
            ),
            Reason::NoWorker => detailed("no worker is available"),
            Reason::TooLarge => self.too_large(it),
            Reason::SlotsBusy if it.subject.is_some() => {
                format!("{subject} has a free slot, but its {text}")
            }
            Reason::SlotsBusy => detailed(&format!("all slots are busy, with {}", tasks(number))),
            Reason::Behind => {
                format!("{} of jobs with a higher priority come first", tasks(number))
            }
            Reason::WorkersFull => detailed(&format!(
                "{} no tasks: results cannot be stored or recorded, or a disk is full",
                if number == 1 {
                    format!("{subject} accepts")
                } else {
                    format!("{number} workers accept")
                }
            )),
            Reason::Retried if number == 1 => {
                detailed("retried after one attempt without an outcome")
            }
            Reason::Retried => {
                let most = if self.is_of_task { "" } else { "up to " };
                detailed(&format!("retried after {most}{number} attempts without an outcome"))
            }
            Reason::Next => detailed("ready: it starts next"),
            Reason::NoLeader => {
                "the masters have no leader: nothing is accepted or recorded".into()
            }
        }
    }

    pub(super) fn advice(&self, it: &ReportedReason) -> Option<String> {
        let job = self.explained.job.job;
        let other = &it.text;
        let mut nodes = self.roster.nodes.iter().map(|it| it.node);
        Some(match it.reason {
            Reason::Held => format!("resume it: remuda release {job}"),
            Reason::After if ended_state(it).is_some() => format!(
                "remuda retry {other} --failed --cancelled: this job then starts by itself; or start it now: remuda release {job}"
            ),
            Reason::After => format!("see why that one is not done: remuda explain {other}"),
            Reason::Stopping => {
                format!("if they use other files, start it now: remuda release {job}")
            }
            Reason::NoTime => {
                "start a worker with more time, or submit with a shorter --time-request".into()
            }
            Reason::NoFolder => {
                "submit from a folder that the workers share, or with --workdir .".into()
            }
            Reason::Storage => "see what storage lacks: remuda health; remuda df".into(),
            Reason::Avoided => "check that machine: remuda doctor".into(),
            Reason::NoBalancer | Reason::NoLeader => "check the cluster: remuda health".into(),
            Reason::NoWorker => match nodes.find(|node| self.roster.profile(*node).drain.is_some())
            {
                Some(drained) => format!("resume one: remuda nodes resume {drained}"),
                None => "start one: remuda serve worker --config FILE".into(),
            },
            Reason::TooLarge if self.needs_resources && it.tier == Role::Balancer => {
                "start a worker that has all this, or submit the job with less".into()
            }
            Reason::TooLarge => {
                "start a larger worker, or submit the job with less --cpus and --mem".into()
            }
            Reason::SlotsBusy => "nothing to do; more workers would make it faster".into(),
            Reason::Behind => format!("raise the priority of this job: remuda priority {job} N"),
            Reason::WorkersFull => {
                "check the free space of the storage nodes (remuda df) and of the workers' disks"
                    .into()
            }
            _ => return None,
        })
    }

    fn name(&self, node: Option<NodeId>) -> String {
        let known = self.explained.nodes.iter().find(|it| Some(it.node) == node);
        match (known, node) {
            (Some(node), _) => format!("{} {}", node.role, self.roster.place(node)),
            (None, Some(node)) => format!("node {node}"),
            (None, None) => "a node".to_owned(),
        }
    }

    fn too_large(&self, reason: &ReportedReason) -> String {
        let TaskExplanation { cpu_milli, memory_bytes, .. } = *self.explained;
        let needs = match memory_bytes {
            0 => cpus(cpu_milli),
            // The balancer's text says if the first size was too small.
            bytes if self.has_second_size && reason.tier == Role::Balancer => {
                format!(
                    "{} with {} of memory at first, and its second size after that",
                    cpus(cpu_milli),
                    format_bytes(bytes)
                )
            }
            bytes => format!("{} and {} of memory", cpus(cpu_milli), format_bytes(bytes)),
        };
        let has = if reason.text.is_empty() { cpus(reason.number) } else { reason.text.clone() };
        let largest = self.name(reason.subject);
        format!(
            "no worker is large enough: a task needs {needs}; the largest, {largest}, has {has}"
        )
    }

    fn finished(&self, reason: &ReportedReason) -> String {
        let Some(range) = &self.explained.task else {
            let all = reason.task_count == self.explained.job.task_count;
            return if all { "all tasks have" } else { "they have" }.to_owned() + " their outcome";
        };
        let attempts = match range.earlier_attempts {
            0 => String::new(),
            earlier => format!(", in attempt {}", u64::from(earlier) + 1),
        };
        let cause = match range.cause {
            Cause::None => String::new(),
            cause => format!(" ({cause})"),
        };
        match range.state {
            TaskState::Done => format!("done{attempts}"),
            TaskState::Failed => {
                format!("failed with exit code {}{cause}{attempts}", range.exit_code)
            }
            state => state.name().to_owned(),
        }
    }

    fn running(&self, reason: &ReportedReason) -> String {
        let worker = self.name(reason.subject);
        let there = self.explained.running.iter().filter(|(node, _)| Some(*node) == reason.subject);
        // Clock skew between machines can put the start in the future.
        let since = |start: u64| Duration::from_micros(self.now.as_micros().saturating_sub(start));
        let longest = there.clone().map(|(_, activity)| since(activity.start_unix_us)).max();
        let span = longest.map(|it| format!(", for {}", format_time(it))).unwrap_or_default();
        let part = match (self.is_of_task, there.clone().next()) {
            (true, Some((_, activity))) => {
                activity.progress.map(|it| format!(", reports {:.1} % done", f64::from(it) / 10.0))
            }
            _ => None,
        };
        format!("runs at {worker}{span}{}", part.unwrap_or_default())
    }
}

/// Returns the state of the awaited job, if that has ended.
fn ended_state(reason: &ReportedReason) -> Option<JobState> {
    u8::try_from(reason.number).ok().and_then(JobState::from_wire).filter(|it| it.is_final())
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
