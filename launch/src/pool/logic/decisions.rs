//! Compares the demand with the provider's list, and chooses the pool's next step.
//!
//! The list is the truth, so a new process adopts all allocations. An allocation of unknown fate
//! counts as alive. A worker in the roster is left alone, because only it knows that it is idle.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::demand::Demand;
use node::display::span;
use proto::time::{Duration, Instant};

use super::size::WorkerSize;
use super::trend::Trend;

/// The interval between lists, and the same while an allocation has no worker.
const LIST_INTERVAL: Duration = Duration::from_secs(30);

const SHORT_INTERVAL: Duration = Duration::from_secs(10);

/// An allocation that was never listed is gone after two lists and this time.
const UNLISTED: Duration = Duration::from_secs(15);

/// The time from a worker's joining until the demand shows its tasks.
const FILLING: Duration = Duration::from_secs(10);

/// How long a queued allocation must be needless before it is cancelled.
const SURPLUS: Duration = Duration::from_secs(10);

/// The first and the longest pause after a failure. It doubles in between.
const PAUSES: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));

#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) size: WorkerSize,
    pub(crate) max: u64,
    pub(crate) backlog: u64,
    pub(crate) join_timeout: Duration,
    pub(crate) idle_timeout: Duration,
}

/// One line of the provider's list.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) id: String,
    /// The reason why it still queues, or `None` in every other state.
    pub(crate) pending: Option<String>,
    /// The CPUs that it holds, or 0 if the provider does not say.
    pub(crate) cpu_count: u32,
}

/// A call of the provider. The caller reports its result before it asks for the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    List,
    Start,
    /// With `is_pending`, the provider should spare an allocation that has started meanwhile.
    Cancel {
        token: String,
        id: String,
        is_pending: bool,
    },
    /// Reads the output of an allocation that has failed.
    ReadLog {
        token: String,
        id: String,
    },
}

/// The allocations that a stopping pool cancels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    CancelPending,
    CancelAll,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Unlisted { since: Instant, list_count: u32 },
    Pending(String),
    Running { since: Instant },
}

#[derive(Clone, Debug)]
pub(super) struct Allocation {
    /// Empty if its start has failed or timed out. It may exist all the same.
    id: String,
    stage: Stage,
    joined_at: Option<Instant>,
    is_in_roster: bool,
    /// The time since which the roster has lacked a worker that had joined.
    left_at: Option<Instant>,
    /// True if tasks made progress after it had joined, or none waited.
    is_proven: bool,
    cancelled_at: Option<Instant>,
}

/// The decisions of one pool.
#[derive(Debug)]
pub(crate) struct Pool {
    limits: Limits,
    trend: Trend,
    /// By token.
    pub(super) allocations: BTreeMap<String, Allocation>,
    /// The tokens of the workers in the roster.
    roster: BTreeSet<String>,
    listed_at: Option<Instant>,
    /// True if the list has succeeded since the last observation.
    is_list_fresh: bool,
    list_error: Option<String>,
    failure: Option<String>,
    /// The pause after the last failure, or `None` if an allocation has worked since.
    pause: Option<Duration>,
    starts_from: Instant,
    surplus_since: Option<Instant>,
    /// The steps that follow a failure, the last first.
    following: Vec<Step>,
    /// The most CPUs of an allocation in the last list.
    held_cpu_count: u32,
    leaving: Option<(Leaving, Instant)>,
}

impl Pool {
    pub(crate) fn new(limits: Limits) -> Pool {
        Pool {
            limits,
            trend: Trend::default(),
            allocations: BTreeMap::new(),
            roster: BTreeSet::new(),
            listed_at: None,
            is_list_fresh: false,
            list_error: None,
            failure: None,
            pause: None,
            starts_from: Instant(0),
            surplus_since: None,
            following: Vec::new(),
            held_cpu_count: 0,
            leaving: None,
        }
    }

    /// Begins a round with the tasks that this pool may serve, and the tokens in the roster.
    pub(crate) fn observe(&mut self, now: Instant, demand: &[Demand], roster: BTreeSet<String>) {
        self.trend.observe(now, &self.limits.size, demand);
        (self.roster, self.is_list_fresh) = (roster, false);
        self.match_roster(now);
        // Only a started allocation shows the CPUs that it has got.
        self.listed_at.take_if(|_| self.allocations.values().any(|it| it.joined_at == Some(now)));
        let is_proof = self.trend.has_progress || self.trend.usable_count() == 0;
        for it in self.allocations.values_mut().filter(|it| it.is_in_roster && !it.is_proven) {
            // An idle worker would have left by now.
            it.is_proven = is_proof
                || it
                    .joined_at
                    .is_some_and(|at| now > at + self.limits.idle_timeout + LIST_INTERVAL);
            if it.is_proven {
                (self.failure, self.pause, self.starts_from) = (None, None, now);
            }
        }
        let has_surplus = self.unjoined().count() as u64 > self.trend.usable_count();
        self.surplus_since = has_surplus.then(|| self.surplus_since.unwrap_or(now));
    }

