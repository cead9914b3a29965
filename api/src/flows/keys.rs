//! Declares the keys of a flow's file, and makes its JSON Schema.

use clap::Args;
use serde_json::{Map, Value, json};

use crate::flags::Submit;

/// The keys that only a flow has, or that mean more there, with their JSON types.
const OWN: [(&str, &str, &str); 31] = [
    ("name", "string", "The step's name within this flow"),
    (
        "shell",
        "string",
        "Text for bash, which stops at the first error. Values are quoted for their place",
    ),
    ("command", "array", "The program and its arguments"),
    ("include", "array string", "Files or folders of the project that tasks see at the same paths"),
    (
        "table",
        "string",
        "One task for each row of this CSV or TSV file, which may be job:STEP/FILE",
    ),
    ("each-line", "string", "One task for each line of this file or of job:STEP/FILE, as {line}"),
    (
        "each-file",
        "array string",
        "One task for each file that matches, such as reads/{sample}_R1.fq.gz or job:STEP/part*",
    ),
    ("up-to", "integer string", "Fail if one earlier task has more files for each-file"),
    ("rows", "string", "Take the rows of this step, without those that it skips"),
    ("where", "object", "Keep the rows whose columns have these values, or any member of a list"),
    ("where-not", "object", "Leave out the rows whose columns have these values"),
    ("group-by", "array string", "Keep one row for each value of these columns"),
    (
        "param",
        "object array string",
        "Multiply the rows by these values, or by the lines of job:STEP/FILE",
    ),
    ("input", "object array string", "NAME=PATH, a URL, name:NAME, or job:STEP[COLUMNS]/PATTERN"),
    ("optional-input", "object array string", "An input without which the task also runs"),
    ("output", "array string", "Patterns of the files that each task must make"),
    (
        "optional-output",
        "array string",
        "Patterns of the files that a task may make. Without them, their readers skip the row",
    ),
    (
        "get",
        "array string",
        "Fetch outputs: [PATTERN=]PATH. A path that ends with / takes all matches",
    ),
    ("after", "array string", "Wait for all tasks of these steps"),
    ("after-each", "array string", "Wait for the tasks of these steps with the same row"),
    ("skip-on", "array integer string", "Skip the row at these exit codes, or at any \"failure\""),
    (
        "when",
        "boolean object string",
        "Run the step only if this is true, or these variables have these values",
    ),
    ("unless", "boolean object string", "The opposite of when"),
    ("otherwise", "object", "The input that readers get for each output, if the step is off"),
    ("temporary", "boolean string", "Drop the outputs once their readers are done"),
    (
        "link-inputs",
        "boolean string",
        "Let a worker without root link to the inputs in place of copying them",
    ),
    (
        "keep-times",
        "boolean string",
        "Give the project's files their modification times, which then count for reuse",
    ),
    ("reuse", "boolean string", "With false, the step runs every time"),
    ("script", "string", "Run this script, with command as its arguments"),
    (
        "import",
        "string",
        "Add the steps of this file, as NAME-STEP. They get the other keys of this table",
    ),
    ("vars", "object", "The variables of the imported file"),
];

/// The flags of `remuda submit` that make no sense in a flow, with what to do instead.
const REFUSED: [(&str, &str); 8] = [
    ("array", "write param = { n = \"1..10\" }"),
    ("after-any", "give the earlier step skip-on = \"failure\""),
    (
        "workdir in-place only-changed",
        "tasks have folders of their own: name their files with input or include",
    ),
    ("stdin", "write shell = \"PROGRAM <{input:NAME}\""),
    ("access", "reuse cannot compare what a task reads by itself: pass that with input"),
    ("input-paths keep-links", "leave it out"),
    (
        "file wait dry-run json cluster set fresh accept until graph",
        "it belongs on the command line",
    ),
    ("job noop", "submit such a job by itself"),
];

pub(super) fn is_own(key: &str) -> bool {
    OWN.iter().any(|(own, ..)| *own == key)
}

/// Returns the advice for a flag that a step cannot have.
pub(super) fn refusal(key: &str) -> Option<&'static str> {
    REFUSED
        .iter()
        .find(|(keys, _)| keys.split(' ').any(|refused| refused == key))
        .map(|(_, advice)| *advice)
}

/// Describes all keys of a step.
pub(super) fn of_step() -> Map<String, Value> {
    let describe = |types: &str, help: &str| json!({ "description": help, "type": Vec::from_iter(types.split(' ')) });
    let mut keys = Map::new();
    for flag in Submit::augment_args(clap::Command::new("submit")).get_arguments() {
        let Some(key) =
            flag.get_long().filter(|key| refusal(key).is_none() && !key.starts_with("noop"))
        else {
            continue;
        };
        let types =
            if flag.get_action().takes_values() { "array number object string" } else { "boolean" };
        keys.insert(
            key.to_owned(),
            describe(types, &flag.get_help().map(ToString::to_string).unwrap_or_default()),
        );
    }
    keys.extend(OWN.map(|(key, types, help)| (key.to_owned(), describe(types, help))));
    keys
}

/// Returns the JSON Schema of a flow's file.
#[must_use]
pub fn schema() -> Value {
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A flow of Remuda",
        "type": "object",
        "required": ["job"],
        "additionalProperties": false,
        "properties": {
            "flow": { "type": "string", "description": "The flow's name within this folder" },
            "keep-runs": { "type": "integer", "minimum": 1, "description": "The earlier runs whose results stay [default: 4]" },
            "vars": { "type": "object", "description": "The values of {var:NAME}, which --set changes" },
            "defaults": {
                "type": "object",
                "description": "The keys of the steps that lack them",
                "additionalProperties": false,
                "properties": of_step(),
            },
            "job": {
                "type": "array",
                "description": "The steps, each below those that it reads",
                "items": { "type": "object", "required": ["name"], "additionalProperties": false, "properties": of_step() },
            },
        },
    })
}
