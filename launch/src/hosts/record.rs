//! The file `~/.config/remuda/NAME.hosts`, in which `remuda up` remembers the hosts of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use client::find::{ClusterLookup, VARIABLE, read_cluster_file};
use proto::ids::ClusterId;
use proto::status::Role;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use terminal::failure::{Context, Failure};

use super::host_node::HostNode;
use super::requests::Place;

/// The balancers of a cluster: one group.
pub(super) const BALANCERS: usize = 2;

pub(super) const EXTENSION: &str = "hosts";

/// The hosts of a cluster, and the options of the last `remuda up`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The cluster's UUID. Each host's folder has it too.
    pub(super) cluster: String,
    pub(super) ssh: Option<String>,
    pub(super) data: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) network: Option<String>,
    /// True if the hosts were adopted, and may lack one with a master.
    #[serde(default)]
    pub(super) is_partial: bool,
    #[serde(default, rename = "host")]
    pub(super) hosts: Vec<Host>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Host {
    /// The destination for `ssh`.
    pub(super) name: String,
    pub(super) place: Place,
    pub(super) folder: String,
    /// The nearest folder above that existed before. A purge leaves it.
    pub(super) kept: String,
    pub(super) is_root: bool,
    pub(super) tiers: BTreeSet<Role>,
    /// The mount points of its data at the last check. Release 0.3.0 does not record them.
    #[serde(default)]
    pub(super) mounts: String,
    /// The public keys of its nodes. The roster drops a worker that is away for long.
    #[serde(default)]
    pub(super) keys: BTreeMap<HostNode, String>,
    /// True if this entry rests on the word of the host itself.
    #[serde(default)]
    pub(super) is_adopted: bool,
    #[serde(default, rename = "disk", skip_serializing_if = "Vec::is_empty")]
    pub(super) disks: Vec<Disk>,
}

/// A further disk of a host. Its folder is like the host's own, but has only a storage node's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Disk {
    pub(super) folder: String,
    /// Its mount point at the last check.
    pub(super) mounts: String,
}

/// The files of one cluster on the user's machine. No other `up` or `down` runs while this lives.
pub(super) struct Files {
    /// The user's name for the cluster.
    pub(super) name: String,
    pub(super) key: PathBuf,
    _lock: File,
}

impl Files {
    pub(super) fn open(name: Option<&str>) -> Result<Files, Failure> {
        let name = name.unwrap_or("default");
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(Failure::usage("--cluster takes a short name here, such as lab"));
        }
        let folder = client::credentials::config_folder();
        let folder =
            folder.ok_or_else(|| Failure::usage("set HOME, so that your key has a place"))?;
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        let lock = made.and_then(|()| File::open(&folder));
        let lock = lock.context(|| format!("create {}", folder.display()))?;
        // Other errors mean that the file system has no locks.
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(rustix::io::Errno::AGAIN) {
            return Err(Failure::failed("another `remuda up` or `remuda down` is running"));
        }
        Ok(Files { name: name.to_owned(), key: folder.join(format!("{name}.toml")), _lock: lock })
    }

    /// Fails if `REMUDA_CLUSTER` is set, and is not known to lead to this cluster.
    pub(super) fn refuse_other_variable(&self, record: &Record) -> Result<(), Failure> {
        let lookup = ClusterLookup::of_process(None);
        let Some(variable) = &lookup.variable else { return Ok(()) };
        let mut own = read_cluster_file(&self.key).map(|it| it.addresses).unwrap_or_default();
        own.extend(record.hosts.iter().map(|it| it.place.address(HostNode::MASTER)));
        match lookup.find() {
            Ok(found) if found.addresses.iter().any(|it| own.contains(it)) => Ok(()),
            Err(_) if *variable == self.name => Ok(()),
            _ => Err(Failure::usage(format!(
                "{VARIABLE} is {variable}, but this command would change the cluster {}",
                self.name
            ))
            .hint("say which one you mean: --cluster NAME")),
        }
    }

    /// Returns the record, or `None` if `remuda up` has made no cluster of this name.
    pub(super) fn read(&self) -> Result<Option<Record>, Failure> {
        read(&self.key)
    }

    pub(super) fn write(&self, record: &Record) -> Result<(), Failure> {
        let path = self.key.with_extension(EXTENSION);
        let failed = || format!("write {}", path.display());
        let text = toml::to_string(record).context(failed)?;
        node::keys::write_private(&path, text.as_bytes()).context(failed)
    }

    pub(super) fn remove(&self) -> Result<(), Failure> {
        for path in [self.key.clone(), self.key.with_extension(EXTENSION)] {
            if path.exists() {
                std::fs::remove_file(&path).context(|| format!("remove {}", path.display()))?;
            }
        }
        Ok(())
    }
}

