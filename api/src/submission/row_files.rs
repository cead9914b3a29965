//! Finds and stores the files that the rows of a job name, as in `--input reads={fastq}`.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::{Client, Code, Extent, JobTasks, Resolved, RowFile};
use node::text::is_url;
use proto::description::{Options, PATH_BYTES, STDIN_INPUT};
use proto::ids::FileId;
use proto::name::Pointer;
use proto::tree::{Entry, Node};

use super::inputs::{Cell, RowInput};
use super::job_plan::JobPlan;
use crate::blocking::Cluster;
use crate::command::Command;
use crate::error::{Error, Result};
use crate::front_end::FrontEnd;
use crate::local::home::with_home;
use crate::remote::{Location, Transfers, Watcher};
use crate::requests::source::Source;
use crate::requests::transfer::Transferred;
use crate::rows::NOT_AVAILABLE;

impl RowInput {
    /// Reads the cells, and fails for the first row whose file is missing.
    pub(super) fn read_cells(
        &mut self,
        command: &Command,
        tasks: &JobTasks,
        options: &Options,
    ) -> Result<()> {
        // These paths are filled here, so they have parts whatever the workers do.
        let mut options = options.clone();
        options.quotes_values = true;
        let template = String::from_utf8_lossy(&self.template).into_owned();
        let mut first_error = None;
        let mut error_count = 0;
        for origin in tasks.origins.iter().cloned().flatten() {
            let values = tasks.values(origin, &options);
            let used = values.places_in(&self.template);
            if used.is_empty() {
                let header = tasks.header().unwrap_or_default();
                let text = format!(
                    "{template} of the input {:?} names no column of {header:?}",
                    self.name
                );
                return Err(Error::invalid(text).about("inputs"));
            }
            let cell = match used.iter().any(|(_, value)| value.trim_ascii().is_empty()) {
                true if self.name == STDIN_INPUT => Err(Error::invalid("it is empty")),
                true => Ok(Cell::Empty),
                false => {
                    let text = values.fill(&self.template, 4 * PATH_BYTES).unwrap_or_default();
                    self.cell(command, &text)
                }
            };
            match cell {
                Ok(cell) => self.cells.push((tasks.at_origin(origin).0, cell)),
                Err(error) => {
                    let line = String::from_utf8_lossy(&values.line.unwrap_or_default())
                        .replace('\t', ", ");
                    let row =
                        format!("row {} ({:.200})", origin + 1, line.escape_debug().to_string());
                    first_error.get_or_insert((error, row));
                    error_count += 1;
                }
            }
        }
        let Some((error, row)) = first_error else { return Ok(()) };
        let more = if error_count > 1 {
            format!(", the first of {error_count} such rows")
        } else {
            String::new()
        };
        Err(error.within(&format!("the input {:?} of {row}{more}", self.name)).about("inputs"))
    }

    fn cell(&mut self, command: &Command, text: &[u8]) -> Result<Cell> {
        let local = text.strip_prefix(b"file://").filter(|path| path.starts_with(b"/"));
        let path = if command.has_only_paths(&self.name) {
            OsStr::from_bytes(text).into()
        } else if text == NOT_AVAILABLE.as_bytes()
            && self.name != STDIN_INPUT
            && (command.front_end == FrontEnd::Http || !Path::new(NOT_AVAILABLE).exists())
        {
            return Ok(Cell::Empty);
        } else if is_url(text) && local.is_none() {
            let url = str::from_utf8(text).map_err(|_| Error::invalid("its URL is not UTF-8"))?;
            return Ok(Cell::Url(Location::parse(url.trim())?.into()));
        } else if text.starts_with(b"job:") {
            return Err(Error::invalid("a cell cannot name the outputs of a job")
                .with_hint("give them a name first: remuda put job:JOB NAME"));
        } else if Source::has_prefix(OsStr::from_bytes(text)) && local.is_none() {
            return Ok(Cell::Stored(Source::parse(OsStr::from_bytes(text))?.into()));
        } else if command.front_end == FrontEnd::Http {
            return Err(Error::invalid(
                "it names a file of your machine, which the server does not see",
            )
            .with_hint("write a URL, or upload the files and write name:NAME/PATH"));
        } else {
            existing(Path::new(""), text, local)
        };
        let hint = match text.trim_ascii() != text {
            true => "remove the blanks around it",
            false => "a relative path starts at the current folder; an empty cell gives no input",
        };
        check_local(&path, hint)?;
        let own = Extent::of_path(&path)?;
        self.extent =
            Extent { files: self.extent.files + own.files, bytes: self.extent.bytes + own.bytes };
        Ok(Cell::Local(path))
    }

    /// Returns the `{index}` of each row whose cell is empty.
    pub(super) fn empty_rows(&self) -> BTreeSet<u64> {
        self.cells
            .iter()
            .filter(|(_, cell)| matches!(cell, Cell::Empty))
            .map(|(index, _)| *index)
            .collect()
    }

    /// Returns true if some rows name URLs, which only workers can look at.
    pub(crate) fn has_urls(&self) -> bool {
        self.cells.iter().any(|(_, cell)| matches!(cell, Cell::Url(_)))
    }

