//! `remuda check`: lists the names and jobs whose data is missing or has too few replicas.

use client::Code;
use node::display::format_bytes;
use remuda::view::{CheckOptions, DataCheck, DataState};
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::progress::Progress;
use terminal::output::{self, json};

use crate::commands::coordination::values::line;
use crate::flags::Check;

/// Runs `remuda check`.
pub(crate) fn run(flags: &Check) -> Result<(), Failure> {
    let mut options = CheckOptions::default();
    (options.verify, options.give_up) = (flags.verify, flags.give_up);
    let cluster = cluster(&flags.listing.cluster_args)?;
    let bar = Progress::walk();
    let found = cluster.check_data(options, move |it| bar.show_walk(it.blocks, it.bytes))?;
    if flags.listing.json { json::print(&found) } else { print(&found) }?;
    let is_well = found.findings.iter().all(|it| it.state == DataState::GivenUp);
    if is_well { Ok(()) } else { Err(Failure::said(Some(1))) }
}

fn print(found: &DataCheck) -> Result<(), Failure> {
    let mut table = Table::new(&["state", "what", "missing blocks", "lacking blocks", "owner"]);
    for it in &found.findings {
        let name = line(it.name.as_bytes());
        table.row(vec![
            it.state.to_string(),
            it.job.map_or(format!("name:{name}"), |job| format!("job:{job} {name}")),
            format!("{}{}", it.missing_blocks, if it.hides_more { " or more" } else { "" }),
            it.lacking_blocks.to_string(),
            line(it.owner.as_bytes()),
        ]);
    }
    let (table, verdict) = match found.findings.len() {
        0 => (String::new(), "nothing is missing".to_owned()),
        count => (table.render(), format!("{count} are listed")),
    };
    let DataCheck { names, jobs, blocks, .. } = found;
    let how = if found.verified { "verified" } else { "looked up" };
    let size = format_bytes(found.bytes);
    output::print(&format!(
        "{table}{names} names and {jobs} jobs, {blocks} blocks ({size}) {how}: {verdict}\n"
    ))?;
    advise(found);
    Ok(())
}

fn advise(found: &DataCheck) {
    for node in &found.unresponsive {
        output::note(
            Code::NodeTrouble,
            &format!(
                "storage node {node} does not answer: start it, or if its disk is lost: remuda ring remove {node}"
            ),
        );
    }
    let has = |state| found.findings.iter().any(|it| it.state == state);
    if has(DataState::Lost) {
        output::note(
            Code::DataAtRisk,
            "store lost data again, run `remuda cluster refill BACKUP`, remove it with `remuda rm` or \
             `remuda forget`, or keep the rest with `remuda check --give-up`",
        );
    }
    if found.unresponsive.is_empty() && (has(DataState::Lacking) || has(DataState::Away)) {
        output::note(
            Code::NextStep,
            "to put all replicas in their places now: remuda ring rebalance --wait",
        );
    }
    // This command would give up the lost files too.
    if found.reset_shards > 0 && !has(DataState::Lost) {
        output::note(
            Code::DataAtRisk,
            "registers may have lost values: set them again, and run `remuda check --give-up`",
        );
    }
}
