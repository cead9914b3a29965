//! Tests the node listing of a cluster with two balancer groups.

use crate::deployment::groups::until_shared;
use crate::support::cluster::Cluster;

use super::session;

const SHAPE: &[&str] = &[
    "--masters",
    "1",
    "--balancers",
    "3",
    "--storage",
    "1",
    "--workers",
    "2",
    "--slots",
    "2",
    "--no-restart",
    "--inputs",
    "materialise",
];

/// Removes the columns that vary between runs: the node, its address and its name.
fn without_places(line: &str) -> String {
    let cells = line.split_whitespace().enumerate().filter(|(at, _)| ![1, 6, 9].contains(at));
    cells.map(|(_, cell)| cell).collect::<Vec<_>>().join("  ")
}

#[test]
fn nodes_of_two_groups_are_shown_with_their_groups() {
    let cluster = Cluster::start(SHAPE);
    until_shared(&cluster, &[(1, 2, 1), (2, 1, 1)]);
    let said = cluster.run(&["nodes"]).ok();
    let mut lines: Vec<String> = said.lines().map(without_places).collect();
    // The order and roles of the balancers also vary.
    lines[1..].sort_unstable();
    session::check("groups", &format!("$ remuda nodes\n{}\n", lines.join("\n")));
}
