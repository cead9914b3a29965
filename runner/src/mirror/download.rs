//! Writes the files that a task has made on a cluster to the same paths here.
//!
//! A file is replaced only if it still is what the task has seen. The names come from another machine, so
//! nothing is written outside the current folder, through a link, or to a hidden path that was not named.

mod folders;
mod links;
pub(crate) mod open_folder;

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use client::{Client, ClientError, Partial, umask};
use node::files::set_time;
use proto::description::MIRROR_ROOT;
use proto::ids::{FileId, JobId};
use proto::mirror::{MirrorReport, REPORT_OUTPUT};
use proto::segment::Output;
use proto::status::OutputKind;
use rustix::fs::Access;
use rustix::process::geteuid;
use template::pattern::Pattern;

use crate::mirror::appends::{Appends, continues};
use crate::mirror::databases::FileChanges;
use crate::mirror::named::Named;
use crate::mirror::paths::{is_hidden, without_dots};
use crate::mirror::replacing::{Writers, copy_attributes, replace};
use crate::mirror::selection::{PYTHON_CACHE, is_own_stream};
use crate::mirror::sent_trees::{Content, Sent, SentTrees};
use crate::mirror::sqlite;

const CHANGED: &str = "it was changed here meanwhile";
const OUTSIDE: &str = "it lies outside this folder";
const OTHER_MODE: &str = "given it another mode";

/// What has become of a task's changes.
pub(crate) struct Fetched {
    pub(crate) deleted: Vec<Vec<u8>>,
    /// The outputs that were written, but not plainly.
    pub(crate) remarkable: Vec<(Vec<u8>, Arrival)>,
    /// Those of [`MirrorReport::with_worker_path`] that reach the user.
    pub(crate) with_worker_path: Vec<Vec<u8>>,
    /// The outputs that were not written, by their names.
    pub(crate) obstacles: Vec<(Vec<u8>, Obstacle)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    Plain,
    /// Another task has written the same. Had both run here, they might have added to each other's file.
    Repeated,
    /// It has replaced a file with other hard links, which the same task might have changed here.
    Unlinked,
    /// It is a link to an absolute path, and led nowhere on the worker.
    MendedLink,
    /// The task has given it another owner or group. Another machine must not choose those.
    WithoutOwner,
}

/// A file that this run has written.
struct Written {
    content: Content,
    origin: Origin,
    /// True if the task has added to its end. Here, an equal task would have added as much again.
    is_appended: bool,
    /// Set if the task has changed the mode.
    new_mode: Option<u16>,
}

/// The task whose files are written.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) job: JobId,
    pub(crate) task: u64,
    /// What it has seen of this machine.
    pub(crate) tree: FileId,
}

pub(crate) enum Obstacle {
    /// A hidden path, such as a program's cache. The task is done without it.
    Hidden,
    Refused(String),
    Cluster(ClientError),
}

pub(crate) struct Download {
    client: Client,
    /// The current folder, from the root of a tree.
    folder: PathBuf,
    named_hidden: BTreeSet<PathBuf>,
    /// Those of `--include`, from the current folder. Only a literal dot matches that of a hidden name.
    pub(crate) hidden_patterns: Vec<Pattern>,
    pub(crate) appends: Appends,
    trees: SentTrees,
    written: HashMap<PathBuf, Written>,
    /// The folders that this run has made.
    made: BTreeSet<PathBuf>,
    /// The modes that tasks have given to folders.
    folder_modes: HashMap<PathBuf, (u16, Origin)>,
    /// The folders from which the partial downloads of killed runs were removed.
    cleaned: BTreeSet<PathBuf>,
    writers: Writers,
    /// Tasks have it too.
    umask: u32,
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Obstacle {
        Obstacle::Refused(error.to_string())
    }
}

impl From<ClientError> for Obstacle {
    fn from(error: ClientError) -> Obstacle {
        match error {
            ClientError::File { .. } => Obstacle::Refused(node::log::chain(&error)),
            error => Obstacle::Cluster(error),
        }
    }
}

