//! Generates `docs/reference/json.md` from the structs that the commands print. `UPDATE_EXPECT=1` rewrites the page.

use std::collections::BTreeMap;

use remuda::view;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

const HEAD: &str = "\
# JSON

<!-- Generated from the structs of `remuda::view`, by `UPDATE_EXPECT=1 make test-rust TESTS=json_page`. -->

This page lists the output of every command with `--json`. Field names and types are stable. Later versions may add
fields, so a program should ignore unknown ones. A test compares the real output of each command with this page.

Each object or array is printed on one line. \"or null\" means that the field is present but may have no value. \"may be
missing\" means that the field itself may be absent. Task indexes start at 0. Times are in seconds, or in microseconds if
the name ends with `_us`. Fields that end with `unix_us` count from 1970.
";

/// A task with its row and its result.
#[derive(schemars::JsonSchema)]
#[expect(
    dead_code,
    reason = "the columns of a table vary, so `remuda::view` has no struct for them"
)]
struct TableLine {
    /// Its number, if the job has neither lines nor rows.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    index: String,
    /// Its position in the job.
    task: u64,
    /// Its state, as the masters know it.
    state: view::TaskState,
    /// Its exit code, if it is done or has failed.
    exit_code: Option<i32>,
    /// True if it has the result of a task of an earlier job.
    reused: bool,
    /// The time from its start to its end.
    seconds: Option<f64>,
    /// The CPU time of all its processes.
    cpu_seconds: Option<f64>,
    /// The most memory that it held at once.
    peak_memory_bytes: Option<u64>,
    /// Its standard output.
    result: Option<String>,
}

/// The page so far, with the first command that prints each struct.
struct Page {
    text: String,
    commands: BTreeMap<String, &'static str>,
}

fn page() -> String {
    let mut page = Page { text: HEAD.to_owned(), commands: BTreeMap::new() };
    page.add::<view::JobStatus>("status", "One object.");
    page.add::<view::JobStatus>(
        "jobs",
        "An array of objects, the newest job first. If `--limit` (100) cuts it, a note on standard error says so.\n\
         `--unfinished` lists all jobs that have not ended.",
    );
    for change in ["cancel", "hold", "release", "priority", "update"] {
        page.add::<view::JobStatus>(change, "One object, the job after the change.");
    }
    page.add::<view::JobStatus>("forget", "One object, the last state of the job.");
    page.add::<view::TaskRun>(
        "tasks",
        "An array of objects, one for each range of consecutive tasks with the same outcome.",
    );
    page.add::<view::RunningTask>(
        "tasks --running",
        "An array of objects, one for each task that is running.",
    );
    page.add::<view::Submitted>("submit", "One object.");
    page.add::<view::Plan>("submit --dry-run", "One object.");
    page.add::<view::Retried>("retry", "One object.");
    page.add::<view::Explanation>("explain", "One object.");
    page.add::<view::Accounting>("accounting", "One object.");
    page.add::<TableLine>(
        "results",
        "One object a line, for each task. In place of `index`, it may have `line` or [the columns of its row](outputs.md#the-table-of-results).",
    );
    page.add::<view::Report>("report", "One object.");
    page.add::<view::Name>("ls", "An array of objects, one for each name.");
    page.add::<view::Entry>("ls SOURCE", "An array of objects, one for each entry of the folder `name:…`, `file:…` or `job:JOB/TASK`.");
    page.add::<view::OutputSize>(
        "ls job:JOB",
        "An array of objects, one for each task that has outputs.",
    );
    page.add::<view::Node>("nodes", "An array of objects, one for each node.");
    page.add::<view::NodeUpdate>(
        "nodes --follow",
        "One object a line, until the command is interrupted.",
    );
    page.add::<view::Node>(
        "nodes forget",
        "An array of objects, the last state of the forgotten nodes.",
    );
    page.add::<view::Pool>("pool list", "An array of objects, one for each pool.");
    page.add::<view::DataCheck>(
        "check",
        "One object. The exit code is 1 if a finding is not `given_up`.",
    );
    page.add::<view::Health>(
        "health",
        "One object. The exit code is 0 if `state` is `ok`, otherwise 1.",
    );
    page.add::<view::Diagnosis>(
        "doctor",
        "One object, also with `--local`. The exit code is 1 if `state` is `fault`, otherwise 0. See the\n\
         [checks](../operate/machines.md#check).",
    );
    page.add::<view::AccessKey>("access", "An array of objects, one for each key.");
    page.add::<view::Token>("token new", "One object.");
    page.add::<view::Secret>("secret list", "An array of objects, one for each secret.");
    page.add::<view::Event>("events", "One object a line, the oldest event first.");
    page.add::<view::Storage>("df", "One object.");
    page.add::<view::SpaceUse>("df --usage", "One object.");
    page.add::<view::Removed>(
        "undo",
        "An array of objects, the newest first. With a name or a job, it has the one that is back.",
    );
    page.add::<view::Ring>(
        "ring status",
        "One object. The counters of a node come from its last report to the leading master. They are 0 if the node has not\n\
         reported to that master.",
    );
    page.add::<view::LackingBlock>(
        "ring lacking",
        "An array of objects, at most 4,096 for each storage node.",
    );
    page.add::<view::Register>(
        "register get",
        "One object. The exit code is 1 if `written` is false. With `--node`, the object describes that node's replica.",
    );
    page.add::<view::Register>("register set", "One object, the stored value.");
    page.add::<view::Register>(
        "register watch",
        "One object a line, until the command is interrupted.",
    );
    page.add::<view::Value>(
        "kv get",
        "One object. If the key does not exist, the command prints nothing and exits with 1.",
    );
    page.add::<view::Value>("kv list", "An array of objects, in the order of the keys.");
    page.add::<launch::dev::ProcessJson>(
        "dev status",
        "An array of objects, one for each process of a local cluster.",
    );
    page.add::<bench::Line>("bench", "One object a line, one for each figure.");
    page.text
}

