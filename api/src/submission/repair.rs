//! Puts another program, other variables or another folder into a retry.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use client::{Client, ClientError, Links, RetryDraft, TreeEdit, of_pointer};
use node::text::tidy_path;
use proto::description::{
    IN_START_FOLDER, Input, InputSource, Program, Runtime, Start, WORKDIR_INPUT,
};
use proto::name::Pointer;
use proto::sentence;
use proto::sentence::Sentence;

use super::job_plan::{ProgramFrom, Work, workdir_options};
use super::old_outputs;
use super::placeholders::{self, Offer};
use super::plan::full_path;
use super::program::{check_program, check_work};
use crate::error::{Error, Result};
use crate::rows::{Columns, FILE_INPUT, has_file_columns, with_path_of_file};

/// The changes to what the tasks of a retry compute.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repair {
    /// A new program with all its arguments. A local one is relative to the tasks' folder.
    pub(crate) command: Option<(ProgramFrom, Vec<Vec<u8>>)>,
    /// Variables to add or replace.
    pub(crate) variables: Vec<(String, Vec<u8>)>,
    /// A local folder, in a copy of which tasks start.
    pub(crate) workdir: Option<PathBuf>,
    /// The hidden entries and keys in that folder that its copy takes.
    pub(crate) included: Vec<PathBuf>,
}

impl Repair {
    /// Checks and stores the repair, and puts it into a retry. Returns notes for the user, which also
    /// say what stays as it was stored.
    pub(crate) fn apply(&self, client: &Client, draft: &mut RetryDraft) -> Result<Vec<Sentence>> {
        let mut notes = Vec::from_iter(stored_note(draft, self));
        if self.command.is_none() && self.workdir.is_none() && self.variables.is_empty() {
            return Ok(notes);
        }
        let Runtime::Command { arguments: old_arguments, .. } = draft.description.runtime.clone()
        else {
            return Err(Error::invalid("only a job that runs a program can be repaired")
                .with_hint("for a map in Python, run the script again with resume=\"anyway\""));
        };
        if let Some(folder) = &self.workdir {
            notes.extend(self.replace_folder(client, draft, folder)?);
        }
        if let Some((program, arguments)) = self.command.clone() {
            let (program, mut arguments) = for_items(&draft.labels.header, program, arguments)?;
            let program = self.place_program(client, draft, program, &mut notes)?;
            draft.labels.program = match &program {
                ProgramFrom::Local(path) => path.display().to_string(),
                _ => String::new(),
            };
            if arguments.is_empty() && !old_arguments.is_empty() {
                notes.push(
                    format!("the program had {} arguments, and now gets none", old_arguments.len())
                        .into(),
                );
            }
            if has_file_columns(&draft.labels.header)
                && draft.options.row_inputs.contains(FILE_INPUT)
            {
                arguments.iter_mut().for_each(|word| *word = with_path_of_file(word));
            }
            let work = Work::Command { program, arguments };
            notes.extend(check_work(&work, "")?.into_iter().map(Sentence::from));
            (draft.description.runtime, draft.script) = work.store(client)?;
            notes.extend(resolve_placeholders(draft)?);
        }
        let RetryDraft { description, options, .. } = draft;
        for (name, value) in self.variables.iter().cloned() {
            description.environment.retain(|it| it.0 != name);
            options.byte_variables.retain(|it| it.0 != name);
            match String::from_utf8(value) {
                Ok(value) => description.environment.push((name, value)),
                Err(value) => options.byte_variables.push((name, value.into_bytes())),
            }
        }
        description.validate()?;
        options.validate(description)?;
        Ok(notes)
    }