    /// Begins the last round.
    pub(crate) fn leave(&mut self, now: Instant, leaving: Leaving) {
        (self.leaving, self.is_list_fresh) = (Some((leaving, now)), false);
        self.listed_at = None;
    }

    /// Returns the next step of this round, if there is one.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Step> {
        if let Some(step) = self.following.pop() {
            return Some(step);
        }
        let needless = self.needless(now);
        let has_change = needless.is_some() || self.should_start(now);
        if !self.is_list_fresh {
            let is_calm = self.allocations.values().all(|it| it.is_in_roster);
            let interval = match self.list_error {
                None if has_change => Duration::ZERO,
                None if is_calm => LIST_INTERVAL,
                _ => SHORT_INTERVAL,
            };
            return self.listed_at.is_none_or(|at| now >= at + interval).then_some(Step::List);
        }
        let Some(token) = needless else { return has_change.then_some(Step::Start) };
        let it = self.allocations.get_mut(&token)?;
        let id = it.id.clone();
        let is_pending = !matches!(it.stage, Stage::Running { .. });
        let is_first = it.cancelled_at.replace(now).is_none();
        let is_final = self.leaving.is_some_and(|it| it.0 == Leaving::CancelAll);
        if !is_pending && !is_final && is_first && !it.is_proven {
            let what = if it.joined_at.is_some() { "run a task" } else { "join" };
            let waited = span(self.limits.join_timeout);
            self.fail(now, format!("the worker of allocation {id} did not {what} within {waited}"));
            self.following.push(Step::ReadLog { token: token.clone(), id: id.clone() });
        }
        Some(Step::Cancel { token, id, is_pending: is_pending && !is_final })
    }

    /// Takes the result of [`Step::List`], by token.
    pub(crate) fn listed(&mut self, now: Instant, list: Result<BTreeMap<String, Listed>, String>) {
        (self.listed_at, self.list_error) = (Some(now), list.as_ref().err().cloned());
        let Ok(list) = list else { return };
        self.is_list_fresh = true;
        let missing = self.allocations.extract_if(.., |token, _| !list.contains_key(token));
        for (token, allocation) in missing.collect::<Vec<_>>() {
            self.take_missing(now, token, allocation);
        }
        self.held_cpu_count = list.values().map(|it| it.cpu_count).max().unwrap_or(0);
        for (token, Listed { id, pending, .. }) in list {
            // An earlier process has seen the start of a worker that is adopted.
            let adopted = Allocation {
                is_proven: self.roster.contains(&token),
                ..Allocation::new(now, String::new())
            };
            let it = self.allocations.entry(token).or_insert(adopted);
            it.id = id;
            it.stage = match (pending, &it.stage) {
                (Some(reason), _) => Stage::Pending(reason),
                (None, Stage::Running { since }) => Stage::Running { since: *since },
                (None, _) => Stage::Running { since: now },
            };
        }
        self.match_roster(now);
    }

    /// Takes the result of [`Step::Start`]: the allocation's ID, or the provider's error.
    pub(crate) fn started(&mut self, now: Instant, token: String, id: Result<String, String>) {
        let id = id.map_err(|error| self.fail(now, error)).unwrap_or_default();
        self.allocations.insert(token, Allocation::new(now, id));
    }

    /// Takes the result of [`Step::ReadLog`].
    pub(crate) fn read_log(&mut self, lines: &str) {
        if let Some(failure) = self.failure.as_mut().filter(|it| !it.ends_with(lines)) {
            *failure += &format!(": {lines}");
        }
    }

    fn match_roster(&mut self, now: Instant) {
        for (token, it) in &mut self.allocations {
            it.is_in_roster = self.roster.contains(token);
            it.joined_at = it.joined_at.or(it.is_in_roster.then_some(now));
            it.left_at = if it.joined_at.is_some() && !it.is_in_roster {
                Some(it.left_at.unwrap_or(now))
            } else {
                None
            };
        }
    }

    /// Handles an allocation that the list lacks.
    fn take_missing(&mut self, now: Instant, token: String, mut it: Allocation) {
        let id = it.id.clone();
        if let Stage::Unlisted { since, list_count } = &mut it.stage {
            *list_count += 1;
            let is_young = *list_count < 2 || now < *since + UNLISTED;
            if !is_young && it.is_in_roster {
                self.list_error =
                    Some(format!("the worker of {id} runs, but `list` lacks {token}"));
                self.is_list_fresh = false;
            }
            if is_young || it.is_in_roster {
                self.allocations.insert(token, it);
                return;
            } else if !id.is_empty() && it.joined_at.is_none() {
                // It may queue where the list does not look.
                self.following.push(Step::Cancel {
                    token: token.clone(),
                    id: id.clone(),
                    is_pending: true,
                });
            }
        }
        if it.is_proven {
            // The batch system may have refused a start only because of this allocation.
            self.starts_from = now;
        } else if it.cancelled_at.is_none() && !id.is_empty() {
            let how = match it.joined_at {
                Some(_) => "without running a task, although tasks waited",
                None => "before its worker joined",
            };
            self.fail(now, format!("allocation {id} ended {how}"));
            self.following.push(Step::ReadLog { token, id });
        }
    }

    fn fail(&mut self, now: Instant, failure: String) {
        self.failure = Some(failure);
        // Allocations that were started together count as one failure.
        if now >= self.starts_from {
            let pause = self.pause.map_or(PAUSES.0, |it| it.times(2).min(PAUSES.1));
            (self.pause, self.starts_from) = (Some(pause), now + pause);
        }
    }

    fn unjoined(&self) -> impl Iterator<Item = &Allocation> {
        self.allocations.values().filter(|it| it.joined_at.is_none() && it.cancelled_at.is_none())
    }

    fn unproven(&self) -> impl Iterator<Item = &Allocation> {
        self.allocations.values().filter(|it| !it.is_proven && it.cancelled_at.is_none())
    }

    fn should_start(&self, now: Instant) -> bool {
        let unjoined_count = self.unjoined().count() as u64;
        let is_filling = |it: &&Allocation| it.joined_at.is_some_and(|at| now < at + FILLING);
        let filling_count = self.allocations.values().filter(is_filling).count() as u64;
        let backlog = if self.pause.is_some() { 1 } else { self.limits.backlog };
        self.leaving.is_none()
            && now >= self.starts_from
            && (self.allocations.len() as u64) < self.limits.max
            && (self.unproven().count() as u64) < backlog
            && unjoined_count + filling_count < self.trend.wanted_count(now)
    }

    /// Returns the token of an allocation to cancel.
    fn needless(&self, now: Instant) -> Option<String> {
        let has_surplus = self.surplus_since.is_some_and(|since| now >= since + SURPLUS)
            && self.unjoined().count() as u64 > self.trend.usable_count();
        let is_needless = |it: &Allocation| match (self.leaving, &it.stage) {
            (Some((_, at)), _) if it.cancelled_at >= Some(at) || it.id.is_empty() => false,
            (Some((Leaving::CancelAll, _)), _) => true,
            _ if it.joined_at.is_some()
                && it.left_at.is_none_or(|at| now < at + self.limits.join_timeout) =>
            {
                false
            }
            (Some(_), stage) => !matches!(stage, Stage::Running { .. }),
            _ if it.cancelled_at.is_some_and(|at| now < at + LIST_INTERVAL) => false,
            (_, Stage::Pending(_)) => has_surplus || it.cancelled_at.is_some(),
            (_, Stage::Running { since }) => now >= *since + self.limits.join_timeout,
            (_, Stage::Unlisted { .. }) => false,
        };
        // The newest has the least of its wait behind it. Batch systems count their IDs up.
        let needless = self.allocations.iter().filter(|(_, it)| is_needless(it));
        needless.max_by_key(|(_, it)| (it.id.len(), &it.id)).map(|(token, _)| token.clone())
    }

    /// Returns the numbers of workers that have joined, and of those that are yet to.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let joined = self.allocations.values().filter(|it| it.is_in_roster);
        (joined.count() as u64, self.unjoined().filter(|it| !it.id.is_empty()).count() as u64)
    }

    pub(crate) fn error(&self) -> Option<&String> {
        self.list_error.as_ref().or(self.failure.as_ref())
    }

    /// Says what the pool does or waits for.
    pub(crate) fn sentence(&self) -> String {
        let queued = self.unjoined().find_map(|it| match &it.stage {
            Stage::Pending(reason) => Some(reason.as_str()),
            _ => None,
        });
        let starting_count = self.counts().1;
        let max = self.limits.max;
        let mut text = match (queued, self.pause) {
            _ if self.list_error.is_some() => "it changes nothing until its list works".into(),
            (Some(""), _) => format!("{starting_count} requested, and not granted yet"),
            (Some(reason), _) => {
                format!("{starting_count} requested, and not granted yet: {reason}")
            }
            _ if starting_count > 0 => format!("{starting_count} started, and not joined yet"),
            _ if self.trend.usable_count() == 0 => "no waiting task needs another worker".into(),
            (_, Some(_)) if self.unproven().next().is_some() => {
                "its workers have run no task, so it tries one at a time; with --mem and --time it \
                 knows which tasks fit"
                    .into()
            }
            (_, Some(pause)) => format!("it has failed, and tries again after {}", span(pause)),
            _ if self.allocations.len() as u64 >= max => format!("it has all {max} of --max"),
            _ => "it is checking whether the waiting tasks need another worker".into(),
        };
        let held = self.held_cpu_count;
        let used = self.limits.size.cpu_count;
        if held > used {
            text += &format!(
                "; an allocation holds {held} CPUs, and its worker uses {used}: ask for one node, \
                 and give its CPUs as --cpus"
            );
        }
        match &self.trend.unmet {
            Some(need) => {
                format!(
                    "{text}; tasks that need {need} fit none of its workers ({})",
                    self.limits.size
                )
            }
            None => text,
        }
    }
}

impl Allocation {
    fn new(now: Instant, id: String) -> Allocation {
        let stage = Stage::Unlisted { since: now, list_count: 0 };
        let joined_at = None;
        let cancelled_at = None;
        let is_in_roster = false;
        let is_proven = false;
        Allocation { id, stage, joined_at, is_in_roster, left_at: None, is_proven, cancelled_at }
    }
}
