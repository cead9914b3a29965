//! The names of a mirror: the caller's, as far as the task has met them, with the task's changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{Errno, FileAttr, FileType};
use parking_lot::Mutex;
use proto::limits::NAME_BYTES;
use proto::mirror::{
    Answer, Attributes, Creation, Entry, Kind, Original, PYTHON_CACHE, Question, RawPath,
};

use super::facts::{Facts, Unanswered};
use super::nodes::{Body, Fate, Node, Number, Place, ROOT, Writes, now};
use crate::files::Files;
use crate::logic::tree::FileOwner;
use crate::requester::Requester;

/// Returns the target of the link that stands for the worker's own entry at a path, if tasks get one.
pub type WorkerEntries = Box<dyn Fn(&Path, Creation) -> Option<PathBuf> + Send>;

/// The settings of a mirror's mount.
pub struct MirrorConfig {
    pub facts: Arc<Facts>,
    /// The user of the tasks.
    pub owner: FileOwner,
    /// A folder for the files that stay from task to task.
    pub cache: PathBuf,
    pub worker_entries: WorkerEntries,
    /// The path of the mount, if tasks see the caller's paths below that.
    pub prefix: Option<PathBuf>,
}

/// The first question that has had no answer. The slot reads it while the tree waits for another.
pub(super) type Trouble = Arc<Mutex<Option<Unanswered>>>;

pub(super) struct Tree {
    pub(super) config: MirrorConfig,
    pub(super) files: Arc<Files>,
    pub(super) nodes: HashMap<Number, Node>,
    last_number: Number,
    pub(super) task: TaskState,
    /// The sender of the request that is being served.
    pub(super) requester: Requester,
    pub(super) trouble: Trouble,
}

/// What the present task has done.
#[derive(Default)]
pub(super) struct TaskState {
    /// The folder for the files that it writes. It is made for the first one.
    pub(super) folder: PathBuf,
    /// The names whose entries are not the caller's any more.
    pub(super) touched: BTreeSet<Place>,
    /// The folders whose attributes have changed.
    pub(super) changed_folders: BTreeSet<Number>,
    pub(super) removals: Vec<Original>,
    pub(super) refused: BTreeSet<PathBuf>,
    pub(super) read_files: BTreeSet<Number>,
    /// See [`proto::mirror::Body::Consulted`].
    pub(super) consulted_files: BTreeSet<Number>,
}

/// The most refusals that a task reports.
const REFUSALS: usize = 100;

impl Tree {
    pub(super) fn new(config: MirrorConfig, files: Arc<Files>) -> Tree {
        let root = Original { path: RawPath::of("/"), attributes: made_up(Kind::Folder) };
        Tree {
            config,
            files,
            nodes: [(ROOT, Node::of(root, Fate::Refused, (ROOT, OsString::new())))].into(),
            last_number: ROOT,
            task: TaskState::default(),
            requester: Requester::default(),
            trouble: Trouble::default(),
        }
    }

