//! Stores the selected files of this machine as a tree, and brings it up to date for each job.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, Code};
use node::display::format_bytes;
use node::text::first_few;
use parking_lot::Mutex;
use proto::ids::FileId;
use proto::mirror::UNSENT_LIST;
use proto::tree::{Entry, Folder, Node};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::output;
use terminal::output::progress::Progress;

use crate::mirror::allowed_gaps::AllowedGaps;
use crate::mirror::named::Named;
use crate::mirror::paths::{is_hidden, is_of_worker, relative};
use crate::mirror::selection::Selection;
use crate::mirror::unsent_names::UnsentNames;

pub(crate) struct Upload {
    cluster_name: String,
    pub(crate) selection: Selection,
    /// `None` if the user has said that tasks need no unsent file.
    unsent_names: Option<UnsentNames>,
    files: BTreeMap<PathBuf, Node>,
    tree: Option<FileId>,
    /// True if a pipe has brought items since the folder was read. Their maker may have changed it.
    pub(crate) is_stale: bool,
    /// True while some of the items are not read yet.
    pub(crate) has_further_items: bool,
    /// True if an item is an absolute path, which its task gets in another spelling.
    pub(crate) has_respelled_items: bool,
    /// The entries that a note has named as not sent.
    noted: BTreeSet<String>,
    /// See [`crate::items::tasks::Naming::of_all_items`].
    pub(crate) read_items: Arc<Mutex<BTreeSet<Named>>>,
    /// The folders that a job has got only in part.
    pub(crate) partial_folders: BTreeSet<PathBuf>,
}

pub(crate) struct NewTree {
    pub(crate) tree: FileId,
    /// It keeps the upload from garbage collection until a job has it.
    _protection: Client,
}

impl Upload {
    pub(crate) fn new(
        selection: Selection,
        cluster_name: &str,
        allowed_gaps: &AllowedGaps,
    ) -> Upload {
        Upload {
            cluster_name: cluster_name.to_owned(),
            selection,
            unsent_names: (!allowed_gaps.has_all).then(UnsentNames::default),
            files: BTreeMap::new(),
            tree: None,
            is_stale: false,
            has_further_items: false,
            has_respelled_items: false,
            noted: BTreeSet::new(),
            read_items: Arc::default(),
            partial_folders: BTreeSet::new(),
        }
    }

    /// Names the folders in which a failed task may have missed a file, such as an index or a module.
    pub(crate) fn hint_for_failures(&self) -> Option<String> {
        let paths = self.partial_folders.iter().map(|path| relative(path, &self.selection.folder));
        let paths = Vec::from_iter(paths.map(|path| format!("{path:?}")));
        (!paths.is_empty()).then(|| {
            format!(
                "tasks get only the named files of {}; --include sends others",
                first_few(paths)
            )
        })
    }

    /// Returns a tree that also has these paths. The items of a pipe may be newer than the first tree.
    pub(crate) fn tree_with(
        &mut self,
        named: &BTreeSet<&Named>,
        client: &Client,
        is_result: &dyn Fn(&Path) -> bool,
    ) -> Result<NewTree, Failure> {
        /// A program that works in the folder may remove its temporary files before they are read.
        const TRIES: u32 = 10;
        let mut try_count = 0;
        loop {
            if std::mem::take(&mut self.is_stale) {
                self.selection.refresh(is_result)?;
            }
            named.iter().try_for_each(|named| self.selection.add(named))?;
            let unsent = std::mem::take(&mut self.selection.unsent);
            let targets = Vec::from_iter(
                unsent.iter().filter_map(|path| self.selection.missing_target(path)),
            );
            self.selection.left_out.extend(targets);
            self.selection.forget_walks();
            try_count += 1;
            let has_vanished = |path: &PathBuf| path.symlink_metadata().is_err();
            let client = client.protecting();
            let stamp = if unsent.is_empty() { 0 } else { client.sweep_round().or_fail()? };
            match self.send(&unsent, &client) {
                // This process was stopped for so long that its blocks may be gone.
                _ if try_count < TRIES && client.has_lapsed(stamp) => {
                    self.selection.unsent = unsent;
                }
                Err(failure)
                    if !failure.is_unreachable()
                        && try_count < TRIES
                        && unsent.iter().any(has_vanished) =>
                {
                    self.selection.unsent = unsent;
                    self.is_stale = true;
                }
                sent => return sent.map(|tree| NewTree { tree, _protection: client }),
            }
        }
    }

