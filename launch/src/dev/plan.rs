//! The plan of a local cluster: its processes and their addresses, stored in its folder.
//!
//! Workers, slots and addresses may change from one start to the next. The tiers that hold state
//! keep their size.

use std::path::{Path, PathBuf};

use proto::status::Role;
use serde::{Deserialize, Serialize};
use terminal::failure::{Context, Failure};

use super::files::replace;
use super::listeners::Listeners;
use crate::flags::DevStart;

const FILE: &str = "dev.toml";

/// The processes of a local cluster, in the order in which they are started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// The number of slots per worker.
    pub(crate) slots: u32,
    /// The value of `--inputs`, if given: how workers provide inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inputs: Option<String>,
    /// The value of `--machines`, if given: which nodes pretend to share a machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) machines: Option<String>,
    /// True if the cluster has keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) closed: bool,
    /// True if tasks get all variables. See `environment.rs`.
    #[serde(skip)]
    pub(crate) inherit_env: bool,
    /// True if its workers run no tasks of users, which holds for one start.
    #[serde(skip)]
    pub(crate) is_head: bool,
    #[serde(rename = "process")]
    pub(crate) processes: Vec<Planned>,
}

/// One process of a local cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Planned {
    /// The process's tier.
    pub(crate) tier: Role,
    /// The process's number within its tier, starting at 1.
    pub(crate) number: u32,
    /// The listen address.
    pub(crate) listen: String,
    /// The telemetry address.
    pub(crate) telemetry: String,
}

impl Planned {
    /// Returns the name of the process and of its folder, such as `worker-2`.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.tier, self.number)
    }
}

impl Plan {
    /// Reads the plan of a folder, if it has one.
    pub(crate) fn read(folder: &Path) -> Result<Option<Plan>, Failure> {
        client::find::refuse_foreign(folder).map_err(|error| Failure::usage(error.to_string()))?;
        let path = folder.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).context(|| format!("read {}", path.display())),
        };
        let plan = toml::from_str(&text).context(|| format!("read {}", path.display()))?;
        Ok(Some(plan))
    }

    /// Writes the plan into a folder.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), Failure> {
        let text = toml::to_string(self).context(|| "write the plan".into())?;
        let head = "# The processes of this local cluster. Written by `remuda dev`\n";
        replace(&folder.join(FILE), &format!("{head}{text}"))
    }

    /// Combines the folder's previous plan with the flags. The new plan's sockets stay reserved
    /// while the returned `Listeners` lives.
    pub(crate) fn settle(
        before: Option<&Plan>,
        flags: &DevStart,
    ) -> Result<(Plan, Listeners), Failure> {
        if let Some(before) = &before {
            before.check(flags)?;
        }
        let had = |role| before.map(|plan| plan.count(role));
        let count = |role, asked: Option<u32>, default| asked.or(had(role)).unwrap_or(default);
        let workers = count(Role::Worker, flags.workers, 2);
        let slots = flags.slots.or(before.map(|plan| plan.slots));
        let slots = slots.unwrap_or_else(|| (core_count() / workers.max(1)).max(1));
        let inputs = flags.inputs.clone().or_else(|| before?.inputs.clone());
        let machines = flags.machines.clone().or_else(|| before?.machines.clone());
        let wanted = [
            (Role::Master, count(Role::Master, flags.masters, 3)),
            (Role::Storage, count(Role::Storage, flags.storage, 3)),
            (Role::Balancer, count(Role::Balancer, flags.balancers, 2)),
            (Role::Worker, workers),
        ];
        let mut listeners = Listeners::open(
            flags.tcp,
            flags.head.as_deref(),
            before.and_then(Plan::first_address),
        )?;
        let mut processes = Vec::new();
        for (tier, count) in wanted {
            for number in 1..=count {
                let listen = listeners.address(&format!("{tier}-{number}"))?;
                let telemetry = listeners.address(&format!("{tier}-{number}.pub"))?;
                processes.push(Planned { tier, number, listen, telemetry });
            }
        }
        let closed = before.map_or(flags.closed, |plan| plan.closed);
        let inherit_env = flags.inherit_env;
        let is_head = flags.head.is_some() || flags.is_private;
        Ok((Plan { slots, inputs, machines, closed, inherit_env, is_head, processes }, listeners))
    }

    /// Returns the listen address of the first process.
    pub(crate) fn first_address(&self) -> Option<&str> {
        self.processes.first().map(|planned| planned.listen.as_str())
    }

    /// Returns the processes of a tier.
    pub(crate) fn of(&self, tier: Role) -> impl Iterator<Item = &Planned> {
        self.processes.iter().filter(move |planned| planned.tier == tier)
    }

    /// Returns the addresses of the masters.
    pub(crate) fn masters(&self) -> Vec<String> {
        self.of(Role::Master).map(|planned| planned.listen.clone()).collect()
    }

    fn count(&self, tier: Role) -> u32 {
        u32::try_from(self.of(tier).count()).unwrap_or(u32::MAX)
    }

    fn check(&self, flags: &DevStart) -> Result<(), Failure> {
        if flags.closed && !self.closed {
            return Err(Failure::usage("the cluster in this folder was made without keys")
                .hint("leave --closed out, or make another cluster with --dir"));
        }
        let fixed = [
            (Role::Master, flags.masters),
            (Role::Storage, flags.storage),
            (Role::Balancer, flags.balancers),
        ];
        for (tier, asked) in fixed {
            let has = self.count(tier);
            if asked.is_some_and(|asked| asked != has) {
                let text = format!("the cluster in this folder was made with {has} x {tier}");
                return Err(Failure::usage(text).hint(format!(
                    "leave --{} out, or make another cluster with --dir",
                    if tier == Role::Storage { "storage".to_owned() } else { format!("{tier}s") }
                )));
            }
        }
        Ok(())
    }

    /// Returns the folder of a process.
    pub(crate) fn folder_of(folder: &Path, planned: &Planned) -> PathBuf {
        folder.join(planned.name())
    }
}

