//! Tells a flow's folder from its copies, and holds what only this machine knows about the flow.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::file::{folder_of, read_name};
use crate::error::{Error, Result};

/// The beginning of the stored names of flows.
pub(super) const NAME_PREFIX: &str = ".flow.";

const STATE_FOLDER: &str = ".remuda-flows";
const IDENTITY_FILE: &str = "project.json";

/// One flow in one folder.
#[derive(Clone, Debug)]
pub struct Project {
    pub(super) flow: String,
    /// It is absolute.
    pub(super) folder: PathBuf,
    id: String,
}

/// A random name, and the folder for which it was drawn.
#[derive(Serialize, Deserialize)]
struct Identity {
    id: String,
    inode: u64,
    created: Option<SystemTime>,
    place: String,
}

impl Identity {
    /// A moved folder keeps its inode and its time of birth, and a copy has neither. A file system that lacks
    /// such times may also renumber its inodes.
    fn is_of(&self, now: &Identity) -> bool {
        match self.created.zip(now.created) {
            Some((then, created)) => then == created && self.inode == now.inode,
            None => self.inode == now.inode || self.place == now.place,
        }
    }
}

impl Project {
    /// Finds the project of a flow's file. A new folder or a copy gets an identity of its own.
    pub fn of_file(path: &Path) -> Result<Project> {
        let flow = read_name(path)?;
        let folder = folder_of(path);
        let failed =
            |error| Error::cannot(format!("use {}", state_folder(&folder).display()), &error);
        let folder = Path::new(".").join(&folder).canonicalize().map_err(failed)?;
        let id = identify(&state_folder(&folder)).map_err(failed)?;
        let project = Project { flow, folder, id };
        project.claim(path.file_name().unwrap_or_default())?;
        Ok(project)
    }

    /// Fails if another file of the folder has this flow. Each would end the other's run, and show its results.
    fn claim(&self, file: &OsStr) -> Result<()> {
        let record = self.state_file("file");
        let other = OsString::from_vec(fs::read(&record).unwrap_or_default());
        if other == file {
            return Ok(());
        }
        let [own_path, other_path] = [file, &other].map(|name| self.folder.join(name));
        let is_same_file = own_path.canonicalize().ok() == other_path.canonicalize().ok();
        if !is_same_file && read_name(&other_path).is_ok_and(|name| name == self.flow) {
            let other = other.display();
            return Err(Error::invalid(format!(
                "{other} in this folder is the flow {:?} too",
                self.flow
            ))
            .with_hint(format!(
                "give this flow another name, or remove {other} to take over its results"
            )));
        }
        fs::write(&record, file.as_encoded_bytes())
            .map_err(|error| Error::cannot(format!("write {}", record.display()), &error))
    }

    /// Returns the stored name that has its runs.
    pub(super) fn stored_name(&self) -> String {
        format!("{}{}.{}", NAME_PREFIX, self.flow, self.id)
    }

    /// Other projects have steps of the same names.
    pub(super) fn job_name(&self, step: &str) -> String {
        format!("{}.{step}.{:.6}", self.flow, self.id)
    }

    /// Returns the name of a limit that all its steps share.
    #[must_use]
    pub fn limit_name(&self) -> String {
        format!("flow-{}", self.id)
    }

    /// Returns the folder of the servers for runs on this machine.
    #[must_use]
    pub fn local_cluster(&self) -> PathBuf {
        state_folder(&self.folder).join(format!("local-{:.6}/cluster", self.id))
    }

    /// Returns the path of one of the flow's own files.
    #[must_use]
    pub fn state_file(&self, ending: &str) -> PathBuf {
        state_file(&self.folder, &self.flow, ending)
    }

    /// Waits until no other process does that for this flow.
    pub(super) fn lock(&self, action: &str) -> Result<File> {
        let path = self.state_file(&format!("{action}.lock"));
        locked(&path).map_err(|error| Error::cannot(format!("lock {}", path.display()), &error))
    }
}

/// Returns the place of the record of a flow's fetched files.
pub(super) fn place_of_record(folder: &Path, flow: &str) -> PathBuf {
    state_file(folder, flow, "fetched")
}

fn state_file(folder: &Path, flow: &str, ending: &str) -> PathBuf {
    state_folder(folder).join(format!("{flow}.{ending}"))
}

/// Returns the folder with this user's state. The first user has the plain name, and only they can read
/// its identity. Each further member of a group has runs and servers of their own.
fn state_folder(folder: &Path) -> PathBuf {
    let first = folder.join(STATE_FOLDER);
    let own = folder.join(format!("{STATE_FOLDER}-{}", rustix::process::geteuid().as_raw()));
    let is_foreign = File::open(first.join(IDENTITY_FILE))
        .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    if is_foreign || own.exists() { own } else { first }
}

fn locked(path: &Path) -> io::Result<File> {
    let file = node::files::open_lock(path)?;
    file.lock()?;
    Ok(file)
}

fn identify(state: &Path) -> io::Result<String> {
    fs::create_dir_all(state)?;
    let _lock = locked(&state.join("lock"))?;
    let found = state.metadata()?;
    let new = Identity {
        id: format!("{:016x}", node::random::bits()? as u64),
        inode: found.ino(),
        created: found.created().ok(),
        place: format!("{}:{}", node::machine::host_name(), state.display()),
    };
    match fs::read(state.join(IDENTITY_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        bytes => {
            let old: Identity = serde_json::from_slice(&bytes?)?;
            if old.is_of(&new) {
                return Ok(old.id);
            }
        }
    }
    fs::write(state.join(".gitignore"), "*\n")?;
    node::keys::write_private(&state.join(IDENTITY_FILE), &serde_json::to_vec(&new)?)?;
    Ok(new.id)
}
