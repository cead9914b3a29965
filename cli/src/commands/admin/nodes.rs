//! `remuda nodes`: lists the roster with each node's responsiveness, and forgets nodes that are
//! permanently gone.

use client::Code;
use proto::status::Role;
use remuda::admin::nodes::{described, gone, named};
use remuda::flags::OutputArgs;
use terminal::connect::{OrFail, cluster};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use crate::flags::{ForgetNodes, NodeLog};

/// Lists the nodes.
pub(crate) fn list(flags: &OutputArgs) -> Result<(), Failure> {
    let nodes = cluster(&flags.cluster_args)?.nodes()?;
    if flags.json {
        return json::print(&nodes);
    }
    let mut table = Table::new(&[
        "tier", "node", "group", "leads", "ring", "answers", "address", "slots", "inputs", "name",
        "drained",
    ]);
    let count = |it: u64| if it > 0 { it.to_string() } else { String::new() };
    for it in nodes {
        table.row(vec![
            it.tier.to_string(),
            it.node.to_string(),
            count(it.group),
            if it.leads { "yes" } else { "" }.to_owned(),
            it.ring.map(|state| state.to_string()).unwrap_or_default(),
            if it.answers { "yes" } else { "no" }.to_owned(),
            it.address,
            count(it.slots.into()),
            it.inputs.map(|way| way.to_string()).unwrap_or_default(),
            it.name,
            it.drained
                .map(|why| if why.is_empty() { "yes".to_owned() } else { why })
                .unwrap_or_default(),
        ]);
    }
    output::print(&table.render())
}

pub(crate) fn log(flags: &NodeLog) -> Result<(), Failure> {
    let cluster = cluster(&flags.cluster_args)?;
    let roster = cluster.client().roster().or_fail()?;
    output::print(&cluster.node_log(named(&roster, &flags.node, Role::Worker)?.node.to_uuid())?)
}

/// Removes permanently gone nodes from the roster. Removes none if any of them still responds.
pub(crate) fn forget(flags: &ForgetNodes) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    // The roster comes first, so that a node that joins meanwhile does not count as gone.
    let roster = cluster.client().roster().or_fail()?;
    let gone = gone(&roster, &cluster.health()?, &flags.nodes, flags.silent)?;
    let mut last_states = if flags.listing.json { cluster.nodes()? } else { Vec::new() };
    let mut forgotten = Vec::new();
    let mut result = Ok(());
    for node in gone {
        result = cluster.client().forget_node(node.node, node.incarnation).or_fail().map(drop);
        if result.is_err() {
            break;
        }
        forgotten.push(node);
    }
    if forgotten.iter().any(|it| it.role == Role::Storage)
        && let Ok((state, examples)) = cluster.client().loss_state()
        && state.away_count > 0
    {
        output::note(
            Code::DataAtRisk,
            &format!(
                "data of {} was away, and may now count as lost: keep the disk, and see `remuda check`",
                crate::commands::coordination::values::line(examples.as_bytes())
            ),
        );
    }
    if !flags.listing.json {
        let lines = forgotten.iter().map(|it| format!("{} is forgotten\n", described(&roster, it)));
        output::print(&lines.collect::<String>())?;
    } else if result.is_ok() || !forgotten.is_empty() {
        last_states.retain(|state| forgotten.iter().any(|it| it.node.to_uuid() == state.node));
        json::print(&last_states)?;
    }
    result
}
