//! Reads the rows of a job from tables, lists and patterns of files. Every front end reads them here.

mod columns;
mod file_patterns;
mod files;
pub(crate) mod list;
mod table;

use std::fs::{File, Metadata};
use std::io::Read;
use std::path::{Path, PathBuf};

use node::text::{self, NotText};

pub use self::columns::{Columns, wanted_names};
pub use self::file_patterns::files_like;
pub(crate) use self::file_patterns::{matches as matching_files, note_of_namesake, search_path};
pub(crate) use self::files::{
    FILE_COLUMNS, FILE_INPUT, fields_of_file, has_file_columns, with_file_placeholder,
    with_path_of_file,
};
pub use self::table::read as read_table;
use crate::error::{Error, Result};

/// The maximum size of a list or table that is converted in memory.
const CONVERTED_BYTES: u64 = 4 << 30;

/// The cell with which R and pandas say that there is no value.
pub(crate) const NOT_AVAILABLE: &str = "NA";

/// The values of sources that `:::+` links: a row for each item, with a value for each source.
pub(crate) type Items = Vec<Vec<Vec<u8>>>;

/// The text of a list or table.
#[derive(Clone, Debug)]
pub enum RowSource {
    Local(PathBuf),
    Memory(Vec<u8>),
}

impl RowSource {
    /// Returns its name for a message. `kind` stands for a text without one.
    fn name(&self, kind: &str) -> String {
        match self {
            RowSource::Local(path) => path.display().to_string(),
            RowSource::Memory(_) => kind.to_owned(),
        }
    }

    /// Returns the text, in UTF-8 if a byte order mark says that it has another encoding.
    fn into_text(self, name: &str) -> Result<Vec<u8>> {
        let bytes = match self {
            RowSource::Memory(bytes) => bytes,
            RowSource::Local(path) => {
                let (mut file, metadata) = open_list(&path)?;
                if metadata.len() > CONVERTED_BYTES {
                    return Err(Error::invalid(format!(
                        "{name} needs converting, and has more than 4 GiB"
                    ))
                    .with_hint("save it with LF line ends, or make several jobs of it"));
                }
                let mut bytes = Vec::new();
                file.read_to_end(&mut bytes)
                    .map_err(|error| Error::unreadable("list", &path, &error))?;
                bytes
            }
        };
        let bytes = text::to_utf8(&bytes);
        text::check_start(&bytes).map_err(|why| not_text(why, name))?;
        Ok(bytes)
    }
}

pub(crate) fn not_text(why: NotText, name: &str) -> Error {
    Error::invalid(why.sentence(name)).with_hint(why.hint(name))
}

fn open_list(path: &Path) -> Result<(File, Metadata)> {
    crate::local::files::open_file("file of lines", path).map_err(|error| {
        if path.exists() && !path.is_dir() && !path.is_file() {
            error.with_hint("pipe the lines into it: COMMAND | remuda submit --each-line - ...")
        } else {
            error
        }
    })
}
