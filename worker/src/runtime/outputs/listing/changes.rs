//! Lists the outputs that a task has because it has changed them: in a mirror, or in its working folder.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use memchr::memmem;
use proto::description::LEFT_FOLDER;
use proto::limits::LINK_TARGET_BYTES;
use proto::mirror::{MirrorReport, REPORT_OUTPUT};
use proto::tree::ModificationTime;
use rustix::fs::{FileType, Mode, OFlags, Stat, fstat};
use rustix::process::{getegid, geteuid};

use super::{Kind, Listed, Listing, STREAMS, Sources, Visit, below};
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::inputs::per_task_inputs::runs_as_root;
use crate::runtime::mirrors::mirror::Mirror;
use crate::runtime::outputs::inside::open_inside;
use crate::runtime::outputs::leftovers::Leftover;

/// The bytes that a search reads at once.
const SEARCH_BYTES: u64 = 256 << 10;

impl Listing<'_> {
    pub(super) fn add_changes(&mut self, mirror: &Mirror, folder: &TaskFolder) -> io::Result<()> {
        let listed = mirror.listed().clone();
        let changes = mirror.changes()?;
        let looked_for = mirror.lookups.looked_for(&changes.written)?;
        let deleted = changes.deleted.iter().map(|path| mirror.output_name(path)).collect();
        let has_unseen_lookups = !mirror.lookups.can_see()?;
        self.report = Some(MirrorReport {
            deleted,
            folder_times: mirror.folder_times()?,
            looked_for,
            listed,
            has_written_as_root: !changes.written.is_empty() && runs_as_root(folder),
            has_unseen_lookups,
            ..MirrorReport::default()
        });
        for path in &changes.written {
            self.add_path(&mirror.root, path, mirror.output_name(path))?;
        }
        for (path, found) in mirror.touched_folders()? {
            self.report_owner(&mirror.output_name(path), found.uid(), found.gid());
        }
        let root_ending = mirror.root_ending();
        let attempt_folder = root_ending.split(|byte| *byte == b'/').next().unwrap_or_default();
        // It would arrive far from where the same command puts it on the user's machine.
        if self.listed.iter().any(|output| memmem::find(&output.name, attempt_folder).is_some()) {
            self.lose("the task has named a file after a path of the worker: use relative paths and items".into());
        }
        for output in &mut self.listed {
            // As after `ln -s $PWD/a`. The rest is the path on the user's machine.
            if let Kind::Link(target) = &mut output.kind
                && let Some(start) = memmem::find(target, &[&root_ending[..], b"/"].concat())
            {
                target.drain(..start + root_ending.len());
            }
        }
        let mut report = self.report.take().unwrap_or_default();
        let way_to_root = b"../".repeat(mirror.start.iter().count().max(1));
        [report.with_worker_path, report.with_way_to_root] =
            self.outputs_containing([&root_ending, &way_to_root], folder)?;
        if report == MirrorReport::default() {
            return Ok(());
        }
        self.add_report(REPORT_OUTPUT, &report.encode(), folder)
    }

    /// Returns for each text the names of the listed files, and of standard output, in which it occurs.
    fn outputs_containing(
        &mut self,
        texts: [&[u8]; 2],
        folder: &TaskFolder,
    ) -> io::Result<[BTreeSet<Vec<u8>>; 2]> {
        let [stdout, _] = STREAMS;
        let stream = (stdout, self.root(folder.path(), true)?, stdout);
        let files = self.listed.iter().filter_map(|output| match &output.kind {
            Kind::File(root, path) => Some((&output.name[..], *root, &path[..])),
            Kind::Link(_) | Kind::Folder => None,
        });
        let mut names = [BTreeSet::new(), BTreeSet::new()];
        for (name, root, path) in files.chain([stream]) {
            if self.cancel.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            // An output that cannot be read is reported when it is stored.
            let opened = open_inside(self.roots[root].open.as_fd(), path, OFlags::empty());
            let found = opened.and_then(|file| contains(&file.into(), texts)).unwrap_or_default();
            for (names, is_found) in names.iter_mut().zip(found) {
                names.extend(is_found.then(|| name.to_vec()));
            }
        }
        Ok(names)
    }

    /// Adds an output that the worker makes.
    pub(super) fn add_report(
        &mut self,
        name: &str,
        content: &[u8],
        folder: &TaskFolder,
    ) -> io::Result<()> {
        let path = folder.path().join(name);
        // An attempt that is cancelled during its upload is listed a second time.
        _ = fs::remove_file(&path);
        File::create_new(path)?.write_all(content)?;
        let kind = Kind::File(self.root(folder.path(), true)?, name.into());
        // The first output with a name keeps it.
        self.listed.insert(0, Listed { name: name.into(), mode: 0o644, kind, stamp_at_end: None });
        Ok(())
    }

    /// What a task makes is its own, and what it gets may be the worker's.
    fn report_owner(&mut self, name: &[u8], uid: u32, gid: u32) {
        let Some(report) = &mut self.report else { return };
        if uid != geteuid().as_raw() && self.user.is_none_or(|user| user.uid != uid) {
            report.with_other_user.insert(name.to_vec());
        } else if gid != getegid().as_raw() && self.user.is_none_or(|user| user.gid != gid) {
            report.with_other_group.insert(name.to_vec());
        }
    }

    pub(super) fn add_to_report(&mut self, name: &[u8], found: &Stat) {
        self.report_owner(name, found.st_uid, found.st_gid);
        let Some(report) = &mut self.report else { return };
        let time =
            ModificationTime { seconds: found.st_mtime, nanoseconds: found.st_mtime_nsec as u32 };
        report.times.insert(name.to_vec(), time);
        let mode = Mode::from_raw_mode(found.st_mode);
        if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
            report.folder_modes.insert(name.to_vec(), (mode - Mode::SUID).bits() as u16);
        } else if mode.intersects(Mode::SUID | Mode::SGID) {
            report.set_id_files.insert(name.to_vec());
        }
    }

    /// Adds the files that the task has left, or else returns a notice of those that are deleted.
    pub(in crate::runtime) fn add_leftovers(
        &mut self,
        folder: &TaskFolder,
        sources: &Sources,
        is_done: bool,
    ) -> io::Result<Option<String>> {
        let Some(leftovers) = &sources.leftovers else { return Ok(None) };
        let start = sources.start.clone().unwrap_or_else(|| folder.scratch());
        let names = self.listed.iter().map(|output| &*output.name).collect();
        // The name of a file in `$REMUDA_OUTPUTS` is not its path, so it may be that of another file.
        let listed_paths = BTreeSet::from_iter(self.listed.iter().filter_map(|output| {
            let is_elsewhere = matches!(&output.kind, Kind::File(root, path)
                if self.roots[*root].path.join(OsStr::from_bytes(path)).starts_with(folder.outputs()));
            (!is_elsewhere).then_some(&*output.name)
        }));
        let wanted = leftovers.wanted(&names, &listed_paths)?;
        for Leftover { path, stays_link } in &wanted {
            let name = below(LEFT_FOLDER, path.as_os_str().as_bytes());
            let added = if *stays_link {
                self.add_link(&start.join(path), name.clone())
            } else {
                self.add_path(&start, path, name.clone())
            };
            added.or_else(|error| self.record_unreadable(&name, error))?;
        }
        if !wanted.is_empty() {
            self.separate_names();
        }
        let keeps_nothing = is_done && self.listed.is_empty() && !self.has_loss;
        Ok(if keeps_nothing { leftovers.notice() } else { None })
    }

    /// Adds a link as it is, unless it leads to a path of this worker.
    fn add_link(&mut self, link: &Path, name: Vec<u8>) -> io::Result<()> {
        let target = fs::read_link(link)?;
        if target.is_relative() && target.as_os_str().len() <= LINK_TARGET_BYTES {
            let kind = Kind::Link(target.into_os_string().into_encoded_bytes());
            self.listed.push(Listed { name, mode: 0o777, kind, stamp_at_end: None });
        }
        Ok(())
    }

    /// Adds a file, or a folder with all that it holds.
    fn add_path(&mut self, root: &Path, path: &Path, name: Vec<u8>) -> io::Result<()> {
        let root = self.root(root, false)?;
        let above = path.parent().unwrap_or(path).as_os_str().as_bytes();
        let above = open_inside(self.roots[root].open.as_fd(), above, OFlags::DIRECTORY)?;
        let visit = Visit {
            root,
            path: path.as_os_str().as_bytes().to_vec(),
            name,
            kept_above: Some(0),
            links: Vec::new(),
        };
        let mut folders = Vec::new();
        self.add(
            above.as_fd(),
            path.file_name().unwrap_or_default().as_bytes(),
            visit,
            &mut folders,
        )?;
        self.add_folders(folders)
    }
}

fn contains(file: &File, texts: [&[u8]; 2]) -> io::Result<[bool; 2]> {
    let mut found = [false; 2];
    if FileType::from_raw_mode(fstat(file)?.st_mode) != FileType::RegularFile {
        return Ok(found);
    }
    let mut window = Vec::new();
    while file.take(SEARCH_BYTES).read_to_end(&mut window)? > 0 {
        for (is_found, text) in found.iter_mut().zip(texts) {
            *is_found = *is_found || memmem::find(&window, text).is_some();
        }
        // A text may begin in this piece and end in the next.
        window.drain(..window.len().saturating_sub(texts[0].len().max(texts[1].len())));
    }
    Ok(found)
}
