//! Finds and stores the files that a flow's inputs name. Each is read once, however many steps name it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use client::{Client, Code, RowFile};
use node::text::first_few;
use proto::flow::{StoredFile, index_paths};
use proto::name::Pointer;
use serde::{Deserialize, Serialize};

use super::step::Step;
use super::times;
use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::remote::{Location, Transfers, Watcher};
use crate::requests::source::Source;
use crate::requests::transfer::Transferred;
use crate::submission::{Cell, check_local, existing, stored, stored_cell};

/// The files by the texts that name them. Each list has a file, and then its indexes.
#[derive(Debug, Default)]
pub(super) struct NamedFiles {
    cells: BTreeMap<String, Vec<Cell>>,
    /// The optional ones that do not exist.
    absent: BTreeSet<String>,
    /// The names in each folder. Asking for each possible index is slow on a network.
    listings: BTreeMap<PathBuf, BTreeSet<OsString>>,
}

/// The same in storage.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredFiles {
    /// They have their times, if any task of the flow needs those.
    pub(super) by_text: BTreeMap<String, Vec<StoredFile>>,
    /// The texts that name a makefile, or a folder with one.
    pub(super) build_files: BTreeSet<String>,
}

/// Returns the paths that any step names with `include`, or gets beside its scripts.
fn included_paths(steps: &[Step]) -> Result<BTreeSet<String>> {
    let mut paths = BTreeSet::new();
    for step in steps {
        paths.extend(step.included().map(|path| path.display().to_string()));
        paths.extend(step.spec.keys.list("include")?.iter().map(|path| super::spec::tidy(path)));
    }
    Ok(paths)
}

impl NamedFiles {
    pub(super) fn add(&mut self, folder: &Path, text: &str, is_optional: bool) -> Result<()> {
        if self.cells.contains_key(text) {
            return Ok(());
        }
        let of_url = text.strip_prefix("file://").map(str::as_bytes);
        let cells = if of_url.is_none() && node::text::is_url(text.as_bytes()) {
            vec![Cell::Url(Location::parse(text.trim())?.into())]
        } else if text.starts_with("job:") {
            return Err(Error::invalid("a cell cannot name the outputs of a job"));
        } else if of_url.is_none() && Source::has_prefix(text.as_ref()) {
            vec![Cell::Stored(Source::parse(text)?.into())]
        } else {
            let path = existing(folder, text.as_bytes(), of_url);
            if is_optional
                && path
                    .symlink_metadata()
                    .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
            {
                self.absent.insert(text.to_owned());
                return Ok(());
            }
            check_local(&path, "a relative path starts at the folder of the flow")?;
            let indexes = self.indexes_of(&path);
            [path].into_iter().chain(indexes).map(Cell::Local).collect()
        };
        self.cells.insert(text.to_owned(), cells);
        Ok(())
    }

    fn indexes_of(&mut self, path: &Path) -> Vec<PathBuf> {
        let folder = Path::new(".").join(path.with_file_name(""));
        let listing = self.listings.entry(folder).or_insert_with_key(|folder| {
            folder
                .read_dir()
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.file_name())
                .collect()
        });
        let names = index_paths(path.file_name().unwrap_or_default().as_bytes());
        let present =
            names.iter().map(|name| OsStr::from_bytes(name)).filter(|name| listing.contains(*name));
        present.map(|name| path.with_file_name(name)).filter(|index| index.is_file()).collect()
    }

    /// Workers import the URLs, also for a `client` that stores nothing itself.
    pub(super) fn store(
        &self,
        cluster: &Cluster,
        client: &Client,
        steps: &[Step],
        watcher: &mut dyn Watcher,
    ) -> Result<StoredFiles> {
        let cells = || self.cells.values().flatten();
        let urls = Vec::from_iter(
            cells().filter_map(|cell| if let Cell::Url(url) = cell { Some(&**url) } else { None }),
        );
        let importer = if client.stores() { client } else { cluster.client() };
        let imported = Transfers::new(cluster, importer, 0, watcher)
            .import_each(&urls, &|position| urls[position].to_string())?;
        let mut imported = imported.into_iter();
        let mut folders = BTreeMap::new();
        let mut files = Vec::new();
        let included = included_paths(steps)?;
        let with_texts =
            self.cells.iter().flat_map(|(text, cells)| cells.iter().map(move |cell| (text, cell)));
        for (text, cell) in with_texts {
            files.extend(match cell {
                Cell::Empty => None,
                Cell::Local(path) if included.contains(text) => {
                    let inside = included
                        .iter()
                        .filter_map(|other| other.strip_prefix(text)?.strip_prefix('/'));
                    let inside = inside.map(PathBuf::from).collect();
                    Some(RowFile::OfProject { path: path.clone(), included: inside })
                }
                Cell::Local(path) => Some(RowFile::Local(path.clone())),
                Cell::Url(url) => {
                    let name = url.file_name().unwrap_or("download".into()).replace('/', "-");
                    imported.next().map(|node| stored(name.into(), 0o644, node))
                }
                Cell::Stored(source) => Some(stored_cell(cluster, source, &mut folders)?),
            });
        }
        let (mut all, notes) =
            client.put_each(files, &mut |so_far| watcher.stored(Transferred::of_folder(so_far)))?;
        let outdated =
            Vec::from_iter(self.cells.values().flat_map(|cells| outdated_indexes(cells)));
        if !outdated.is_empty() {
            let text = format!(
                "these indexes are older than their files, which tasks cannot see: {}",
                first_few(outdated)
            );
            watcher.note(Code::Upload, text.into());
        }
        notes.into_iter().take(10).for_each(|text| watcher.note(Code::Upload, text));
        for (_, file) in cells().zip(&all).filter(|(cell, _)| matches!(cell, Cell::Stored(_))) {
            // Its name may be removed before a job has it.
            client.keep(
                &Pointer { is_tree: file.is_tree, file: file.file, length: file.length }.into(),
            )?;
        }
        let build_files = self.build_files();
        for (cell, file) in cells().zip(&mut all) {
            if let Cell::Local(path) = cell {
                file.times = times::store(path, client)?;
            }
        }
        let mut all = all.into_iter();
        let by_text = self
            .cells
            .iter()
            .map(|(text, cells)| (text.clone(), all.by_ref().take(cells.len()).collect()))
            .chain(self.absent.iter().map(|text| (text.clone(), Vec::new())))
            .collect();
        Ok(StoredFiles { by_text, build_files })
    }

    fn build_files(&self) -> BTreeSet<String> {
        let has_one = |cells: &[Cell]| matches!(cells.first(), Some(Cell::Local(path)) if times::has_build_file(path));
        let found = self.cells.iter().filter(|(_, cells)| has_one(cells));
        found.map(|(text, _)| text.clone()).collect()
    }
}

/// Compares whole seconds, as samtools does.
fn outdated_indexes(cells: &[Cell]) -> Vec<String> {
    let [Cell::Local(file), indexes @ ..] = cells else { return Vec::new() };
    let time_of = |path: &Path| path.metadata().map_or(0, |found| found.mtime());
    let outdated = indexes.iter().filter_map(|index| match index {
        Cell::Local(index) if time_of(index) < time_of(file) => Some(index.display().to_string()),
        _ => None,
    });
    outdated.collect()
}
