//! Writes the files that a task has made on a cluster to the same paths here.
//!
//! A file is replaced only if it still is what the task has seen. The names come from another machine, so
//! nothing is written outside the current folder, through a link, or to a hidden path that was not named.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use client::{Client, ClientError};
use proto::description::MIRROR_ROOT;
use proto::ids::{FileId, JobId};
use proto::segment::Output;
use proto::status::OutputKind;
use proto::tree::{Folder, Node};

use crate::selection::{Named, PYTHON_CACHE, is_hidden};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    File(FileId),
    Link(PathBuf),
    Other,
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
    /// The trees that were read lately.
    trees: HashMap<FileId, Folder>,
    written: HashMap<PathBuf, (Content, Origin)>,
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Obstacle {
        Obstacle::Refused(error.to_string())
    }
}

impl From<ClientError> for Obstacle {
    fn from(error: ClientError) -> Obstacle {
        Obstacle::Cluster(error)
    }
}

impl Origin {
    /// Returns the source of an output for `remuda get`.
    pub(crate) fn address_of(self, output: &Output) -> String {
        node::text::quoted(&format!(
            "job:{}/{}/{}",
            self.job,
            self.task,
            String::from_utf8_lossy(&output.name)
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
            trees: HashMap::new(),
            written: HashMap::new(),
        }
    }

    /// Allows writing to a path, though it is hidden.
    pub(crate) fn allow(&mut self, named: &Named) {
        if named.path.iter().any(is_hidden) {
            self.named_hidden.insert(
                named.path.components().filter(|part| *part != Component::CurDir).collect(),
            );
        }
    }

    /// Forgets the trees of earlier jobs.
    pub(crate) fn release_trees(&mut self) {
        self.trees.clear();
    }

    pub(crate) fn write(&mut self, output: &Output, origin: Origin) -> Result<(), Obstacle> {
        let name = Path::new(OsStr::from_bytes(&output.name));
        let new = match output.kind {
            _ if name.iter().any(|part| part == PYTHON_CACHE) => return Ok(()),
            OutputKind::Stdout | OutputKind::Stderr => return Ok(()),
            OutputKind::Folder => Content::Other,
            OutputKind::File => Content::File(client::content_id(output)?),
            OutputKind::Link => {
                Content::Link(OsStr::from_bytes(&self.client.read_output(output)?).into())
            }
        };
        let in_tree =
            name.strip_prefix(MIRROR_ROOT).map_or_else(|_| self.folder.join(name), Path::to_owned);
        let seen = self.seen_at(origin.tree, &in_tree)?;
        let keeps_mode = seen.as_ref().is_some_and(|(_, mode)| *mode == output.mode);
        let seen = seen.map(|(content, _)| content);
        if keeps_mode && seen.as_ref() == Some(&new) {
            return Ok(());
        }
        let path = self.local_path(&in_tree)?;
        if output.kind == OutputKind::Folder {
            return make_folders(path);
        }
        if let Some((_, other)) = self
            .written
            .get(path)
            .filter(|(content, _)| *content != new && Some(content) != seen.as_ref())
        {
            return Err(Obstacle::Refused(format!(
                "another task has written it differently, as {}",
                other.address_of(output)
            )));
        }
        let parent = path.parent().unwrap_or(path);
        make_folders(parent)?;
        let beside =
            tempfile::Builder::new().prefix(".remuda-").tempdir_in(Path::new(".").join(parent))?;
        let arrived = beside.path().join("new");
        match &new {
            Content::Link(target) if leads_out(parent, target) => {
                return Err(Obstacle::Refused("it is a link that leads out of this folder".into()));
            }
            Content::Link(target) => symlink(target, &arrived)?,
            _ => self.client.get_output(output, &arrived, &mut |_| {})?,
        }
        let mut mode = Permissions::from_mode(u32::from(output.mode) & 0o777);
        // A download can take long, so this look comes after it.
        if let Ok(found) = path.symlink_metadata() {
            let now = content_of(path, &found)?;
            if now == Content::Other || now != new && Some(&now) != seen.as_ref() {
                let why = if seen.is_some() {
                    "it was changed here meanwhile"
                } else {
                    "something else has that name here"
                };
                return Err(Obstacle::Refused(why.into()));
            }
            if keeps_mode && found.is_file() {
                mode = found.permissions();
            }
        }
        if output.kind == OutputKind::File {
            fs::set_permissions(&arrived, mode)?;
        }
        fs::rename(arrived, path)?;
        self.written.insert(path.to_owned(), (new, origin));
        Ok(())
    }

    fn local_path<'a>(&self, in_tree: &'a Path) -> Result<&'a Path, Obstacle> {
        let is_inside =
            |path: &&Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        let path = in_tree.strip_prefix(&self.folder).ok().filter(is_inside);
        let path = path.ok_or_else(|| Obstacle::Refused("it lies outside this folder".into()))?;
        match path.ancestors().find(|above| {
            self.named_hidden.contains(*above) || above.file_name().is_some_and(is_hidden)
        }) {
            Some(hidden) if !self.named_hidden.contains(hidden) => Err(Obstacle::Hidden),
            _ => Ok(path),
        }
    }

    /// Returns the content and the mode that a tree has at a path.
    fn seen_at(
        &mut self,
        tree: FileId,
        path: &Path,
    ) -> Result<Option<(Content, u16)>, ClientError> {
        let mut folder = &*match self.trees.entry(tree) {
            std::collections::hash_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::hash_map::Entry::Vacant(place) => {
                place.insert(self.client.read_tree(tree)?)
            }
        };
        let mut parts = path.iter();
        while let Some(entry) = parts.next().and_then(|name| folder.entry(name.as_bytes())) {
            let rest = parts.as_path();
            match &entry.node {
                Node::Folder(inner) => folder = inner,
                &Node::Tree { tree, .. } => return self.seen_at(tree, rest),
                _ if rest != Path::new("") => break,
                Node::File { file, .. } => return Ok(Some((Content::File(*file), entry.mode))),
                Node::Link { target } => {
                    return Ok(Some((Content::Link(OsStr::from_bytes(target).into()), entry.mode)));
                }
            }
        }
        Ok(None)
    }
}

fn content_of(path: &Path, found: &fs::Metadata) -> Result<Content, Obstacle> {
    Ok(match found.file_type() {
        kind if kind.is_file() => Content::File(client::local_id(path)?),
        kind if kind.is_symlink() => Content::Link(fs::read_link(path)?),
        _ => Content::Other,
    })
}

fn make_folders(path: &Path) -> Result<(), Obstacle> {
    let mut folder = PathBuf::new();
    for part in path {
        folder.push(part);
        match fs::create_dir(&folder) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
            _ if folder.symlink_metadata()?.is_dir() => {}
            _ => return Err(Obstacle::Refused(format!("{folder:?} is a link or a file here"))),
        }
    }
    Ok(())
}

/// A later run would send the target of such a link. After another link, `..` may lead anywhere.
fn leads_out(folder: &Path, target: &Path) -> bool {
    let ups = target.iter().take_while(|part| *part == "..").count();
    target.is_absolute()
        || ups > folder.iter().count()
        || target.iter().skip(ups).any(|part| part == "..")
}
