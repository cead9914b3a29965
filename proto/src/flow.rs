//! What the workers learn about a step of a flow, and what its tasks tell their readers.
//!
//! See `docs/internals/decisions/tasks/flows.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::ids::{FileId, JobId};
use crate::mirror::RawPath;
use crate::tree::ModificationTime;

/// The input that keeps a step's plan and files from garbage collection. Tasks do not see it.
pub const KEEPING_INPUT: &str = ".step";

/// The first argument that makes the worker's program plan a flow.
pub const PLAN_ENTRY: &str = "--plan";

/// The output with a task's [`Report`], unless that is the default one.
pub const REPORT_OUTPUT: &str = ".step";

/// The folder with a task's inputs, from its working folder.
pub const INPUTS_FOLDER: &str = "inputs";

/// The endings of the files that programs look for beside a file.
const INDEX_ENDINGS: [&str; 13] =
    ["bai", "csi", "crai", "tbi", "fai", "gzi", "idx", "dict", "amb", "ann", "bwt", "pac", "sa"];

/// What the tasks of a step share. In its file, and then in the job's pages, each task's encoded [`TaskPlan`]
/// follows as a list of bytes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StepPlan {
    pub name: String,
    pub rules: StepRules,
    /// The folders of the task's working folder that its `PATH` begins with.
    pub search_path: Vec<RawPath>,
    pub project: Arc<ProjectPlan>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProjectPlan {
    /// The visible paths of the project that the step does not get. A task that misses one fails.
    pub withheld: BTreeSet<RawPath>,
    /// Those folders among them whose entries are not listed there.
    pub unlisted: BTreeSet<RawPath>,
    /// The included script that runs in place of the job's copy of it, so that it finds those beside it.
    pub program: Option<RawPath>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StepRules {
    pub inputs: Vec<InputRule>,
    /// The exit codes by which a task skips its row.
    pub skip_codes: Vec<i32>,
    /// Those of the job's patterns that need no match.
    pub optional_outputs: Vec<String>,
    /// True if a link into the worker's mount is wanted in place of a copy of the inputs.
    pub links_inputs: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InputRule {
    pub name: String,
    pub kind: InputKind,
    /// True if the task also runs without it.
    pub is_optional: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputKind {
    Single,
    List,
    /// Only the outcome of other tasks counts.
    Gate,
    /// The file of an earlier task that has made the row.
    Piece,
    /// A file of the project, which the task sees at the input's name.
    Included,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TaskPlan {
    /// The cells of its row with NUL between them, for people. A task with an earlier result has nothing else.
    pub line: String,
    /// The columns and variables that reach it. See [`list_value`].
    pub values: BTreeMap<String, String>,
    /// The tree from which it begins, unless it has saved one itself.
    pub checkpoint: Option<FileId>,
    /// One list for each [`InputRule`].
    pub inputs: Vec<Vec<PlannedFile>>,
}

/// A file or folder of an input.
#[derive(Debug, Serialize, Deserialize)]
pub struct PlannedFile {
    /// The folder below [`INPUTS_FOLDER`], which may be empty.
    pub folder: String,
    pub source: FileSource,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum FileSource {
    /// A file or folder, and then its indexes.
    Stored(Vec<StoredFile>),
    /// The empty path stands for all files of the task, as a folder.
    Output { task: TaskAddress, path: Vec<u8> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskAddress {
    pub job: JobId,
    pub task: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredFile {
    pub name: Vec<u8>,
    pub mode: u16,
    pub file: FileId,
    pub length: u64,
    pub is_tree: bool,
    /// Set only if the task must know which of the project's files are newer.
    pub times: Option<Times>,
}

/// The modification times that an input has in the project.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Times {
    OfFile(ModificationTime),
    /// The stored [`TimesByPath`] of a folder's files.
    OfFolder {
        file: FileId,
        length: u64,
    },
}

pub type TimesByPath = BTreeMap<Vec<u8>, ModificationTime>;

/// Returns true for the path of a file by which `make` or `ninja` compares times.
#[must_use]
pub fn is_build_file(path: &[u8]) -> bool {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    ["Makefile", "makefile", "GNUmakefile"].iter().any(|start| name.starts_with(start.as_bytes()))
        || [".mk", ".mak", ".make", ".ninja"].iter().any(|end| name.ends_with(end.as_bytes()))
}

/// What the masters' "done" does not tell. Since format 6, the planner knows all but the first and the last field,
/// and tasks leave those empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub outcome: Outcome,
    /// The columns that were known only at run time.
    pub values: BTreeMap<String, String>,
    /// The names of the files that have made its row.
    pub pieces: Vec<String>,
    /// The skips in this task and in all before it.
    pub skips: BTreeSet<Skip>,
    /// The first notices of the temporary tasks before it.
    pub notices: BTreeSet<String>,
    /// True if it builds on a failure.
    pub lacks_failed: bool,
    /// The times of its files, for a reader that compares them.
    pub times: TimesByPath,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    #[default]
    Ran,
    Skipped {
        reason: String,
    },
    /// In format 5: an earlier step has skipped its row.
    LeftOut,
    /// In format 5: an earlier step has made fewer files than it might have.
    Unused,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Skip {
    pub step: String,
    pub row: String,
    pub reason: String,
    /// True if the task has run, and a list of its inputs lacks that row.
    pub is_of_list: bool,
}

/// Returns the value of a variable that gives a word for each member. No other value has a NUL.
#[must_use]
pub fn list_value(members: &[String]) -> String {
    format!("\0{}", String::from_iter(members.iter().flat_map(|member| [member, "\0"])))
}

/// Returns the words that a value gives.
#[must_use]
pub fn words_of_value(value: &str) -> Vec<&str> {
    match value.strip_prefix('\0') {
        Some(members) => members.split_terminator('\0').collect(),
        None => vec![value],
    }
}

/// Returns the paths that an index of this file may have, such as `a.bam.bai` and `a.bai`.
#[must_use]
pub fn index_paths(path: &[u8]) -> Vec<Vec<u8>> {
    let with = |stem: &[u8], ending: &str| [stem, b".", ending.as_bytes()].concat();
    let mut paths = Vec::from(INDEX_ENDINGS.map(|ending| with(path, ending)));
    for (own, ending) in [(".bam", "bai"), (".cram", "crai"), (".fa", "dict"), (".fasta", "dict")] {
        paths.extend(path.strip_suffix(own.as_bytes()).map(|stem| with(stem, ending)));
    }
    paths
}

#[must_use]
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("the parts of a flow have an encoding")
}

#[must_use]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}

/// Decodes a value, and the one that a later format has put behind it.
#[must_use]
pub fn decode_with_tail<T: DeserializeOwned, Tail: DeserializeOwned>(
    bytes: &[u8],
) -> Option<(T, Option<Tail>)> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some((value, if rest.is_empty() { None } else { Some(decode(rest)?) }))
}

/// Decodes values that follow each other.
#[must_use]
pub fn decode_all<T: DeserializeOwned>(mut bytes: &[u8]) -> Option<Vec<T>> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
        values.push(value);
        bytes = rest;
    }
    Some(values)
}
