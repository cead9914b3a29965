//! Measures all tiers for a monitoring system.
//!
//! No label names a job, a task or a worker, so the number of series does not grow with the work.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use client::NodeState;
use proto::messages::loss::LossState;
use proto::status::{self as wire, Role};

use super::health::{Health, health};
use super::status::Published;
use super::storage::{Owner, owners};
use super::survey::Survey;
use super::totals::Totals;
use crate::blocking::Cluster;
use crate::error::Result;
use crate::view::words::{Cause, HealthState, Tier};

/// The owners with series of their own. The others are added up.
const NAMED_OWNERS: usize = 100;

/// A quantity with its series.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// Its name, without the prefix `remuda_`. That of a counter ends with `_total`.
    pub name: &'static str,
    /// Its meaning.
    pub help: &'static str,
    /// The values by their labels.
    pub series: BTreeMap<Vec<(&'static str, String)>, u64>,
}

impl Metric {
    /// Creates a metric. It adds up the values that have equal labels.
    pub fn new<const N: usize, L: ToString>(
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        values: impl IntoIterator<Item = ([L; N], u64)>,
    ) -> Metric {
        let mut series = BTreeMap::new();
        for (words, value) in values {
            let sum: &mut u64 = series
                .entry(labels.into_iter().zip(words.map(|it| it.to_string())).collect())
                .or_default();
            *sum = sum.saturating_add(value);
        }
        Metric { name, help, series }
    }

    /// Creates a metric without labels.
    #[must_use]
    pub fn single(name: &'static str, help: &'static str, value: u64) -> Metric {
        Metric { name, help, series: [(Vec::new(), value)].into() }
    }
}

/// # Metrics
impl Cluster {
    /// Measures all tiers. Without a leader, the metrics of jobs and owners are missing.
    pub fn metrics(&self) -> Result<Vec<Metric>> {
        let survey = Survey::take(self)?;
        let health = health(&survey);
        let mut metrics = [of_tiers(&survey, &health), of_nodes(&survey)].concat();
        metrics.extend(survey.losses.iter().flat_map(|(state, _)| of_losses(state)));
        if health.tiers.iter().any(|it| it.tier == Tier::Master && it.state != HealthState::Down) {
            metrics.extend(self.totals().iter().flat_map(of_work));
            metrics.extend(of_owners(owners(self.client())));
        }
        Ok(metrics)
    }
}

fn of_tiers(survey: &Survey, health: &Health) -> Vec<Metric> {
    let states = health.tiers.iter().flat_map(|tier| {
        HealthState::ALL
            .iter()
            .map(|it| ([tier.tier.name(), it.name()], u64::from(tier.state == *it)))
    });
    let faults = survey.faults();
    let state = |it: &NodeState| match it.node.node {
        _ if !survey.is_alive(it) => "silent",
        node if faults.iter().any(|fault| fault.0.node == node) => "sick",
        node if survey.roster.profile(node).drain.is_some() => "drained",
        _ => "ok",
    };
    let zeros = health.tiers.iter().flat_map(|it| {
        ["ok", "drained", "sick", "silent"].map(|state| ([it.tier.name(), state], 0))
    });
    let nodes = survey.nodes.iter().map(|it| ([it.node.role.name(), state(it)], 1));
    let slots = survey.of(Role::Worker).into_iter().flat_map(|it| {
        let all = u64::from(it.node.slot_count);
        let free = survey.status(it).worker.as_ref().map(|it| it.free_slots);
        let busy = free.map_or(0, |free| all.saturating_sub(free));
        let rest = match (state(it), free) {
            ("ok", Some(_)) => "free",
            ("ok", None) => "unknown",
            _ => "unusable",
        };
        let counts = [("busy", busy), ("free", 0), ("unusable", 0), (rest, all - busy)];
        counts.map(|(state, count)| ([it.node.group.to_string(), state.to_owned()], count))
    });
    let backups = [("state", health.backup_age_s), ("files", health.files_backup_age_s)];
    vec![
        Metric::new(
            "backup_age_seconds",
            "The time since the last whole backup began",
            ["content"],
            backups.into_iter().filter_map(|(content, age_s)| Some(([content], age_s?))),
        ),
        Metric::new(
            "health",
            "1 for the state that `remuda health` gives a tier",
            ["tier", "state"],
            states,
        ),
        Metric::single("warnings", "The warnings of `remuda health`", health.warnings.len() as u64),
        Metric::new("nodes", "The nodes of the roster", ["tier", "state"], zeros.chain(nodes)),
        Metric::new("slots", "The slots of the workers", ["group", "state"], slots),
    ]
}

fn of_losses(state: &LossState) -> [Metric; 3] {
    let counts = [
        (["lost"], state.lost_count),
        (["away"], state.away_count),
        (["lacking"], state.lacking_count),
    ];
    [
        Metric::new(
            "data_findings",
            "The names and jobs that the last check has listed",
            ["state"],
            counts,
        ),
        Metric::single(
            "collection_stopped",
            "1 if missing data stops garbage collection",
            state.is_incomplete.into(),
        ),
        Metric::single(
            "register_shards_reset",
            "The register shards that may have lost values",
            state.reset_shard_count,
        ),
    ]
}

