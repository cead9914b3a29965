//! Checks hosts before `remuda up` changes the cluster, and gives them the program.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use node::stop::Stop;
use proto::status::Role;
use proto::time::Duration;
use terminal::failure::Failure;

use super::host_node::{DISKS, HostNode};
use super::record::{Disk, Host, Record};
use super::requests::{Place, Reply, Request, own_digest};
use super::ssh::{Ssh, for_all};
use crate::child;
use crate::flags::Up;

/// The most hosts of a cluster. More are a task for a configuration tool.
const HOSTS: usize = 1_000;

const USUAL_PORT: u16 = 7101;

/// The space below which `remuda health` calls a storage node nearly full.
const FREE_KIB: u64 = 1 << 20;

/// The names that `stat` gives to file systems on other machines.
const REMOTE_DISKS: [&str; 10] =
    ["nfs", "lustre", "gpfs", "cifs", "smb", "smb2", "ceph", "afs", "panfs", "fhgfs"];

/// The tiers whose folders hold data of value.
const STORING: [Role; 2] = [Role::Master, Role::Storage];

/// What `probe.sh` says.
type Facts = BTreeMap<String, String>;

/// A host that has passed the checks.
#[derive(Clone, Debug)]
pub(super) struct Surveyed {
    pub(super) host: Host,
    pub(super) is_new: bool,
    pub(super) has_program: bool,
    pub(super) has_python: bool,
    pub(super) state: Reply,
    /// False for an adopted host, unless the user says that its disk is lost.
    pub(super) may_replace_nodes: bool,
    identity: String,
}

/// The Python of the user's machine.
#[derive(Default)]
pub(super) struct Python {
    /// Such as `3.11`, or empty if there is none.
    pub(super) version: String,
    path: String,
}

/// Returns the hosts of the command line and of its file.
pub(super) fn named(flags: &Up) -> Result<Vec<String>, Failure> {
    let mut text = flags.hosts.join("\n");
    if let Some(file) = &flags.file {
        let read = node::text::read(file);
        let read = read.map_err(|it| Failure::usage(format!("{}: {it}", file.display())))?;
        text = format!("{text}\n{read}");
    }
    let lines = text.split(['\n', '\r']).map(|it| it.split('#').next().unwrap_or_default());
    let is_between = |it: char| it.is_whitespace() || ",;\"\u{feff}".contains(it);
    let names: Vec<&str> =
        lines.flat_map(|it| it.split(is_between)).filter(|it| !it.is_empty()).collect();
    if names.len() > HOSTS {
        return Err(Failure::usage(format!("`remuda up` takes at most {HOSTS} hosts")));
    }
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.@:/[]%+".contains(it);
    let mut seen = BTreeSet::new();
    for name in &names {
        if name.starts_with('-') || name.len() > 255 || !name.chars().all(is_plain) {
            return Err(Failure::usage(format!("{name:?} is not the name of a host")));
        } else if !seen.insert(name.to_lowercase()) {
            return Err(Failure::usage(format!("{name} is named twice")));
        }
    }
    Ok(names.into_iter().map(str::to_owned).collect())
}

impl Python {
    /// Finds the interpreter next to this program, which came with the wheel, or else on the path.
    pub(super) fn find() -> Python {
        let near = std::env::current_exe().map(|it| it.with_file_name("python3")).ok();
        let mut command = Command::new(near.filter(|it| it.exists()).unwrap_or("python3".into()));
        command.args(["-c", "import sys; print('%d.%d' % sys.version_info[:2], sys.executable)"]);
        let ended = child::run(&mut command, b"", Duration::from_secs(10), &Stop::new());
        let said = ended.map(|it| it.stdout).unwrap_or_default();
        let (version, path) = said.trim().split_once(' ').unwrap_or_default();
        Python { version: version.into(), path: path.into() }
    }
}

/// The checks of one run of `remuda up`.
pub(super) struct Survey<'a> {
    ssh: &'a Ssh,
    record: &'a Record,
    name: &'a str,
    python: &'a Python,
    digest: String,
}

