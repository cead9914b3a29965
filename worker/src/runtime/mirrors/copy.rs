//! The copy of a caller's files, on a worker without FUSE.
//!
//! It serves one task after another. inotify names what each has touched, and only that is compared and fetched again.
//! The caller chooses the paths and tasks own the folders, so the worker follows no link in them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use client::{Client, ClientError};
use mount::mirror::{Facts, Unanswered};
use node::descriptors::path_of;
use node::files::set_time;
use proto::mirror::{
    Answer, Attributes, Copied, Creation, Entry, Kind, Question, RawPath, Report, is_hidden,
};
use rustix::fs::OFlags;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

use super::comparison::{Baseline, Comparison, Known, State, open_folder};
use super::layout::Layout;
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::removal::remove_folder;
use crate::runtime::inputs::copy::give;

/// So many files up to that size are fetched at once.
const BATCH_FILES: usize = 128;
const SMALL_BYTES: u64 = 256 << 10;

const NO_CONSENT: &str =
    "this worker has no FUSE, so its tasks need a copy of your files: add --copy";

#[derive(Debug)]
pub(super) struct MirrorCopy {
    client: Arc<Client>,
    baseline: Baseline,
    /// The hidden paths at home that tasks may change or make.
    opened: BTreeSet<PathBuf>,
    /// `None` if the kernel's limits leave no room. Then all is compared after each task.
    inotify: Option<OwnedFd>,
    watched: HashMap<i32, PathBuf>,
    /// The paths that the last task has changed; `None` until they are known.
    changed: Option<Vec<PathBuf>>,
    /// The folders in which it has touched anything.
    parents: BTreeSet<PathBuf>,
}

impl MirrorCopy {
    pub(super) fn make(
        facts: &Facts,
        layout: &Layout,
        client: Arc<Client>,
        cancel: &Cancel,
    ) -> Result<MirrorCopy, RunError> {
        let answer = facts.ask(&Question::Copy, &|| !cancel.is_cancelled())?;
        let Answer::Copy(entries) = &*answer else {
            return Err(RunError::Unfit(NO_CONSENT.into()));
        };
        let mut entries = entries.clone();
        entries.extend(hidden_entries_of_worker(layout));
        let is_plain = |it: &Copied| it.path.components().all(|part| part != Component::ParentDir);
        entries.retain(|it| it.path.is_absolute() && it.path.parent().is_some() && is_plain(it));
        let is_opened = |it: &&Copied| match &it.entry {
            Entry::Present(Attributes { may_change: true, .. }) | Entry::Absent(_) => {
                layout.plan.is_hidden_at_home(&it.path)
            }
            _ => false,
        };
        let opened = entries.iter().filter(is_opened).map(|it| it.path.to_path_buf()).collect();
        entries.retain(|it| !matches!(it.entry, Entry::Absent(_)));
        let mut copy = MirrorCopy {
            client,
            baseline: BTreeMap::new(),
            opened,
            inotify: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok(),
            watched: HashMap::new(),
            changed: None,
            parents: BTreeSet::new(),
        };
        copy.fill(&entries, layout, cancel)?;
        copy.watch(Path::new("/"), layout)?;
        copy.take_events();
        Ok(copy)
    }

    /// Returns what the task has done, and for each placement that has an output its file.
    pub(super) fn report(
        &mut self,
        layout: &Layout,
    ) -> io::Result<(Report, Vec<(RawPath, PathBuf)>)> {
        let (touched, mut changed) = self.take_events();
        let mut found = Comparison::of(
            &self.baseline,
            &self.opened,
            layout,
            touched.iter().map(PathBuf::as_path),
        )?;
        // A change through another name of a file has no event at this one.
        if found.has_hard_links {
            found = Comparison::of(&self.baseline, &self.opened, layout, [Path::new("/")])?;
        }
        // A touched folder may have another access list, or be a new one without a watch.
        changed.extend(found.changed);
        let parents = touched.iter().chain(&changed).filter_map(|path| path.parent());
        self.parents = parents.map(Path::to_owned).collect();
        let is_top =
            |path: &&PathBuf| !path.ancestors().skip(1).any(|above| changed.contains(above));
        self.changed = Some(changed.iter().filter(is_top).cloned().collect());
        Ok((found.report, found.files))
    }

    pub(super) fn undo(&mut self, layout: &Layout, cancel: &Cancel) -> Result<(), RunError> {
        let changed =
            self.changed.take().ok_or_else(|| io::Error::other("its changes are unknown"))?;
        let mut entries = Vec::new();
        for path in &changed {
            let (_folder, place) = place_of(path, layout)?;
            match place.symlink_metadata() {
                Ok(found) if found.is_dir() => remove_folder(&place)?,
                Ok(_) => fs::remove_file(&place)?,
                Err(_) => {}
            }
            let old = self.baseline.range(path.clone()..).take_while(|it| it.0.starts_with(path));
            entries.extend(old.map(|(_, known)| known.copied.clone()));
        }
        self.fill(&entries, layout, cancel)?;
        for path in &self.parents {
            if let Some(old) = self.baseline.get(path).and_then(Known::attributes) {
                let (_folder, place) = place_of(path, layout)?;
                set_time(&place, Some(old.modified))?;
            }
        }
        self.take_events();
        Ok(())
    }

