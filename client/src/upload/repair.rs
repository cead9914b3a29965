//! Puts another program, other variables or another folder into a retry.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use node::text::tidy_path;
use proto::description::{
    IN_START_FOLDER, Input, InputSource, Invalid, Program, Runtime, Start, WORKDIR_INPUT,
};
use proto::name::Pointer;

use super::draft::{DraftInput, DraftProgram, Extras, InputFrom, Work, check_work, full_path};
use super::error::DraftError;
use super::program::check_program;
use super::{of_pointer, old_outputs, placeholders, table};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::tree::TreeEdit;
use crate::jobs::retry::RetryDraft;

/// The changes to what the tasks of a retry compute.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Repair {
    /// A new program with all its arguments. A local one is relative to the tasks' folder.
    pub command: Option<(DraftProgram, Vec<Vec<u8>>)>,
    /// Variables to add or replace.
    pub variables: Vec<(String, Vec<u8>)>,
    /// A local folder, in a copy of which tasks start.
    pub workdir: Option<PathBuf>,
    /// The hidden entries and keys in that folder that its copy takes.
    pub included: Vec<PathBuf>,
}

impl Client {
    /// Checks and stores a repair, and puts it into a retry. Returns notes for the user, which also
    /// say what stays as it was stored.
    pub fn repair<E>(&self, draft: &mut RetryDraft, repair: &Repair) -> Result<Vec<String>, E>
    where
        E: From<ClientError> + From<DraftError>,
    {
        let mut notes = self.apply_repair::<E>(draft, repair)?;
        notes.extend(self.note_of_new_numbers(draft));
        Ok(notes)
    }

    fn apply_repair<E>(&self, draft: &mut RetryDraft, repair: &Repair) -> Result<Vec<String>, E>
    where
        E: From<ClientError> + From<DraftError>,
    {
        let mut notes = Vec::from_iter(stored_note(draft, repair).map(str::to_owned));
        if repair.command.is_none() && repair.workdir.is_none() && repair.variables.is_empty() {
            return Ok(notes);
        }
        let invalid = |it: Invalid| E::from(DraftError::from(it));
        if !matches!(draft.description.runtime, Runtime::Command { .. }) {
            let hint = "for a map in Python, run the script again with resume=\"anyway\"";
            return Err(invalid(Invalid::new(
                "only a job that runs a program can be repaired".into(),
                hint,
            )));
        }
        let before = draft.clone();
        if let Some(folder) = &repair.workdir {
            notes.extend(self.replace_folder::<E>(draft, folder, &repair.included)?);
        }
        if let Some((program, arguments)) = repair.command.clone() {
            let program = self.place_program::<E>(draft, program, repair, &mut notes)?;
            draft.labels.program = match &program {
                DraftProgram::Local(path) => path.display().to_string(),
                _ => String::new(),
            };
            if let Runtime::Command { arguments: old, .. } = &before.description.runtime
                && arguments.is_empty()
                && !old.is_empty()
            {
                notes.push(format!("the program had {} arguments, and now gets none", old.len()));
            }
            let work = Work::Command { program, arguments };
            notes.extend(check_work(&work, "")?);
            (draft.description.runtime, draft.script) = self.runtime(work)?;
        }
        let RetryDraft { description, options, labels, .. } = draft;
        for (name, value) in repair.variables.iter().cloned() {
            description.environment.retain(|it| it.0 != name);
            options.byte_variables.retain(|it| it.0 != name);
            match String::from_utf8(value) {
                Ok(value) => description.environment.push((name, value)),
                Err(value) => options.byte_variables.push((name, value.into_bytes())),
            }
        }
        if let Some(used) = &before.options.columns {
            let old = placeholders::texts(&before.description, &before.options);
            let new = placeholders::texts(description, options);
            let columns = table::columns_again([&old, &new], used, &labels.header, &mut notes);
            options.columns = Some(columns.map_err(invalid)?);
        }
        let names = [&labels.header[..], &["index".into(), "line".into()]].concat();
        notes.extend(placeholders::unfilled(description, options, &names));
        description.validate().and_then(|()| options.validate(description)).map_err(invalid)?;
        Ok(notes)
    }

    fn replace_folder<E>(
        &self,
        draft: &mut RetryDraft,
        folder: &Path,
        included: &[PathBuf],
    ) -> Result<Vec<String>, E>
    where
        E: From<ClientError> + From<DraftError>,
    {
        if let Start::InPlace(_) = draft.options.start {
            let text = "the job runs --in-place, and would lose its files in a copy".to_owned();
            let hint = "leave --workdir out: the retry sees the folder as it is now";
            return Err(DraftError::from(Invalid::new(text, hint)).into());
        }
        if !folder.is_dir() {
            let what = "working folder";
            let path = folder.to_owned();
            let found = "not a folder";
            return Err(DraftError::OtherKind { what, path, found }.into());
        }
        let from = InputFrom::Local(folder.to_owned());
        let input = DraftInput { name: WORKDIR_INPUT.into(), from, entry: String::new() };
        let extras = Extras { included: included.to_vec(), ..Extras::default() };
        let options = extras.folder_options(&input);
        let mut left_out = Vec::new();
        let (stored, mut notes) =
            self.put_tree_naming(folder, &options, &mut |_| {}, &mut left_out)?;
        self.refuse_missing_entries::<E>(draft, &left_out)?;
        set_folder(draft, stored.pointer);
        draft.labels.workdir = full_path(folder);
        notes.extend(old_outputs::note(&draft.description.outputs, &draft.options, Some(folder)));
        Ok(notes)
    }