impl Origin {
    /// Returns the obstacle for a later task's version of an output of this one.
    fn conflict(self, what: &str, name: &[u8]) -> Obstacle {
        Obstacle::Refused(format!("another task has {what}, as {}", self.address_of(name)))
    }

    /// Returns the source of an output for `remuda get`.
    pub(crate) fn address_of(self, name: &[u8]) -> String {
        node::text::quoted(&format!(
            "job:{}/{}/{}",
            self.job,
            self.task,
            String::from_utf8_lossy(name)
        ))
    }
}

impl Download {
    pub(crate) fn new(client: &Client, folder: &Path) -> Download {
        let folder = folder.components().skip(1).collect();
        Download {
            client: client.with_replicas(0),
            folder,
            named_hidden: BTreeSet::new(),
            hidden_patterns: Vec::new(),
            appends: Appends::default(),
            trees: SentTrees::default(),
            made: BTreeSet::new(),
            folder_modes: HashMap::new(),
            cleaned: BTreeSet::new(),
            writers: Writers::new(),
            umask: umask(),
            written: HashMap::new(),
        }
    }

    /// Allows writing to a path, though it is hidden.
    pub(crate) fn allow(&mut self, named: &Named) {
        if named.path.iter().any(is_hidden) {
            let path = without_dots(&self.folder.join(&named.path));
            if let Ok(path) = path.strip_prefix(&self.folder) {
                self.named_hidden.extend(sqlite::logs_of(path));
                self.named_hidden.insert(path.to_owned());
            }
        }
    }

    /// Returns true for a file or folder that has come from a task. The path is absolute.
    pub(crate) fn has_brought(&self, path: &Path) -> bool {
        path.strip_prefix(Path::new("/").join(&self.folder))
            .is_ok_and(|path| self.written.contains_key(path) || self.made.contains(path))
    }

    /// Returns true if a task has made the same file as lies at an absolute path here, such as an index.
    pub(crate) fn is_rebuilt(&self, path: &Path, outputs: &[Output]) -> bool {
        let mut files = outputs.iter().filter(|output| output.kind == OutputKind::File);
        let made = files.find(|output| self.path_here(&output.name) == path);
        let Some(Ok(made)) = made.map(client::content_id) else { return false };
        let is_equal = path.is_file() && client::local_id(path).is_ok_and(|here| here == made);
        is_equal && !self.appends.may_reach(path)
    }

    /// Forgets the trees of earlier jobs.
    pub(crate) fn release_trees(&mut self) {
        self.trees = SentTrees::default();
    }

    /// Applies the changes of a done task. It stops at an obstacle in the cluster.
    pub(crate) fn fetch(
        &mut self,
        outputs: &[Output],
        report: &MirrorReport,
        origin: Origin,
    ) -> Result<Fetched, ClientError> {
        let mut obstacles = Vec::new();
        let mut remarkable = Vec::new();
        // The output of a stream has no name.
        let mut with_worker_path =
            Vec::from_iter(report.with_worker_path.get(&b"stdout"[..]).cloned());
        let files = outputs.iter().filter(|output| output.kind == OutputKind::File);
        let changes = FileChanges {
            written: files.map(|output| (self.path_here(&output.name), output)).collect(),
            deleted: report.deleted.iter().map(|name| self.path_here(name)).collect(),
        };
        for output in outputs.iter().filter(|output| !is_report(output) && !is_cache(output)) {
            let name = &output.name;
            let path = self.path_here(name);
            if changes.is_trace_of_reader(&path) {
                continue;
            }
            let checked = self.check_database(&path, &changes, origin);
            match checked.and_then(|()| self.write(output, report, origin)) {
                Ok(_) if report.set_id_files.contains(name) => {
                    let why = "its setuid or setgid bit, which a task may not set here";
                    obstacles.push((name.clone(), Obstacle::Refused(why.into())));
                }
                Ok(arrival) => {
                    remarkable.extend(
                        (arrival != Arrival::Plain).then(|| (self.name_here(name), arrival)),
                    );
                    with_worker_path
                        .extend(report.with_worker_path.contains(name).then(|| name.clone()));
                }
                Err(Obstacle::Cluster(error)) => return Err(error),
                Err(obstacle) => obstacles.push((output.name.clone(), obstacle)),
            }
        }
        obstacles.extend(self.finish_folders(report, origin));
        // Only root could have given a file away here. For others, tar and `cp -p` do not even try.
        let given_away = if geteuid().is_root() {
            Vec::from_iter(report.with_other_user.iter())
        } else {
            Vec::new()
        };
        for name in given_away.into_iter().chain(&report.with_other_group) {
            remarkable.push((self.name_here(name), Arrival::WithoutOwner));
        }
        let deleted = report.deleted.iter().map(|name| self.name_here(name)).collect();
        Ok(Fetched { deleted, remarkable, with_worker_path, obstacles })
    }