impl Page {
    fn add<T: JsonSchema>(&mut self, command: &'static str, shape: &str) {
        self.text += &format!("\n## `remuda {command}`\n\n{shape}\n");
        let first = *self.commands.entry(T::schema_id().into()).or_insert(command);
        if first != command {
            self.text += &format!("It comes with the fields of `remuda {first}`.\n");
            return;
        }
        // With `for_serialize`, "null" and "missing" stay different.
        let settings =
            SchemaSettings::default().for_serialize().with(|it| it.inline_subschemas = true);
        self.text += "\n| field | type | meaning |\n| --- | --- | --- |\n";
        self.add_fields("", settings.into_generator().into_root_schema_for::<T>().as_value());
    }

    fn add_fields(&mut self, path: &str, object: &Value) {
        let Some(fields) = object["properties"].as_object() else { return };
        // Only this list has the order of the struct.
        let required: Vec<&str> = list(&object["required"]).filter_map(Value::as_str).collect();
        let optional = fields.keys().map(String::as_str).filter(|it| !required.contains(it));
        for name in required.iter().copied().chain(optional) {
            let field = &fields[name];
            let missing = if required.contains(&name) { "" } else { ", may be missing" };
            let meaning = field["description"]
                .as_str()
                .expect("every field has a comment")
                .replace('\n', " ");
            self.text += &format!("| `{path}{name}` | {}{missing} | {meaning} |\n", kind(field));
            self.add_fields(&format!("{path}{name}."), field);
            self.add_fields(&format!("{path}{name}[]."), &field["items"]);
        }
    }
}

fn kind(field: &Value) -> String {
    let choices = list(&field["oneOf"]).chain(list(&field["anyOf"])).map(kind);
    let names = list(&field["type"]).chain([&field["type"]]).filter_map(Value::as_str);
    let kinds = names.map(|name| match (name, field["const"].as_str()) {
        (_, Some(word)) => format!("`{word}`"),
        ("string", _) if field["format"] == "uuid" => "UUID".to_owned(),
        ("object", _) if field["properties"].is_null() => "any object".to_owned(),
        ("array", _) if field["items"]["type"] != "object" => {
            format!("array of {}s", kind(&field["items"]))
        }
        _ => name.to_owned(),
    });
    choices.chain(kinds).collect::<Vec<_>>().join(" or ")
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[test]
fn the_page_is_up_to_date() {
    expect_test::expect_file!["../../docs/reference/json.md"].assert_eq(&page());
}
