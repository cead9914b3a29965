//! Runs the checks of `remuda doctor` on every node of a cluster.

use std::collections::BTreeMap;

use client::logic::answers::NodeSummary;
use client::{Checked, Client, Roster};
use node::checks::Finding;
use proto::status::{RingState, Role};
use proto::time::Duration;

use super::finding::{Diagnosis, Finding as Entry};
use super::survival;
use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::view::of_cluster::health::{Health, health};
use crate::view::of_cluster::survey::Survey;
use crate::view::words::{HealthState, KeyRole};

/// How long the masters and the storage nodes may take for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node may take for its checks. A trial task is stopped after 5 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// The largest difference between clocks that is not reported, in seconds.
const CLOCK_SKEW_S: f64 = 1.0;

/// # Diagnosis
impl Cluster {
    /// Tries the whole way on every machine, as `remuda doctor` does.
    pub fn diagnose(&self) -> Result<Diagnosis> {
        let survey = Survey::take_directly(self)?;
        let cluster = self.with_timeout(REQUEST_TIMEOUT.to_std());
        let client = cluster.client();
        let roster = &survey.roster;
        let mut entries = of_survey(&survey);
        // Without a leader nothing is stored, and that says nothing about the storage nodes.
        let has_leader = survey.ring.is_some();
        let untried =
            |text: String, advice: &str| Entry::from(Finding::fault("task", text, advice));
        let input = match has_leader.then(|| client.put_trial_input()) {
            Some(Ok(input)) => Ok(input),
            Some(Err(error)) => Err(untried(
                format!("no trial task ran: {}", node::log::chain(&error)),
                "repair the storage nodes first",
            )),
            None => Err(untried(
                "no task and no block was tried, because no master leads".into(),
                "repair the masters first",
            )),
        };
        let input = input.map_err(|entry| entries.push(entry)).ok();
        entries.extend(has_leader.then(|| blocks(client, &survey)).into_iter().flatten());
        let answering = survey.nodes.iter().filter(|it| it.status.is_some()).map(|it| &it.node);
        let asked: Vec<_> = answering.map(|node| (node, needed_addresses(&survey, node))).collect();
        let results = client.check_nodes(&asked, input, CHECK_TIMEOUT)?;
        if let Some(Err(text)) = results.first()
            && results.iter().all(Result::is_err)
            && self.is_no_admin()
        {
            return Err(Error::new(
                ErrorKind::NotAllowed,
                format!("no node lets you check it: {text}"),
            )
            .with_hint("ask an admin to run this; you can run: remuda health"));
        }
        let mut checked = Vec::new();
        for ((node, _), result) in asked.iter().zip(results) {
            let advice = "checks need version 0.3 on the node; else read its log";
            match result {
                Ok(result) => checked.push((*node, result)),
                Err(text) => {
                    entries.push(Entry::about(roster, node, Finding::fault("node", text, advice)))
                }
            }
        }
        for ((node, result), clock) in checked.iter().zip(clocks(&checked)) {
            let findings = result.report.findings.iter().cloned().chain([clock]);
            entries.extend(findings.map(|it| Entry::about(roster, node, it)));
        }
        let ring = has_leader.then(|| client.ring().ok()).flatten();
        let overall = versions(roster, &checked).into_iter().chain(survival::check(
            roster,
            &checked,
            ring.as_ref(),
        ));
        Ok(entries.into_iter().chain(overall.map(Entry::from)).collect())
    }

    /// Returns true if this client has a key, but not that of an admin.
    fn is_no_admin(&self) -> bool {
        let own = self.client().credentials().map(|it| it.key.public().to_string());
        let keys = own.as_ref().and_then(|_| self.access_keys().ok()).unwrap_or_default();
        keys.iter().any(|it| Some(&it.key) == own.as_ref() && it.role != KeyRole::Admin)
    }
}

