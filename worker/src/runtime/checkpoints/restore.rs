//! Puts a task's last checkpoint into its folder: all of it, or nothing.
//!
//! The tree is fetched into a folder that only the worker may enter. A worker on a user's own machine may
//! have made it, so none of its links is followed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};

use client::{Client, ClientError};
use proto::ids::FileId;
use proto::limits::{TREE_BYTES, TREE_DEPTH};
use proto::messages::checkpoint::CheckpointSave;
use proto::time::Duration;
use proto::tree::{Entry, Folder, ModificationTime, Node, TreeError};
use rustix::fs::{AtFlags, OFlags, linkat, unlinkat};

use super::layout::{BEFORE, FACTS, FOLDERS, Facts, Surroundings};
use crate::inputs::dates::time_ago;
use crate::inputs::placeholders::origin;
use crate::inputs::{InputError, missing, unreadable};
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::folder::{SCRATCH, TaskFolder, WORK};
use crate::runtime::inputs::copy::{OWN_FOLDER, give};
use crate::runtime::outputs::inside::{open_inside, open_root};
use crate::runtime::outputs::listing::STREAMS;
use crate::runtime::task::Task;
use crate::spawn::TaskUser;

/// The interval at which a slot that waits for a checkpoint looks for its cancellation.
const CANCEL_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);

const WHOSE: &str = "the task's checkpoint";

/// The state in which an attempt of a job with `--checkpoint` begins.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct Resumed {
    /// All that the attempt's saves share, with the work that it inherits.
    pub(super) record: CheckpointSave,
    /// The checkpoint of an equal task in an earlier run of its flow.
    inherited: Option<FileId>,
    pub(in crate::runtime) surroundings: Surroundings,
    /// The time of the task's own inputs: that of its checkpoint, or else the attempt's start.
    pub(super) inputs_time: ModificationTime,
    /// If a checkpoint was restored: the matches of `--only-changed` that no attempt has changed.
    pub(in crate::runtime) unchanged: Option<BTreeSet<Vec<u8>>>,
    /// The restored save, without the one before it. It is empty after a fresh start.
    pub(super) restored: Folder,
    /// True if that save was not asked for, and there is one before it, which may be the better.
    pub(in crate::runtime) is_unasked: bool,
    /// True to restore the one before it.
    pub(in crate::runtime) skips_last_save: bool,
    /// The reason why the task starts fresh although it has a checkpoint.
    pub(in crate::runtime) note: Option<String>,
}

impl Resumed {
    /// Returns the state of a task without a checkpoint.
    pub(in crate::runtime) fn fresh(
        task: &Task<'_>,
        surroundings: Surroundings,
        inherited: Option<FileId>,
    ) -> Result<Resumed, RunError> {
        let spec = task.spec;
        let version = client::checkpoint_version(&spec.description, &spec.options, &spec.program);
        let record = CheckpointSave {
            job_uuid: spec.job.to_wire(),
            task_index: task.index.0,
            origin: origin(&spec.description, task.index)?.0,
            version_uuid: version.map_err(|error| unreadable(WHOSE, &error))?.to_wire(),
            ..CheckpointSave::default()
        };
        let inputs_time = time_ago(Duration::ZERO);
        Ok(Resumed {
            record,
            inherited,
            surroundings,
            inputs_time,
            unchanged: None,
            restored: Folder::default(),
            is_unasked: false,
            skips_last_save: false,
            note: None,
        })
    }

    /// Returns the time for the task's own inputs, which get their places before the checkpoint is restored.
    pub(in crate::runtime) fn find_inputs_time(
        &mut self,
        client: &Client,
        cancel: &Cancel,
    ) -> Result<ModificationTime, RunError> {
        let (found, _) = self.clone().fetch_unless_cancelled(client, None, cancel)?;
        self.inputs_time = found.inputs_time;
        Ok(self.inputs_time)
    }

