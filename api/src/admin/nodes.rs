//! Finds the nodes that a user means, and describes nodes for people.

use std::collections::BTreeSet;

use client::Roster;
use client::logic::answers::NodeSummary;
use proto::access::without_key;
use proto::status::Role;
use uuid::Uuid;

use crate::error::{Error, ErrorKind, Result};
use crate::view::{Health, Tier};

/// Describes a node for use in a message.
pub fn described(roster: &Roster, node: &NodeSummary) -> String {
    let role = node.role;
    let id = node.node;
    let address = node.plain_address();
    match &*roster.profile(id).name {
        "" => format!("{role} {id} at {address}"),
        name => format!("{role} {name} ({id}) at {address}"),
    }
}

/// Finds all nodes with the name `text`, or else the one with this UUID, UUID prefix or address.
/// The nodes of one machine share a name by default, so a name prefers those of `tier`.
pub fn select<'a>(
    roster: &'a Roster,
    text: &str,
    tier: Option<Role>,
) -> Result<Vec<&'a NodeSummary>> {
    let all = |is_meant: &dyn Fn(&NodeSummary) -> bool| -> Vec<&NodeSummary> {
        roster.nodes.iter().filter(|node| is_meant(node)).collect()
    };
    let name = |it: &NodeSummary| &roster.profile(it.node).name;
    let is_short_for = |name: &str| {
        [name, name.split('.').next().unwrap_or(name)]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(text))
    };
    let mut found = all(&|it| name(it) == text);
    if found.is_empty() {
        found = all(&|it| is_short_for(name(it)));
        // A short name must not select the machines of two domains.
        if found.iter().any(|it| name(it) != name(found[0])) {
            only(roster, text, &found)?;
        }
    }
    if found.iter().any(|it| Some(it.role) == tier) {
        found.retain(|it| Some(it.role) == tier);
    }
    if !found.is_empty() && !text.is_empty() {
        return Ok(found);
    }
    let digits = text.replace('-', "").to_lowercase();
    let found = all(&|node| {
        node.plain_address() == without_key(text)
            || !digits.is_empty() && format!("{:032x}", node.node.0).starts_with(&digits)
    });
    Ok(vec![only(roster, text, &found)?])
}

/// Like [`select`], for a command that takes a single node.
pub fn named<'a>(roster: &'a Roster, text: &str, tier: Role) -> Result<&'a NodeSummary> {
    only(roster, text, &select(roster, text, Some(tier))?)
}

/// Finds the storage node that `text` selects.
pub fn of_storage(roster: &Roster, text: &str) -> Result<NodeSummary> {
    let node = named(roster, text, Role::Storage)?;
    if node.role != Role::Storage {
        let what = format!("{} is not a storage node", described(roster, node));
        return Err(Error::invalid(what).with_hint("see which there are: remuda ring status"));
    }
    Ok(node.clone())
}

/// Returns the named nodes, and with `takes_silent` all unresponsive workers, each once.
/// Fails if one of them is alive.
pub fn gone<'a>(
    roster: &'a Roster,
    health: &Health,
    texts: &[String],
    takes_silent: bool,
) -> Result<Vec<&'a NodeSummary>> {
    if takes_silent && health.tiers.iter().any(|it| it.tier == Tier::Balancer && it.answering == 0)
    {
        return Err(Error::failed(
            "no balancer answers, and only they know the unresponsive workers",
        )
        .with_hint("start one, run this where they can be reached, or name the workers"));
    }
    let alive: BTreeSet<&Uuid> = health.tiers.iter().flat_map(|it| &it.alive).collect();
    let is_gone = |it: &&NodeSummary| !alive.contains(&it.node.to_uuid());
    let workers = roster.nodes.iter().filter(|it| takes_silent && it.role == Role::Worker);
    let mut gone: Vec<&NodeSummary> = workers.filter(is_gone).collect();
    for text in texts {
        // A machine that was set up again has its old nodes' name.
        let meant = select(roster, text, None)?;
        if let Some(node) = meant.first()
            && !meant.iter().any(is_gone)
        {
            let text =
                format!("{} still responds and cannot be forgotten", described(roster, node));
            return Err(Error::failed(text).with_hint("stop it first"));
        }
        gone.extend(meant.into_iter().filter(is_gone));
    }
    let mut seen = BTreeSet::new();
    gone.retain(|it| seen.insert(it.node));
    Ok(gone)
}

