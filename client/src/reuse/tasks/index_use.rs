//! Finds out if the tasks of a job depend on their numbers, which `--reuse=rows` and retries change.

use std::collections::BTreeMap;

use proto::description::{Input, InputSource, JobDescription, Options, Program, Runtime};
use proto::ids::{FileId, JobId};
use proto::tree::{Folder, Node};

use super::trees::{Trees, is_executable};
use super::version::Version;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::named_files::{
    NUMBERS, NamedFiles, SCRIPT_BYTES, has, has_name_of_script, number_in, path_of, words,
};
use crate::jobs::retry::RetryDraft;

/// The most files of a job that are read.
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
        depth: usize,
        is_hidden: bool,
    ) -> Result<(), ClientError> {
        for entry in folder.entries() {
            let is_hidden = is_hidden || entry.name.starts_with(b".");
            // Programs such as make and snakemake find their file without being told.
            let is_script = is_executable(entry.mode)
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
                        self.add_folder(
                            trees,
                            &inner,
                            crate::files::tree::deeper(depth)?,
                            is_hidden,
                        )?;
                    }
                }
            }
        }
        Ok(())
    }

    fn add_named(&mut self, text: &[u8]) {
        // A name may follow a flag at once, as in `awk -fprogram`.
        let attached = words(text).filter_map(|word| word.strip_prefix(b"-")?.get(1..));
        let paths = words(text).chain(attached).chain([text]);
        for name in paths.filter_map(|path| path.rsplit(|byte| *byte == b'/').next()) {
            self.to_read.extend(self.others.remove(name).unwrap_or_default());
        }
    }
}

impl Version<'_> {
    /// Returns true if the command, a row, or a script that all tasks have shows that they depend on their
    /// numbers, or if there are too many scripts to tell.
    pub(super) fn uses_index(
        &self,
        script: &[u8],
        trees: &mut Trees<'_>,
    ) -> Result<bool, ClientError> {
        let Runtime::Command { arguments, .. } = &self.job.runtime else { return Ok(true) };
        let outputs = self.job.outputs.iter().map(String::as_bytes);
        let mut patterns = arguments.iter().map(Vec::as_slice).chain(outputs);
        Ok(patterns.any(|pattern| has(pattern, "{index") || has(pattern, "{#}"))
            || self.tasks.list.as_ref().is_some_and(|list| number_in(&list.text).is_some())
            || mentions(&self.job, &self.options, script, &NUMBERS, trees)? != Some(false))
    }
}

impl Client {
    /// Returns true if the command of a job, or a script that all its tasks have, has this word.
    pub fn has_word(&self, job: JobId, word: &str) -> Result<bool, ClientError> {
        let (full, script) = self.describe_fully(job)?;
        let options = full.options();
        let job = self.whole_description(full.description)?;
        let is_carried = mentions(&job, &options, &script, &[word], &mut Trees::new(self))?;
        Ok(is_carried == Some(true) || NamedFiles::of(&job, &script, None).has_word(word))
    }

    /// Warns if the tasks of a retry read a number that differs from their first one.
    pub fn note_of_new_numbers(&self, retry: &RetryDraft) -> Option<String> {
        let tasks = &retry.description.retry.as_ref()?.tasks;
        if matches!(&tasks[..], [only] if only.start == 0) {
            return None;
        }
        let found = mentions(
            &retry.description,
            &retry.options,
            &retry.script,
            &["REMUDA_TASK"],
            &mut Trees::new(self),
        );
        matches!(found, Ok(Some(true))).then(|| {
            "a retry counts $REMUDA_TASK from 0 again; for seeds and names, use $REMUDA_INDEX, which stays".into()
        })
    }
}

/// Looks for any of the `variables` in a job's command and scripts. Returns `None` if those are too many.
fn mentions(
    job: &JobDescription,
    options: &Options,
    script: &[u8],
    variables: &[&str],
    trees: &mut Trees<'_>,
) -> Result<Option<bool>, ClientError> {
    let Runtime::Command { program, arguments } = &job.runtime else { return Ok(None) };
    let has_one = |text: &[u8]| variables.iter().any(|name| has(text, name));
    let values = job.environment.iter().map(|(_, value)| value.as_bytes());
    let mut texts =
        Vec::from_iter(arguments.iter().map(Vec::as_slice).chain(values).chain([script]));
    if texts.iter().any(|text| has_one(text)) {
        return Ok(Some(true));
    }
    let mut files = shared_files(job, options, trees)?;
    match program {
        Program::File(file) if script.is_empty() => files.to_read.push(*file),
        Program::Path(path) => texts.push(path),
        _ => {}
    }
    texts.iter().for_each(|text| files.add_named(text));
    let mut read_count = 0;
    while let Some(&file) = files.to_read.get(read_count) {
        if files.to_read.len() > READ_FILES {
            return Ok(None);
        }
        read_count += 1;
        match trees.client.get_range(file, 0..SCRIPT_BYTES) {
            Ok(text) if has_one(&text) => return Ok(Some(true)),
            Ok(text) => files.add_named(&text),
            // A dry run has not stored a new script, which no old job has either.
            Err(error) if error.is_of_gone_data() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(false))
}

fn shared_files(
    job: &JobDescription,
    options: &Options,
    trees: &mut Trees<'_>,
) -> Result<SharedFiles, ClientError> {
    let mut files = SharedFiles::default();
    let is_shared = |input: &&Input| input.entry.is_empty() && !options.is_software(&input.name);
    for input in job.inputs.iter().filter(is_shared) {
        match input.source {
            InputSource::File { file, length, .. } if length <= SCRIPT_BYTES => {
                files.to_read.push(file)
            }
            InputSource::Tree { tree, .. } => {
                match trees.tree(tree).and_then(|root| files.add_folder(trees, &root, 0, false)) {
                    Err(error) if !error.is_of_gone_data() => return Err(error),
                    _ => {}
                }
            }
            _ => {}
        }
    }
    Ok(files)
}
