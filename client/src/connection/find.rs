//! Determines which cluster the user means and returns the addresses of its nodes.
//!
//! The sources are, in order: the flag, the environment, the working folder, the only running local
//! cluster, and the only closed cluster that the user has joined. This module does not connect and
//! never falls back to a different cluster. A local cluster (`remuda dev`) is a folder with
//! `dev.toml`, which lists its processes, and `lock`, which is held while it runs.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use node::keys::{self, KEY_ENTRY, KeyFile};
use proto::access::without_key;
use proto::digest::Digest;
use proto::status::{BlockKind, Role};
use rustix::fs::FlockOperation;
use serde::Deserialize;

use crate::connection::credentials::{config_folder, joined_clusters};
use crate::connection::private_folder;

/// The default folder of a local cluster.
pub const LOCAL_FOLDER: &str = ".remuda";

/// The environment variable that selects a cluster if the flag is absent.
pub const VARIABLE: &str = "REMUDA_CLUSTER";

/// The environment variable with the folder outside of which a local cluster must be named.
const SEARCH_ROOT_VARIABLE: &str = "REMUDA_SEARCH_ROOT";

const PLAN: &str = "dev.toml";
const LOCK: &str = "lock";

/// The maximum number of addresses of one cluster.
const ADDRESSES: usize = 256;

/// A cluster that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterAddresses {
    /// The addresses of its nodes as `tcp://HOST:PORT`. These are the masters, if known. For a
    /// closed cluster, a last entry `key:FILE` names the key; see [`crate::connection::credentials`].
    pub addresses: Vec<String>,
    /// The folder of a local cluster.
    pub folder: Option<PathBuf>,
}

/// A running local cluster, as listed in a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// Its UUID as text.
    pub cluster: String,
    pub folder: PathBuf,
}

/// The reason why no cluster was found.
#[derive(Debug, thiserror::Error)]
pub enum FindError {
    /// The selected local cluster is not running.
    #[error("the cluster of {} is stopped", .0.display())]
    Stopped(PathBuf),
    #[error("`local` means the newest `remuda run` of this machine, and none runs")]
    NoRun,
    /// Several clusters are running and none is selected.
    #[error("several clusters run here: say which one by --cluster or {VARIABLE}")]
    Several(Vec<Local>),
    /// No cluster is selected or running.
    #[error("no cluster is named, none is in this folder or above it, and none runs")]
    None,
    /// The text does not identify a cluster.
    #[error("{0:?} is not a known cluster, a file or an address (tcp://HOST:PORT)")]
    Unknown(String),
    /// A cluster file cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A cluster file is invalid.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        why: String,
    },
    /// Other users may write to the folder that lists this user's clusters.
    #[error("{} is not this user's alone, so what it lists is not trusted", .0.display())]
    NotOurs(PathBuf),
}

/// The settings that select a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterLookup {
    /// The value of `--cluster`.
    pub flag: Option<String>,
    /// The value of `REMUDA_CLUSTER`.
    pub variable: Option<String>,
    /// The working folder.
    pub folder: PathBuf,
    /// The folder that lists the user's local clusters, as links from their UUIDs to their folders.
    pub registry: PathBuf,
    /// The folder with a `NAME.toml` for each named cluster.
    pub names: Option<PathBuf>,
}

impl ClusterLookup {
    /// Reads the settings of this process. An empty variable counts as unset.
    #[must_use]
    pub fn of_process(flag: Option<String>) -> ClusterLookup {
        let path = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let registry = path("XDG_RUNTIME_DIR").map(|folder| folder.join("remuda"));
        ClusterLookup {
            flag,
            variable: std::env::var(VARIABLE).ok().filter(|it| !it.is_empty()),
            folder: std::env::current_dir().unwrap_or_default(),
            registry: registry.unwrap_or_else(common_registry),
            names: config_folder(),
        }
    }

    /// Finds the selected cluster.
    pub fn find(&self) -> Result<ClusterAddresses, FindError> {
        let said = self.flag.as_ref().or(self.variable.as_ref());
        if let Some(text) = said.filter(|text| !text.is_empty()) {
            return self.find_by_selector(text);
        }
        for folder in self.folder.ancestors().filter(|folder| is_searched(folder)) {
            let local = folder.join(LOCAL_FOLDER);
            refuse_foreign(&local)?;
            if local.join(PLAN).is_file() {
                return find_local(&local);
            }
        }
        let mut running = self.running_anywhere()?;
        running.retain(|local| is_searched(&local.folder));
        match (running.pop(), running.is_empty()) {
            (None, _) => self.find_joined(),
            (Some(only), true) => find_local(&only.folder),
            (Some(last), false) => {
                running.push(last);
                Err(FindError::Several(running))
            }
        }
    }

