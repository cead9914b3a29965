//! The steps that `get` and `cat` share for stored files and for the outputs of tasks.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use client::{Client, FileProgress};
use node::stop::Stop;
use proto::ids::FileId;

use super::connect::OrFail;
use crate::failure::{Context, Failure};
use crate::output;
use crate::output::progress::Progress;

/// Larger files get their own progress bar. This is a rough estimate of one second of transfer.
const LARGE_BYTES: u64 = 64 << 20;

/// Shows a file's progress if the file is large.
pub(super) fn show(bar: &mut Option<Progress>, so_far: FileProgress) {
    if so_far.whole > LARGE_BYTES {
        bar.get_or_insert_with(|| Progress::bytes(so_far.whole)).show(so_far.done);
    }
}

/// Removes the leftovers of killed downloads next to `to`, and installs a signal handler that
/// cleans up this download.
pub(super) fn guard_download(to: &Path) -> Result<(), Failure> {
    let folder = to.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    for path in client::remove_leftovers(folder) {
        output::note(&format!(
            "removed {}, the leftover of a download that was killed",
            path.display()
        ));
    }
    let failed = || "watch for signals".to_owned();
    node::stop::survive_file_size_limit().context(failed)?;
    let stop = Stop::on_signals().context(failed)?;
    let asked = stop.clone();
    stop.on_request(move || {
        client::abandon_downloads();
        Failure::interrupted(&asked).report();
    });
    Ok(())
}

/// Fails if the target path of a folder already exists.
pub(super) fn refuse_used(to: &Path) -> Result<(), Failure> {
    if to.symlink_metadata().is_err() {
        return Ok(());
    }
    Err(Failure::usage(format!("{} exists already", to.display()))
        .hint("name a new folder: remuda get SOURCE TO"))
}

pub(super) fn refuse_missing_folder(to: &Path) -> Result<(), Failure> {
    match to.parent() {
        Some(folder) if !folder.as_os_str().is_empty() && !folder.is_dir() => {
            Err(Failure::usage(format!("folder {} does not exist", folder.display())))
        }
        _ => Ok(()),
    }
}

/// Returns the failure for a symbolic link in place of a file.
pub(super) fn is_link(target: &[u8]) -> Failure {
    let target = String::from_utf8_lossy(target);
    Failure::failed(format!(
        "this is a symbolic link to {target:?}; links in stored folders are not \
                followed"
    ))
    .hint("use the path of the link's target, or get the whole folder")
}

/// Streams a file to standard output. Pieces that arrive out of order are buffered; the client's
/// limit on outstanding requests bounds that buffer.
pub(super) fn print(client: &Client, file: FileId) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    let mut pieces = client.stream(file, 0..u64::MAX);
    let mut early: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    let mut at = 0;
    while let Some(piece) = pieces.next_piece().or_fail()? {
        early.insert(piece.offset, piece.content);
        while let Some(content) = early.remove(&at) {
            stdout.write_all(&content).map_err(|error| Failure::output(&error))?;
            output::wrote(output::style::Stream::Output, &content);
            at += content.len() as u64;
        }
    }
    stdout.flush().map_err(|error| Failure::output(&error))
}