/// Returns the findings that need no trial: the health of the tiers, and the nodes out of reach.
fn of_survey(survey: &Survey) -> Vec<Entry> {
    let Health { tiers, warnings, .. } = health(survey);
    let bad = tiers.iter().filter(|it| it.state != HealthState::Ok).map(|it| {
        let text = format!("the {} tier is {}: {}", it.tier, it.state, it.text);
        Finding::fault("health", text, "start or repair the nodes that `remuda health` names")
    });
    let warning = |text| Finding::warning("health", text, "see `remuda health`");
    let mut entries: Vec<Entry> =
        bad.chain(warnings.into_iter().map(warning)).map(Entry::from).collect();
    entries.extend(entries.is_empty().then(|| Finding::ok("health", "every tier is ok").into()));
    let mut add = |node, finding| entries.push(Entry::about(&survey.roster, node, finding));
    for (node, text) in survey.faults() {
        add(node, Finding::fault("health", text, "read the node's log, and repair it"));
    }
    let advice = "open that port in the firewalls, or set `reachable` on the node";
    for state in survey.nodes.iter().filter(|it| it.status.is_none()) {
        let finding = if survey.is_alive(state) {
            let text = format!(
                "it runs, but cannot reach {} from here, to check it",
                state.node.plain_address()
            );
            Finding::warning("reach", text, advice)
        } else {
            let advice = format!("start it, {advice}; if it is gone for good: remuda nodes forget");
            Finding::fault("reach", "it does not answer", advice)
        };
        add(&state.node, finding);
    }
    entries
}

/// Returns the addresses of the living nodes to which `from` connects.
fn needed_addresses<'a>(survey: &'a Survey, from: &NodeSummary) -> Vec<&'a str> {
    let tiers: &[Role] = match from.role {
        Role::Worker => &[Role::Master, Role::Balancer, Role::Storage],
        Role::Balancer => &[Role::Master],
        _ => &[Role::Master, Role::Storage],
    };
    let others = tiers.iter().flat_map(|tier| survey.of(*tier));
    let others = others.filter(|it| survey.is_alive(it) && it.node.node != from.node);
    others.map(|it| it.node.plain_address()).collect()
}

/// Tries a block on each member of the ring that answers.
fn blocks(client: &Client, survey: &Survey) -> Vec<Entry> {
    let state = |node| survey.ring.as_ref()?.node(node).map(|it| it.state);
    let members = survey.nodes.iter().filter(|it| it.status.is_some()).map(|it| &it.node);
    let members: Vec<_> = members.filter(|it| state(it.node) == Some(RingState::Member)).collect();
    let results = client.try_blocks(&members).unwrap_or_else(|error| {
        vec![Err(format!("no ring: {}", node::log::chain(&error))); members.len()]
    });
    let finding = |result| match result {
        Ok(()) => Finding::ok("block", "stored a block and returned it"),
        Err(text) => Finding::fault(
            "block",
            format!("a block of 128 KiB failed: {text}"),
            "read the node's log; if only large messages are lost, compare the MTU of the links",
        ),
    };
    members
        .iter()
        .zip(results)
        .map(|(node, it)| Entry::about(&survey.roster, node, finding(it)))
        .collect()
}

/// Compares each node's clock with the median of all.
fn clocks(checked: &[(&NodeSummary, Checked)]) -> impl Iterator<Item = Finding> {
    let ahead: Vec<f64> = checked.iter().map(|(_, it)| it.clock_ahead_s).collect();
    let mut sorted = ahead.clone();
    sorted.sort_by(f64::total_cmp);
    let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
    ahead.into_iter().map(move |ahead| {
        let text = format!("its clock differs from the others' by {:+.1} s", ahead - median);
        let advice = "synchronise it (timedatectl set-ntp true): accounting and --until use it";
        match (ahead - median).abs() > CLOCK_SKEW_S {
            true => Finding::warning("clock", text, advice),
            false => Finding::ok("clock", text),
        }
    })
}

fn versions(roster: &Roster, checked: &[(&NodeSummary, Checked)]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (node, result) in checked {
        versions.entry(&result.report.version).or_default().push(node.node);
    }
    if versions.len() <= 1 {
        return Some(Finding::ok("version", format!("{} runs", versions.pop_first()?.0)));
    }
    let each = versions.into_iter().map(|(it, on)| format!("{it} on {}", roster.listed(on)));
    let text = format!("versions differ: {}", each.collect::<Vec<_>>().join("; "));
    Some(Finding::warning("version", text, "finish the upgrade"))
}
