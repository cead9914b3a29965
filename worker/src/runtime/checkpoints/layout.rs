//! The tree of a checkpoint. It has the folders and streams of a task under their own names, and a file
//! of facts that a tree cannot hold.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use client::{Client, ClientError, WholeJob};
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

use crate::runtime::folders::folder::{SCRATCH, WORK};

/// The folders of a task that are saved. The second exists only with `--workdir`.
pub(super) const FOLDERS: [&str; 2] = [SCRATCH, WORK];

/// The file with the [`Facts`], in postcard. Other facts need another name. It has the modification time of
/// the task's own inputs.
pub(super) const FACTS: &str = "facts-1";

/// A save that the task has not asked for may have caught it in the middle of a write. Such a tree has the
/// save before it under this name, or an empty folder if it is the first.
pub(super) const BEFORE: &str = "before";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Facts {
    pub(super) surroundings: Surroundings,
    /// With `--only-changed`, the matches of the patterns that no attempt has changed.
    pub(super) unchanged: BTreeSet<Vec<u8>>,
    /// The paths of files that are further names of an earlier file, each with the path of that.
    pub(super) hard_links: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The paths and inputs of an attempt that may be others in the next one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::runtime) struct Surroundings {
    /// The paths that links may lead into, in the same order for all attempts of a task.
    places: Vec<Vec<u8>>,
    /// The remarks on inputs that lack the results of some tasks.
    gaps: Vec<String>,
    /// The jobs that it reads, each with its retries that have given results.
    sources: Vec<(JobId, Vec<JobId>)>,
}

impl Surroundings {
    pub(in crate::runtime) fn new<'a>(places: impl IntoIterator<Item = &'a Path>) -> Surroundings {
        let mut around = Surroundings::default();
        around.add_places(places);
        around
    }

    pub(in crate::runtime) fn add_places<'a>(&mut self, more: impl IntoIterator<Item = &'a Path>) {
        self.places.extend(more.into_iter().map(|path| path.as_os_str().as_bytes().to_vec()));
    }

    /// Adds a job whose results are an input.
    pub(in crate::runtime) fn add_source(&mut self, whole: &WholeJob, gap: Option<String>) {
        let retries = whole.parts()[1..].iter().filter(|part| part.summary.done_count > 0);
        self.sources.push((whole.id(), retries.map(|part| part.id()).collect()));
        self.gaps.extend(gap);
    }

    /// Returns true if a later attempt reads the same results. Those of a forgotten retry can be replaced.
    pub(super) fn has_results_of(
        &self,
        later: &Surroundings,
        client: &Client,
    ) -> Result<bool, ClientError> {
        for (job, retries) in self.sources.iter().filter(|(_, retries)| !retries.is_empty()) {
            let now = client.whole_of_original(*job)?;
            if !retries.iter().all(|retry| now.parts().iter().any(|part| part.id() == *retry)) {
                return Ok(false);
            }
        }
        Ok(self.gaps == later.gaps)
    }

    /// Returns the target that a link of this attempt must have in a later one.
    pub(super) fn moved(&self, target: &[u8], later: &Surroundings) -> Vec<u8> {
        let pairs = self.places.iter().zip(&later.places).filter(|(old, _)| !old.is_empty());
        let rests = pairs.filter_map(|(old, new)| Some((target.strip_prefix(&old[..])?, new)));
        // The places lie inside each other, and the longest match counts.
        let nearest = rests
            .filter(|(rest, _)| matches!(rest, [] | [b'/', ..]))
            .min_by_key(|(rest, _)| rest.len());
        nearest.map_or_else(|| target.to_vec(), |(rest, new)| [new, rest].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::folders::stable_paths::outside_target;

    #[test]
    fn a_link_leads_to_the_same_thing_in_the_next_attempt() {
        let around = |paths: [&str; 3]| Surroundings::new(paths.map(Path::new));
        let old = around(["/a/t-1", "/a/t-1/input-0", "/a/in"]);
        let new = around(["/b/t-2", "/b/m/f", "/b/in"]);
        for (target, wanted) in [
            ("../x", "../x"),
            ("/a/t-1/scratch/x", "/b/t-2/scratch/x"),
            ("/a/t-1/input-0", "/b/m/f"),
            ("../../../in/data", "/b/in/data"),
            ("/a/index", "/a/index"),
        ] {
            let saved = outside_target(Path::new("/a/t-1"), b"scratch/d/link", target.into());
            assert_eq!(String::from_utf8(old.moved(&saved, &new)).unwrap(), wanted);
        }
    }
}