    fn send(&mut self, unsent: &BTreeSet<PathBuf>, client: &Client) -> Result<FileId, Failure> {
        let paths = Vec::from_iter(
            unsent
                .iter()
                .filter(|path| {
                    self.selection.entries.get(*path).is_some_and(std::fs::Metadata::is_file)
                })
                .map(PathBuf::as_path),
        );
        if self.tree.is_none() {
            output::note(
                Code::Sending,
                &self.announcement(paths.len(), client.is_private().or_fail()?),
            );
        }
        let mut left_out = Vec::from_iter(std::mem::take(&mut self.selection.left_out));
        left_out.retain(|entry| self.noted.insert(entry.clone()));
        output::notes(
            Code::Upload,
            (!left_out.is_empty()).then(|| format!("not sent: {}", first_few(left_out))),
        );
        if unsent.is_empty()
            && let Some(tree) = self.tree
        {
            return Ok(tree);
        }
        let bar = Progress::files();
        let (nodes, changed) = client
            .put_files(&paths, &mut |so_far| {
                bar.show_walk(so_far.files, so_far.bytes);
            })
            .or_fail()?;
        drop(bar);
        output::notes(
            Code::Upload,
            (!changed.is_empty()).then(|| {
                format!(
                    "changed during the upload, so tasks may see only a part: {}",
                    first_few(changed)
                )
            }),
        );
        self.files.extend(paths.into_iter().map(Path::to_owned).zip(nodes));
        let list = self.list_of_unsent();
        let length = list.len() as u64;
        let list = Node::File { file: client.put_bytes(list).or_fail()?, length };
        let tree = client.put_folder(&self.root(list)?).or_fail()?.file;
        Ok(*self.tree.insert(tree))
    }

    /// Returns the one line that says what goes where, and what tasks find changed there.
    fn announcement(&self, file_count: usize, is_private: bool) -> String {
        let files = if file_count == 1 { "file" } else { "files" };
        let size = format_bytes(self.selection.byte_count);
        let further = if self.has_further_items { " and those of further items" } else { "" };
        let names = if self.unsent_names.is_some() { " and the names around them" } else { "" };
        let readers = if is_private { "" } else { ", whose members can read them" };
        let mut line = format!(
            "sending {file_count} {files} ({size}){further}{names} to the cluster {}{readers}",
            self.cluster_name
        );
        if self.selection.passed_over().filter_map(Path::file_name).any(is_hidden) {
            line += "; hidden files that are not named stay here";
        }
        if self.has_respelled_items {
            line += "; tasks get absolute items as relative paths";
        }
        line
    }

    /// Returns the content of [`UNSENT_LIST`], and names the folders of which it lacks a part.
    fn list_of_unsent(&mut self) -> Vec<u8> {
        let Some(names) = &self.unsent_names else { return Vec::new() };
        let list = names.list(&self.selection);
        let crowded = list.crowded.iter().map(|path| relative(path, &self.selection.folder));
        let mut crowded = Vec::from_iter(crowded.map(|path| format!("{path:?}")));
        crowded.retain(|folder| self.noted.insert(folder.clone()));
        if !crowded.is_empty() {
            let text = format!(
                "there are too many unsent files in {} to tell whether a task has missed one; --include \
                 sends such files, and --allow-missing '*' says that none is needed",
                first_few(crowded)
            );
            output::note(Code::MissedFiles, &text);
        }
        list.bytes
    }

    fn root(&self, unsent_list: Node) -> Result<Folder, Failure> {
        let list =
            Entry { name: UNSENT_LIST.into(), mode: 0o644, modified: None, node: unsent_list };
        let mut listings = BTreeMap::from([(Path::new("/"), vec![list])]);
        let folder_of = |entries: Option<Vec<Entry>>| {
            Folder::new(entries.unwrap_or_default()).context(|| "store this folder".into())
        };
        // In this order, a folder follows all that it holds.
        for (path, found) in self.selection.entries.iter().rev() {
            let parent = path.parent().unwrap_or(path);
            let node = if found.is_dir() {
                Node::Folder(folder_of(listings.remove(&**path))?)
            } else if found.is_file() {
                self.files[path].clone()
            } else {
                let Ok(mut target) = std::fs::read_link(path) else { continue };
                if target.is_absolute() && !is_of_worker(&target) {
                    // The target's own path may have links.
                    let mut spellings = [target.clone()].into_iter().chain(target.canonicalize());
                    let sent = spellings.find(|it| self.selection.entries.contains_key(it));
                    // By way of the root, a copy of the link in another folder leads to no other file.
                    let through_root = |sent: PathBuf| {
                        relative(Path::new("/"), parent).join(relative(&sent, Path::new("/")))
                    };
                    target = sent.map_or(target, |sent| through_root(sent).components().collect());
                }
                Node::Link { target: target.into_os_string().into_vec() }
            };
            // Programs such as make compare the times of files. Those of folders such as /tmp would make each tree a new one.
            let modified = (!found.is_dir() || path.starts_with(&self.selection.folder))
                .then(|| node::files::time_of(found));
            let name = path.file_name().unwrap_or_default().as_bytes().to_vec();
            listings.entry(parent).or_default().push(Entry {
                name,
                mode: (found.mode() & 0o777) as u16,
                modified,
                node,
            });
        }
        folder_of(listings.remove(Path::new("/")))
    }
}