    fn check_database(
        &mut self,
        path: &Path,
        changes: &FileChanges<'_>,
        origin: Origin,
    ) -> Result<(), Obstacle> {
        let mut find_sent = |path: &Path| {
            let in_tree = path.strip_prefix("/").unwrap_or(path);
            Ok(self.trees.find(&self.client, origin.tree, in_tree)?.map(|sent| sent.content))
        };
        changes.misfit(path, &mut find_sent)?.map_or(Ok(()), |why| Err(Obstacle::Refused(why)))
    }

    fn write(
        &mut self,
        output: &Output,
        report: &MirrorReport,
        origin: Origin,
    ) -> Result<Arrival, Obstacle> {
        let time = report.times.get(&output.name).copied();
        let mut new = match output.kind {
            OutputKind::Stdout | OutputKind::Stderr => return Ok(Arrival::Plain),
            OutputKind::Folder => Content::Other,
            OutputKind::File => Content::File(client::content_id(output)?),
            OutputKind::Link => {
                Content::Link(OsStr::from_bytes(&self.client.read_output(output)?).into())
            }
        };
        let in_tree = self.path_in_tree(&output.name);
        let sent = self.trees.find(&self.client, origin.tree, &in_tree)?;
        let keeps_mode = sent.as_ref().is_some_and(|sent| sent.mode == output.mode);
        let keeps_time = sent.as_ref().is_some_and(|sent| sent.modified == time);
        let seen = sent.as_ref().map(|sent| &sent.content);
        let keeps_content = seen == Some(&new);
        if keeps_content && (output.kind != OutputKind::File || keeps_mode && keeps_time) {
            if output.kind == OutputKind::Link && !keeps_time {
                _ = self.touch(&output.name, time, fs::Metadata::is_symlink);
            }
            return Ok(Arrival::Plain);
        }
        if sent.is_none() && output.kind == OutputKind::File && !in_tree.starts_with(&self.folder) {
            return self.compare_outside(output);
        }
        let path = self.local_path(&in_tree)?;
        let parent = path.parent().unwrap_or(path);
        let _open = self.open_around(path, report, origin)?;
        if output.kind == OutputKind::Folder {
            return self.make_folders(path).map(|()| Arrival::Plain);
        }
        let new_mode = (sent.is_some() && !keeps_mode).then_some(output.mode);
        if let Some(other) = self.written.get(path)
            && other.origin.tree == origin.tree
            && other.new_mode.zip(new_mode).is_some_and(|(other, own)| other != own)
        {
            return Err(other.origin.conflict(OTHER_MODE, &output.name));
        }
        let mut arrival = Arrival::Plain;
        if let Content::Link(target) = &mut new {
            let local = self.local_target(parent, target, origin)?;
            *target = local.path;
            if local.was_broken {
                arrival = Arrival::MendedLink;
            }
        }
        if self.compare_with_other_writer(path, output, &new, seen)? == Arrival::Repeated {
            arrival = Arrival::Repeated;
        }
        self.make_folders(parent)?;
        if self.cleaned.insert(parent.to_owned()) {
            _ = client::remove_leftovers(&Path::new(".").join(parent));
        }
        let beside = Partial::folder(path)?;
        let mut arrived = beside.path.join("new");
        // As after `touch` and `chmod`, it stays the same file. But the task may have replaced it with
        // an equal one, as `sed -i` does, which must not reach its other names.
        let stays = keeps_content && path.symlink_metadata().is_ok_and(|found| found.nlink() == 1);
        match &new {
            Content::Link(target) => symlink(target, &arrived)?,
            _ if keeps_content && !path.exists() => {
                return Err(Obstacle::Refused("it was deleted here meanwhile".into()));
            }
            _ if stays => arrived = path.to_owned(),
            _ => self.client.get_output(output, &arrived, &mut |_| {})?,
        }
        let mut is_appended =
            !keeps_content && client::output_length(output) > 0 && self.appends.may_reach(path);
        let mut mode = Permissions::from_mode(self.mode_here(output.mode & 0o777, parent));
        // A download can take long, so this look comes after it.
        let found = path.symlink_metadata().ok();
        if let Some(found) = &found {
            refuse_to_replace(path, found, sent.as_ref(), &new, is_appended)?;
            let is_longer =
                found.is_file() && output.kind == OutputKind::File && continues(&arrived, path)?;
            is_appended |= is_longer;
            // A task of a later job may have seen the other's file. It must not replace that in silence either.
            if let Some(other) = self.written.get(path)
                && other.content != new
                && !is_longer
            {
                return Err(other.origin.conflict("written it differently", &output.name));
            }
            if !stays && found.is_file() {
                if self.writers.hold(&self.path_here(&output.name)) {
                    return Err(Obstacle::Refused("a program here has it open for writing".into()));
                }
                copy_attributes(path, &arrived);
                if found.nlink() > 1 {
                    arrival = Arrival::Unlinked;
                }
            }
            // As far as this user may: anybody can keep a group of their own, and only root the owner.
            _ = lchown(&arrived, None, Some(found.gid()));
            _ = lchown(&arrived, Some(found.uid()), None);
            if keeps_mode && found.is_file() {
                mode = found.permissions();
            }
        }
        if output.kind == OutputKind::File {
            fs::set_permissions(&arrived, mode)?;
        }
        set_time(&arrived, time)?;
        if !stays && !replace(&arrived, path, found.as_ref())? {
            return Err(Obstacle::Refused(CHANGED.into()));
        }
        self.written
            .insert(path.to_owned(), Written { content: new, origin, is_appended, new_mode });
        Ok(arrival)
    }

