//! The inputs that differ from task to task, such as the file that a task's line names, and the folder
//! in which a task sees them beside those of all.
//!
//! Deliberately not here: where they come from (`inputs/trees.rs`), and writing over them
//! (`layer.rs`).

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use proto::ids::TaskIndex;

use super::Cancel;
use super::folder::TaskFolder;
use super::invocation::Places;
use crate::inputs::{Missing, View};

/// Longest path that Linux takes.
pub(crate) const PATH_BYTES: usize = 4095;

/// Permissions of a folder that everybody may read and nobody write.
const READABLE_FOLDER: u32 = 0o555;

/// The inputs of one task that other tasks of its job see something else as: the name of each, and
/// where it stands.
#[derive(Debug, Default)]
pub(super) struct OwnInputs(Vec<(String, PathBuf)>);

impl OwnInputs {
    /// Finds them. What no mount shows is fetched into the folder of the task.
    pub(super) fn find(
        view: &View,
        (origin, places): (TaskIndex, &Places),
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> Result<OwnInputs, Missing> {
        let inputs = view.spec.description.inputs.iter().filter(|input| !input.entry.is_empty());
        let find = |(number, input): (usize, &proto::description::Input)| {
            // What is too long for a path is one of nothing: the beginning says so, too.
            let path = places.fill(input.entry.as_bytes(), PATH_BYTES);
            let path = path.unwrap_or_else(|| input.entry.clone().into_bytes());
            let at = folder.path().join(format!("input-{number}"));
            Ok((input.name.clone(), view.entry(input, &path, at, cancel)?))
        };
        let results = view.results.iter().enumerate().map(|(number, results)| {
            results.for_task(origin, places, &folder.path().join(format!("results-{number}")))
        });
        inputs.enumerate().map(find).chain(results).collect::<Result<_, _>>().map(OwnInputs)
    }

    /// Each with its name.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0.iter().map(|(name, at)| (Path::new(name), at.as_path()))
    }

    /// Where a task sees them beside the inputs of all: that is where these are if it has none of its
    /// own, else a folder of links.
    pub(super) fn beside(&self, view: &View, folder: &TaskFolder) -> io::Result<PathBuf> {
        if self.0.is_empty() {
            return Ok(view.inputs.clone());
        }
        // The worker's, so that no other task can lead it elsewhere meanwhile.
        let links = folder.path().join("links");
        let common = view.common_names().into_iter().map(|name| {
            let at = view.inputs.join(&name);
            (name, at)
        });
        let all: Vec<(String, PathBuf)> = common.chain(self.0.iter().cloned()).collect();
        for (name, at) in &all {
            let link = links.join(name);
            fs::create_dir_all(link.parent().unwrap_or(&links))?;
            symlink(at, link)?;
        }
        for around in all.iter().flat_map(|(name, _)| Path::new(name).ancestors().skip(1)) {
            fs::set_permissions(links.join(around), Permissions::from_mode(READABLE_FOLDER))?;
        }
        Ok(links)
    }
}