pub fn core_count() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(cores).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn small() -> DevStart {
        DevStart {
            masters: Some(1),
            balancers: Some(1),
            storage: Some(1),
            workers: Some(1),
            slots: Some(3),
            ..DevStart::default()
        }
    }

    #[test]
    fn a_plan_is_kept_and_workers_may_be_added() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Plan::read(folder.path()).unwrap(), None);
        let (plan, kept) = Plan::settle(None, &small()).unwrap();
        drop(kept);
        plan.write(folder.path()).unwrap();
        let before = Plan::read(folder.path()).unwrap();
        assert_eq!(before.as_ref(), Some(&plan));
        let (same, _) = Plan::settle(before.as_ref(), &DevStart::default()).unwrap();
        assert_eq!(same, plan);
        let more = DevStart { workers: Some(3), ..DevStart::default() };
        let (more, _) = Plan::settle(before.as_ref(), &more).unwrap();
        assert_eq!(more.count(Role::Worker), 3);
        assert_eq!(more.processes[..plan.processes.len()], plan.processes);
    }

    #[test]
    fn tiers_that_hold_state_keep_their_size() {
        let (plan, _) = Plan::settle(None, &small()).unwrap();
        let other = DevStart { masters: Some(3), ..DevStart::default() };
        let refused = Plan::settle(Some(&plan), &other).unwrap_err();
        assert!(format!("{refused:?}").contains("made with 1 x master"), "{refused:?}");
    }

    #[test]
    fn a_cluster_stays_closed_or_open() {
        let closed = DevStart { closed: true, ..small() };
        let (plan, _) = Plan::settle(None, &closed).unwrap();
        assert!(Plan::settle(Some(&plan), &small()).unwrap().0.closed);
        let refused = Plan::settle(Some(&Plan { closed: false, ..plan }), &closed).unwrap_err();
        assert!(format!("{refused:?}").contains("made without keys"), "{refused:?}");
    }

    #[test]
    fn the_copy_of_a_running_cluster_is_refused() {
        let (plan, _running) = Plan::settle(None, &small()).unwrap();
        for flags in [small(), DevStart { tcp: Some(7_000), ..small() }] {
            let refused = Plan::settle(Some(&plan), &flags).unwrap_err();
            assert!(refused.text().contains("a copy of this cluster runs"), "{refused:?}");
        }
    }

    #[test]
    fn all_addresses_differ_and_the_defaults_are_those_of_the_manual() {
        let (plan, _) = Plan::settle(None, &DevStart::default()).unwrap();
        let counts = [Role::Master, Role::Storage, Role::Balancer, Role::Worker]
            .map(|tier| plan.count(tier));
        assert_eq!(counts, [3, 3, 2, 2]);
        let all: BTreeSet<&String> =
            plan.processes.iter().flat_map(|it| [&it.listen, &it.telemetry]).collect();
        assert_eq!(all.len(), 20);
    }
}
