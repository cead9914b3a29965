//! `remuda put`, `get` and `cat`: store and fetch files and folders.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use client::logic::transfer::PutReport;
use client::{FolderOptions, Links, Resolved, Stored};
use proto::name;

use super::connect::{OrFail, connect};
use super::download::{guard_download, is_link, print, refuse_missing_folder, refuse_used, show};
use super::outputs;
use super::source::Source;
use crate::failure::Failure;
use crate::flags::{Cat, Get, Put};
use crate::output;
use crate::output::progress::Progress;
use crate::quantity::format_bytes;

/// Runs `remuda put`, which prints the stored file's source on standard output.
pub(crate) fn put(flags: &Put) -> Result<(), Failure> {
    let path = &flags.path;
    // Accept the `name:` prefix that other commands use. A name that began with it would be
    // confusing.
    let name = flags.name.as_deref().map(|it| it.strip_prefix("name:").unwrap_or(it));
    if let Some(name) = name {
        name::key(name).map_err(|error| Failure::usage(error.to_string()))?;
    }
    if path.as_os_str().as_bytes().starts_with(b"job:")
        && !path.exists()
        && let Source::Written(written) = Source::parse(path.as_os_str())?
    {
        return outputs::put(flags, &written, name);
    }
    let metadata = std::fs::metadata(path)
        .map_err(|error| Failure::usage(format!("look at {}: {error}", path.display())))?;
    let mut client = connect(&flags.cluster_args)?;
    client.set_replicas(flags.replicas.unwrap_or(0));
    let Stored { pointer, report } = if metadata.is_dir() {
        let mut options = FolderOptions::default();
        options.keeps_times = flags.times;
        options.links = if flags.keep_links { Links::Keep } else { Links::FollowOutside };
        let mut bar = Progress::files();
        let (stored, notes) =
            client.put_tree_with(path, options, &mut |so_far| bar.count(so_far)).or_fail()?;
        drop(bar);
        notes.iter().for_each(|note| output::note(note));
        stored
    } else {
        let mut bar = None;
        client.put_file_with(path, &mut |so_far| show(&mut bar, so_far)).or_fail()?
    };
    if let Some(name) = name {
        client
            .set_name_as(name, pointer, (metadata.mode() & 0o777) as u16, report.stamp)
            .or_fail()?;
    }
    output::print(&format!("file:{}\n", pointer.file))?;
    for note in notes(report, flags.replicas) {
        output::note(&note);
    }
    if name.is_none() {
        output::note(
            "no name or job uses it yet; it may be deleted after an hour, unless you \
                name it (remuda put PATH NAME) or use it as the input of a job",
        );
    }
    Ok(())
}

/// Returns the notes to print about an upload.
fn notes(report: PutReport, replicas: Option<u8>) -> Vec<String> {
    let mut notes = Vec::new();
    let PutReport { block_count, block_bytes, present_count, present_bytes, .. } = report;
    if present_count > 0 {
        let (present, all) = (format_bytes(present_bytes), format_bytes(block_bytes));
        notes.push(format!(
            "{present_count} of {block_count} blocks ({present} of {all}) were \
                already stored"
        ));
    }
    notes.extend(replicas.and_then(|wanted| too_few_nodes(wanted, report.replica_count)));
    notes
}

/// Returns a note if the cluster has fewer storage nodes than the wanted number of replicas.
pub(super) fn too_few_nodes(wanted: u8, node_count: usize) -> Option<String> {
    (usize::from(wanted) > node_count).then(|| {
        format!(
            "{wanted} replicas were requested, but there are only {node_count} storage nodes; \
                the rest follow when more nodes join"
        )
    })
}

/// Runs `remuda get`.
pub(crate) fn get(flags: &Get) -> Result<(), Failure> {
    let source = Source::parse(&flags.source)?;
    let to = match &flags.to {
        Some(to) if to.is_dir() => to.join(source.file_name()),
        Some(to) => to.clone(),
        None => PathBuf::from(source.file_name()),
    };
    // `x/` and `x/.` mean `x`.
    let to: PathBuf = to.components().collect();
    refuse_missing_folder(&to)?;
    let mut client = connect(&flags.cluster_args)?;
    client.obey_umask();
    guard_download(&to)?;
    let stored = match source {
        Source::Stored(stored) => stored,
        Source::Written(written) => return outputs::get(&client, &written, &to),
    };
    match stored.resolve(&client)? {
        Resolved::File { file, mode, .. } => {
            let mode = mode.map_or_else(|| stored.mode(&client), |mode| Ok(Some(mode)))?;
            let mut bar = None;
            client
                .get_file_as(file, mode.unwrap_or(0o666), &to, &mut |so_far| show(&mut bar, so_far))
                .or_fail()
                .map(drop)
        }
        Resolved::Folder(folder) => {
            refuse_used(&to)?;
            let mut bar = Progress::files();
            client.get_folder(&folder, &to, &mut |so_far| bar.count(so_far)).or_fail()?;
            Ok(())
        }
        Resolved::Link(target) => Err(is_link(&target)),
    }
}

/// Runs `remuda cat`.
pub(crate) fn cat(flags: &Cat) -> Result<(), Failure> {
    let source = Source::parse(&flags.source)?;
    let client = connect(&flags.cluster_args)?;
    let stored = match source {
        Source::Stored(stored) => stored,
        Source::Written(written) => return outputs::cat(&client, &written),
    };
    match stored.resolve(&client)? {
        Resolved::File { file, .. } => print(&client, file),
        Resolved::Folder(_) => Err(Failure::failed(format!("{:?} is a folder", flags.source))
            .hint("list it: remuda ls SOURCE; or fetch it: remuda get SOURCE")),
        Resolved::Link(target) => Err(is_link(&target)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_mention_existing_blocks_and_too_few_nodes() {
        let fresh = PutReport {
            block_count: 5,
            block_bytes: 20 << 20,
            replica_count: 2,
            ..PutReport::default()
        };
        assert!(notes(fresh, None).is_empty());
        assert!(notes(fresh, Some(2)).is_empty());
        let again = PutReport { present_count: 3, present_bytes: 12 << 20, ..fresh };
        assert_eq!(
            notes(again, Some(5)),
            [
                "3 of 5 blocks (12.0 MiB of 20.0 MiB) were already stored",
                "5 replicas were requested, but there are only 2 storage nodes; the rest follow \
                 when more nodes join",
            ]
        );
    }
}
