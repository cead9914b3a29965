//! Selects among the outputs of a flow's task, for the steps that read them and for fetching.

use std::collections::BTreeMap;

use proto::flow::{self, REPORT_OUTPUT, Report};
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;
use serde::{Deserialize, Serialize};
use template::pattern::Pattern;

use super::output_paths::output_path;
use super::outputs::{content_id, output_length};
use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The outputs of a done task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepResult {
    pub report: Report,
    /// In the order of their names.
    outputs: Vec<Output>,
}

/// A file or folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OutputMatch {
    pub path: Vec<u8>,
    /// Their names continue that path. So that of a single file is empty.
    pub outputs: Vec<Output>,
}

impl OutputMatch {
    #[must_use]
    pub fn file_name(&self) -> &[u8] {
        self.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
    }

    /// Returns its outputs as if it lay at `path`.
    pub fn moved_to(&self, path: &[u8]) -> impl Iterator<Item = Output> {
        self.outputs.iter().map(move |output| {
            let name = if output.name.is_empty() {
                path.to_vec()
            } else {
                [path, &output.name].join(&b'/')
            };
            Output { name, ..output.clone() }
        })
    }
}

impl StepResult {
    pub fn of(client: &Client, mut outputs: Vec<Output>) -> Result<StepResult, ClientError> {
        client.expand(&mut outputs)?;
        let mut report = Report::default();
        if let Some(position) =
            outputs.iter().position(|output| output.name == REPORT_OUTPUT.as_bytes())
        {
            let bytes = client.read_output(&outputs.remove(position))?;
            report = flow::decode(&bytes).ok_or(ClientError::OtherAnswer)?;
        }
        outputs.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(StepResult { report, outputs })
    }

    /// Replaces each packed content with its UUID.
    pub(crate) fn into_digests(mut self) -> Result<StepResult, ClientError> {
        for output in &mut self.outputs {
            output.content =
                OutputContent::File { file: content_id(output)?, length: output_length(output) };
        }
        Ok(self)
    }

    /// Returns the outputs whose names begin with some bytes.
    fn beginning_with<'a>(&'a self, start: &'a [u8]) -> impl Iterator<Item = &'a Output> {
        let first = self.outputs.partition_point(|output| &output.name[..] < start);
        self.outputs[first..].iter().take_while(move |output| output.name.starts_with(start))
    }

    /// Returns the one of [`StepResult::matches`] that has this path.
    #[must_use]
    pub fn at(&self, path: &[u8]) -> Option<OutputMatch> {
        if let Ok(text @ ("" | "stdout" | "stderr")) = str::from_utf8(path) {
            return self.matches(text).pop();
        }
        let folder = [path, b"/"].concat();
        let itself = self.beginning_with(path).take_while(|output| output.name == path);
        let inside = |output: &Output| Output {
            name: output.name.get(folder.len()..).unwrap_or_default().to_vec(),
            ..output.clone()
        };
        let outputs = Vec::from_iter(itself.chain(self.beginning_with(&folder)).map(inside));
        (!outputs.is_empty()).then(|| OutputMatch { path: path.to_vec(), outputs })
    }

    /// Returns the matches of a pattern, with numbers in their order. The empty pattern gives one folder of all
    /// files, and a stream matches only its name.
    #[must_use]
    pub fn matches(&self, text: &str) -> Vec<OutputMatch> {
        let files = self.outputs.iter().filter(|output| !output.name.is_empty());
        match text {
            "" => return vec![OutputMatch { path: Vec::new(), outputs: files.cloned().collect() }],
            "stdout" | "stderr" => return vec![self.stream(text)],
            _ => {}
        }
        let pattern = Pattern::new(text);
        let mut found = BTreeMap::<&[u8], Vec<Output>>::new();
        for output in files {
            let name = &output.name;
            let mut ends =
                (1..=name.len()).filter(|end| name.get(*end).is_none_or(|byte| *byte == b'/'));
            if let Some(end) = ends.find(|end| pattern.matches(&name[..*end])) {
                let inside = name.get(end + 1..).unwrap_or_default().to_vec();
                found
                    .entry(&name[..end])
                    .or_default()
                    .push(Output { name: inside, ..output.clone() });
            }
        }
        let mut matches = Vec::from_iter(
            found.into_iter().map(|(path, outputs)| OutputMatch { path: path.to_vec(), outputs }),
        );
        matches.sort_by_cached_key(|found| with_padded_numbers(&found.path));
        matches
    }

    /// Returns the indexes that the task has made of one of its files.
    #[must_use]
    pub fn indexes_of(&self, file: &OutputMatch) -> Vec<OutputMatch> {
        let mut paths = flow::index_paths(&file.path);
        paths.sort();
        let indexes = paths.iter().filter_map(|path| self.at(path));
        indexes
            .filter(|index| matches!(&index.outputs[..], [only] if only.name.is_empty()))
            .collect()
    }

    /// Returns the times of a match's files that the task has reported, by their paths inside it.
    #[must_use]
    pub fn times_of(&self, found: &OutputMatch) -> flow::TimesByPath {
        let with_time = |output: &Output| {
            let path = node::text::tidy_path(&[b".", &found.path[..], &output.name].join(&b'/'));
            Some((output.name.clone(), *self.report.times.get(&path)?))
        };
        if self.report.times.is_empty() {
            return Default::default();
        }
        found.outputs.iter().filter_map(with_time).collect()
    }

    /// An empty stream is not stored.
    fn stream(&self, name: &str) -> OutputMatch {
        let stored = self.outputs.iter().find(|output| output_path(output) == name.as_bytes());
        let file = Output {
            kind: OutputKind::File,
            name: Vec::new(),
            mode: 0o644,
            is_cut: stored.is_some_and(|stream| stream.is_cut),
            content: stored
                .map_or(OutputContent::Packed(Vec::new()), |stream| stream.content.clone()),
        };
        OutputMatch { path: name.into(), outputs: vec![file] }
    }
}

/// Makes `part2` sort before `part10`.
#[must_use]
pub fn with_padded_numbers(path: &[u8]) -> Vec<u8> {
    let mut padded = Vec::new();
    for run in path.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            padded.resize(padded.len() + 20_usize.saturating_sub(run.len()), b'0');
        }
        padded.extend(run);
    }
    padded
}