    fn replace_folder(
        &self,
        client: &Client,
        draft: &mut RetryDraft,
        folder: &Path,
    ) -> Result<Vec<Sentence>> {
        if let Start::InPlace(_) = draft.options.start {
            return Err(Error::invalid(sentence!(
                [in_place],
                "the job runs {in_place}, and would lose its files in a copy"
            ))
            .with_hint(sentence!(
                [workdir],
                "leave {workdir} out: the retry sees the folder as it is now"
            )));
        } else if !folder.is_dir() {
            return Err(Error::invalid(format!(
                "the working folder {} is not a folder",
                folder.display()
            )));
        }
        let options = workdir_options(folder, &self.included, Links::FollowOutside);
        let mut left_out = Vec::new();
        let (stored, mut notes) =
            client.put_tree_naming(folder, &options, &mut |_| {}, &mut left_out)?;
        Repair::refuse_missing_entries(client, draft, &left_out)?;
        set_folder(draft, stored.pointer);
        draft.options.left_out = super::left_out::names_of(folder, left_out);
        draft.labels.workdir = full_path(folder);
        notes.extend(old_outputs::note(&draft.description.outputs, &draft.options, Some(folder)));
        Ok(notes)
    }

    /// Fails if the job's stored folder has one of these entries. The retried tasks would differ in silence.
    fn refuse_missing_entries(
        client: &Client,
        draft: &RetryDraft,
        left_out: &[PathBuf],
    ) -> Result<()> {
        let stored = draft.description.inputs.iter().find(|input| input.name == WORKDIR_INPUT);
        let Some(&InputSource::Tree { tree, length }) = stored.map(|input| &input.source) else {
            return Ok(());
        };
        for path in left_out {
            let folder = Pointer { is_tree: true, file: tree, length };
            match client.resolve(folder, path.as_os_str().as_bytes()) {
                Err(ClientError::NoEntry { .. }) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => {
                    let text = format!("the job's folder has {path:?}, which the retry would lack");
                    let hint = sentence!(
                        [include],
                        "name it with {include}, or move it out of the folder"
                    );
                    return Err(Error::invalid(text).with_hint(hint));
                }
            }
        }
        Ok(())
    }

    /// Finds a local program as a submission does: in the folder in which tasks start, if they have one.
    fn place_program(
        &self,
        client: &Client,
        draft: &mut RetryDraft,
        program: ProgramFrom,
        notes: &mut Vec<Sentence>,
    ) -> Result<ProgramFrom> {
        let ProgramFrom::Local(path) = &program else { return Ok(program) };
        let inside = tidy_path(path.as_os_str().as_bytes());
        let is_outside = path.components().any(|it| it == Component::ParentDir);
        let stored = draft.description.inputs.iter().find(|it| it.name == WORKDIR_INPUT);
        match (&self.workdir, &draft.options.start, stored.map(|it| &it.source)) {
            (Some(folder), ..) if is_outside => return Ok(ProgramFrom::Local(folder.join(path))),
            (Some(folder), ..) => {
                notes.extend(check_program(&folder.join(path))?.into_iter().map(Sentence::from))
            }
            (None, Start::InPlace(folder), _) => {
                notes.extend(
                    check_program(&Path::new(OsStr::from_bytes(folder)).join(path))?
                        .into_iter()
                        .map(Sentence::from),
                );
            }
            (None, Start::Workdir, Some(&InputSource::Tree { tree, length })) => {
                let folder =
                    draft.labels.workdir.as_deref().map(|it| Path::new(OsStr::from_bytes(it)));
                let Some(path) = folder.filter(|it| it.is_dir()).map(|it| it.join(path)) else {
                    let text =
                        format!("cannot find the job's folder here, which has {}", path.display());
                    return Err(Error::invalid(text)
                        .with_hint(sentence!([workdir], "name it with {workdir} DIR")));
                };
                notes.push(format!("the program is taken from {path:?}").into());
                if is_outside {
                    return Ok(ProgramFrom::Local(path));
                }
                notes.extend(check_program(&path)?.into_iter().map(Sentence::from));
                let pointer = client.put_file_with(&path, &mut |_| {})?.pointer;
                let edit = (inside.clone(), TreeEdit::Put { pointer, mode: 0o755 });
                let tree = Pointer { is_tree: true, file: tree, length };
                set_folder(draft, client.edit_tree(Some(tree), &[edit])?);
            }
            _ => return Ok(program),
        }
        Ok(ProgramFrom::Installed([IN_START_FOLDER, &inside].concat()))
    }
}

