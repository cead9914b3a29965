//! Lists the folders of the mount.

use std::sync::Arc;
use std::time::Duration;

use client::Named;
use fuser::FileType;

use super::{Entry, Sink, View, lock, named_part, refused};
use crate::cache_times::{CHANGING, UNCHANGING};
use crate::logic::inodes::{Inode, PartId, PartKey};
use crate::logic::tree::{FOLDER_MODE, Tree};
use crate::refusal::Refusal;
use crate::requester::Requester;

/// The maximum number of names listed. Further names can still be looked up.
const NAMES: usize = 100_000;

/// The number of dot entries that start every listing.
const DOTS: u64 = 2;

impl View {
    /// Lists a folder from `offset`, which is 0 or the point where the previous listing ended.
    pub(crate) fn list<S: Sink>(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        offset: u64,
        sink: S,
    ) {
        let Some((part, number)) = inode.place() else {
            return self.list_own(inode, offset, sink);
        };
        let view = Arc::clone(self);
        self.with_tree(requester, part, move |tree| match tree {
            Ok(tree) => view.list_tree(part, &tree, number, offset, sink),
            Err(refusal) => sink.end(Err(refusal)),
        });
    }

    fn list_tree<S: Sink>(&self, part: PartId, tree: &Tree, number: u32, offset: u64, mut sink: S) {
        let Some(children) = tree.children(number) else {
            return sink.end(Err(Refusal::NotAFolder));
        };
        let parent = match tree.item(number) {
            Some(item) if number > 0 => Inode::of(part, item.parent),
            _ => lock(&self.inodes).part(part).map_or(Inode::ROOT, |part| part.parent),
        };
        if !self.list_dots(Inode::of(part, number), parent, offset, &mut sink) {
            let skipped = u32::try_from(offset.saturating_sub(DOTS)).unwrap_or(u32::MAX);
            let first = children.start.saturating_add(skipped).min(children.end);
            for child in first..children.end {
                let next = u64::from(child - children.start) + DOTS + 1;
                let Some(item) = tree.item(child) else {
                    break;
                };
                let entry = if S::LOOKS_UP {
                    self.entry(part, tree, child)
                } else {
                    let attributes = self.item(Inode::of(part, child), item);
                    Some(Entry { attributes, lives: UNCHANGING })
                };
                if entry.is_none_or(|entry| self.give(&mut sink, next, &item.name, &entry)) {
                    break;
                }
            }
        }
        sink.end(Ok(()));
    }

    /// Adds an entry to a listing, or returns true if there is no room for it.
    fn give<S: Sink>(&self, sink: &mut S, next: u64, name: &[u8], entry: &Entry) -> bool {
        let is_full = sink.add(next, name, entry);
        if S::LOOKS_UP && !is_full {
            self.looked_up(entry);
        }
        is_full
    }

    /// Lists `.` and `..`, which do not count as lookups. Returns true if either does not fit.
    fn list_dots<S: Sink>(&self, own: Inode, parent: Inode, offset: u64, sink: &mut S) -> bool {
        let dots = [(1, &b"."[..], own), (DOTS, &b".."[..], parent)];
        dots.into_iter().filter(|(next, ..)| *next > offset).any(|(next, name, inode)| {
            let attributes = self.folder(inode, FOLDER_MODE, None);
            sink.add(next, name, &Entry { attributes, lives: Duration::ZERO })
        })
    }