    fn fill(
        &mut self,
        entries: &[Copied],
        layout: &Layout,
        cancel: &Cancel,
    ) -> Result<(), RunError> {
        let mut made = Vec::new();
        for batch in entries.chunks(BATCH_FILES) {
            if cancel.is_cancelled() {
                return Err(RunError::Cancelled);
            }
            let begin = |copied: &Copied| {
                let is_small =
                    matches!(&copied.entry, Entry::Present(it) if it.length <= SMALL_BYTES);
                let file = if is_small { copied.content? } else { return None };
                Some(self.client.begin_get(file, 0..u64::MAX, SMALL_BYTES))
            };
            for (copied, begun) in batch.iter().zip(Vec::from_iter(batch.iter().map(begin))) {
                let small = begun.map(|begun| begun.wait()?).transpose().map_err(of_storage)?;
                if self.create(copied, small, layout)? {
                    made.push(copied);
                }
            }
        }
        // A folder gets its mode and its time after its entries.
        for copied in made.into_iter().rev() {
            let (folder, place) = place_of(&copied.path, layout)?;
            if let Entry::Present(Attributes { kind, mode, modified, .. }) = &copied.entry {
                if *kind == Kind::Folder {
                    self.watch(&copied.path, layout)?;
                }
                if !matches!(kind, Kind::Link { .. }) {
                    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
                    let opened = File::options().read(true).custom_flags(flags).open(&place)?;
                    opened.set_permissions(Permissions::from_mode(u32::from(*mode) & 0o777))?;
                }
                set_time(&place, Some(*modified))?;
            }
            give(&place, layout.host.user)?;
            let state = State::at(&folder, &copied.path)?
                .ok_or(io::Error::from(io::ErrorKind::NotFound))?;
            self.baseline
                .insert(copied.path.to_path_buf(), Known { copied: copied.clone(), state });
        }
        Ok(())
    }

    /// Returns false if the copy lacks this entry.
    fn create(
        &self,
        copied: &Copied,
        small: Option<Vec<u8>>,
        layout: &Layout,
    ) -> Result<bool, RunError> {
        let (_folder, place) = place_of(&copied.path, layout)?;
        match (&copied.entry, copied.content, small) {
            (Entry::OfWorker(creation), ..) => match layout.worker_entry(&copied.path, *creation) {
                Some(target) if place.symlink_metadata().is_err() => symlink(target, place)?,
                _ => return Ok(false),
            },
            (Entry::Present(Attributes { kind: Kind::Folder, .. }), ..) => fs::create_dir(place)?,
            (Entry::Present(Attributes { kind: Kind::Link { target, .. }, .. }), ..) => {
                symlink(layout.of_caller(target), place)?;
            }
            (_, _, Some(bytes)) => File::create_new(place)?.write_all(&bytes)?,
            (_, Some(file), None) => _ = self.client.get_file(file, &place).map_err(of_storage)?,
            (_, None, None) => return Ok(false),
        }
        Ok(true)
    }

    fn watch(&mut self, path: &Path, layout: &Layout) -> io::Result<()> {
        let Some(instance) = &self.inotify else { return Ok(()) };
        // A write through `mmap` shows only when the file is closed.
        let flags = WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE
            | WatchFlags::MODIFY
            | WatchFlags::ATTRIB
            | WatchFlags::CLOSE_WRITE;
        let folder = open_folder(layout, path)?;
        match inotify::add_watch(instance, path_of(&folder), flags) {
            Ok(watch) => _ = self.watched.insert(watch, path.to_owned()),
            Err(_) => self.inotify = None,
        }
        Ok(())
    }

    /// Returns the paths that may have changed, and the copied folders among them.
    fn take_events(&mut self) -> (BTreeSet<PathBuf>, BTreeSet<PathBuf>) {
        let Some(instance) = &self.inotify else { return (["/".into()].into(), [].into()) };
        let mut paths = BTreeSet::new();
        let mut folders = BTreeSet::new();
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(instance, &mut buffer);
        while let Ok(event) = reader.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                paths.insert("/".into());
            } else if event.events().contains(ReadFlags::IGNORED) {
                self.watched.remove(&event.wd());
            } else if let Some((folder, name)) =
                self.watched.get(&event.wd()).zip(event.file_name())
            {
                let path = folder.join(OsStr::from_bytes(name.to_bytes()));
                if event.events().contains(ReadFlags::ISDIR) && self.baseline.contains_key(&path) {
                    folders.insert(path.clone());
                }
                paths.insert(path);
            }
        }
        (paths, folders)
    }
}

/// Returns the open folder of an entry, and a path to the entry that is valid while that is open.
fn place_of(path: &Path, layout: &Layout) -> io::Result<(OwnedFd, PathBuf)> {
    let (above, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let folder = open_folder(layout, above)?;
    let place = path_of(&folder).join(name);
    Ok((folder, place))
}

fn hidden_entries_of_worker(layout: &Layout) -> Vec<Copied> {
    let Some((home, own)) = layout.plan.home.as_ref().zip(layout.host.home.as_ref()) else {
        return Vec::new();
    };
    let names = fs::read_dir(own).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let entry = Entry::OfWorker(Creation::Discarded);
    let copied =
        |name| Copied { path: RawPath(home.join(name)), entry: entry.clone(), content: None };
    names.filter(|name| is_hidden(name)).map(copied).collect()
}

fn of_storage(error: ClientError) -> RunError {
    Unanswered::from(error).into()
}
