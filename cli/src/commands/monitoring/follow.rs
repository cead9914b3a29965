//! `remuda nodes --follow`: prints the telemetry of all nodes as it is published.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use node::clock::time_of_day;
use node::display::utc;
use remuda::flags::OutputArgs;
use remuda::view::NodeUpdate;
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::{self, json};

/// Prints one line per update until interrupted. JSON output has every update; text output skips
/// unchanged statuses.
pub(crate) fn follow(flags: &OutputArgs) -> Result<(), Failure> {
    let updates = cluster(&flags.cluster_args)?.node_updates();
    output::end_on_signals()?;
    let mut latest = BTreeMap::new();
    for update in updates {
        let update = update?;
        let mut is_repeated = |status| latest.insert(update.node, status) == update.status;
        if flags.json {
            json::print(&update)?;
        } else if !update.status.clone().is_some_and(&mut is_repeated) {
            output::print(&line(&update))?;
        }
    }
    Ok(())
}

fn line(update: &NodeUpdate) -> String {
    let fields = update.status.iter().flatten().map(|(name, value)| format!("{name}={value}"));
    let words: Vec<String> = fields.chain(update.alert.clone()).collect();
    let level = update.level.map(|level| format!("{level}: ")).unwrap_or_default();
    let name = if update.name.is_empty() { update.node.to_string() } else { update.name.clone() };
    let now = utc(UNIX_EPOCH + time_of_day().to_std());
    let time = now.rsplit(' ').next().unwrap_or_default();
    format!("{time}Z  {:<8}  {name}  {level}{}\n", update.tier, words.join(" "))
}
