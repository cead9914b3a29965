//! The table and the input that stand for the files of `--each-file`.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::description::input_placeholder;
use template::substitute;

pub(crate) const FILE_INPUT: &str = "file";
pub(crate) const FILE_COLUMNS: [&str; 3] = ["stem", "name", "path"];

pub(crate) fn fields_of_file(path: &Path) -> Vec<u8> {
    let path: PathBuf = path.components().collect();
    let fields = [path.file_stem(), path.file_name(), Some(path.as_os_str())];
    fields.map(|it| it.unwrap_or_default().as_bytes()).join(&0)
}

/// Returns true if a table is one that `--each-file` makes.
pub(crate) fn has_file_columns(header: &[String]) -> bool {
    header.iter().take(FILE_COLUMNS.len()).eq(FILE_COLUMNS)
}

/// Returns a command of `--each-file` as its user has written it.
pub(crate) fn with_file_placeholder(command: &str) -> String {
    command.replace(&input_placeholder(FILE_INPUT), "{file}").replace("{input:file/", "{file/")
}

pub(crate) fn with_path_of_file(argument: &[u8]) -> Vec<u8> {
    let pairs = ["", ".", "/", "//", "/."]
        .map(|part| (format!("{{file{part}}}"), format!("{{input:{FILE_INPUT}{part}}}")));
    // `${file}` belongs to the shell.
    let mut places = vec![("${", &b"${"[..])];
    places.extend(pairs.iter().map(|(short, long)| (&**short, long.as_bytes())));
    substitute(argument, &places, usize::MAX).unwrap_or_default()
}