    /// Returns the mode that a task's new entry would have got in a folder here, which may have a default
    /// access list. A mode that the task has chosen stays.
    fn mode_here(&self, mode: u16, folder: &Path) -> u32 {
        let requested = client::requested_mode(mode, self.umask as u16);
        let is_chosen = mode != requested & !self.umask as u16 || requested & 0o666 != 0o666;
        match node::acl::default_bits(&Path::new(".").join(folder)) {
            Some(allowed) if !is_chosen => (requested & allowed).into(),
            _ => mode.into(),
        }
    }

    /// Judges a new file outside the current folder. Nothing is written there, but it may be here already:
    /// as an index that the task has built because it was not sent, or because the user has fetched it.
    fn compare_outside(&self, output: &Output) -> Result<Arrival, Obstacle> {
        let path = self.path_here(&output.name);
        let advice = match path.symlink_metadata() {
            Err(_) => "a run from a folder above both writes it",
            Ok(_) if self.is_rebuilt(&path, std::slice::from_ref(output)) => {
                return Ok(Arrival::Plain);
            }
            Ok(_) => "yours was not sent, which --include would do",
        };
        Err(Obstacle::Refused(format!("{OUTSIDE}; {advice}")))
    }

    /// Fails if a file would lose the work of another task, which this one has not seen.
    fn compare_with_other_writer(
        &self,
        path: &Path,
        output: &Output,
        new: &Content,
        seen: Option<&Content>,
    ) -> Result<Arrival, Obstacle> {
        let Some(other) = self.written.get(path).filter(|other| Some(&other.content) != seen)
        else {
            return Ok(Arrival::Plain);
        };
        let what = if other.is_appended {
            "appended to it too"
        } else if other.content != *new {
            "written it differently"
        } else if output.kind == OutputKind::File && client::output_length(output) > 0 {
            return Ok(Arrival::Repeated);
        } else {
            return Ok(Arrival::Plain);
        };
        Err(other.origin.conflict(what, &output.name))
    }