fn of_nodes(survey: &Survey) -> Vec<Metric> {
    let each = |name, help, value: &dyn Fn(&NodeState) -> Option<u64>| {
        let values =
            survey.nodes.iter().filter(|it| it.node.role != Role::Worker).filter_map(|it| {
                let node = it.node.node;
                Some((
                    [it.node.role.to_string(), node.to_string(), survey.roster.name(node)],
                    value(it)?,
                ))
            });
        Metric::new(name, help, ["tier", "node", "name"], values)
    };
    let field = |name, help, value: fn(&Published) -> Option<u64>| {
        each(name, help, &|it| value(survey.status(it)))
    };
    let lacking =
        |it: &NodeState| Some(survey.ring.as_ref()?.node(it.node.node)?.progress.lacking_count);
    let free = |it: &NodeState| {
        it.storage.map(|it| it.free_bytes).or(survey.status(it).node.disk_free_bytes)
    };
    vec![
        each("node_up", "1 if the node answers, or the cluster hears from it", &|it| {
            Some(survey.is_alive(it).into())
        }),
        each("node_disk_free_bytes", "The free space for its data folder", &free),
        field(
            "node_refused_total",
            "The connections and requests that it refused because of their key",
            |it| it.node.refused_count,
        ),
        field("master_leader", "1 if the master leads", |it| {
            Some(it.master.as_ref()?.leads.into())
        }),
        field("master_term", "The term of the master", |it| Some(it.master.as_ref()?.term)),
        field("master_applied_index", "The last log entry that the master has applied", |it| {
            Some(it.master.as_ref()?.applied_index)
        }),
        field("balancer_primary", "1 if the balancer dispatches", |it| {
            Some(it.balancer.as_ref()?.is_primary.into())
        }),
        each("storage_size_bytes", "The size of the file system", &|it| {
            Some(it.storage?.total_bytes)
        }),
        each("storage_used_bytes", "The size of the blocks", &|it| {
            Some(it.storage?.counters.block_bytes)
        }),
        each(
            "storage_lacking_blocks",
            "The blocks with fewer replicas than they should have",
            &lacking,
        ),
        each("storage_damaged_blocks_total", "The blocks that were found damaged", &|it| {
            Some(it.storage?.counters.damaged_count)
        }),
    ]
}

fn of_work(Totals { ended, failures, open, .. }: &Totals) -> Vec<Metric> {
    let groups = || ["running", "held", "waiting", "queued"].into_iter().zip(open);
    let tasks = groups().flat_map(|(state, it)| {
        let rest = if state == "running" { "queued" } else { state };
        [(["running"], it.running_count), ([rest], it.task_count.saturating_sub(it.running_count))]
    });
    let cause = |cause: Option<Cause>| ["failed", cause.map_or("exit_code", Cause::name)];
    // A counter that appears with its first failure would hide that failure from `increase`.
    let zeros = Cause::ALL.iter().copied().map(Some).chain([None]).map(|it| (cause(it), 0));
    let failed = failures
        .iter()
        .map(|it| (cause(wire::Cause::from_wire(it.cause).and_then(Cause::of)), it.task_count));
    let others =
        [(["done", "none"], ended.done_tasks), (["cancelled", "none"], ended.cancelled_tasks)];
    let jobs = [
        (["done"], ended.done_jobs),
        (["failed"], ended.failed_jobs),
        (["cancelled"], ended.cancelled_jobs),
    ];
    vec![
        Metric::new(
            "jobs",
            "The unfinished jobs",
            ["state"],
            groups().map(|(state, it)| ([state], it.job_count)),
        ),
        Metric::new("tasks", "The tasks without an outcome", ["state"], tasks),
        Metric::new("jobs_ended_total", "The jobs that have ended", ["state"], jobs),
        Metric::new(
            "tasks_ended_total",
            "The tasks that have ended",
            ["state", "cause"],
            zeros.chain(failed).chain(others),
        ),
        Metric::single(
            "attempts_lost_total",
            "The attempts that were lost with their worker",
            ended.lost_attempts,
        ),
    ]
}

fn of_owners(mut owners: Vec<Owner>) -> [Metric; 2] {
    owners.sort_by_key(|it| Reverse((it.running, it.bytes)));
    let each = |name, help, value: fn(&Owner) -> Option<u64>| {
        // No person can have a name with parentheses.
        let label =
            |at, it: &Owner| if at < NAMED_OWNERS { it.name.clone() } else { "(other)".to_owned() };
        let values =
            owners.iter().enumerate().filter_map(|(at, it)| Some(([label(at, it)], value(it)?)));
        Metric::new(name, help, ["owner"], values)
    };
    [
        each("owner_running_tasks", "The running tasks of an owner", |it| Some(it.running)),
        each("owner_bytes", "The stored bytes of a person at the last garbage collection", |it| {
            it.bytes
        }),
    ]
}