    fn list_own<S: Sink>(self: &Arc<View>, inode: Inode, offset: u64, mut sink: S) {
        // A listing from the start refreshes the names. A resumed listing uses the latest refresh.
        if inode == Inode::NAMES && offset == 0 {
            let view = Arc::clone(self);
            return self.files.resolve(move || match view.all_names() {
                Ok(names) => {
                    let names = names.into_iter().map(|named| (named.name.clone(), named));
                    lock(&view.names).replace(names);
                    view.list_names(offset, sink);
                }
                Err(refusal) => sink.end(Err(refusal)),
            });
        }
        match inode {
            Inode::NAMES => self.list_names(offset, sink),
            Inode::JOBS => self.list_jobs(offset, sink),
            Inode::ROOT | Inode::TREES => {
                if !self.list_dots(inode, Inode::ROOT, offset, &mut sink) {
                    for (next, (name, folder)) in (DOTS + 1..).zip(self.folders_in(inode)) {
                        let entry = self.own_entry(*folder);
                        if next > offset && self.give(&mut sink, next, name.as_bytes(), &entry) {
                            break;
                        }
                    }
                }
                sink.end(Ok(()));
            }
            // These folders support lookups but cannot be enumerated.
            Inode::FILES | Inode::TREE_FILES | Inode::TREE_JOBS | Inode::TREE_NAMES => {
                self.list_dots(inode, Inode::ROOT, offset, &mut sink);
                sink.end(Ok(()));
            }
            _ => sink.end(Err(Refusal::Unknown)),
        }
    }

    fn all_names(&self) -> Result<Vec<Named>, Refusal> {
        let mut names: Vec<Named> = Vec::new();
        loop {
            let after = names.last().map(|last| last.name.clone()).unwrap_or_default();
            let page = self.files.origin().names(&after);
            let (more, is_more) = page.map_err(|error| refused(&error, "the names", "all"))?;
            names.extend(more);
            if names.len() >= NAMES {
                tracing::warn!("there are more than {NAMES} names: the others are not listed");
                return Ok(names);
            }
            if !is_more {
                return Ok(names);
            }
        }
    }

    fn list_names<S: Sink>(&self, offset: u64, mut sink: S) {
        if !self.list_dots(Inode::NAMES, Inode::ROOT, offset, &mut sink) {
            for (number, name, named) in lock(&self.names).after(offset.saturating_sub(DOTS)) {
                let entry = if S::LOOKS_UP {
                    let origin = PartKey::Name(name.to_owned(), named.version);
                    self.enter(origin, CHANGING, || named_part(named))
                } else {
                    Some(self.listing_entry(named))
                };
                let next = number + DOTS;
                if entry.is_none_or(|it| self.give(&mut sink, next, name.as_bytes(), &it)) {
                    break;
                }
            }
        }
        sink.end(Ok(()));
    }

    /// Returns a listing entry that gives only a name's type. A later lookup assigns its inode.
    fn listing_entry(&self, named: &Named) -> Entry {
        let part = named_part(named);
        let attributes = if named.pointer.is_tree {
            self.folder(Inode::NAMES, part.mode, None)
        } else {
            let length = named.pointer.length;
            self.attributes(Inode::NAMES, FileType::RegularFile, part.mode, length, None)
        };
        Entry { attributes, lives: CHANGING }
    }

    fn list_jobs<S: Sink>(&self, offset: u64, mut sink: S) {
        let mut jobs = lock(&self.jobs);
        if offset == 0 {
            let inodes = lock(&self.inodes);
            let job = |origin: &PartKey| match origin {
                PartKey::Job(job) => Some((job.to_string(), *job)),
                _ => None,
            };
            jobs.replace(inodes.kept().filter_map(|(origin, _)| job(origin)));
        }
        if !self.list_dots(Inode::JOBS, Inode::ROOT, offset, &mut sink) {
            for (number, name, job) in jobs.after(offset.saturating_sub(DOTS)) {
                let known = self.known_entry(&PartKey::Job(*job));
                // Skip a job that was removed meanwhile.
                let Some(entry) = known else {
                    continue;
                };
                if self.give(&mut sink, number + DOTS, name.as_bytes(), &entry) {
                    break;
                }
            }
        }
        sink.end(Ok(()));
    }

    fn known_entry(&self, origin: &PartKey) -> Option<Entry> {
        let inodes = lock(&self.inodes);
        let id = inodes.find(origin)?;
        let attributes = self.root_attributes(id, inodes.part(id)?);
        Some(Entry { attributes, lives: CHANGING })
    }
}
