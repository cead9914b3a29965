//! Selects the outputs of a task by their path.

use proto::segment::{Output, OutputContent, OutputRef, Section, TaskOutputs};
use proto::status::OutputKind;

/// Returns the path of an output within its task: the file name, or the name of the stream.
#[must_use]
pub fn output_path(output: &Output) -> &[u8] {
    match output.kind {
        OutputKind::Stdout => b"stdout",
        OutputKind::Stderr => b"stderr",
        _ => &output.name,
    }
}

/// The output of a task at one path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutputAt {
    /// A file, a stream or a link.
    One(Output),
    /// The content of a folder, with names relative to that folder.
    Folder(Vec<Output>),
}

/// Returns what a task with these outputs has at a path.
#[must_use]
pub fn at(outputs: Vec<Output>, path: &[u8]) -> Option<OutputAt> {
    if path.is_empty() {
        return Some(OutputAt::Folder(outputs));
    }
    let mut inside = Vec::new();
    let mut is_folder = false;
    for mut output in outputs {
        let Some(rest) = output_path(&output).strip_prefix(path) else {
            continue;
        };
        match rest {
            [] if output.kind == OutputKind::Folder => is_folder = true,
            [] => return Some(OutputAt::One(output)),
            [b'/', name @ ..] => {
                output.name = name.to_vec();
                inside.push(output);
            }
            _ => {}
        }
    }
    if is_folder || !inside.is_empty() {
        return Some(OutputAt::Folder(inside));
    }
    let kind = match path {
        b"stdout" => OutputKind::Stdout,
        b"stderr" => OutputKind::Stderr,
        _ => return None,
    };
    Some(OutputAt::One(empty_stream(kind)))
}

pub(crate) fn empty_stream(kind: OutputKind) -> Output {
    let content = OutputContent::Packed(Vec::new());
    Output { kind, name: Vec::new(), mode: 0, is_cut: false, content }
}

/// Returns the outputs of the last attempt of each task in a section for which `counts` returns
/// true.
pub(crate) fn accepted(section: &Section<'_>, counts: impl Fn(u64) -> bool) -> Vec<TaskOutputs> {
    let mut found: Vec<TaskOutputs> = Vec::new();
    for output in section.outputs() {
        let task = output.task.0;
        if !counts(task) {
            continue;
        }
        // Every attempt with an outcome has an entry, even if it wrote nothing.
        let behind = section.entries.partition_point(|entry| entry.task_index <= task);
        let entry = behind.checked_sub(1).and_then(|at| section.entries.get(at));
        if entry.is_none_or(|it| (it.task_index, it.attempt) != (task, output.attempt)) {
            continue;
        }
        match found.last_mut().filter(|last| last.task_index == task) {
            Some(last) => last.outputs.push(owned_output(&output)),
            None => found.push(TaskOutputs {
                task_index: task,
                attempt: output.attempt,
                outputs: vec![owned_output(&output)],
            }),
        }
    }
    found
}

/// Returns the outputs of all tasks in these sections, whether or not the masters accepted them.
pub(crate) fn all_with_notices(sections: &[Section<'_>]) -> Vec<TaskOutputs> {
    sections.iter().flat_map(|it| accepted(it, |_| true)).collect()
}

/// Returns stored outputs without the workers' notices and traces.
pub(crate) fn as_written(mut tasks: Vec<TaskOutputs>) -> Vec<TaskOutputs> {
    tasks.iter_mut().for_each(|task| task.outputs.retain(|it| !it.is_notices() && !it.is_trace()));
    tasks.retain(|task| !task.outputs.is_empty());
    tasks
}

/// Copies an output out of its segment.
#[must_use]
pub fn owned_output(output: &OutputRef<'_>) -> Output {
    let content = match output.content {
        Ok(bytes) => OutputContent::Packed(bytes.to_vec()),
        Err(file) => OutputContent::File { file, length: output.length },
    };
    let kind = output.kind;
    let mode = output.mode;
    let is_cut = output.is_cut;
    Output { kind, name: output.name.to_vec(), mode, is_cut, content }
}