fn only<'a>(roster: &Roster, text: &str, found: &[&'a NodeSummary]) -> Result<&'a NodeSummary> {
    match found {
        [node] => Ok(node),
        [one, other, ..] => {
            let one = described(roster, one);
            let other = described(roster, other);
            Err(Error::invalid(format!("{text:?} is ambiguous: {one} or {other}"))
                .with_hint("give its UUID; `remuda nodes` shows which of them answers"))
        }
        [] => Err(Error::new(ErrorKind::NotFound, format!("there is no node {text:?}"))
            .with_hint("see which there are: remuda nodes")),
    }
}

#[cfg(test)]
mod tests {
    use client::NodeProfile;
    use proto::ids::NodeId;

    use super::*;

    fn roster_of<'a>(nodes: impl IntoIterator<Item = (NodeSummary, &'a str)>) -> Roster {
        let mut roster = Roster::default();
        for (node, name) in nodes {
            let mut profile = NodeProfile::default();
            profile.name = name.into();
            roster.add(node, profile);
        }
        roster
    }

    #[test]
    fn only_storage_nodes_are_on_the_ring() {
        let of =
            |number: u128, role| NodeSummary::new(NodeId(number << 96), role, "tcp://a:1".into());
        let roster = [of(0x12ab_0000, Role::Storage), of(0x34cd_0000, Role::Worker)];
        let roster = roster_of(roster.map(|it| (it, "")));
        assert_eq!(of_storage(&roster, "12ab").ok().as_ref(), roster.nodes.first());
        let refused = of_storage(&roster, "34").unwrap_err();
        assert!(format!("{refused:?}").contains("is not a storage node"), "{refused:?}");
        assert!(of_storage(&roster, "56").is_err());
    }

    #[test]
    fn a_node_is_selected_by_name_uuid_prefix_or_address() {
        let node =
            |number, role, address: &str| NodeSummary::new(NodeId(number), role, address.into());
        let one = 0x12ab << 112;
        let other = 0x12cd << 112;
        let roster = roster_of([
            (node(one, Role::Storage, "tcp://a:1"), "head"),
            (node(other, Role::Storage, "tcp://a:2"), ""),
            (node(7, Role::Worker, "tcp://a:2"), "head"),
            (node(8, Role::Storage, "tcp://a:8"), "12a"),
            (node(9, Role::Storage, "tcp://a:9"), "Nas.east"),
            (node(10, Role::Storage, "tcp://a:10"), "gpu.east"),
            (node(11, Role::Worker, "tcp://a:11"), "gpu.west"),
        ]);
        let meant = |text: &str| named(&roster, text, Role::Storage).ok().map(|it| it.node.0);
        assert_eq!(meant("12ab"), Some(one));
        assert_eq!(meant("12CD0000-00"), Some(other));
        assert_eq!(meant(&NodeId(7).to_string()), Some(7));
        assert_eq!(meant("tcp://a:1"), Some(one));
        assert_eq!(meant("head"), Some(one));
        assert_eq!(meant("12a"), Some(8));
        assert_eq!([meant("nas"), meant("NAS.EAST"), meant("gpu")], [Some(9), Some(9), None]);
        assert_eq!(select(&roster, "head", None).unwrap().len(), 2);
        // The second text is ambiguous because a node has reused another node's address.
        for text in ["12", "tcp://a:2", "tcp://a:3", "", "-", "worker"] {
            assert_eq!(meant(text), None, "{text}");
        }
    }
}
