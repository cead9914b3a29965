//! Walks a local folder and decides which of its entries go into a tree.
//!
//! A link stays a link only if its target is stored too; otherwise the target replaces it. Broken
//! links, cycles and links to an ancestor folder stay links. Sockets, pipes and devices are
//! skipped, and so are keys and the folders of clusters.

use std::fs::{self, FileType, Metadata};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use node::keys::{holds_keys, holds_keys_with, open_regular};
use node::private_keys::{has_private_key, is_key_folder};
use proto::ids::FileId;
use proto::sentence;
use proto::sentence::Sentence;
use proto::tree::{Entry, Folder, ModificationTime, Node};

use super::deeper;
use crate::connection::find::LOCAL_FOLDER;
use crate::error::ClientError;

/// The maximum number of paths that the notes list individually.
const NAMED: usize = 10;

/// Which links of a folder are replaced by their targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Links {
    /// The links that lead out of the folder.
    #[default]
    FollowOutside,
    /// All links, because each task sees only one entry of the folder.
    FollowAll,
    /// No links.
    Keep,
}

/// How a folder is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FolderOptions {
    /// True to keep the modification times.
    pub keeps_times: bool,
    /// The treatment of links.
    pub links: Links,
    /// True for a working folder, of which the user has not named each file. It leaves out private keys
    /// and the hidden entries at its top.
    pub is_workdir: bool,
    /// The paths inside a working folder that it takes all the same.
    pub included: Vec<PathBuf>,
    /// True to leave out caches and editors' files.
    pub leaves_out_litter: bool,
    /// True to fail at a socket, pipe or device.
    pub is_strict: bool,
}

impl FolderOptions {
    /// Makes it a working folder, which takes these paths although they are hidden or keys.
    pub fn set_workdir(&mut self, included: &[PathBuf]) {
        self.is_workdir = true;
        let without_dot = |path: &PathBuf| path.strip_prefix(".").unwrap_or(path).to_owned();
        self.included = included.iter().map(without_dot).collect();
    }
}

/// A receiver of the files and folders of a walk.
pub(crate) trait Visitor {
    /// Returns the UUID and the length of a file.
    fn file(&mut self, path: &Path, length: u64) -> Result<(FileId, u64), ClientError>;
    /// Returns the node of a complete sub-folder.
    fn folder(&mut self, path: &Path, folder: Folder) -> Result<Node, ClientError>;
    /// Hears of a hidden entry or key that a working folder leaves out.
    fn left_out(&mut self, _inside: &Path) {}
}

/// Walks a folder. Returns its listing, and notes for the user.
pub(crate) fn walk(
    path: &Path,
    options: &FolderOptions,
    visitor: &mut dyn Visitor,
) -> Result<(Folder, Vec<Sentence>), ClientError> {
    let real = path.canonicalize().map_err(|it| ClientError::file("list", path, it))?;
    if holds_keys(&real) {
        let why = "it is the folder of a cluster, node or backup, whose keys must not be stored";
        return Err(ClientError::file("store", path, std::io::Error::other(why)));
    }
    if let Some(missing) = options.included.iter().find(|inside| !is_entry_of(&real, inside)) {
        let why = "it must be a path inside the working folder, relative to that";
        return Err(ClientError::file("include", missing, std::io::Error::other(why)));
    }
    let roots = vec![Root { real: real.clone(), inside: PathBuf::new(), link: None }];
    let mut walk = Walk {
        options,
        visitor,
        kept: Vec::new(),
        roots,
        odd: Vec::new(),
        odd_count: 0,
        followed: (0, 0),
    };
    let folder =
        walk.folder(&EntryPaths { path: path.to_owned(), real, inside: PathBuf::new() }, 1)?;
    let mut notes = walk.odd;
    if walk.odd_count > NAMED {
        notes.push(
            format!(
                "{} more entries of {} were left out or stay links",
                walk.odd_count - NAMED,
                path.display()
            )
            .into(),
        );
    }
    if !walk.kept.is_empty() {
        walk.kept.sort();
        let paths = node::text::first_few(walk.kept);
        notes.push(sentence!(
            [include],
            "hidden entries and keys stay here; {include} sends one: {paths}"
        ));
    }
    let (count, bytes) = walk.followed;
    if count > 0 {
        let links = if count == 1 { "1 link".to_owned() } else { format!("{count} links") };
        notes.push(sentence!(
            [keep_links],
            "followed {links} in {} and took the targets, {bytes} bytes; {keep_links} keeps links",
            path.display()
        ));
    }
    Ok((folder, notes))
}

