//! Finds out if the tasks of a job depend on their numbers, so that `--reuse=rows` must not move them.

use std::collections::BTreeMap;

use proto::description::{Input, InputSource, Program, Runtime};
use proto::ids::FileId;
use proto::tree::{Folder, Node};

use super::version::{Trees, Version};
use crate::error::ClientError;
use crate::named_files::{SCRIPT_BYTES, has, has_name_of_script, number_in, path_of, words};

/// The most files of a job that are read. With more, the tasks count as depending on their numbers.
const READ_FILES: usize = 2_000;

/// The small files that all tasks have.
#[derive(Default)]
struct SharedFiles {
    /// Those that look like scripts, or that the command or one of these names.
    to_read: Vec<FileId>,
    /// The others, by the last part of their paths.
    others: BTreeMap<Vec<u8>, Vec<FileId>>,
}

impl SharedFiles {
    /// In a hidden folder, such as `.git` or `.venv`, a file counts only if it is named.
    fn add_folder(
        &mut self,
        trees: &mut Trees<'_>,
        folder: &Folder,
        (depth, is_hidden): (usize, bool),
    ) -> Result<(), ClientError> {
        for entry in folder.entries() {
            let is_hidden = is_hidden || entry.name.starts_with(b".");
            // Programs such as make and snakemake find their file without being told.
            let is_script = entry.mode & 0o100 != 0
                || has_name_of_script(path_of(&entry.name))
                || entry.name.ends_with(b"file");
            match entry.node {
                Node::File { length, .. } if length > SCRIPT_BYTES => {}
                Node::File { file, .. } if is_script && !is_hidden => self.to_read.push(file),
                Node::File { file, .. } => {
                    self.others.entry(entry.name.clone()).or_default().push(file);
                }
                _ => {
                    if let Some(inner) = trees.folder(&entry.node)? {
                        self.add_folder(trees, &inner, (crate::tree::deeper(depth)?, is_hidden))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn add_named(&mut self, text: &[u8]) {
        for name in words(text).chain([text]).filter_map(|it| it.rsplit(|it| *it == b'/').next()) {
            self.to_read.extend(self.others.remove(name).unwrap_or_default());
        }
    }
}

impl Version<'_> {
    /// Returns true if the command, or a script that all tasks have, shows that they depend on their numbers.
    pub(super) fn uses_index(
        &self,
        script: &[u8],
        trees: &mut Trees<'_>,
    ) -> Result<bool, ClientError> {
        let Runtime::Command { program, arguments } = &self.job.runtime else { return Ok(true) };
        let outputs = self.job.outputs.iter().map(String::as_bytes);
        let patterns = arguments.iter().map(Vec::as_slice).chain(outputs);
        let values = self.job.environment.iter().map(|it| it.1.as_bytes());
        let mut texts = Vec::from_iter(patterns.clone().chain(values).chain([script]));
        if patterns.into_iter().any(|it| has(it, "{index}"))
            || texts.iter().any(|it| number_in(it).is_some())
        {
            return Ok(true);
        }
        let mut files = self.shared_files(trees)?;
        match program {
            Program::File(file) if script.is_empty() => files.to_read.push(*file),
            Program::Path(path) => texts.push(path),
            _ => {}
        }
        texts.iter().for_each(|it| files.add_named(it));
        let mut read_count = 0;
        while let Some(&file) = files.to_read.get(read_count) {
            if files.to_read.len() > READ_FILES {
                return Ok(true);
            }
            read_count += 1;
            match trees.client.get_range(file, 0..SCRIPT_BYTES) {
                Ok(text) if number_in(&text).is_some() => return Ok(true),
                Ok(text) => files.add_named(&text),
                // A dry run has not stored a new script, which no old job has either.
                Err(error) if error.is_of_gone_data() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    fn shared_files(&self, trees: &mut Trees<'_>) -> Result<SharedFiles, ClientError> {
        let mut files = SharedFiles::default();
        let is_shared = |it: &&Input| it.entry.is_empty() && !self.options.is_software(&it.name);
        for input in self.job.inputs.iter().filter(is_shared) {
            match input.source {
                InputSource::File { file, length, .. } if length <= SCRIPT_BYTES => {
                    files.to_read.push(file);
                }
                InputSource::Tree { tree, .. } => {
                    match trees.tree(tree).and_then(|it| files.add_folder(trees, &it, (0, false))) {
                        Err(error) if !error.is_of_gone_data() => return Err(error),
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        Ok(files)
    }
}
