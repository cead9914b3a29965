//! Prints the findings of the doctor, each with its remedy.

use std::collections::BTreeMap;

use remuda::view::{Diagnosis, Finding, Grade};

use crate::failure::Failure;
use crate::output::human::Table;
use crate::output::{self, json};

/// The most findings of one check that are spelled out. The JSON has all.
const SHOWN: usize = 10;

/// Prints a diagnosis, and fails without a further message if it has a fault.
pub fn print(diagnosis: &Diagnosis, is_json: bool) -> Result<(), Failure> {
    match is_json {
        true => json::print(diagnosis)?,
        false => output::print(&text(&diagnosis.findings))?,
    }
    if diagnosis.state == Grade::Fault { Err(Failure::said(Some(1))) } else { Ok(()) }
}

/// Formats one row for each check, and then the findings that need attention.
fn text(findings: &[Finding]) -> String {
    let mut checks: BTreeMap<&str, Vec<&Finding>> = BTreeMap::new();
    findings.iter().for_each(|it| checks.entry(&it.check).or_default().push(it));
    let mut table = Table::new(&["check", "state", "finding"]);
    let mut details = String::new();
    for (check, all) in checks {
        let mut bad: Vec<_> = all.iter().filter(|it| it.state != Grade::Ok).collect();
        bad.sort_by_key(|it| std::cmp::Reverse(it.state));
        let summary = match (all.as_slice(), bad.len()) {
            ([only], 0) => only.text.clone(),
            (_, 0) => format!("passed on {} nodes", all.len()),
            (_, count) => format!("{count} of {}; see below", all.len()),
        };
        let state = bad.first().map_or(Grade::Ok, |it| it.state);
        table.row(vec![check.to_owned(), state.name().to_owned(), summary]);
        for Finding { subject, state, text, advice, .. } in bad.iter().take(SHOWN) {
            let subject = subject.as_ref().map(|it| format!("{it}: ")).unwrap_or_default();
            let text = text.replace(char::is_control, " ");
            details += &format!("\n{state}: {subject}{text}\n  hint: {advice}\n");
        }
        if let more @ 1.. = bad.len().saturating_sub(SHOWN) {
            details += &format!("\n{more} more findings of check {check}: remuda doctor --json\n");
        }
    }
    table.render() + &details
}
