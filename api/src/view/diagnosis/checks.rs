//! Runs the checks of `remuda doctor` on every node of a cluster.

use std::collections::BTreeMap;

use client::logic::answers::NodeSummary;
use client::{Checked, Client, Roster};
use node::checks::Finding;
use proto::status::{RingState, Role};
use proto::time::Duration;

use super::entry::{Entry, entry};
use super::survival;
use crate::commands::connect::OrFail;
use crate::commands::survey::Survey;
use crate::commands::{health, ring, roster};
use crate::failure::Failure;
use crate::flags::ClusterArgs;

/// How long the masters and the storage nodes may take for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node may take for its checks. A trial task is stopped after 5 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// The largest difference between clocks that is not reported, in seconds.
const CLOCK_SKEW_S: f64 = 1.0;

/// Checks a cluster.
pub(super) fn check(cluster: &ClusterArgs) -> Result<Vec<Entry>, Failure> {
    let (survey, mut client) = Survey::take(cluster)?;
    client.set_timeout(REQUEST_TIMEOUT);
    // Without a leader nothing is stored, and that says nothing about the storage nodes.
    let has_leader = survey.ring.is_some();
    let of = |node: &NodeSummary, finding| entry(&survey.roster, node, finding);
    let mut entries: Vec<Entry> = health::findings(&survey).into_iter().map(Entry::from).collect();
    for (node, text) in survey.faults() {
        entries
            .push(of(node, Finding::fault("health", text, "read the node's log, and repair it")));
    }
    let mut asked = Vec::new();
    for state in &survey.nodes {
        let address = state.node.plain_address();
        let advice = "open that port in the firewalls, or set `reachable` on the node";
        let finding = match (&state.status, survey.is_alive(state)) {
            (Some(_), _) => {
                asked.push((&state.node, needed_addresses(&survey, &state.node)));
                continue;
            }
            (None, true) => {
                let text = format!("it runs, but cannot reach {address} from here, to check it");
                Finding::warning("reach", text, advice)
            }
            (None, false) => Finding::fault(
                "reach",
                "it does not answer",
                format!("start it, {advice}; if it is gone for good: remuda nodes forget"),
            ),
        };
        entries.push(of(&state.node, finding));
    }
    let mut input = None;
    if has_leader {
        match client.put_trial_input() {
            Ok(stored) => input = Some(stored),
            Err(error) => {
                let text = format!("no trial task ran: {}", node::log::chain(&error));
                entries.push(Finding::fault("task", text, "repair the storage nodes first").into());
            }
        }
        entries.extend(blocks(&client, &survey));
    } else {
        let text = "no task and no block was tried, because no master leads";
        entries.push(Finding::fault("task", text, "repair the masters first").into());
    }
    let results = client.check_nodes(&asked, input, CHECK_TIMEOUT).or_fail()?;
    if let Some(Err(text)) = results.first().filter(|_| results.iter().all(is_refused)) {
        return Err(Failure::failed(format!("no node lets you check it: {text}"))
            .hint("ask an admin to run this; you can run: remuda health"));
    }
    let mut checked = Vec::new();
    for ((node, _), result) in asked.iter().zip(results) {
        let advice = "checks need an admin and version 0.3 on the node; else read its log";
        match result {
            Ok(result) => checked.push((*node, result)),
            Err(text) => entries.push(of(node, Finding::fault("node", text, advice))),
        }
    }
    for ((node, result), clock) in checked.iter().zip(clocks(&checked)) {
        entries
            .extend(result.report.findings.iter().cloned().chain([clock]).map(|it| of(node, it)));
    }
    entries.extend(versions(&survey.roster, &checked).map(Entry::from));
    let ring = has_leader.then(|| client.ring().ok()).flatten();
    entries.extend(survival::check(&survey.roster, &checked, ring.as_ref()).map(Entry::from));
    Ok(entries)
}

fn is_refused(result: &Result<Checked, String>) -> bool {
    result.as_ref().is_err_and(|text| text.contains("only an admin"))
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
    let state = |node| ring::state_of(survey.ring.as_ref(), node).map(|it| it.state);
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
    members.iter().zip(results).map(|(node, it)| entry(&survey.roster, node, finding(it))).collect()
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
    let each =
        versions.into_iter().map(|(it, on)| format!("{it} on {}", roster::listed(roster, on)));
    let text = format!("versions differ: {}", each.collect::<Vec<_>>().join("; "));
    Some(Finding::warning("version", text, "finish the upgrade"))
}
