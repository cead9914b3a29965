//! Warns about job settings that are valid but probably unintended.

use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use client::{CheckedDraft, Code, Notes, Tasks};
use node::display::format_bytes;
use proto::description::{PATH_BYTES, WORKDIR_INPUT, input_placeholder};

use crate::command::Input;
use crate::command::{self, Command, Program, Start};
use crate::error::Result;
use crate::file_rows::{FILE_INPUT, has_file_columns};
use crate::flags::start_of;
use crate::front_end::FrontEnd;

/// A `--workdir` larger than this gets a note about its size.
const LARGE_BYTES: u64 = 1 << 30;

impl Command {
    /// Warns about the text of `--array`.
    pub(super) fn note_numbers(&mut self, text: &str) {
        let is_array = matches!(self.tasks, command::Tasks::Array { .. });
        let single = text.parse::<u64>().ok().filter(|count| *count > 1 && is_array).map(|count| {
            format!(
                "--array {count} is one task with that number; {count} tasks are --array 1-{count}"
            )
        });
        let padded = text
            .split([',', '-', ':', '%'])
            .find(|number| number.len() > 1 && number.starts_with('0'));
        let padded = padded.map(|padded| {
            format!(
                "{{index}} drops the zeros of {padded}; to keep them: seq -w FIRST LAST | remuda submit --each-line - …"
            )
        });
        self.notes.push(Code::ArrayText, single.into_iter().chain(padded));
    }

    /// Warns of a command that is written as for `remuda run`.
    fn about_habits(&self, words: &[String]) -> Option<String> {
        let has = |text: &str| words.iter().any(|word| word.contains(text));
        let has_files = !self.file_patterns.is_empty();
        let uses_file = has(&input_placeholder(FILE_INPUT));
        // A script of the user's own may read the task's variables.
        let has_script = !matches!(self.program, Program::Path(_))
            || self.local_program().is_some()
            || self.start != Start::Scratch;
        let text = if words.iter().any(|word| word == ":::") && !has("parallel") && !has("remuda") {
            "::: is an ordinary argument here; `remuda run COMMAND ::: ITEMS` runs a task for each item"
        } else if has_files && uses_file && matches!(self.start, Start::InPlace(_)) {
            "{file} is a stored copy, also with --in-place, and {path} is the file itself; `remuda run` copies nothing"
        } else if has_files && !has_script && !has("{") && !has("REMUDA_") {
            "the command lacks {file}, so no task gets its file as an argument; `remuda run` would append it"
        } else {
            return None;
        };
        Some(text.to_owned())
    }

    /// Adds the notes that need no cluster.
    pub(super) fn add_notes(&self, draft: &CheckedDraft, notes: &mut Notes) -> Result<()> {
        let program =
            if let Program::Path(path) = &self.program { Some(path.as_os_str()) } else { None };
        let words = program.into_iter().chain(self.arguments.iter().map(AsRef::as_ref));
        let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
        let has_lines = matches!(draft.draft().tasks, Tasks::EachLine(_));
        if !has_lines && words.iter().any(|word| word.contains("{line}")) {
            notes.push(
                Code::UnfilledPlaceholder,
                ["{line} is not replaced: that needs --each-line FILE".into()],
            );
        }
        let code = program_text(&words).filter(|_| program.is_some());
        if let Some((language, code)) = code {
            let is_single = matches!(self.tasks, command::Tasks::One);
            notes.push(Code::PlaceholderInCode, about_code(language, code, is_single, draft)?);
        }
        if has_lines && code.is_none_or(|(language, _)| language == "sh") {
            notes.push(Code::HabitOfRun, about_parallel(&words.join(" "), draft));
        }
        notes.push(Code::HabitOfRun, self.about_habits(&words));
        if self.front_end != FrontEnd::Flags && !self.layouts.is_empty() {
            let text =
                "only the command line fetches outputs for `get`: fetch them when the job is done";
            notes.push(Code::NotFetched, [text.to_owned()]);
        }
        // The remaining notes look at this machine.
        if self.front_end == FrontEnd::Http || self.is_transfer {
            return Ok(());
        }
        notes.push(Code::MissingEntry, missing_entries(draft)?);
        let arguments = words.iter().skip(usize::from(program.is_some())).map(String::as_str);
        let shell_code = code.iter().filter(|(language, _)| *language == "sh");
        let first_line = draft.first_line().filter(|_| words.iter().any(|word| word == "{line}"));
        let first_line = first_line.map(|line| String::from_utf8_lossy(&line).into_owned());
        let mut paths = arguments
            .chain(shell_code.flat_map(|(_, code)| read_words(code)))
            .chain(first_line.as_deref());
        let workdir = if let Start::CopyOf(folder) = &self.start { Some(&**folder) } else { None };
        if !matches!(self.start, Start::InPlace(_)) {
            notes.push(
                Code::UnseenFile,
                paths.find_map(|path| about_path(path, workdir, self, draft)),
            );
        }
        notes.push(Code::ScriptText, about_line_ends(&words, workdir));
        notes.push(Code::LargeWorkdir, about_workdir(draft)?);
        if matches!(self.conda, Some(Input::Local(_)))
            && draft.settings().resources.contains_key("gpu")
        {
            notes.push(Code::Cuda, crate::remote::cuda_note());
        }
        Ok(())
    }
}