fn is_entry_of(folder: &Path, inside: &Path) -> bool {
    inside.components().all(|part| matches!(part, Component::Normal(_)))
        && folder.join(inside).symlink_metadata().is_ok()
}

/// The paths of an entry: as the user wrote it, with links resolved, and inside the tree.
struct EntryPaths {
    path: PathBuf,
    real: PathBuf,
    inside: PathBuf,
}

/// The folder that is being stored, or the target of a link on the current path.
struct Root {
    real: PathBuf,
    inside: PathBuf,
    /// The real path of that link.
    link: Option<PathBuf>,
}

struct Walk<'a> {
    options: &'a FolderOptions,
    visitor: &'a mut dyn Visitor,
    /// The hidden entries and keys that a working folder has left out.
    kept: Vec<String>,
    roots: Vec<Root>,
    odd: Vec<Sentence>,
    odd_count: usize,
    /// The number of followed links, and the total size of their targets.
    followed: (u64, u64),
}

impl Walk<'_> {
    fn folder(&mut self, at: &EntryPaths, depth: usize) -> Result<Folder, ClientError> {
        let failed = |source| ClientError::file("list", &at.path, source);
        let mut entries = Vec::new();
        for found in fs::read_dir(&at.path).map_err(failed)? {
            let found = found.map_err(failed)?;
            let name = found.file_name();
            if self.options.is_workdir && name == LOCAL_FOLDER {
                continue;
            }
            if self.options.leaves_out_litter && proto::reads::is_litter(name.as_bytes()) {
                continue;
            }
            let inner = EntryPaths {
                path: found.path(),
                real: at.real.join(&name),
                inside: at.inside.join(&name),
            };
            if self.stays_here(&inner) {
                self.visitor.left_out(&inner.inside);
                self.kept.push(format!("{:?}", inner.inside));
                continue;
            }
            let mut metadata =
                found.metadata().map_err(|it| ClientError::file("inspect", &inner.path, it))?;
            let node = match metadata.is_symlink() {
                true => Some(self.link(inner, &mut metadata, depth)?),
                false => self.node(&inner, &metadata, depth)?,
            };
            let nanoseconds = u32::try_from(metadata.mtime_nsec()).unwrap_or(0);
            let modified = self
                .options
                .keeps_times
                .then_some(ModificationTime { seconds: metadata.mtime(), nanoseconds });
            let mode = (metadata.mode() & 0o777) as u16;
            entries.extend(node.map(|node| Entry { name: name.into_vec(), mode, modified, node }));
        }
        Folder::new(entries).map_err(|it| ClientError::from(it).at(&at.path))
    }

    /// Returns true for an entry that a working folder takes only if it is included.
    fn stays_here(&self, at: &EntryPaths) -> bool {
        let included = &self.options.included;
        if !self.options.is_workdir || included.iter().any(|path| path.starts_with(&at.inside)) {
            return false;
        }
        let is_hidden = at.inside.as_os_str().as_bytes().starts_with(b".");
        if is_hidden && !included.iter().any(|path| at.inside.starts_with(path)) {
            return true;
        }
        if self.leads_to_hidden(at) {
            return true;
        }
        // The upload reports a file that cannot be read.
        let has_key = |file| has_private_key(file).unwrap_or(false);
        is_key_folder(&at.inside) || open_regular(&at.path).is_some_and(has_key)
    }

    /// Returns true for a link that would bring a hidden entry from elsewhere, such as `~/.netrc`.
    fn leads_to_hidden(&self, at: &EntryPaths) -> bool {
        if self.options.links == Links::Keep || !at.path.is_symlink() {
            return false;
        }
        let Ok(target) = at.path.canonicalize() else { return false };
        if self.roots.iter().any(|root| target.starts_with(&root.real)) {
            return false;
        }
        // The working folder itself may lie in a hidden one.
        let mut beyond =
            target.ancestors().take_while(|path| !self.roots[0].real.starts_with(path));
        beyond.any(|path| path.file_name().is_some_and(|name| name.as_bytes().starts_with(b".")))
    }

    fn node(
        &mut self,
        at: &EntryPaths,
        metadata: &Metadata,
        depth: usize,
    ) -> Result<Option<Node>, ClientError> {
        if holds_keys_with(&at.real, metadata.mode(), open_regular) {
            self.note(at, "holds keys or data of a cluster, and was left out");
            return Ok(None);
        }
        if metadata.is_dir() {
            let depth = deeper(depth).map_err(|it| ClientError::from(it).at(&at.path))?;
            let folder = self.folder(at, depth)?;
            return self.visitor.folder(&at.path, folder).map(Some);
        }
        if metadata.is_file() {
            let (file, length) = self.visitor.file(&at.path, metadata.len())?;
            self.followed.1 += if self.roots.len() > 1 { length } else { 0 };
            return Ok(Some(Node::File { file, length }));
        }
        let what = kind_name(metadata.file_type());
        if self.options.is_strict {
            return Err(ClientError::NotStorable { path: at.path.clone(), what });
        }
        self.note(at, &format!("is {what} and was left out"));
        Ok(None)
    }

    /// Returns the node of a link, or of its target if the link is followed. In that case, replaces
    /// `metadata` with the target's.
    fn link(
        &mut self,
        at: EntryPaths,
        metadata: &mut Metadata,
        depth: usize,
    ) -> Result<Node, ClientError> {
        let text = fs::read_link(&at.path)
            .map_err(|it| ClientError::file("read the link", &at.path, it))?;
        let to = |target: &Path| Node::Link { target: target.as_os_str().as_bytes().to_vec() };
        if self.options.links == Links::Keep {
            return Ok(to(&text));
        }
        let (real, found) =
            match at.path.canonicalize().and_then(|it| Ok((it, fs::metadata(&at.path)?))) {
                Ok(found) => found,
                Err(error) => {
                    match rustix::io::Errno::from_io_error(&error) {
                        Some(rustix::io::Errno::LOOP) => {
                            self.note(&at, "stays a link: it leads in a circle")
                        }
                        Some(rustix::io::Errno::ACCESS) => {
                            self.note(&at, "stays a link: you may not read its target")
                        }
                        _ => {}
                    }
                    return Ok(to(&text));
                }
            };
        let links = self.roots.iter().filter_map(|root| root.link.as_ref());
        let is_above = links.chain([&at.real]).any(|link| link.starts_with(&real));
        let inside = |root: &Root| Some(root.inside.join(real.strip_prefix(&root.real).ok()?));
        let inside = self.roots.iter().rev().find_map(inside);
        if (is_above || self.options.links != Links::FollowAll)
            && let Some(inside) = inside
        {
            if is_above {
                self.note(&at, "stays a link: it leads in a circle");
            }
            let root = self.roots.last().map_or(0, |root| root.inside.iter().count());
            let is_good = stays_below(&text, at.inside.iter().count() - root - 1);
            return Ok(to(&if is_good { text } else { relative(&at.inside, &inside) }));
        }
        if is_above || !(found.is_file() || found.is_dir()) {
            let target = if is_above { "a folder above it" } else { kind_name(found.file_type()) };
            self.note(&at, &format!("stays a link: it leads to {target}"));
            return Ok(to(&text));
        }
        self.followed.0 += 1;
        self.roots.push(Root {
            real: real.clone(),
            inside: at.inside.clone(),
            link: Some(at.real.clone()),
        });
        let node = self.node(&EntryPaths { real, ..at }, &found, depth)?;
        self.roots.pop();
        if node.is_some() {
            *metadata = found;
        }
        Ok(node.unwrap_or_else(|| to(&text)))
    }

    fn note(&mut self, at: &EntryPaths, text: &str) {
        self.odd_count += 1;
        if self.odd_count <= NAMED {
            self.odd.push(format!("{} {text}", at.path.display()).into());
        }
    }
}

/// Returns true if a link's target is relative and goes up at most `depth` folders.
fn stays_below(text: &Path, depth: usize) -> bool {
    let step = |depth: usize, part| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    };
    text.components().try_fold(depth, step).is_some()
}

/// Returns the relative target for a link from one path of a tree to another.
fn relative(link: &Path, target: &Path) -> PathBuf {
    let text = node::files::relative(target, link.parent().unwrap_or(link));
    if text.as_os_str().is_empty() { ".".into() } else { text }
}

fn kind_name(kind: FileType) -> &'static str {
    if kind.is_socket() {
        "a socket"
    } else if kind.is_fifo() {
        "a pipe"
    } else {
        "a device"
    }
}
