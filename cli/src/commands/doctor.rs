//! `remuda doctor`: tries the whole way on every machine, and prints each finding with its remedy.

mod cluster;
mod entry;
mod local;
mod survival;

use std::collections::BTreeMap;

use node::checks::Grade;
use serde::Serialize;

use self::entry::Entry;
use crate::failure::Failure;
use crate::flags::Doctor;
use crate::output::human::Table;
use crate::output::{self, json};

/// The most findings of one check that are spelled out. The JSON has all.
const SHOWN: usize = 10;

#[derive(Debug, Serialize)]
struct Diagnosis {
    /// The worst state of any finding.
    state: Grade,
    findings: Vec<Entry>,
}

/// Runs `remuda doctor`.
pub(super) fn run(flags: &Doctor) -> Result<(), Failure> {
    let cluster_args = &flags.listing.cluster_args;
    let findings = match flags.local {
        true => local::check(cluster_args)?.into_iter().map(Entry::from).collect(),
        false => cluster::check(cluster_args)?,
    };
    let state = findings.iter().map(|it| it.finding.state).max().unwrap_or(Grade::Ok);
    match flags.listing.json {
        true => json::print(&Diagnosis { state, findings })?,
        false => output::print(&text(&findings))?,
    }
    if state == Grade::Fault { Err(Failure::said(Some(1))) } else { Ok(()) }
}

/// Formats one row for each check, and then the findings that need attention.
fn text(findings: &[Entry]) -> String {
    let mut checks: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    findings.iter().for_each(|it| checks.entry(&it.finding.check).or_default().push(it));
    let (mut table, mut details) = (Table::new(&["check", "state", "finding"]), String::new());
    for (check, all) in checks {
        let mut bad: Vec<_> = all.iter().filter(|it| it.finding.state != Grade::Ok).collect();
        bad.sort_by_key(|it| std::cmp::Reverse(it.finding.state));
        let summary = match (all.as_slice(), bad.len()) {
            ([only], 0) => only.finding.text.clone(),
            (_, 0) => format!("passed on {} nodes", all.len()),
            (_, count) => format!("{count} of {}; see below", all.len()),
        };
        let state = bad.first().map_or(Grade::Ok, |it| it.finding.state);
        table.row(vec![check.to_owned(), state.name().to_owned(), summary]);
        for Entry { subject, finding, .. } in bad.iter().take(SHOWN) {
            let (state, text, advice) = (finding.state.name(), &finding.text, &finding.advice);
            let text = text.replace(char::is_control, " ");
            details += &format!("\n{state}: {subject}{text}\n  hint: {advice}\n");
        }
        if let more @ 1.. = bad.len().saturating_sub(SHOWN) {
            details += &format!("\n{more} more findings of check {check}: remuda doctor --json\n");
        }
    }
    table.render() + &details
}