    /// Fails if the job's stored folder has one of these entries. The retried tasks would differ in silence.
    fn refuse_missing_entries<E>(&self, draft: &RetryDraft, left_out: &[PathBuf]) -> Result<(), E>
    where
        E: From<ClientError> + From<DraftError>,
    {
        let stored = draft.description.inputs.iter().find(|input| input.name == WORKDIR_INPUT);
        let Some(&InputSource::Tree { tree, length }) = stored.map(|input| &input.source) else {
            return Ok(());
        };
        for path in left_out {
            let folder = Pointer { is_tree: true, file: tree, length };
            match self.resolve(folder, path.as_os_str().as_bytes()) {
                Err(ClientError::NoEntry { .. }) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => {
                    let text = format!("the job's folder has {path:?}, which the retry would lack");
                    let hint = "name it with --include, or move it out of the folder";
                    return Err(DraftError::from(Invalid::new(text, hint)).into());
                }
            }
        }
        Ok(())
    }

    /// Finds a local program as a submission does: in the folder in which tasks start, if they have one.
    fn place_program<E>(
        &self,
        draft: &mut RetryDraft,
        program: DraftProgram,
        repair: &Repair,
        notes: &mut Vec<String>,
    ) -> Result<DraftProgram, E>
    where
        E: From<ClientError> + From<DraftError>,
    {
        let DraftProgram::Local(path) = &program else { return Ok(program) };
        let inside = tidy_path(path.as_os_str().as_bytes());
        let is_outside = path.components().any(|it| it == Component::ParentDir);
        let stored = draft.description.inputs.iter().find(|it| it.name == WORKDIR_INPUT);
        match (&repair.workdir, &draft.options.start, stored.map(|it| &it.source)) {
            (Some(folder), ..) if is_outside => return Ok(DraftProgram::Local(folder.join(path))),
            (Some(folder), ..) => notes.extend(check_program(&folder.join(path))?),
            (None, Start::InPlace(folder), _) => {
                notes.extend(check_program(&Path::new(OsStr::from_bytes(folder)).join(path))?);
            }
            (None, Start::Workdir, Some(&InputSource::Tree { tree, length })) => {
                let folder =
                    draft.labels.workdir.as_deref().map(|it| Path::new(OsStr::from_bytes(it)));
                let Some(path) = folder.filter(|it| it.is_dir()).map(|it| it.join(path)) else {
                    let text =
                        format!("cannot find the job's folder here, which has {}", path.display());
                    return Err(
                        DraftError::from(Invalid::new(text, "name it with --workdir DIR")).into()
                    );
                };
                notes.push(format!("the program is taken from {path:?}"));
                if is_outside {
                    return Ok(DraftProgram::Local(path));
                }
                notes.extend(check_program(&path)?);
                let pointer = self.put_file_with(&path, &mut |_| {})?.pointer;
                let edit = (inside.clone(), TreeEdit::Put { pointer, mode: 0o755 });
                let tree = Pointer { is_tree: true, file: tree, length };
                set_folder(draft, self.edit_tree(Some(tree), &[edit])?);
            }
            _ => return Ok(program),
        }
        Ok(DraftProgram::Installed([IN_START_FOLDER, &inside].concat()))
    }
}

fn set_folder(draft: &mut RetryDraft, tree: Pointer) {
    draft.description.inputs.retain(|it| it.name != WORKDIR_INPUT);
    draft.description.inputs.push(Input::whole(WORKDIR_INPUT, of_pointer(tree)));
    draft.options.start = Start::Workdir;
    // The new tree has no folders above the one in which tasks start.
    draft.options.mirrored.iter_mut().for_each(Vec::clear);
}

/// Names what the user may have repaired on this machine, and the retry does not take from here.
fn stored_note(draft: &RetryDraft, repair: &Repair) -> Option<&'static str> {
    let Runtime::Command { program, .. } = &draft.description.runtime else {
        return Some("the retry runs the stored program");
    };
    let start = &draft.options.start;
    let is_sent = !matches!(program, Program::Path(_));
    let keeps_folder = *start == Start::Workdir && repair.workdir.is_none();
    Some(match &repair.command {
        Some((DraftProgram::Local(_), _)) if keeps_folder => {
            "the other files of the folder are the stored ones; --workdir DIR takes them anew"
        }
        Some(_) if keeps_folder => "tasks start in the stored folder; --workdir DIR takes it anew",
        Some(_) => return None,
        None if keeps_folder => {
            "the retry runs the stored program in the stored folder; --workdir DIR takes a repaired one"
        }
        None if repair.workdir.is_some() && !is_sent => return None,
        None if *start != Start::Scratch && !is_sent => {
            "the retry runs the stored command, with the files of its folder as they are now"
        }
        None => {
            "the retry runs the stored program; give a repaired one with --script, or as a command: remuda retry JOB -- PROGRAM"
        }
    })
}
