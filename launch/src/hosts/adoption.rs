//! Adds to the record the hosts that another admin's `remuda up` has made.
//!
//! A host may lie. So it tells only of itself, only if the user has named it, and its word alone neither
//! gets it a key nor removes a node.

use client::Code;
use core::net::SocketAddr;
use std::collections::BTreeMap;

use client::logic::answers::NodeSummary;
use node::keys::{Credentials, NODE_FILE};
use node::stop::Stop;
use proto::access::key_of;
use proto::ids::ClusterId;
use proto::status::Role;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::host_node::{DISKS, HostNode, TIERS};
use super::record::{Files, Host, Record};
use super::requests::Place;
use super::settling::{Admin, is_at};
use super::ssh::{Ssh, for_all};

/// Describes the folder whose nodes know one of the masters. Its name is the first admin's choice.
const SCRIPT: &str = r#"
[ "$(id -u)" = 0 ] && usual=/var/lib || usual=${XDG_STATE_HOME:-$HOME/.local/state}
base=${data:-$usual/remuda}
case $base in /*) ;; *) base=$HOME/${base#\~/} ;; esac
for folder in "$base"/cluster-*; do
  grep -qsF -e "$masters" "$folder"/*/"$key_file" || continue
  printf '\n@remuda %s\n' "folder $folder" "user $(id -u)" "cluster $(cat "$folder/cluster")"
  for tier in master balancer storage worker; do
    sed -n "s|^listen = \"tcp://\(.*\)\".*|@remuda $tier \1|p" "$folder/$tier.toml" 2>/dev/null
  done
  break
done"#;

/// Adopts those of the named hosts that the record lacks, and that belong to the cluster of the key.
pub(super) fn adopt(
    files: &Files,
    record: &mut Record,
    ssh: &Ssh,
    named: &[String],
) -> Result<(), Failure> {
    let is_first = record.hosts.is_empty() && files.key.exists();
    let own = Credentials::read(&files.key).context(|| "read your key".into())?;
    let masters =
        own.iter().flat_map(|it| &it.masters).filter_map(|it| Some(key_of(it)?.to_string()));
    let masters = Vec::from_iter(masters).join("\n");
    let variables = [
        ("masters", &*masters),
        ("key_file", NODE_FILE),
        ("data", record.data.as_deref().unwrap_or_default()),
    ];
    let unknown =
        Vec::from_iter(named.iter().filter(|it| !masters.is_empty() && record.host(it).is_err()));
    let mut found = Vec::new();
    for (name, facts) in
        unknown.iter().zip(for_all(&unknown, |it| ssh.script(it, &variables, SCRIPT)))
    {
        output::notes(
            Code::NodeTrouble,
            if is_first {
                facts.as_ref().err().map(|error| format!("{name}: {error}"))
            } else {
                None
            },
        );
        found.extend(facts.ok().and_then(|it| described(name, &it)));
    }
    if found.is_empty() && is_first {
        return Err(Failure::usage(format!(
            "{} is of a cluster that `remuda up` has not made from here",
            files.key.display()
        ))
        .hint(
            "name its hosts, with their --data if they have one; or give a new cluster another \
             name: --cluster NAME",
        ));
    } else if found.is_empty() && !record.is_partial {
        return Ok(());
    }
    let nodes = Admin::connect(&files.key, &Stop::new()).and_then(|it| it.nodes()).ok();
    if is_first {
        (record.cluster, record.is_partial) = (found[0].0.to_string(), true);
    }
    for (cluster, host) in found {
        // A host that was removed still has its folder.
        let is_member =
            nodes.as_ref().map_or(record.is_partial, |all| all.iter().any(|it| is_at(it, &host)));
        let is_twin = record.hosts.iter().any(|it| it.place.ip == host.place.ip);
        record.hosts.extend(
            (is_member && !is_twin && cluster.to_string() == record.cluster).then_some(host),
        );
    }
    if record.hosts.is_empty() {
        return Err(Failure::usage("these hosts have been removed from the cluster"));
    }
    if let Some(nodes) = nodes {
        record.is_partial &=
            nodes.iter().any(|it| it.role == Role::Master && !is_known(record, it));
        note_others(record, &nodes);
    }
    files.write(record)
}

/// Names the hosts that the cluster has and the record lacks.
pub(super) fn note_others(record: &Record, nodes: &[NodeSummary]) {
    // The record may lack a disk of a known host.
    let is_of_known_host = |node: &NodeSummary| {
        let has = |host: &Host| {
            HostNode::all(DISKS).any(|it| host.place.address(it) == node.plain_address())
        };
        record.hosts.iter().any(has)
    };
    let others = nodes.iter().filter(|it| it.role == Role::Storage && !is_of_known_host(it));
    output::notes(
        Code::NextStep,
        others.map(|it| {
            format!("the host of {} is left as it is, until you name it", it.plain_address())
        }),
    );
}

fn is_known(record: &Record, node: &NodeSummary) -> bool {
    record.hosts.iter().any(|it| is_at(node, it))
}

fn described(name: &str, facts: &BTreeMap<String, String>) -> Option<(ClusterId, Host)> {
    let folder =
        facts.get("folder").filter(|it| it.starts_with('/') && !it.contains(char::is_control))?;
    let (kept, _) = folder.rsplit_once('/').filter(|it| it.1.starts_with("cluster-"))?;
    let last: SocketAddr = facts.get(TIERS[TIERS.len() - 1].name())?.parse().ok()?;
    let host = Host {
        name: name.into(),
        place: Place { ip: last.ip(), port: last.port().checked_sub(TIERS.len() as u16 - 1)? },
        folder: folder.clone(),
        kept: if kept.is_empty() { "/" } else { kept }.into(),
        is_root: facts.get("user")? == "0",
        tiers: TIERS.into_iter().filter(|it| facts.contains_key(it.name())).collect(),
        mounts: String::new(),
        keys: BTreeMap::new(),
        is_adopted: true,
        disks: Vec::new(),
    };
    Some((facts.get("cluster")?.parse().ok()?, host))
}
