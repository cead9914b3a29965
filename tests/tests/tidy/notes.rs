//! Makes `docs/reference/notes.md` from the catalogue, and checks the codes against their uses.
//! `UPDATE_EXPECT=1` rewrites the page.

use client::{CATALOGUE, Code, RunReason};

use crate::none;
use crate::source::{has_word, tree};

const INTRODUCTION: &str = "# Notes, notices and reasons

A *note* is a remark of a command. A *notice* is a worker's remark on a task, which is stored beside its outputs.
Sentences may change between releases, and codes do not.

`REMUDA_SILENCE=reused,sending` keeps commands and Python from printing notes and notices with these codes. Errors, questions, JSON and
the pages of a job stay as they are. Unknown codes are ignored.

| Where | The code is |
| --- | --- |
| a command's standard error | in brackets after `note:` |
| `submit --dry-run --json`, and a submission over HTTP | in `note_codes` |
| Python | `RemudaWarning.code` |
";

fn table_head(title: &str) -> String {
    format!("\n## {title}\n\n| Code | Meaning |\n| --- | --- |\n")
}

#[test]
fn the_page_of_notes_has_the_catalogue() {
    let mut page = INTRODUCTION.to_owned();
    for section in CATALOGUE.chunk_by(|one, next| one.section == next.section) {
        page += &table_head(section[0].section);
        page.extend(
            section.iter().map(|entry| format!("| `{}` | {} |\n", entry.name, entry.meaning)),
        );
    }
    page += &table_head("Why tasks run in spite of reuse");
    page.extend(RunReason::ALL.map(|(name, words)| format!("| `{name}` | N {words} |\n")));
    page += &table_head("Reasons in `remuda explain --json`");
    page.extend(
        proto::status::Reason::ALL
            .iter()
            .map(|(_, name, meaning)| format!("| `{name}` |{meaning} |\n")),
    );
    expect_test::expect_file!["../../../docs/reference/notes.md"].assert_eq(&page);
}

#[test]
fn each_code_is_used_and_python_uses_no_other() {
    let files = tree();
    let mut of_python = Vec::new();
    for file in files.iter().filter(|file| file.path.starts_with("python/remuda/")) {
        let calls = [" say(", " warn(", "note_once("]
            .into_iter()
            .flat_map(|call| file.text.split(call).skip(1));
        of_python.extend(
            calls.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next()),
        );
    }
    let unknown = of_python.iter().filter(|name| Code::from_name(name).is_none());
    none("a code that the catalogue lacks", unknown.map(|name| (*name).to_owned()).collect());

    let unused = CATALOGUE.iter().filter(|entry| {
        let path = format!("Code::{:?}", entry.code);
        !of_python.contains(&entry.name) && !files.iter().any(|file| has_word(&file.code, &path))
    });
    none("a code without a note", unused.map(|entry| entry.name.to_owned()).collect());
}