    /// Returns the way from the current folder to an output.
    fn name_here(&self, name: &[u8]) -> Vec<u8> {
        node::files::relative(&self.path_in_tree(name), &self.folder).into_os_string().into_vec()
    }

    fn path_here(&self, name: &[u8]) -> PathBuf {
        Path::new("/").join(self.path_in_tree(name))
    }

    fn path_in_tree(&self, name: &[u8]) -> PathBuf {
        let name = Path::new(OsStr::from_bytes(name));
        name.strip_prefix(MIRROR_ROOT).map_or_else(|_| self.folder.join(name), Path::to_owned)
    }

    fn local_path<'a>(&self, in_tree: &'a Path) -> Result<&'a Path, Obstacle> {
        let is_inside =
            |path: &&Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        let path = in_tree.strip_prefix(&self.folder).ok().filter(is_inside);
        let path = path.ok_or_else(|| Obstacle::Refused(OUTSIDE.into()))?;
        let is_named = |path: &Path| {
            self.named_hidden.contains(path)
                || self.hidden_patterns.iter().any(|it| it.matches(path.as_os_str().as_bytes()))
        };
        match path
            .ancestors()
            .find(|above| is_named(above) || above.file_name().is_some_and(is_hidden))
        {
            Some(hidden) if !is_named(hidden) => Err(Obstacle::Hidden),
            _ => Ok(path),
        }
    }
}

/// Returns the report among the outputs of a task that had a mirror.
pub(crate) fn report_in(outputs: &[Output], client: &Client) -> Result<MirrorReport, ClientError> {
    let Some(output) = outputs.iter().find(|output| is_report(output)) else {
        return Ok(MirrorReport::default());
    };
    MirrorReport::decode(&client.read_output(output)?).ok_or(ClientError::OtherAnswer)
}

fn is_report(output: &Output) -> bool {
    output.name == REPORT_OUTPUT.as_bytes()
}

fn is_cache(output: &Output) -> bool {
    Path::new(OsStr::from_bytes(&output.name)).iter().any(|part| part == PYTHON_CACHE)
}

/// Fails unless what lies at a path may go. An equal file loses nothing, unless the task has appended to it.
fn refuse_to_replace(
    path: &Path,
    found: &fs::Metadata,
    sent: Option<&Sent>,
    new: &Content,
    is_appended: bool,
) -> Result<(), Obstacle> {
    let now = content_of(path, found)?;
    let is_as_sent =
        sent.is_some_and(|sent| sent.content == now || is_link_as_sent(path, &now, &sent.content));
    // Otherwise the task has met the same protection, and has got past it.
    let was_open_to_task = sent.is_some_and(|sent| sent.mode & 0o200 != 0);
    let why = if now == Content::Other || !is_as_sent && (is_appended || now != *new) {
        if found.is_dir() {
            "it is a folder here, and a run deletes none"
        } else if now == *new {
            "it has the task's content already, but another task may have appended the same"
        } else if sent.is_some() {
            CHANGED
        } else {
            "something else has that name here"
        }
    } else if is_own_stream(found) {
        "this run prints into it"
    } else if found.is_file()
        && was_open_to_task
        && is_as_sent
        && rustix::fs::access(path, Access::WRITE_OK).is_err()
    {
        "you may not write it here"
    } else {
        return Ok(());
    };
    Err(Obstacle::Refused(why.into()))
}

/// A link with an absolute target travels with a relative one.
fn is_link_as_sent(path: &Path, now: &Content, sent: &Content) -> bool {
    let (Content::Link(now), Content::Link(sent)) = (now, sent) else { return false };
    let target_of_sent = path.with_file_name(sent).canonicalize();
    now.is_absolute()
        && now.canonicalize().is_ok_and(|now| target_of_sent.is_ok_and(|it| it == now))
}

fn content_of(path: &Path, found: &fs::Metadata) -> Result<Content, Obstacle> {
    Ok(match found.file_type() {
        kind if kind.is_file() => Content::File(client::local_id(path)?),
        kind if kind.is_symlink() => Content::Link(fs::read_link(path)?),
        _ => Content::Other,
    })
}
