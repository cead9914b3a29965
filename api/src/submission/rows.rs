//! Gives a command tasks without a sheet: those of files and parameters, or of a job that it follows.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::sync::Arc;

use client::{Code, JobTasks, TaskList};
use proto::sentence;

use crate::command::{Command, Tasks};
use crate::error::{Error, Result};
use crate::rows::Items;
use crate::rows::{
    FILE_COLUMNS, FILE_INPUT, fields_of_file, matching_files, note_of_namesake, with_path_of_file,
};

const PATH_TEMPLATE: &str = "{path}";

/// The most rows of such a table, which is made in memory.
const ROWS: usize = 10_000_000;

/// The most bytes that such a table may have beyond its values, which are in memory already.
const REPEATED_BYTES: usize = 256 << 20;

impl Command {
    /// Returns true if the command has items, patterns of files or parameters.
    pub(crate) fn makes_rows(&self) -> bool {
        !self.items.is_empty() || !self.file_patterns.is_empty() || !self.parameters.is_empty()
    }

    /// Returns true if the command says which tasks it has.
    pub(crate) fn has_own_tasks(&self) -> bool {
        !matches!(self.tasks, Tasks::One) || self.numbers.is_some() || self.makes_rows()
    }

    /// Turns the files and the parameters into a table.
    pub(super) fn make_rows(&mut self) -> Result<()> {
        if !self.makes_rows() {
            return Ok(());
        } else if !matches!(self.tasks, Tasks::One)
            || !self.items.is_empty() && !self.file_patterns.is_empty()
        {
            return Err(Error::invalid(sentence!(
                [each_file, param],
                ":::, {each_file} and {param} make the tasks, so the job takes no other list"
            ))
            .with_hint("put these columns into the table"));
        }
        // Each factor has the fields that it may add to a row.
        let mut header = Vec::from_iter((1..=self.item_width()).map(|number| number.to_string()));
        let joined = |items: &Items| Vec::from_iter(items.iter().map(|values| values.join(&0)));
        let mut factors = Vec::from_iter(self.items.iter().map(joined));
        if !self.file_patterns.is_empty() {
            header.extend(FILE_COLUMNS.map(String::from));
            factors.push(Vec::from_iter(
                self.matching_files()?.iter().map(|file| fields_of_file(file)),
            ));
            self.inputs.push((FILE_INPUT.into(), PATH_TEMPLATE.into()));
            for argument in &mut self.arguments {
                *argument = OsString::from_vec(with_path_of_file(argument.as_bytes()));
            }
        }
        for (name, values) in &self.parameters {
            let wrong = |why: &str| Error::invalid(sentence!([param], "{param} {name} {why}"));
            if name.is_empty() || name.contains(['{', '}']) || header.contains(name) {
                return Err(wrong("needs a name of its own, without braces"));
            } else if values.is_empty() || values.iter().any(|value| value.as_bytes().contains(&0))
            {
                return Err(wrong("has no values, or one with a NUL byte"));
            }
            header.push(name.clone());
            factors.push(values.iter().map(|value| value.as_bytes().to_vec()).collect());
        }
        let count = count_of_rows(&factors)?;
        let row = |position: usize| {
            let mut step = count;
            let fields = factors.iter().map(|values| {
                step /= values.len();
                &values[position / step % values.len()][..]
            });
            Vec::from_iter(fields).join(&0)
        };
        self.tasks = Tasks::List(Arc::new(TaskList::of(Some(header), (0..count).map(row))));
        Ok(())
    }

    /// Returns the files of all patterns in the order of their paths, each once.
    fn matching_files(&mut self) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for pattern in &self.file_patterns {
            files.extend(matching_files(pattern)?);
            self.notes.push(Code::FilePattern, note_of_namesake(pattern));
        }
        files.sort();
        files.dedup();
        Ok(files)
    }

    /// Takes over the tasks of a job that this one follows.
    pub(super) fn take_tasks(&mut self, tasks: &JobTasks) {
        let end = tasks.origins.last().map_or(1, |range| range.end);
        let count = match &tasks.list {
            Some(list) => {
                self.tasks = Tasks::List(Arc::clone(list));
                list.count()
            }
            None => {
                let first = tasks.array.first;
                let last = tasks.at_origin(end - 1).0;
                (self.tasks, self.step) = (Tasks::Array { first, last }, Some(tasks.array.step));
                end
            }
        };
        self.chosen = (tasks.count() < count).then(|| tasks.origins.clone());
    }

    /// Returns true if a cell of this input may only be a local path, whatever it looks like.
    pub(super) fn has_only_paths(&self, input: &str) -> bool {
        input == FILE_INPUT && !self.file_patterns.is_empty()
    }
}

/// Returns the number of combinations. Fails if their table would be too large.
fn count_of_rows(factors: &[Vec<Vec<u8>>]) -> Result<usize> {
    let too_large = |size: String| {
        Error::invalid(format!("the combinations {size}"))
            .with_hint(sentence!([array], "use {array}, and let each task compute its values"))
    };
    let count = factors.iter().try_fold(1_usize, |count, values| count.checked_mul(values.len()));
    let Some(count) = count.filter(|count| *count <= ROWS) else {
        return Err(too_large(format!("are more than {ROWS}")));
    };
    let mut repeated_bytes = 0_usize;
    for values in factors {
        // Each value has a separator.
        let bytes: usize = values.iter().map(|value| value.len() + 1).sum();
        let repeats = count.checked_div(values.len()).unwrap_or(0).saturating_sub(1);
        repeated_bytes = repeated_bytes.saturating_add(bytes.saturating_mul(repeats));
    }
    if repeated_bytes > REPEATED_BYTES {
        return Err(too_large(format!("take more than {} MiB", REPEATED_BYTES >> 20)));
    }
    Ok(count)
}

/// Fails unless a job has the tasks of one that it follows.
pub(super) fn check_same_tasks(own: &JobTasks, followed: &JobTasks, name: &str) -> Result<()> {
    let hint =
        sentence!([after_each], "leave its own list out: {after_each} takes the tasks of that job");
    let wrong = |why: String| {
        Err(Error::invalid(format!("job {name} has other tasks: {why}")).with_hint(hint.clone()))
    };
    let shown = |(index, line): (u64, Option<&[u8]>)| match line {
        Some(line) => format!("{:?}", String::from_utf8_lossy(line).replace('\0', ",")),
        None => format!("number {index}"),
    };
    if own.count() != followed.count() {
        return wrong(format!("{} of them, and this job has {}", followed.count(), own.count()));
    }
    let is_same_array = (own.array, &own.origins) == (followed.array, &followed.origins);
    if is_same_array && own.list.is_none() && followed.list.is_none() {
        return Ok(());
    }
    match own.iter().zip(followed.iter()).find(|(own, other)| own != other) {
        Some((own, other)) => wrong(format!("{} in place of {}", shown(other), shown(own))),
        None if own.origins != followed.origins => {
            wrong("they are chosen from another array".into())
        }
        None => Ok(()),
    }
}
