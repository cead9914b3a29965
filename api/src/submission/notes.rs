//! Warns about job settings that are valid but probably unintended.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use client::{Code, Notes};
use node::display::format_bytes;
use proto::description::{PATH_BYTES, WORKDIR_INPUT, input_placeholder};
use proto::sentence;
use proto::sentence::Sentence;
use template::shell::{Reader, reader_of};

use super::job_plan::JobPlan;
use crate::command::Input;
use crate::command::{self, Command, Program, Start};
use crate::error::Result;
use crate::flags::start_of;
use crate::front_end::FrontEnd;
use crate::rows::FILE_INPUT;

/// A `--workdir` larger than this gets a note about its size.
const LARGE_BYTES: u64 = 1 << 30;

impl Command {
    /// Warns about the text of `--array`.
    pub(super) fn note_numbers(&mut self, text: &str) {
        let is_array = matches!(self.tasks, command::Tasks::Array { .. });
        let single = text.parse::<u64>().ok().filter(|count| *count > 1 && is_array).map(|count| {
            sentence!(
                [array],
                "{array} {count} is one task with that number; {count} tasks are {array} 1-{count}"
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
        self.notes.push(Code::ArrayText, single.into_iter().chain(padded.map(Sentence::from)));
    }

    /// Warns of a command that is written as for `remuda run`.
    fn about_habits(&self, words: &[String]) -> Option<Sentence> {
        let has = |text: &str| words.iter().any(|word| word.contains(text));
        let has_files = !self.file_patterns.is_empty();
        let uses_file = has(&input_placeholder(FILE_INPUT));
        // A script of the user's own may read the task's variables.
        let has_script = !matches!(self.program, Program::Path(_))
            || self.local_program().is_some()
            || self.start != Start::Scratch;
        let text = if has_files && uses_file && matches!(self.start, Start::InPlace(_)) {
            sentence!(
                [in_place],
                "{{file}} is a stored copy, also with {in_place}, and {{path}} is the file itself; `remuda run` copies nothing"
            )
        } else if has_files && !has_script && !has("{") && !has("REMUDA_") {
            "the command lacks {file}, so no task gets its file as an argument; `remuda run` would append it".into()
        } else {
            return None;
        };
        Some(text)
    }

    /// Adds the notes that need no cluster.
    pub(super) fn add_notes(&self, job: &JobPlan, notes: &mut Notes) -> Result<()> {
        let program =
            if let Program::Path(path) = &self.program { Some(path.as_os_str()) } else { None };
        let words = program.into_iter().chain(self.arguments.iter().map(AsRef::as_ref));
        let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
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
        notes.push(Code::MissingEntry, missing_entries(job)?);
        let arguments = words.iter().skip(usize::from(program.is_some())).map(String::as_str);
        let all = job.work.runtime().words();
        let scripts = (1..all.len()).filter(|position| {
            matches!(reader_of(&all[*position], &all[..*position]), Some(Reader::Shell))
        });
        let scripts =
            Vec::from_iter(scripts.map(|position| String::from_utf8_lossy(&all[position])));
        let passes_line = words.iter().any(|word| word == "{line}" || word.contains("{}"));
        let first_line = if passes_line { job.first_value() } else { None };
        let first_line = first_line.map(|line| String::from_utf8_lossy(&line).into_owned());
        let mut paths = arguments
            .chain(scripts.iter().flat_map(|code| read_words(code)))
            .chain(first_line.as_deref());
        let workdir = if let Start::CopyOf(folder) = &self.start { Some(&**folder) } else { None };
        if !matches!(self.start, Start::InPlace(_)) {
            notes.push(
                Code::UnseenFile,
                paths.find_map(|path| about_path(path, workdir, self, job)),
            );
        }
        notes.push(Code::ScriptText, about_line_ends(&words, workdir));
        notes.push(Code::LargeWorkdir, about_workdir(job)?);
        if matches!(self.conda, Some(Input::Local(_))) && job.settings.resources.contains_key("gpu")
        {
            notes.push(Code::Cuda, crate::remote::cuda_note());
        }
        Ok(())
    }
}

/// Names the first task whose entry a local folder lacks, among the first 100,000.
fn missing_entries(job: &JobPlan) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for input in job.inputs.iter().filter(|input| !input.entry.is_empty()) {
        let Some(folder) = input.local_path() else { continue };
        let tasks = job.tasks()?;
        let entry =
            |origin| tasks.values(origin, &job.options).fill(input.entry.as_bytes(), PATH_BYTES);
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

fn about_workdir(job: &JobPlan) -> Result<Option<Sentence>> {
    let Some(at) = job.inputs.iter().position(|input| input.name == WORKDIR_INPUT) else {
        return Ok(None);
    };
    Ok(job.sizes()?.0.inputs[at].filter(|size| size.bytes > LARGE_BYTES).map(|size| {
        sentence!(
            [workdir, input],
            "the folder of {workdir} has {}, and a worker without EROFS copies it for each task: \
            move large files out and pass them with {input}",
            format_bytes(size.bytes)
        )
    }))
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
    job: &JobPlan,
) -> Option<Sentence> {
    let path = Path::new(match text.split_once('=') {
        Some((_, value)) if text.starts_with('-') => value,
        _ => text,
    });
    if let Some(workdir) = workdir {
        let is_outside = path.starts_with("..") && workdir.join(path).is_file();
        return is_outside.then(|| {
            sentence!(
                [workdir, input],
                "{} is outside the folder of {workdir}, tasks do not see it: pass it with {input}",
                path.display()
            )
        });
    }
    let name = path.strip_prefix(".").unwrap_or(path);
    if path.is_absolute()
        || !path.is_file()
        || job.settings.outputs.iter().any(|pattern| Path::new(pattern) == name)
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
            )
            .into(),
            false => sentence!(
                [workdir],
                "{} is a file of this machine, tasks do not see it: {workdir} . takes this folder along",
                path.display()
            ),
        },
    )
}