/// Names the first task whose entry a local folder lacks, among the first 100,000.
fn missing_entries(draft: &CheckedDraft) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for input in draft.draft().inputs.iter().filter(|input| !input.entry.is_empty()) {
        let client::InputFrom::Local(folder) = &input.from else { continue };
        let tasks = draft.tasks()?;
        let columns = draft.options().columns.as_deref();
        let entry = |origin| tasks.values(origin, columns).fill(input.entry.as_bytes(), PATH_BYTES);
        let entries = tasks.origins.iter().cloned().flatten().take(100_000).map(entry);
        let mut entries = entries
            .map(|entry| Path::new(OsStr::from_bytes(&entry.unwrap_or_default())).to_owned())
            .enumerate();
        let is_there = |path: &Path| {
            let is_inside = path.is_relative() && path.iter().all(|part| part != "..");
            is_inside && path.file_name().is_some() && folder.join(path).exists()
        };
        notes.extend(entries.find(|(_, path)| !is_there(path)).map(|(task, path)| {
            format!(
                "task {task} will fail, because the folder {folder:?} of the input {:?} has no entry {path:?}; \
                 if the value begins with its placeholder, a row may name any path, or none",
                input.name
            )
        }));
    }
    Ok(notes)
}

/// A shell does not convert the line endings of a script that it gets as an argument.
fn about_line_ends(words: &[String], workdir: Option<&Path>) -> Option<String> {
    let [shell, script, ..] = words else { return None };
    let path = workdir.unwrap_or(Path::new("")).join(script);
    let is_of_windows = template::shell::is_shell(shell)
        && path.is_file()
        && start_of(&path, 1 << 16).is_ok_and(|start| start.windows(2).any(|pair| pair == b"\r\n"));
    is_of_windows.then(|| {
        let file = node::text::quoted(script);
        format!(r"the lines of {script} end as on Windows (CR LF): sed -i 's/\r$//' {file}")
    })
}

fn about_workdir(draft: &CheckedDraft) -> Result<Option<String>> {
    let Some(at) = draft.draft().inputs.iter().position(|input| input.name == WORKDIR_INPUT) else {
        return Ok(None);
    };
    Ok(draft.survey()?.inputs[at].filter(|size| size.bytes > LARGE_BYTES).map(|size| {
        format!(
            "the folder of --workdir has {}, and a worker without EROFS copies it for each task: move large files out and pass them with --input",
            format_bytes(size.bytes)
        )
    }))
}

/// Warns of the placeholders of GNU parallel, unless the command has a program that knows them.
fn about_parallel(command: &str, draft: &CheckedDraft) -> Option<String> {
    let mut words = command.split(|letter: char| !letter.is_alphanumeric());
    let is_known = words.any(|word| ["parallel", "xargs", "find", "fd", "jq"].contains(&word));
    let found = ["{}", "{.}", "{/}", "{//}", "{/.}", "{#}"]
        .into_iter()
        .filter(|placeholder| command.contains(placeholder));
    let found = found.collect::<Vec<_>>().join(" and ");
    (!found.is_empty() && !is_known).then(|| {
        let own = match has_file_columns(&draft.labels().header) {
            true => "the file is {file}, and its names are {name} and {stem}",
            false => "the line is {line}, and its number {index}",
        };
        format!("unlike `remuda run`, submit does not replace {found}: {own}")
    })
}

/// Returns the language and the code of a command such as `sh -c CODE`.
fn program_text(words: &[String]) -> Option<(&'static str, &str)> {
    words.iter().enumerate().find_map(|(at, word)| {
        let name = word
            .rsplit('/')
            .next()?
            .trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let (language, letter) = match name {
            _ if template::shell::is_shell(name) => ("sh", 'c'),
            "python" | "pypy" => ("python", 'c'),
            "perl" | "ruby" | "node" | "Rscript" | "julia" => ("other", 'e'),
            _ => return None,
        };
        let rest = &words[at + 1..];
        let flag = rest.iter().position(|word| {
            word.starts_with('-')
                && !word.starts_with("--")
                && word.to_lowercase().ends_with(letter)
        })?;
        Some((language, rest.get(flag + 1)?.as_str()))
    })
}