    /// Imports and stores the files, and returns their tree.
    pub(super) fn store(
        self,
        cluster: &Cluster,
        client: &Client,
        job: &JobPlan,
        watcher: &mut dyn Watcher,
    ) -> Result<FileId> {
        let urls = self.cells.iter().filter_map(|(index, cell)| match cell {
            Cell::Url(location) => Some((*index, &**location)),
            _ => None,
        });
        let (indexes, urls): (Vec<u64>, Vec<&Location>) = urls.unzip();
        let mut transfers = Transfers::new(cluster, client, job.settings.replica_count, watcher);
        transfers.priority = job.settings.priority;
        let row_of = |at: usize| format!("the input {:?} of row {}", self.name, indexes[at] + 1);
        let mut imported = transfers.import_each(&urls, &row_of)?.into_iter();
        let mut folders = BTreeMap::new();
        let mut rows = Vec::with_capacity(self.cells.len());
        for (index, cell) in self.cells {
            let file = match cell {
                Cell::Empty => None,
                Cell::Local(path) => Some(RowFile::Local(path)),
                Cell::Url(location) => {
                    let name = location.file_name().unwrap_or_else(|| self.name.replace('/', "-"));
                    imported.next().map(|node| stored(name.replace('/', "-").into(), 0o644, node))
                }
                Cell::Stored(source) => {
                    let place = format!("the input {:?} of row {}", self.name, index + 1);
                    Some(
                        stored_cell(cluster, &source, &mut folders)
                            .map_err(|error| error.within(&place))?,
                    )
                }
            };
            rows.push((index, file));
        }
        let client = client.with_replicas(job.settings.replica_count);
        let mut report = |so_far| watcher.stored(Transferred::of_folder(so_far));
        let (Pointer { file, .. }, notes) =
            client.put_row_files(rows.into_iter(), job.keeps_links, &mut report)?;
        notes.into_iter().take(10).for_each(|text| watcher.note(Code::Upload, text));
        Ok(file)
    }
}

pub(crate) fn stored(name: Vec<u8>, mode: u16, node: Node) -> RowFile {
    let mode = if matches!(node, Node::File { .. }) { mode } else { 0o755 };
    RowFile::Stored(Entry { name, mode, modified: None, node })
}

/// Finds a stored file. `folders` remembers the folders of earlier rows.
pub(crate) fn stored_cell(
    cluster: &Cluster,
    source: &Source,
    folders: &mut BTreeMap<String, Resolved>,
) -> Result<RowFile> {
    let name = source.file_name();
    let path = Path::new(OsStr::from_bytes(&source.path));
    if let Some(parent) = path.parent() {
        let parent = Source { path: parent.as_os_str().as_bytes().to_vec(), ..source.clone() };
        let known = match folders.entry(parent.to_string()) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => new.insert(cluster.resolve(&parent)?),
        };
        if let Resolved::Folder(folder) = known
            && let Some(entry) = folder.entry(name.as_bytes())
            && !matches!(entry.node, Node::Link { .. })
        {
            return Ok(RowFile::Stored(entry.clone()));
        }
    }
    let name = name.as_bytes().to_vec();
    match cluster.resolve(source)? {
        Resolved::File { file, length, mode } => {
            let length = length.map_or_else(|| cluster.client().file_length(file), Ok)?;
            Ok(stored(name, mode.unwrap_or(0o644), Node::File { file, length }))
        }
        Resolved::Folder(folder) => Ok(stored(name, 0o755, Node::Folder(folder))),
        Resolved::Link(_) => Err(Error::invalid(format!("{source} is a link: name its target"))),
    }
}

/// Returns the path that a cell means: as it is, or else as a shell, a URL or Windows would spell it.
pub(crate) fn existing(folder: &Path, text: &[u8], of_url: Option<&[u8]>) -> PathBuf {
    let decoded = of_url.map(|path| Vec::from_iter(percent_encoding::percent_decode(path)));
    let own = folder.join(with_home(decoded.as_deref().unwrap_or(text)));
    let slashed = Vec::from_iter(text.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte }));
    Some(folder.join(with_home(&slashed)))
        .filter(|path| slashed != text && !own.exists() && path.exists())
        .unwrap_or(own)
}

/// Fails unless a path can be uploaded. The hint is for a missing one.
pub(crate) fn check_local(path: &Path, hint: &str) -> Result<()> {
    let shown = || format!("{:?}", path.as_os_str());
    let metadata = path.metadata().map_err(|error| {
        Error::invalid(format!("cannot find {}: {error}", shown())).with_hint(hint)
    })?;
    if node::keys::holds_keys(path) {
        return Err(Error::invalid(format!("{} holds keys, which must not be stored", shown())));
    } else if !metadata.is_file() && !metadata.is_dir() {
        return Err(Error::invalid(format!("{} is neither a file nor a folder", shown())));
    }
    std::fs::File::open(path)
        .map_err(|error| Error::invalid(format!("cannot read {}: {error}", shown())))?;
    Ok(())
}
