//! The hooks through which a named scenario reacts to events.
//!
//! The world shows the scenario every arriving record and every task start. The scenario may drop
//! the record, start faults and record facts, which let its test verify that the intended situation
//! occurred. It changes nothing else. Randomized runs have no scenario.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use ::master::logic::replicated::cluster::Cluster;
use proto::ids::JobId;
use proto::record::Record;
use proto::time::{Duration, Instant};

use crate::faults::{Death, Fault};
use crate::machine::Machine;
use crate::process::{Process, ProcessId};

/// An event that a scenario sees.
#[derive(Clone, Debug)]
pub(crate) enum ScenarioEvent<'a> {
    /// A record arrives from the named machine.
    Arrives(&'a str, &'a Record<'a>),
    /// A worker starts tasks of a job with this attempt number.
    Begins(JobId, &'a Range<u64>, u64),
}

/// An event and a view of the world at that moment.
pub(crate) struct Scene<'a> {
    /// The virtual time.
    pub(crate) now: Instant,
    /// The name of the machine on which the event occurs.
    pub(crate) at: &'a str,
    pub(crate) what: ScenarioEvent<'a>,
    pub(super) machines: &'a [Machine],
}

impl Scene<'_> {
    /// Returns the process with this name.
    ///
    /// # Panics
    /// Panics if there is no such process.
    pub(crate) fn named(&self, name: &str) -> ProcessId {
        let place = self.machines.iter().position(|machine| machine.name == name);
        ProcessId(place.unwrap_or_else(|| panic!("the story has no {name}")))
    }

    /// Returns the machine names that start with `kind`.
    pub(crate) fn names(&self, kind: &str) -> Vec<String> {
        let names = self.machines.iter().map(|machine| machine.name.clone());
        names.filter(|name| name.starts_with(kind)).collect()
    }

    /// Returns a master's applied state, or `None` if the machine is down or not a master.
    pub(crate) fn cluster(&self, name: &str) -> Option<&Cluster> {
        self.machines[self.named(name).0].process.as_ref().and_then(Process::cluster)
    }

    /// Returns true if the machine is a master that believes it is the leader.
    pub(crate) fn leads(&self, name: &str) -> bool {
        let process = self.machines[self.named(name).0].process.as_ref();
        process.is_some_and(Process::leads)
    }
}

/// A scenario's reaction to an event.
#[derive(Default)]
pub(crate) struct Reaction {
    /// True if the arriving record is dropped.
    pub(crate) is_lost: bool,
    pub(super) faults: Vec<(Duration, Fault)>,
    pub(super) facts: Vec<&'static str>,
}

impl Reaction {
    /// Records a fact.
    pub(crate) fn fact(&mut self, fact: &'static str) {
        self.facts.push(fact);
    }

    /// Drops the record and records a fact.
    pub(crate) fn lose(&mut self, fact: &'static str) {
        self.is_lost = true;
        self.fact(fact);
    }

    /// Starts a fault at once.
    pub(crate) fn begin(&mut self, fault: Fault) {
        self.faults.push((Duration::ZERO, fault));
    }

    /// Starts a fault after a delay.
    pub(crate) fn begin_after(&mut self, after: Duration, fault: Fault) {
        self.faults.push((after, fault));
    }

    /// Kills a process and restarts it after `down`.
    pub(crate) fn kill(&mut self, scene: &Scene<'_>, name: &str, down: Duration) {
        let process = scene.named(name);
        let death = Death::Killed;
        self.begin(Fault::Crash { process, death, down });
    }

    /// Partitions `these` from `those`, in both directions.
    pub(crate) fn part(
        &mut self,
        scene: &Scene<'_>,
        these: &[String],
        those: &[String],
        lasts: Duration,
    ) {
        let pairs = these.iter().flat_map(|a| those.iter().map(move |b| (a, b)));
        let ways = pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| {
            let a = scene.named(a);
            let b = scene.named(b);
            [(a, b), (b, a)]
        });
        self.begin(Fault::Block { ways: ways.collect(), lasts });
    }
}

/// A scenario's event handler.
pub(crate) type ScenarioHandler = Box<dyn FnMut(&Scene<'_>, &mut Reaction)>;

/// The observations of a scenario.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    facts: BTreeMap<&'static str, u64>,
    /// The attempt numbers with which each task started, in chronological order.
    begun: BTreeMap<(JobId, u64), Vec<u64>>,
}

impl Notes {
    pub(crate) fn fact(&mut self, fact: &'static str) {
        *self.facts.entry(fact).or_default() += 1;
    }

    pub(crate) fn begins(&mut self, job: JobId, tasks: &Range<u64>, attempt: u64) {
        for task in tasks.clone() {
            self.begun.entry((job, task)).or_default().push(attempt);
        }
    }

    /// Returns how often a fact was recorded.
    #[must_use]
    pub fn count(&self, fact: &str) -> u64 {
        self.facts.get(fact).copied().unwrap_or(0)
    }

    /// Returns how often each started task of a job was started, in task order.
    #[must_use]
    pub fn attempts(&self, job: JobId) -> Vec<usize> {
        let of_job = self.begun.iter().filter(|((begun, _), _)| *begun == job);
        of_job.map(|(_, attempts)| attempts.len()).collect()
    }
}

impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (fact, count) in &self.facts {
            writeln!(f, "{count:>5} {fact}")?;
        }
        for ((job, task), attempts) in &self.begun {
            if attempts.len() > 1 {
                writeln!(f, "      task {task} of job {job} began as {attempts:x?}")?;
            }
        }
        Ok(())
    }
}