    /// Restores the task's checkpoint, if it has a usable one. Fails if the cluster cannot give it now.
    pub(in crate::runtime) fn restore(
        self,
        client: &Client,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> Result<Resumed, RunError> {
        let private = folder.path().join("restored");
        DirBuilder::new().mode(OWN_FOLDER).create(&private)?;
        let tree = private.join("tree");
        let (mut resumed, facts) =
            self.fetch_unless_cancelled(client, Some(tree.clone()), cancel)?;
        if let Some(facts) = facts {
            facts
                .hard_links
                .iter()
                .try_for_each(|(path, first)| restore_hard_link(&tree, path, first))?;
            move_in(&tree, folder)?;
            resumed.unchanged = Some(facts.unchanged);
        }
        Ok(resumed)
    }

    /// Waits for [`Resumed::fetch_latest`], or for the task's cancellation.
    fn fetch_unless_cancelled(
        mut self,
        client: &Client,
        to: Option<PathBuf>,
        cancel: &Cancel,
    ) -> Result<(Resumed, Option<Facts>), RunError> {
        // The thread needs a handle of its own.
        let client = client.with_replicas(0);
        let (sender, result) = channel();
        // A download cannot be cancelled, but it fails once the task's folder is gone.
        std::thread::Builder::new().name("checkpoints".to_owned()).spawn(move || {
            let facts = self.fetch_latest(&client, to.as_deref());
            _ = sender.send(facts.map(|facts| (self, facts)));
        })?;
        loop {
            match result.recv_timeout(CANCEL_CHECK_INTERVAL) {
                Ok(fetched) => return Ok(fetched?),
                Err(_) if cancel.is_cancelled() => return Err(RunError::Cancelled),
                Err(RecvTimeoutError::Timeout) => {}
                Err(error) => return Err(io::Error::other(error).into()),
            }
        }
    }

    /// Returns the facts of the checkpoint. With a new folder `to`, also fetches its files.
    fn fetch_latest(
        &mut self,
        client: &Client,
        to: Option<&Path>,
    ) -> Result<Option<Facts>, InputError> {
        let job = self.record.job_uuid.into();
        let origin = proto::ids::TaskIndex(self.record.origin);
        let mut lost = None;
        let reason = loop {
            let all = client
                .latest_checkpoints(job, origin)
                .map_err(|error| missing(client, WHOSE, &error))?;
            let own = all.iter().find(|saved| saved.is_for(self.record.version_uuid));
            let Some(tree) = own.map(|own| own.tree_uuid.into()).or(self.inherited) else {
                if all.is_empty() {
                    return Ok(None);
                }
                break "its checkpoint is from another program, arguments, variables, folder or owner, or from before --fresh";
            };
            // Even a fresh start inherits the work, so that its saves replace this checkpoint.
            self.record.work_us = own.map_or(0, |own| own.work_us);
            if lost == Some(tree) {
                break "storage has lost its checkpoint; see `remuda check`";
            }
            match self.fetch(client, tree, to).map_err(|error| missing(client, WHOSE, &error)) {
                Ok(None) => break "a job that it reads has other results than at its checkpoint",
                // Another attempt may have replaced it meanwhile.
                Err(InputError::Job(..)) => lost = Some(tree),
                fetched => return fetched,
            }
        };
        self.note = Some(format!("the task started fresh: {reason}"));
        Ok(None)
    }

    /// Returns `None` if the checkpoint was made from other inputs.
    fn fetch(
        &mut self,
        client: &Client,
        tree: FileId,
        to: Option<&Path>,
    ) -> Result<Option<Facts>, ClientError> {
        let mut entries = client.read_tree(tree)?.entries().to_vec();
        let before = entries.extract_if(.., |entry| entry.name == BEFORE.as_bytes()).next();
        // Starting from nothing would throw away more than a failure does.
        let is_empty = |entry: &Entry| matches!(&entry.node, Node::Folder(folder) if folder.entries().is_empty());
        let before = before.filter(|entry| !is_empty(entry));
        let is_unasked = before.is_some() && !self.skips_last_save;
        let kept = if self.skips_last_save { before } else { None };
        let root = match kept.map(|entry| entry.node) {
            Some(Node::Tree { tree, .. }) => client.read_tree(tree)?,
            Some(Node::Folder(folder)) => folder,
            _ => Folder::new(entries)?,
        };
        let Some(Entry { node: Node::File { file, .. }, modified, .. }) =
            root.entry(FACTS.as_bytes())
        else {
            return Err(ClientError::NoEntry { path: FACTS.to_owned() });
        };
        let bytes = client.begin_get(*file, 0..u64::MAX, TREE_BYTES as u64).wait()??;
        let facts: Facts = postcard::from_bytes(&bytes).map_err(|_| ClientError::OtherAnswer)?;
        if !facts.surroundings.has_results_of(&self.surroundings, client)? {
            return Ok(None);
        }
        self.inputs_time = modified.unwrap_or(self.inputs_time);
        if let Some(to) = to {
            let moved = |target: &[u8]| facts.surroundings.moved(target, &self.surroundings);
            client.get_folder(&with_links(client, &root, &moved, 0)?, to, &mut |_| {})?;
        }
        self.restored = root;
        self.is_unasked = is_unasked;
        if self.skips_last_save {
            let note = "the task failed after going on from its last save, which may have caught it in \
                        the middle of a write, so it went on from the save before";
            self.note = Some(note.to_owned());
        }
        Ok(Some(facts))
    }
}

/// Returns a folder in which each link has the target that `moved` gives.
fn with_links(
    client: &Client,
    folder: &Folder,
    moved: &dyn Fn(&[u8]) -> Vec<u8>,
    depth: usize,
) -> Result<Folder, ClientError> {
    let inner = |folder: &Folder| with_links(client, folder, moved, depth + 1).map(Node::Folder);
    let entry = |entry: &Entry| -> Result<Entry, ClientError> {
        let node = match &entry.node {
            _ if depth > TREE_DEPTH => return Err(TreeError::Depth.into()),
            Node::Link { target } => Node::Link { target: moved(target) },
            Node::Folder(folder) => inner(folder)?,
            Node::Tree { tree, .. } => inner(&client.read_tree(*tree)?)?,
            file @ Node::File { .. } => file.clone(),
        };
        Ok(Entry { name: entry.name.clone(), node, ..*entry })
    };
    Ok(Folder::new(folder.entries().iter().map(entry).collect::<Result<_, _>>()?)?)
}

/// Makes the file at `path` of a fetched tree another name of the one at `first`.
fn restore_hard_link(tree: &Path, path: &[u8], first: &[u8]) -> io::Result<()> {
    let root = open_root(tree)?;
    let (new_folder, new_name) = open_parent(root.as_fd(), path)?;
    let (old_folder, old_name) = open_parent(root.as_fd(), first)?;
    while_writable(&new_folder, || {
        unlinkat(&new_folder, new_name, AtFlags::empty())?;
        Ok(linkat(&old_folder, old_name, &new_folder, new_name, AtFlags::empty())?)
    })
}

/// Opens the folder of a path inside `root`, and returns it with the last name of the path.
fn open_parent<'a>(root: BorrowedFd<'_>, path: &'a [u8]) -> io::Result<(File, &'a OsStr)> {
    let path = Path::new(OsStr::from_bytes(path));
    if path.components().all(|part| matches!(part, Component::Normal(_)))
        && let Some(parent) = path.parent()
        && let Some(name) = path.file_name()
    {
        let folder = open_inside(root, parent.as_os_str().as_bytes(), OFlags::DIRECTORY)?;
        return Ok((File::from(folder), name));
    }
    Err(io::ErrorKind::InvalidData.into())
}