    /// Returns a note for the user if `found` was chosen only because no other local cluster runs.
    #[must_use]
    pub fn note(&self, found: &ClusterAddresses) -> Option<String> {
        let folder = found.folder.as_ref()?;
        let is_named = self.flag.iter().chain(&self.variable).any(|text| !text.is_empty());
        let is_near = folder.ends_with(LOCAL_FOLDER)
            && folder.parent().is_some_and(|parent| self.folder.starts_with(parent));
        if is_named || is_near {
            return None;
        }
        let mut note = format!("the cluster of {}", folder.display());
        let joined = self.names.iter().flat_map(|names| joined_clusters(names));
        for file in joined.filter_map(|credentials| credentials.file) {
            let name = file.file_stem().unwrap_or_default().display();
            note += &format!(", not the joined cluster {name} (--cluster {name})");
        }
        Some(note)
    }

    /// Finds the only closed cluster that the user has joined.
    fn find_joined(&self) -> Result<ClusterAddresses, FindError> {
        let joined = self.names.iter().flat_map(|folder| joined_clusters(folder));
        let files: Vec<PathBuf> = joined.filter_map(|it| it.file).collect();
        let local = |file: &PathBuf| Local { cluster: String::new(), folder: file.clone() };
        match files.as_slice() {
            [] => Err(FindError::None),
            [only] => read_cluster_file(only),
            _ => Err(FindError::Several(files.iter().map(local).collect())),
        }
    }

    /// Resolves NAME, FILE or ADDRESS[,ADDRESS…].
    fn find_by_selector(&self, text: &str) -> Result<ClusterAddresses, FindError> {
        if text.contains("://") {
            let addresses: Vec<String> =
                text.split(',').map(str::trim).map(str::to_owned).collect();
            if addresses.len() > ADDRESSES || addresses.iter().any(|it| check_address(it).is_err())
            {
                return Err(FindError::Unknown(text.to_owned()));
            }
            return Ok(ClusterAddresses { addresses, folder: None });
        }
        let path = self.folder.join(text);
        // Another user's cluster folder cannot be entered.
        let is_closed =
            fs::metadata(path.join(PLAN)).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied);
        if path.join(PLAN).is_file() || (is_closed && path.is_dir()) {
            refuse_foreign(&path)?;
            return find_local(&path);
        }
        refuse_foreign(&path.join(LOCAL_FOLDER))?;
        if path.join(LOCAL_FOLDER).join(PLAN).is_file() {
            return find_local(&path.join(LOCAL_FOLDER));
        }
        if path.is_file() {
            return read_cluster_file(&path);
        }
        if path.join(keys::NODE_FILE).is_file() {
            return read_cluster_file(&path.join(keys::NODE_FILE));
        }
        let is_name = !text.contains('/') && !text.starts_with('.');
        if is_name && let Some(names) = &self.names {
            let path = names.join(format!("{text}.toml"));
            if path.is_file() {
                return read_cluster_file(&path);
            }
        }
        let mut named = if is_name { self.running_anywhere()? } else { Vec::new() };
        named.retain(|local| local.cluster.starts_with(text));
        match (named.pop(), named.is_empty()) {
            (Some(only), true) => find_local(&only.folder),
            (Some(last), false) => {
                named.push(last);
                Err(FindError::Several(named))
            }
            (None, _) if text == private_folder::NAME => {
                let newest = private_folder::of_clusters().into_iter().find(|it| is_held(it));
                find_local(&newest.ok_or(FindError::NoRun)?)
            }
            (None, _) => Err(FindError::Unknown(text.to_owned())),
        }
    }

    /// Returns a tag that identifies this `XDG_RUNTIME_DIR` in [`common_registry`]. The tag is
    /// empty if the variable is unset.
    #[must_use]
    pub fn session(&self) -> String {
        if self.registry == common_registry() {
            return String::new();
        }
        let digest = Digest::of(BlockKind::Content, self.registry.as_os_str().as_encoded_bytes());
        format!("{:08x}", digest.file_id().0 >> 96)
    }

    /// Lists the running clusters of both registries. A process with an `XDG_RUNTIME_DIR` does not
    /// see clusters that were started with a different one.
    fn running_anywhere(&self) -> Result<Vec<Local>, FindError> {
        let session = self.session();
        let mut all = self.running()?;
        // A caller that brings its own registry means only that one.
        if !session.is_empty() && self.registry == ClusterLookup::of_process(None).registry {
            let common = ClusterLookup { registry: common_registry(), ..self.clone() }.running();
            let is_seen = |it: &Local| {
                it.cluster.split('@').nth(1).is_none_or(|of| of.is_empty() || of == session)
            };
            all.extend(common.unwrap_or_default().into_iter().filter(is_seen));
        }
        all.iter_mut()
            .for_each(|it| it.cluster.truncate(it.cluster.find('@').unwrap_or(it.cluster.len())));
        all.sort_by(|one, other| one.folder.cmp(&other.folder));
        all.dedup_by(|one, other| one.folder == other.folder);
        all.sort_by(|one, other| one.cluster.cmp(&other.cluster));
        Ok(all)
    }

    /// Lists this user's running local clusters, sorted by UUID.
    ///
    /// # Errors
    /// [`FindError::NotOurs`] and [`FindError::Read`].
    pub fn running(&self) -> Result<Vec<Local>, FindError> {
        let failed = |source| FindError::Read { path: self.registry.clone(), source };
        let found = match fs::symlink_metadata(&self.registry) {
            Ok(found) => found,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed(error)),
        };
        let is_ours = found.uid() == rustix::process::getuid().as_raw();
        if !found.is_dir() || !is_ours || found.mode() & 0o022 != 0 {
            return Err(FindError::NotOurs(self.registry.clone()));
        }
        let mut running = Vec::new();
        for entry in fs::read_dir(&self.registry).map_err(failed)? {
            let link = entry.map_err(failed)?;
            let Ok(folder) = fs::read_link(link.path()) else {
                continue;
            };
            if is_held(&folder) {
                let cluster = link.file_name().to_string_lossy().into_owned();
                running.push(Local { cluster, folder });
            }
        }
        running.sort_by(|one, other| one.cluster.cmp(&other.cluster));
        Ok(running)
    }
}

