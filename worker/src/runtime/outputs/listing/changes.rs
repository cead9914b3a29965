//! Lists the outputs that a task has because it has changed them: in a mirror, or in its working folder.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use memchr::memmem;
use proto::description::LEFT_FOLDER;
use proto::limits::LINK_TARGET_BYTES;
use proto::mirror::{REPORT_OUTPUT, encode, output_name};
use rustix::fs::OFlags;

use super::{Kind, Listed, Listing, STREAMS, Sources, Visit, below, shown};
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::mirrors::mirror::Mirror;
use crate::runtime::outputs::inside::open_inside;
use crate::runtime::outputs::leftovers::Leftover;

/// The bytes that a search reads at once.
const SEARCH_BYTES: u64 = 256 << 10;

impl Listing<'_> {
    pub(super) fn add_changes(&mut self, mirror: &Mirror, folder: &TaskFolder) -> io::Result<()> {
        if let Some(changes) = &mirror.changes {
            for (path, file) in &changes.files {
                let name = output_name(path, mirror.folder());
                if self.admits(&name) {
                    let root = self.root(&changes.folder, !changes.is_of_task)?;
                    let kind = Kind::File(root, file.as_os_str().as_bytes().to_vec());
                    let mode = changes.report.mode_at(path);
                    self.listed.push(Listed { name, mode, kind, stamp_at_end: None });
                }
            }
            self.add_report(REPORT_OUTPUT, &encode(&changes.report), folder)?;
        }
        if let Some(foreign) = mirror.foreign_name()
            && let Some(name) = self.output_containing(foreign, folder)?
        {
            self.lose(format!(
                "{} has a path of the worker, as from $PWD: it has no mount namespaces to show yours",
                shown(&name)
            ));
        }
        Ok(())
    }

    /// Returns the name of a listed file, or of standard output, in which a text occurs.
    fn output_containing(
        &mut self,
        text: &[u8],
        folder: &TaskFolder,
    ) -> io::Result<Option<Vec<u8>>> {
        let [stdout, _] = STREAMS;
        let stream = (stdout, self.root(folder.path(), true)?, stdout);
        let files = self.listed.iter().filter_map(|output| match &output.kind {
            Kind::File(root, path) => Some((&output.name[..], *root, &path[..])),
            Kind::Link(_) | Kind::Folder => None,
        });
        for (name, root, path) in files.chain([stream]) {
            if self.cancel.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            // An output that cannot be read is reported when it is stored.
            let opened = open_inside(self.roots[root].open.as_fd(), path, OFlags::empty());
            if opened.and_then(|file| contains(&file.into(), text)).unwrap_or(false) {
                return Ok(Some(name.to_vec()));
            }
        }
        Ok(None)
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

fn contains(file: &File, text: &[u8]) -> io::Result<bool> {
    let mut window = Vec::new();
    while file.metadata()?.is_file() && file.take(SEARCH_BYTES).read_to_end(&mut window)? > 0 {
        if memmem::find(&window, text).is_some() {
            return Ok(true);
        }
        // A text may begin in this piece and end in the next.
        window.drain(..window.len().saturating_sub(text.len()));
    }
    Ok(false)
}