    pub(super) fn node(&self, number: Number) -> Result<&Node, Errno> {
        self.nodes.get(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn node_mut(&mut self, number: Number) -> Result<&mut Node, Errno> {
        self.nodes.get_mut(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn attributes(&self, number: Number) -> Result<FileAttr, Errno> {
        Ok(self.node(number)?.attributes(number, self.config.owner)?)
    }

    /// Returns the node with a name in a folder.
    pub(super) fn child(&mut self, folder: Number, name: &OsStr) -> Result<Option<Number>, Errno> {
        if name.len() > NAME_BYTES {
            return Err(Errno::ENAMETOOLONG);
        }
        if let Some(known) = self.children(folder)?.get(name) {
            return Ok(*known);
        }
        let Some((path, entry)) = self.entry(folder, name)? else { return Ok(None) };
        let (attributes, fate) = match entry {
            Entry::Absent(_) => return Ok(None),
            Entry::Refused => return Err(self.refuse(path)),
            Entry::Present(attributes) if attributes.may_change => (attributes, Fate::ComesHome),
            Entry::Present(attributes) => (attributes, Fate::Refused),
            Entry::OfWorker(creation) => {
                let Some(target) = (self.config.worker_entries)(&path, creation) else {
                    return Ok(None);
                };
                let link = made_up(Kind::Link { target: RawPath(target), is_refused: false });
                (
                    link,
                    if creation == Creation::Discarded { Fate::Discarded } else { Fate::Refused },
                )
            }
        };
        let original = Original { path: RawPath(path), attributes };
        let number = self.add(Node::of(original, fate, (folder, name.to_owned())));
        self.children(folder)?.insert(name.to_owned(), Some(number));
        Ok(Some(number))
    }

    pub(super) fn list(&mut self, folder: Number) -> Result<Vec<(OsString, FileType)>, Errno> {
        // Tasks start below it. Other programs of the worker, such as `du`, would have all files sent.
        if folder == ROOT {
            return Ok(Vec::new());
        }
        let mut names = BTreeMap::new();
        if let Some(path) = self.node(folder)?.original.as_ref().map(|it| it.path.clone()) {
            let answer = self.ask(&Question::Listing(path.clone()), &path)?;
            let Answer::Listing(listing) = &*answer else { return Err(Errno::EIO) };
            for (name, entry) in &listing.entries {
                let kind = match entry {
                    Entry::Present(Attributes { kind: Kind::File, .. }) => FileType::RegularFile,
                    Entry::Present(Attributes { kind: Kind::Link { .. }, .. }) => FileType::Symlink,
                    // A program that walks the folder then meets the error of an entry that it cannot have.
                    _ => FileType::Directory,
                };
                names.insert(name.as_os_str().to_owned(), kind);
            }
        }
        for (name, child) in self.children(folder)?.clone() {
            match child {
                Some(child) => names.insert(name, self.node(child)?.kind()),
                None => names.remove(&name),
            };
        }
        Ok(names.into_iter().collect())
    }

    pub(super) fn read_link(&mut self, number: Number) -> Result<PathBuf, Errno> {
        let node = self.node(number)?;
        let Body::Link(target) = &node.body else { return Err(Errno::EINVAL) };
        let Some(original) = &node.original else { return Ok(target.clone()) };
        if matches!(original.attributes.kind, Kind::Link { is_refused: true, .. }) {
            return Err(self.refuse(original.path.to_path_buf()));
        }
        let covers = &self.config.facts.plan.covers;
        let is_callers = original.attributes.inode != 0
            && covers.iter().any(|cover| target.starts_with(&cover.path));
        Ok(match (&self.config.prefix, target.strip_prefix("/")) {
            (Some(prefix), Ok(from_root)) if is_callers => prefix.join(from_root),
            _ => target.clone(),
        })
    }

    /// Makes an entry. `body` gets its number and its fate.
    pub(super) fn make(
        &mut self,
        (folder, name): (Number, &OsStr),
        mode: u32,
        body: impl FnOnce(&Tree, Number, Fate) -> Result<Body, Errno>,
    ) -> Result<Number, Errno> {
        if self.child(folder, name)?.is_some() {
            return Err(Errno::EEXIST);
        }
        let fate = self.fate_of_new(folder, name)?;
        let body = body(self, self.last_number + 1, fate)?;
        let parent = self.node(folder)?;
        let inherited = if matches!(body, Body::Folder(_)) { parent.mode & 0o2000 } else { 0 };
        let mode = mode as u16 & 0o7777 | inherited;
        let number =
            self.add(Node::new(body, fate, (folder, name.to_owned()), mode, parent.device));
        self.set(folder, name, Some(number), fate)?;
        Ok(number)
    }

    pub(super) fn link(
        &mut self,
        number: Number,
        folder: Number,
        name: &OsStr,
    ) -> Result<(), Errno> {
        if self.child(folder, name)?.is_some() {
            return Err(Errno::EEXIST);
        }
        let fate = self.fate_of_new(folder, name)?;
        let node = self.node(number)?;
        let device = self.device_of(folder)?;
        if node.fate != fate || self.device_of(node.place.0).is_ok_and(|own| own != device) {
            return Err(Errno::EXDEV);
        }
        self.change(number)?;
        self.node_mut(number)?.link_count += 1;
        self.end_appends(number);
        self.set(folder, name, Some(number), fate)
    }

    /// The kernel has checked that the entry is of the kind which the program means.
    pub(super) fn remove(&mut self, folder: Number, name: &OsStr) -> Result<(), Errno> {
        let number = self.child(folder, name)?.ok_or(Errno::ENOENT)?;
        let fate = self.check_change(number)?;
        self.unlink(number, fate)?;
        self.set(folder, name, None, fate)
    }

    pub(super) fn rename(
        &mut self,
        (folder, name): (Number, &OsStr),
        (new_folder, new_name): (Number, &OsStr),
        may_replace: bool,
    ) -> Result<(), Errno> {
        let number = self.child(folder, name)?.ok_or(Errno::ENOENT)?;
        let replaced = self.child(new_folder, new_name)?;
        if replaced.is_some() && !may_replace {
            return Err(Errno::EEXIST);
        }
        let fate = self.check_change(number)?;
        let new_fate = self.fate_of_new(new_folder, new_name)?;
        // The user's file would be gone.
        if (fate, new_fate) == (Fate::ComesHome, Fate::Discarded) {
            let path = self.path_of(new_folder).unwrap_or_default().join(new_name);
            let hidden =
                self.config.facts.plan.hidden_entry_above(&path).unwrap_or(&path).to_owned();
            return Err(self.refuse(hidden));
        }
        // Programs then copy, as they would between two disks.
        if fate != new_fate || self.device_of(folder)? != self.device_of(new_folder)? {
            return Err(Errno::EXDEV);
        }
        if let Some(replaced) = replaced {
            self.unlink(replaced, fate)?;
        }
        self.node_mut(number)?.place = (new_folder, new_name.to_owned());
        self.end_appends(number);
        self.set(folder, name, None, fate)?;
        self.set(new_folder, new_name, Some(number), fate)
    }

    /// Records that the content or the attributes of a node change, if they may.
    pub(super) fn change(&mut self, number: Number) -> Result<(), Errno> {
        self.check_change(number)?;
        let node = self.node(number)?;
        // The place of any other node is recorded already.
        if node.original.is_some() && node.kind() == FileType::Directory {
            self.task.changed_folders.insert(number);
        } else if node.original.is_some() {
            self.task.touched.insert(node.first_place.clone());
        }
        Ok(())
    }

    /// Waits for an answer about a path that is no refusal and no error.
    pub(super) fn ask(&mut self, question: &Question, path: &Path) -> Result<Arc<Answer>, Errno> {
        let answer = self.config.facts.ask(question, &|| !self.requester.is_gone());
        let answer = answer.map_err(|why| self.fail(why))?;
        match *answer {
            Answer::Refused => Err(self.refuse(path.to_owned())),
            Answer::Failed(number) => Err(Errno::from_i32(number)),
            _ => Ok(answer),
        }
    }

    pub(super) fn fail(&self, why: Unanswered) -> Errno {
        if why == Unanswered::Unwanted {
            return Errno::EINTR;
        }
        self.trouble.lock().get_or_insert(why);
        Errno::EIO
    }

    pub(super) fn children(
        &mut self,
        folder: Number,
    ) -> Result<&mut BTreeMap<OsString, Option<Number>>, Errno> {
        match &mut self.node_mut(folder)?.body {
            Body::Folder(children) => Ok(children),
            _ => Err(Errno::ENOTDIR),
        }
    }

    /// Returns `None` for a folder that was removed.
    pub(super) fn path_of(&self, mut folder: Number) -> Option<PathBuf> {
        let mut names = Vec::new();
        while folder != ROOT {
            let place = &self.nodes.get(&folder)?.place;
            names.push(&place.1);
            folder = place.0;
        }
        Some(Path::new("/").join(PathBuf::from_iter(names.into_iter().rev())))
    }

    fn device_of(&self, folder: Number) -> Result<u64, Errno> {
        Ok(self.node(folder)?.device)
    }

    pub(super) fn add(&mut self, node: Node) -> Number {
        self.last_number += 1;
        self.nodes.insert(self.last_number, node);
        self.last_number
    }

    /// Returns the caller's path and entry for a name, unless the folder is new.
    fn entry(&self, folder: Number, name: &OsStr) -> Result<Option<(PathBuf, Entry)>, Errno> {
        let Some(original) = &self.node(folder)?.original else { return Ok(None) };
        let path = original.path.join(name);
        let entry = self.config.facts.entry(&path, &|| !self.requester.is_gone());
        Ok(Some((path, entry.map_err(|why| self.fail(why))?)))
    }

    fn fate_of_new(&mut self, folder: Number, name: &OsStr) -> Result<Fate, Errno> {
        let Some((path, entry)) = self.entry(folder, name)? else {
            return Ok(self.node(folder)?.fate);
        };
        if name == PYTHON_CACHE || path.parent().is_some_and(|it| it.ends_with(PYTHON_CACHE)) {
            return Ok(Fate::Cached);
        }
        match entry {
            Entry::Present(Attributes { may_change: true, .. })
            | Entry::Absent(Creation::ComesHome) => Ok(Fate::ComesHome),
            Entry::OfWorker(Creation::Discarded) if self.config.facts.plan.discards_hidden() => {
                Ok(Fate::Discarded)
            }
            _ => Err(self.refuse(path)),
        }
    }

    fn check_change(&mut self, number: Number) -> Result<Fate, Errno> {
        let node = self.node(number)?;
        match &node.original {
            Some(original) if node.fate == Fate::Refused => {
                Err(self.refuse(original.path.to_path_buf()))
            }
            _ => Ok(node.fate),
        }
    }

    fn refuse(&mut self, path: PathBuf) -> Errno {
        if self.task.refused.len() < REFUSALS {
            self.task.refused.insert(path);
        }
        Errno::EACCES
    }

    /// Takes one name from a node, by a change with this fate.
    fn unlink(&mut self, number: Number, fate: Fate) -> Result<(), Errno> {
        if self.node(number)?.kind() == FileType::Directory && !self.list(number)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        let node = self.node_mut(number)?;
        node.link_count -= 1;
        if node.link_count == 0 {
            let removal = if fate == Fate::ComesHome { node.original.clone() } else { None };
            self.task.removals.extend(removal);
            self.drop_if_unused(number);
        }
        Ok(())
    }

    pub(super) fn drop_if_unused(&mut self, number: Number) {
        if self.node(number).is_ok_and(|node| node.link_count == 0 && node.open_count == 0) {
            self.nodes.remove(&number).into_iter().for_each(Node::remove);
        }
    }

    /// Under another name, a new file is no addition to the caller's.
    fn end_appends(&mut self, number: Number) {
        if let Some(local) = self.nodes.get_mut(&number).and_then(Node::local_mut) {
            local.writes = Writes::Any;
        }
    }

    fn set(
        &mut self,
        folder: Number,
        name: &OsStr,
        child: Option<Number>,
        fate: Fate,
    ) -> Result<(), Errno> {
        self.children(folder)?.insert(name.to_owned(), child);
        if fate != Fate::Cached {
            self.task.touched.insert((folder, name.to_owned()));
            self.task.changed_folders.insert(folder);
            let node = self.node_mut(folder)?;
            node.modified = now();
            node.decided.time = false;
        }
        Ok(())
    }
}

/// Returns the attributes of an entry that the caller has not described.
fn made_up(kind: Kind) -> Attributes {
    let modified = now();
    Attributes {
        kind,
        mode: 0o755,
        length: 0,
        modified,
        changed: modified,
        device: 0,
        inode: 0,
        may_change: false,
    }
}