/// Returns true if a local cluster in this folder may be chosen without being named.
fn is_searched(folder: &Path) -> bool {
    let root = PathBuf::from(std::env::var_os(SEARCH_ROOT_VARIABLE).unwrap_or_default());
    // The folders of clusters have no links in their paths. Every path starts with the empty one.
    folder.starts_with(root.canonicalize().unwrap_or(root))
}

/// Returns the registry that all processes of this user share. Its links are named
/// `UUID@SESSION@PROCESS`.
#[must_use]
pub fn common_registry() -> PathBuf {
    PathBuf::from(format!("/tmp/remuda-{}", rustix::process::getuid().as_raw()))
}

/// Rejects the folder of a local cluster that another user owns. That user would receive the jobs
/// and files, and control what they run. A missing folder is accepted.
pub fn refuse_foreign(folder: &Path) -> Result<(), FindError> {
    let own = rustix::process::geteuid().as_raw();
    // Check the link too: another user could redirect their link later.
    let owners = [fs::symlink_metadata(folder), fs::metadata(folder)];
    let Some(owner) = owners.into_iter().flatten().map(|it| it.uid()).find(|uid| *uid != own)
    else {
        return Ok(());
    };
    let why = format!(
        "it belongs to another user (uid {owner}), and a local cluster is for its owner alone: run \
         the command as that user, or use a cluster of your own (--cluster, remuda dev --dir)"
    );
    Err(FindError::File { path: folder.to_owned(), why })
}

/// Returns true if a process holds the lock of a local cluster's folder.
fn is_held(folder: &Path) -> bool {
    // This only probes the lock; closing the file releases it.
    File::open(folder.join(LOCK)).is_ok_and(|file| {
        let taken = rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared);
        taken == Err(rustix::io::Errno::WOULDBLOCK)
    })
}

#[derive(Deserialize)]
struct Plan {
    #[serde(default)]
    closed: bool,
    process: Vec<Process>,
}

