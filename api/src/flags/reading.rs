//! Reads the scripts and lists that flags name, also from standard input.

use std::fs::File;
use std::io::{Read, StdinLock};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::{Error, Result};
use crate::rows::RowSource;

/// The maximum size of a script that is read into memory.
const SCRIPT_BYTES: u64 = 16 << 20;

/// The maximum size of a list that is read from standard input or a pipe.
const LIST_BYTES: u64 = 1 << 30;

pub(crate) fn start_of(path: &Path, length: u64) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(length).read_to_end(&mut content)?;
    Ok(content)
}

pub fn script(path: &Path) -> Result<Vec<u8>> {
    if path == Path::new("-") {
        return standard_input("--script", SCRIPT_BYTES);
    }
    let content = start_of(path, SCRIPT_BYTES + 1).map_err(|error| {
        Error::invalid(format!("cannot read the script {}: {error}", path.display()))
    })?;
    if content.len() as u64 > SCRIPT_BYTES {
        return Err(Error::invalid(format!("the script {} is too long", path.display()))
            .with_hint(
                "make it executable and name it as the program: remuda submit -- ./script",
            ));
    }
    Ok(content)
}

/// Reads a list that comes from standard input or a pipe. A file is read later.
pub fn list(flag: &str, path: &Path) -> Result<RowSource> {
    if path == Path::new("-") {
        return standard_input(flag, LIST_BYTES).map(RowSource::Memory);
    }
    // Read the pipe of `<(find …)`, which has a writer. A named pipe may have none.
    if ["/dev/fd", "/proc/self/fd", "/dev/stdin"].iter().any(|it| path.starts_with(it)) {
        let file = File::open(path);
        let file = file.map_err(|it| Error::cannot(format!("open {}", path.display()), &it))?;
        return read_all(file, flag, LIST_BYTES).map(RowSource::Memory);
    }
    Ok(RowSource::Local(path.to_owned()))
}

/// Claims standard input, which only one flag may use.
pub(super) fn claim_input(flag: &str) -> Result<StdinLock<'static>> {
    static IS_CLAIMED: AtomicBool = AtomicBool::new(false);
    if IS_CLAIMED.swap(true, Ordering::Relaxed) {
        return Err(Error::invalid(format!("{flag} and another flag both ask for standard input"))
            .with_hint("give one of them a file"));
    }
    Ok(std::io::stdin().lock())
}

pub(super) fn standard_input(flag: &str, limit: u64) -> Result<Vec<u8>> {
    read_all(claim_input(flag)?, flag, limit)
}

fn read_all(from: impl Read, flag: &str, limit: u64) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = from.take(limit + 1).read_to_end(&mut content);
    read.map_err(|it| Error::cannot(format!("read the input of {flag}"), &it))?;
    if content.len() as u64 > limit {
        return Err(Error::invalid(format!("the input of {flag} has more than {limit} bytes"))
            .with_hint("put it into a file and name that"));
    }
    Ok(content)
}
