//! `remuda cluster masters` and `remuda cluster remove`: list and remove members of the Raft group.

use client::Code;
use remuda::admin::masters::{self, members, summaries};
use remuda::flags::ClusterArgs;
use terminal::connect::{OrFail, connect};
use terminal::failure::Failure;
use terminal::output;
use terminal::output::human::Table;

/// Runs `remuda cluster masters`.
pub(crate) fn list(cluster: &ClusterArgs) -> Result<(), Failure> {
    let client = connect(cluster)?;
    let members = members(&client)?;
    let answering = client.answering(&summaries(&members)).or_fail()?;
    let roster = client.roster().or_fail()?;
    let mut table = Table::new(&["address", "state", "answers", "node", "name"]);
    for (it, answers) in members.iter().zip(answering) {
        let state = match (it.summary.leads, it.is_voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let node = if it.node.is_nil() { String::new() } else { it.node.to_string() };
        let answers = if answers { "yes" } else { "no" };
        let address = it.summary.plain_address();
        let name = &roster.profile(it.node).name;
        table.row(vec![address.into(), state.into(), answers.into(), node, name.clone()]);
    }
    output::print(&table.render())
}

/// Runs `remuda cluster remove`.
pub(crate) fn remove(text: &str, cluster: &ClusterArgs) -> Result<(), Failure> {
    let (meant, voter_count) = masters::remove(&connect(cluster)?, text)?;
    if voter_count % 2 == 0 {
        output::note(
            Code::TooFewNodes,
            "an even number of masters survives no more failures than one fewer",
        );
    }
    let address = meant.plain_address();
    output::print(&format!("{address} is no master any more: stop it and delete its data folder\n"))
}