#[derive(Deserialize)]
struct Process {
    tier: Role,
    listen: String,
}

fn find_local(folder: &Path) -> Result<ClusterAddresses, FindError> {
    if !is_held(folder) {
        return Err(FindError::Stopped(folder.to_owned()));
    }
    let path = folder.join(PLAN);
    let plan: Plan = read_toml(&path)?;
    let masters = plan.process.into_iter().filter(|process| process.tier == Role::Master);
    let key = plan.closed.then(|| format!("{KEY_ENTRY}{}", folder.join(keys::NODE_FILE).display()));
    let addresses = masters.map(|process| process.listen).chain(key).collect();
    checked(&path, addresses, Some(folder.to_owned()))
}

/// Reads a cluster file: `NAME.toml` in `~/.config/remuda`, or a file given by its path.
pub fn read_cluster_file(path: &Path) -> Result<ClusterAddresses, FindError> {
    let file: KeyFile = read_toml(path)?;
    let mut found = checked(path, file.addresses, None)?;
    found.addresses.extend(file.key.map(|_| format!("{KEY_ENTRY}{}", path.display())));
    Ok(found)
}

fn checked(
    path: &Path,
    addresses: Vec<String>,
    folder: Option<PathBuf>,
) -> Result<ClusterAddresses, FindError> {
    let wrong = |why: String| FindError::File { path: path.to_owned(), why };
    if addresses.is_empty() || addresses.len() > ADDRESSES {
        return Err(wrong(format!("it names {} addresses", addresses.len())));
    }
    match addresses.iter().find_map(|address| Some((address, check_address(address).err()?))) {
        Some((address, expected)) => Err(wrong(format!("{address:?} is not {expected}"))),
        None => Ok(ClusterAddresses { addresses, folder }),
    }
}

fn read_toml<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, FindError> {
    let text = node::text::read(path);
    let text = text.map_err(|source| FindError::Read { path: path.to_owned(), source })?;
    node::text::parse_toml(&text).map_err(|why| FindError::File { path: path.to_owned(), why })
}