/// Moves a fetched tree into the task's folder. An interpreter may have the scratch folder and the
/// streams open already, so those are filled and not replaced.
fn move_in(tree: &Path, folder: &TaskFolder) -> io::Result<()> {
    let root = open_root(tree)?;
    for name in FOLDERS
        .into_iter()
        .filter(|name| *name == SCRATCH || tree.join(name).symlink_metadata().is_ok())
    {
        let open = File::from(open_inside(root.as_fd(), name.as_bytes(), OFlags::DIRECTORY)?);
        chown_all(&tree.join(name), folder.user())?;
        while_writable(&open, || match name {
            WORK => fs::rename(tree.join(name), folder.work()),
            _ => move_entries(&tree.join(name), &folder.scratch()),
        })?;
    }
    for (name, path) in STREAMS.into_iter().zip([folder.stdout(), folder.stderr()]) {
        io::copy(
            &mut File::from(open_inside(root.as_fd(), name, OFlags::empty())?),
            &mut File::create(path)?,
        )?;
        unlinkat(&root, name, AtFlags::empty())?;
    }
    Ok(())
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        let rename = || fs::rename(entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            while_writable(&File::open(entry.path())?, rename)?;
        } else {
            // The task may have replaced the folder of outputs.
            _ = fs::remove_dir(to.join(entry.file_name()));
            rename()?;
        }
    }
    Ok(())
}

/// Runs `change` while a folder is writable, which it must be even to move.
fn while_writable(folder: &File, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let modes = folder.metadata()?.permissions();
    folder.set_permissions(Permissions::from_mode(modes.mode() | OWN_FOLDER))?;
    change()?;
    folder.set_permissions(modes)
}

fn chown_all(path: &Path, user: Option<TaskUser>) -> io::Result<()> {
    if user.is_some() && path.symlink_metadata()?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| chown_all(&entry?.path(), user))?;
    }
    give(path, user)
}