fn read(key: &Path) -> Result<Option<Record>, Failure> {
    let path = key.with_extension(EXTENSION);
    if !path.exists() {
        return Ok(None);
    }
    let text = node::text::read(&path).context(|| format!("read {}", path.display()))?;
    node::text::parse_toml(&text)
        .map_err(|why| Failure::usage(why).within(&path.display().to_string()))
}

/// Returns true if `remuda up` made the cluster of this key file, and tasks run as a master's user.
pub fn tasks_can_read_a_master(key: &Path) -> bool {
    let is_exposed = |it: &Host| !it.is_root && it.tiers.contains(&Role::Master);
    read(key).ok().flatten().is_some_and(|record| record.hosts.iter().any(is_exposed))
}

impl Record {
    pub(super) fn new() -> Result<Record, Failure> {
        let bits = node::random::bits().context(|| "draw a UUID".into())?;
        Ok(Record { cluster: ClusterId::from_random(bits).to_string(), ..Record::default() })
    }

    pub(super) fn refuse_partial(&self) -> Result<(), Failure> {
        match self.is_partial {
            true => Err(Failure::usage("this machine may not know all hosts of the cluster")
                .hint("name them once, while the masters run: remuda up HOST…")),
            false => Ok(()),
        }
    }

    pub(super) fn master_count(&self) -> usize {
        self.hosts.iter().filter(|it| it.tiers.contains(&Role::Master)).count()
    }

    pub(super) fn host(&self, name: &str) -> Result<&Host, Failure> {
        self.hosts.iter().find(|it| it.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.hosts.iter().map(|it| &*it.name).collect();
            Failure::usage(format!("{name} is not a host of this cluster"))
                .hint(format!("its hosts are: {}", names.join(" ")))
        })
    }
}

/// Gives the first hosts the masters and balancers that the cluster lacks.
pub(super) fn assign_tiers(hosts: &mut [&mut Host], balancer_count: usize, is_partial: bool) {
    let master_count = if hosts.len() >= 3 { 3 } else { 1 };
    let all = hosts.len();
    for (tier, wanted) in [
        (Role::Master, if is_partial { 0 } else { master_count }),
        (Role::Balancer, if is_partial { 0 } else { balancer_count }),
        (Role::Storage, all),
        (Role::Worker, all),
    ] {
        let count = hosts.iter().filter(|it| it.tiers.contains(&tier)).count();
        let others = hosts.iter_mut().filter(|it| !it.tiers.contains(&tier));
        for host in others.take(wanted.saturating_sub(count)) {
            host.tiers.insert(tier);
        }
    }
}

impl Host {
    /// Returns the nodes that the host shall run.
    pub(super) fn nodes(&self) -> impl Iterator<Item = HostNode> {
        HostNode::all(self.disks.len()).filter(|it| self.tiers.contains(&it.tier()))
    }

    /// Returns the name of the host's nodes: its destination without the user.
    pub(super) fn node_name(&self) -> &str {
        let name = self.name.rsplit('@').next().unwrap_or_default();
        name.trim_start_matches("ssh://")
    }
}