impl<'a> Survey<'a> {
    /// `name` is the user's name for the cluster.
    pub(super) fn new(
        ssh: &'a Ssh,
        record: &'a Record,
        name: &'a str,
        python: &'a Python,
    ) -> Result<Survey<'a>, Failure> {
        Ok(Survey { ssh, record, name, python, digest: own_digest()? })
    }

    /// Checks the hosts without changing them. An error begins with the name of its host.
    /// The hosts of `named`, or all if that is empty, get the disks of `flags`.
    pub(super) fn probe(
        &self,
        names: &[String],
        named: &[String],
        flags: &Up,
    ) -> (Vec<Surveyed>, Vec<String>) {
        let mut passed = Vec::<Surveyed>::new();
        let mut errors = Vec::new();
        let results = for_all(names, |name| {
            let gets_disks = named.is_empty() || named.contains(name);
            let new_disks = if gets_disks { &flags.disk[..] } else { &[] };
            self.probe_one(name, flags.lost_disk.contains(name), new_disks)
        });
        for (name, result) in names.iter().zip(results) {
            let result = result.and_then(|new| {
                let twin = passed.iter().find(|it| it.identity == new.identity).map(|it| &it.host);
                let mut others = passed.iter().map(|it| &it.host).chain(&self.record.hosts);
                let ip = new.host.place.ip;
                match (twin, others.find(|it| it.name != *name && it.place.ip == ip)) {
                    (Some(other), _) => Err(format!("it is the same machine as {}", other.name)),
                    (_, Some(other)) => Err(format!(
                        "it has the address {ip}, like {}: choose others with --network",
                        other.name
                    )),
                    _ if ip.is_loopback() && names.len() > 1 => Err(format!(
                        "ssh reaches it at {ip}, but other hosts cannot: use its real name, or \
                         --network"
                    )),
                    _ => Ok(new),
                }
            });
            match result {
                Ok(surveyed) => passed.push(surveyed),
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }
        (passed, errors)
    }

    /// Returns the facts about a host and its `folder`. If that is empty, it is a new one inside `data`.
    fn facts(&self, host: &str, folder: &str, data: &str) -> Result<Facts, String> {
        let variables = [
            ("folder", folder),
            ("data", data),
            ("name", self.name),
            ("network", self.record.network.as_deref().unwrap_or_default()),
            ("python", &self.python.version),
            ("python_path", &self.python.path),
        ];
        self.ssh.script(host, &variables, include_str!("probe.sh"))
    }

    fn probe_one(
        &self,
        name: &str,
        has_lost_disk: bool,
        new_disks: &[String],
    ) -> Result<Surveyed, String> {
        let record = self.record;
        let known = self.record.host(name).ok();
        let data = record.data.as_deref().unwrap_or_default();
        let facts = self.facts(name, known.map_or("", |it| &it.folder), data)?;
        let fact = |key: &str| facts.get(key).map_or("", String::as_str);
        if !has_lost_disk && let Some(known) = known {
            let tiers = STORING.into_iter().filter(|it| known.tiers.contains(it));
            refuse_unmounted(name, &known.folder, &known.mounts, tiers, &facts)?;
        }
        let mounts = fact("mounts").to_owned();
        self.judge(&facts, known.is_none(), "--data")?;
        let mut host = match known {
            Some(known) => Host { mounts, ..known.clone() },
            None => {
                let ip = fact("address").parse::<IpAddr>().map_err(|_| {
                    "its address is unknown: give --network the network of the hosts".to_owned()
                })?;
                Host {
                    name: name.to_owned(),
                    place: Place { ip: ip.to_canonical(), port: record.port.unwrap_or(USUAL_PORT) },
                    folder: fact("folder").to_owned(),
                    kept: fact("existing").to_owned(),
                    is_root: fact("user") == "0",
                    tiers: BTreeSet::new(),
                    mounts,
                    keys: BTreeMap::new(),
                    is_adopted: false,
                    disks: Vec::new(),
                }
            }
        };
        // Another admin may have added disks.
        let linked =
            (host.disks.len()..DISKS).map_while(|it| facts.get(&HostNode::Disk(it).to_string()));
        host.disks.extend(linked.map(|it| Disk { folder: it.clone(), mounts: String::new() }));
        for disk in &mut host.disks {
            let facts = self.facts(name, &disk.folder, "")?;
            if !has_lost_disk {
                refuse_unmounted(name, &disk.folder, &disk.mounts, [Role::Storage], &facts)?;
            }
            self.judge(&facts, false, "--disk")?;
            disk.mounts = facts.get("mounts").cloned().unwrap_or_default();
        }
        new_disks.iter().try_for_each(|path| self.add_disk(&mut host, path))?;
        Ok(Surveyed {
            may_replace_nodes: !host.is_adopted || has_lost_disk,
            host,
            is_new: known.is_none(),
            has_program: fact("digest") == self.digest,
            has_python: facts.contains_key("python"),
            state: Reply::default(),
            identity: fact("identity").to_owned(),
        })
    }

    /// Checks the folder of a `--disk`, and adds it to the host, unless that has it.
    fn add_disk(&self, host: &mut Host, path: &str) -> Result<(), String> {
        let facts = self.facts(&host.name, "", path.trim_end_matches('/'))?;
        let fact = |key: &str| facts.get(key).cloned().unwrap_or_default();
        let new = Disk { folder: fact("folder"), mounts: fact("mounts") };
        if host.disks.iter().any(|it| it.folder == new.folder) {
            return Ok(());
        }
        let is_used =
            host.mounts == new.mounts || host.disks.iter().any(|it| it.mounts == new.mounts);
        if Path::new(&new.folder).parent() != Some(Path::new(&fact("existing")))
            && new.folder != fact("existing")
        {
            return Err(format!("{path} is no folder: create it, or mount the disk"));
        } else if is_used {
            let mount = new.mounts;
            return Err(format!(
                "{path} is on {mount}, which has a storage node already: mount the disk"
            ));
        } else if host.disks.len() == DISKS {
            return Err(format!("a host has at most {DISKS} further disks"));
        }
        self.judge(&facts, true, "--disk")?;
        host.disks.push(new);
        Ok(())
    }

    /// `flag` is the one that chooses the folder.
    fn judge(&self, facts: &Facts, is_new: bool, flag: &str) -> Result<(), String> {
        let fact = |key: &str| facts.get(key).map_or("", String::as_str);
        let own = format!("Linux {}", std::env::consts::ARCH);
        let folder = fact("folder");
        let elsewhere = format!("give {flag} a folder on a local disk that you may write to");
        let free_kib = fact("free_kib").parse().unwrap_or(u64::MAX);
        Err(match (fact("system"), fact("disk"), fact("cluster")) {
            (system, ..) if system != own => {
                format!("it is {system}, and this program is for {own}")
            }
            (_, disk, _) if REMOTE_DISKS.contains(&disk) => {
                format!("{folder} is on {disk}: {elsewhere}")
            }
            (_, "tmpfs", _) if free_kib >= FREE_KIB => {
                format!("{folder} is in memory, and would be lost at a reboot: {elsewhere}")
            }
            (.., "unknown") => {
                format!("{folder} has other files: choose another --cluster or {flag}")
            }
            (.., cluster) if !["", &self.record.cluster].contains(&cluster) => format!(
                "it is a host of another cluster, {cluster}: choose another --cluster and --port"
            ),
            // A failed run purges its new hosts, so their folders must hold nothing of value.
            _ if is_new && STORING.iter().any(|it| facts.contains_key(it.name())) => format!(
                "{folder} has the data of a host that was removed, or has another name: use that \
                 name, or move the folder away"
            ),
            _ if facts.contains_key("logout") => "it ends your processes at each logout \
                                                  (KillUserProcesses): run `loginctl \
                                                  enable-linger` there"
                .into(),
            _ if !facts.contains_key("writable") => format!("cannot create {folder}: {elsewhere}"),
            _ if is_new && free_kib < FREE_KIB => format!(
                "the disk of {folder} has only {} MiB free, and needs 1 GiB: free space, or \
                 {elsewhere}",
                free_kib >> 10
            ),
            _ => return Ok(()),
        })
    }

    /// Gives a host its folder and the program, and returns its state.
    pub(super) fn stage(&self, it: &Surveyed) -> Result<Reply, String> {
        // A full disk would leave a rewritten file empty.
        const SCRIPT: &str = r#"umask 022; mkdir -p "$folder" || exit
            grep -qs "$cluster" "$folder/cluster" || echo "$cluster" >"$folder/cluster" ||
              { echo "cannot write to $folder: is its disk full?" >&2; exit 1; }"#;
        // A purge follows the link, so that comes first.
        const LINK: &str = r#"ln -sfn "$folder/storage" "$link" || exit"#;
        let ssh = self.ssh;
        let host = &it.host;
        if !it.has_program {
            let variables = [("folder", &*host.folder), ("cluster", &self.record.cluster)];
            ssh.script(&host.name, &variables, SCRIPT)?;
            ssh.copy_program(host)?;
        }
        for (position, disk) in host.disks.iter().enumerate() {
            let link = format!("{}/{}", host.folder, HostNode::Disk(position));
            let variables =
                [("folder", &*disk.folder), ("cluster", &self.record.cluster), ("link", &link)];
            let script = format!("{LINK}\n{SCRIPT}\nmkdir -p -m 700 \"$folder/storage\" || exit");
            ssh.script(&host.name, &variables, &script)?;
        }
        let digest = self.digest.clone();
        let check = Request::Check { digest, place: host.place, disk_count: host.disks.len() };
        let state = ssh.ask(host, &check).map_err(|error| match error {
            _ if error.contains("GLIBC") || error.contains("shared libraries") => {
                format!("{error}; use the program of the wheel, which needs only glibc 2.28")
            }
            _ if error.contains("not found") || error.contains("ermission denied") => {
                format!("{error}; if that disk is mounted with noexec, choose another with --data")
            }
            _ => error,
        })?;
        match host.nodes().find(|node| !it.may_replace_nodes && !state.keys.contains_key(node)) {
            Some(node) => Err(format!(
                "its {node} has no key: if it should have one, add --lost-disk {}",
                host.name
            )),
            // A restart shows whether a node's fault has been repaired.
            None => Ok(Reply { is_changed: state.is_changed || !state.errors.is_empty(), ..state }),
        }
    }
}

/// Fails if a folder lacks the data of a tier, unless the `mounts` of the last check are there.
fn refuse_unmounted(
    name: &str,
    folder: &str,
    mounts: &str,
    tiers: impl IntoIterator<Item = Role>,
    facts: &Facts,
) -> Result<(), String> {
    let is_whole = tiers.into_iter().all(|tier| facts.contains_key(tier.name()));
    if is_whole || facts.get("mounts").is_some_and(|now| now == mounts) {
        return Ok(());
    }
    let disk = if mounts.is_empty() { "its disk" } else { mounts };
    Err(format!(
        "the data in {folder} is missing: mount {disk}; if the disk is lost, add --lost-disk \
         {name}"
    ))
}