fn about_code(
    language: &str,
    code: &str,
    is_single: bool,
    draft: &CheckedDraft,
) -> Result<Vec<String>> {
    let code = &code.replace(
        &input_placeholder(FILE_INPUT),
        if has_file_columns(&draft.labels().header) { "{file}" } else { "" },
    );
    let mut notes = Vec::new();
    // Each has the fields of a row that fill it. A number needs no quotes, and has none.
    let mut placeholders = vec![("{index}".to_owned(), None)];
    if matches!(draft.draft().tasks, Tasks::EachLine(_)) {
        placeholders.push(("{line}".to_owned(), Some(0..usize::MAX)));
    }
    let columns =
        draft.options().columns.iter().flatten().map(|(at, name)| (*at as usize, name.as_str()));
    // The path of a file ends with its name.
    let columns =
        columns.chain(has_file_columns(&draft.labels().header).then_some((1, FILE_INPUT)));
    placeholders.extend(columns.map(|(at, name)| (format!("{{{name}}}"), Some(at..at + 1))));
    // Code that is only a placeholder is meant so.
    placeholders.retain(|(placeholder, _)| code.contains(placeholder) && code != placeholder);
    for (placeholder, fields) in placeholders {
        if language == "sh" && code.contains(&format!("${placeholder}")) {
            notes.push(format!("${placeholder} is not the shell's variable here, because {placeholder} is replaced: rename the variable, or use `remuda run`"));
        } else if let Some(fields) = fields
            && needs_quotes(draft, &fields)?
        {
            let safe = match (language, placeholder.as_str()) {
                ("sh", "{line}") => "write \"$REMUDA_LINE\"".to_owned(),
                ("python", "{line}") => "write os.environ[\"REMUDA_LINE\"]".to_owned(),
                (_, "{line}") => "read the variable REMUDA_LINE".to_owned(),
                ("sh", _) => format!(
                    "write \"$1\" there, and `sh {placeholder}` after the code; `remuda run` quotes by itself"
                ),
                _ => "pass it as an argument after the code".to_owned(),
            };
            notes.push(format!("{placeholder} is read as program text here: {safe}"));
        }
    }
    if is_single && code.contains("{index}") {
        notes.push(
            "{index} in the program text is replaced by 0; the text of --script is never changed"
                .into(),
        );
    }
    Ok(notes)
}

/// Returns true if one of these fields has a value that a shell would not take as it is. A long list is
/// not read for that.
fn needs_quotes(draft: &CheckedDraft, fields: &Range<usize>) -> Result<bool> {
    if draft.task_count() > 1_000_000 {
        return Ok(true);
    }
    let tasks = draft.tasks()?;
    let rows = tasks.iter().filter_map(|(_, row)| row);
    let mut values =
        rows.flat_map(|row| row.split(|byte| *byte == 0).take(fields.end).skip(fields.start));
    Ok(values.any(|value| node::text::quoted(&String::from_utf8_lossy(value)).as_bytes() != value))
}

/// Splits shell code into words, omitting the targets of `>`.
fn read_words(code: &str) -> impl Iterator<Item = &str> {
    let commands =
        code.split([';', '|', '&', '\n']).filter_map(|command| command.split('>').next());
    commands.flat_map(|command| command.split([' ', '<', '"', '\'']))
}

fn about_path(
    text: &str,
    workdir: Option<&Path>,
    command: &Command,
    draft: &CheckedDraft,
) -> Option<String> {
    let path = Path::new(
        text.split_once('=').filter(|_| text.starts_with('-')).map_or(text, |(_, value)| value),
    );
    if let Some(workdir) = workdir {
        let is_outside = path.starts_with("..") && workdir.join(path).is_file();
        return is_outside.then(|| {
            format!(
                "{} is outside the folder of --workdir, tasks do not see it: pass it with --input",
                path.display()
            )
        });
    }
    let name = path.strip_prefix(".").unwrap_or(path);
    if path.is_absolute()
        || !path.is_file()
        || draft.settings().outputs.iter().any(|pattern| Path::new(pattern) == name)
    {
        return None;
    }
    Some(
        match command
            .inputs
            .iter()
            .any(|(input, _)| name.starts_with(super::inputs::tidy_name(input)))
        {
            true => format!(
                "tasks start in an empty folder, and find {0} as \"$REMUDA_INPUTS/{0}\"",
                name.display()
            ),
            false => format!(
                "{} is a file of this machine, tasks do not see it: --workdir . takes this folder along",
                path.display()
            ),
        },
    )
}
