//! Takes out of a report what each task would write differently, and no user needs.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::{Client, Partial, private_folder};
use proto::mirror::{Body, Placement, Report, is_hidden, output_name};
use proto::segment::Output;

use super::git;
use super::grants::Grants;

pub(super) fn drop_caches(report: &mut Report, grants: &Grants) {
    let paths = BTreeSet::from_iter(report.placements.iter().map(|it| it.path.to_path_buf()));
    let has = |folder: &Path, name: &str| {
        paths.contains(&folder.join(name)) || folder.join(name).exists()
    };
    // The tag is also in uv's venvs, and in the visible `target` of cargo.
    let is_cache = |folder: &Path| {
        folder.file_name().is_some_and(is_hidden)
            && has(folder, "CACHEDIR.TAG")
            && !has(folder, "pyvenv.cfg")
            // The user may work in one.
            && !grants.folder.starts_with(folder)
            && !grants.boundary.ways.contains(folder)
            && !grants.boundary.trees.contains(folder)
    };
    // SQLite builds this index of a log again when it opens the database.
    let consulted = report.placements.iter().filter(|it| it.original.is_some());
    let indexes = BTreeSet::from_iter(consulted.map(|it| with_ending(&it.path, "-shm")));
    let stays = |path: &Path| !path.ancestors().any(is_cache) && !indexes.contains(path);
    report.placements.retain(|placement| placement.is_moved || stays(&placement.path));
    // A file that was only consulted matters to those that are named after it.
    let is_consulted = |it: &Placement| {
        it.body == Body::Consulted && !it.is_moved && it.mode.is_none() && it.modified.is_none()
    };
    let has_relatives = |path: &Path| {
        let start = path.as_os_str().as_bytes();
        let after = paths.range(with_ending(path, "-")..).next();
        after.is_some_and(|other| other.as_os_str().as_bytes().starts_with(start))
    };
    let linked = BTreeSet::from_iter(report.placements.iter().filter_map(|it| {
        if let Body::HardLink(target) = &it.body { Some(target.clone()) } else { None }
    }));
    report
        .placements
        .retain(|it| !is_consulted(it) || has_relatives(&it.path) || linked.contains(&it.path));
}

/// git writes its index again just to note the times of files, as in `git describe --dirty`.
pub(super) fn drop_refreshed_indexes(
    report: &mut Report,
    grants: &Grants,
    outputs: &[Output],
    client: &Client,
) {
    let is_refreshed = |path: &Path| {
        let name = output_name(path, &grants.folder);
        let output = outputs.iter().find(|output| output.name == name)?;
        let holding = Partial::folder(&private_folder::of_runs().join("index")).ok()?;
        let new = holding.path.join("index");
        client.get_output(output, &new, &mut |_| {}).ok()?;
        Some(git::staged_in(path.parent()?, &new)? == git::staged_in(path.parent()?, path)?)
    };
    let is_needless = |placement: &mut Placement| {
        let path = &placement.path;
        path.ends_with(".git/index")
            && placement.body == Body::Written
            && report.removals.iter().any(|removal| removal.path == *path)
            // The whole repository may have been replaced.
            && !report.removals.iter().any(|removal| Some(&*removal.path) == path.parent())
            && grants.admits(path)
            && is_refreshed(path) == Some(true)
    };
    for dropped in Vec::from_iter(report.placements.extract_if(.., is_needless)) {
        report.removals.retain(|removal| removal.path != dropped.path);
    }
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut longer = path.to_owned();
    longer.as_mut_os_string().push(ending);
    longer
}