/// Checks an address to connect to. The error is the form that was expected.
fn check_address(text: &str) -> Result<(), String> {
    if text.starts_with(KEY_ENTRY) {
        return Ok(());
    }
    node::config::check_address(text)?;
    let text = without_key(text);
    let has_no_port = text.starts_with("tcp://")
        && text.rsplit(':').next().and_then(|it| it.parse().ok()) == Some(0u16);
    if has_no_port { Err("an address whose port is not 0".to_owned()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};

    use super::*;

    /// A temporary folder, and settings that refer to nothing outside it.
    struct TestFolders {
        outer: tempfile::TempDir,
        around: ClusterLookup,
    }

    fn here() -> TestFolders {
        let outer = tempfile::tempdir().unwrap();
        let registry = outer.path().join("registry");
        fs::DirBuilder::new().mode(0o700).create(&registry).unwrap();
        let folder = outer.path().join("work/deep");
        fs::create_dir_all(&folder).unwrap();
        let names = Some(outer.path().join("names"));
        let around = ClusterLookup { folder, registry, names, ..ClusterLookup::default() };
        TestFolders { outer, around }
    }

    impl TestFolders {
        /// Creates a local cluster in a folder. The returned file holds its lock.
        fn cluster(&self, folder: &str, port: u16) -> (PathBuf, File) {
            let folder = self.outer.path().join(folder);
            fs::create_dir_all(&folder).unwrap();
            let process = |tier: &str, port| {
                format!(
                    "[[process]]\ntier = \"{tier}\"\nnumber = 1\nlisten = \"tcp://127.0.0.1:{port}\"\n\
                     telemetry = \"tcp://127.0.0.1:1\"\n"
                )
            };
            let plan = format!("slots = 2\n{}{}", process("Storage", 9), process("Master", port));
            fs::write(folder.join(PLAN), plan).unwrap();
            let lock = File::create(folder.join(LOCK)).unwrap();
            rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
            (folder, lock)
        }

        fn list(&self, cluster: &str, folder: &Path) {
            symlink(folder, self.around.registry.join(cluster)).unwrap();
        }

        fn find(&self, flag: &str) -> Result<ClusterAddresses, FindError> {
            ClusterLookup { flag: Some(flag.to_owned()), ..self.around.clone() }.find()
        }
    }

    fn address(port: u16) -> Vec<String> {
        vec![format!("tcp://127.0.0.1:{port}")]
    }

    #[test]
    fn addresses_are_used_as_given() {
        let here = here();
        let found = here.find("tcp://one:1,tcp://two:2").unwrap();
        assert_eq!(found.addresses, ["tcp://one:1", "tcp://two:2"]);
        for wrong in ["tcp://one", "udp://one:1", "tcp://one:0", "tcp://one:99999", "tcp://:1", "x"]
        {
            assert!(matches!(here.find(wrong), Err(FindError::Unknown(_))), "{wrong}");
        }
    }

    #[test]
    fn the_flag_overrides_the_variable_and_both_override_the_folder() {
        let mut here = here();
        let _cluster = here.cluster("work/.remuda", 5);
        here.around.variable = Some("tcp://variable:1".to_owned());
        assert_eq!(here.find("tcp://flag:1").unwrap().addresses, ["tcp://flag:1"]);
        assert_eq!(here.around.find().unwrap().addresses, ["tcp://variable:1"]);
        here.around.variable = None;
        assert_eq!(here.around.find().unwrap().addresses, address(5));
    }

    #[test]
    fn the_nearest_folder_is_used_even_if_its_cluster_is_stopped() {
        let here = here();
        let (outer, _outer_lock) = here.cluster(".remuda", 4);
        here.list("aaaa", &outer);
        let (near, lock) = here.cluster("work/.remuda", 5);
        let found = here.around.find().unwrap();
        assert_eq!(found, ClusterAddresses { addresses: address(5), folder: Some(near.clone()) });
        drop(lock);
        assert!(matches!(here.around.find(), Err(FindError::Stopped(folder)) if folder == near));
    }

    #[test]
    fn a_single_running_cluster_is_chosen_and_several_are_an_error() {
        let here = here();
        assert!(matches!(here.around.find(), Err(FindError::None)));
        let (first, _first_lock) = here.cluster("first", 1);
        let (stopped, lock) = here.cluster("stopped", 2);
        drop(lock);
        here.list("aaaa", &first);
        here.list("bbbb", &stopped);
        here.list("cccc", &here.outer.path().join("removed"));
        assert_eq!(here.around.find().unwrap().addresses, address(1));
        let (second, _second_lock) = here.cluster("second", 3);
        here.list("dddd", &second);
        let Err(FindError::Several(several)) = here.around.find() else {
            panic!("two run");
        };
        let local = |cluster: &str, folder: &Path| Local {
            cluster: cluster.to_owned(),
            folder: folder.to_owned(),
        };
        assert_eq!(several, [local("aaaa", &first), local("dddd", &second)]);
        assert_eq!(here.find("dd").unwrap().addresses, address(3));
        assert!(matches!(here.find("bb"), Err(FindError::Unknown(_))));
    }

    #[test]
    fn a_registry_that_others_may_write_is_not_trusted() {
        let here = here();
        fs::set_permissions(&here.around.registry, fs::Permissions::from_mode(0o777)).unwrap();
        assert!(matches!(here.around.find(), Err(FindError::NotOurs(_))));
    }

    #[test]
    fn files_and_folders_can_be_named() {
        let here = here();
        let (folder, _lock) = here.cluster("other/.remuda", 6);
        for path in [&folder, folder.parent().unwrap()] {
            assert_eq!(here.find(path.to_str().unwrap()).unwrap().addresses, address(6));
        }
        let names = here.around.names.clone().unwrap();
        fs::create_dir(&names).unwrap();
        fs::write(names.join("lab.toml"), "addresses = [\"tcp://lab:1\"]").unwrap();
        assert_eq!(here.find("lab").unwrap().addresses, ["tcp://lab:1"]);
        fs::write(here.around.folder.join("near.toml"), "addresses = [\"tcp://near:1\"]").unwrap();
        assert_eq!(here.find("near.toml").unwrap().addresses, ["tcp://near:1"]);
        for (name, text) in [
            ("empty", "addresses = []"),
            ("bad", "addresses = [\"here\"]"),
            ("unknown", "address = \"tcp://lab:1\""),
            ("torn", "addresses = ["),
        ] {
            fs::write(names.join(format!("{name}.toml")), text).unwrap();
            assert!(matches!(here.find(name), Err(FindError::File { .. })), "{name}");
        }
    }
}