/// Reads a new command for a job of `:::` as its submission would.
fn for_items(
    header: &[String],
    program: ProgramFrom,
    arguments: Vec<Vec<u8>>,
) -> Result<(ProgramFrom, Vec<Vec<u8>>)> {
    let columns = Columns::of(header);
    let name = match &program {
        _ if !columns.are_items() => return Ok((program, arguments)),
        ProgramFrom::Script(_) => return Ok((program, columns.command_of_items(arguments, true)?)),
        ProgramFrom::Installed(name) => name.clone(),
        ProgramFrom::Local(path) => path.as_os_str().as_bytes().to_vec(),
    };
    let mut words = columns.command_of_items([vec![name.clone()], arguments].concat(), false)?;
    let first = words.remove(0);
    Ok((if first == name { program } else { ProgramFrom::Installed(first) }, words))
}

/// Treats the placeholders of a new command as a submission does.
fn resolve_placeholders(draft: &mut RetryDraft) -> Result<Vec<Sentence>> {
    let RetryDraft { description, options, labels, .. } = draft;
    if options.is_step() {
        return Ok(Vec::new());
    }
    // A job of a release before 0.4.0 knows only the columns that it uses.
    let mut header = labels.header.clone();
    if labels.header.is_empty() {
        for (position, name) in options.columns.iter().flatten() {
            header.resize(header.len().max(*position as usize + 1), String::new());
            header[*position as usize].clone_from(name);
        }
    }
    let offer = Offer {
        header: options.columns.as_ref().and(Some(&header[..])),
        has_lines: description.lines.is_some(),
        has_rows: description.lines.is_some(),
        row_templates: Vec::new(),
        is_prefilled: false,
    };
    Ok(placeholders::resolve(description, options, &offer)?.sentences().collect())
}

fn set_folder(draft: &mut RetryDraft, tree: Pointer) {
    draft.description.inputs.retain(|it| it.name != WORKDIR_INPUT);
    draft.description.inputs.push(Input::whole(WORKDIR_INPUT, of_pointer(tree)));
    draft.options.start = Start::Workdir;
}

/// Names what the user may have repaired on this machine, and the retry does not take from here.
fn stored_note(draft: &RetryDraft, repair: &Repair) -> Option<Sentence> {
    let Runtime::Command { program, .. } = &draft.description.runtime else {
        return Some("the retry runs the stored program".into());
    };
    let start = &draft.options.start;
    let is_sent = !matches!(program, Program::Path(_));
    let keeps_folder = *start == Start::Workdir && repair.workdir.is_none();
    Some(match &repair.command {
        Some((ProgramFrom::Local(_), _)) if keeps_folder => {
            sentence!(
                [workdir],
                "the other files of the folder are the stored ones; {workdir} DIR takes them anew"
            )
        }
        Some(_) if keeps_folder => {
            sentence!([workdir], "tasks start in the stored folder; {workdir} DIR takes it anew")
        }
        Some(_) => return None,
        None if keeps_folder => {
            sentence!(
                [workdir],
                "the retry runs the stored program in the stored folder; {workdir} DIR takes a repaired one"
            )
        }
        None if repair.workdir.is_some() && !is_sent => return None,
        None if *start != Start::Scratch && !is_sent => {
            "the retry runs the stored command, with the files of its folder as they are now".into()
        }
        None => {
            sentence!(
                [script],
                "the retry runs the stored program; give a repaired one with {script}, or as a command: remuda retry JOB -- PROGRAM"
            )
        }
    })
}
