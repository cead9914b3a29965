//! `remuda health`: prints one line per tier, and names the nodes that have trouble.

use client::Code;
use remuda::flags::OutputArgs;
use remuda::view::{Health, HealthState};
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

/// The most warnings, and the most nodes of each tier, that get a note.
const NAMED: usize = 5;

/// Runs `remuda health`.
pub(crate) fn run(flags: &OutputArgs) -> Result<(), Failure> {
    let health = cluster(&flags.cluster_args)?.health()?;
    if flags.json { json::print(&health) } else { print(&health) }?;
    // The output already shows the problem.
    if health.state == HealthState::Ok { Ok(()) } else { Err(Failure::said(Some(1))) }
}

fn print(health: &Health) -> Result<(), Failure> {
    let mut table = Table::new(&["tier", "state", "answer", "detail"]);
    for it in &health.tiers {
        let answer = format!("{} of {}", it.answering, it.nodes);
        table.row(vec![it.tier.to_string(), it.state.to_string(), answer, it.text.clone()]);
    }
    output::print(&table.render())?;
    output::notes(Code::NodeTrouble, health.warnings.iter().take(NAMED));
    for tier in &health.tiers {
        output::notes(Code::NodeTrouble, tier.notes.iter().take(NAMED));
        if let more @ 1.. = tier.notes.len().saturating_sub(NAMED) {
            output::note(
                Code::NodeTrouble,
                &format!("{more} more {} nodes have trouble; see --json", tier.tier),
            );
        }
    }
    Ok(())
}
