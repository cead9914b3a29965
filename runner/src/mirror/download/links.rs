//! Decides where the links that a task has made lead on this machine.

use std::path::{Path, PathBuf};

use super::{Download, Obstacle, Origin};
use crate::mirror::paths::{typed_path_of, without_dots};

pub(super) struct LocalTarget {
    pub(super) path: PathBuf,
    /// True if it led nowhere on the worker, as after a copy of an absolute link to another depth.
    pub(super) was_broken: bool,
}

impl Download {
    /// `parent` is the link's folder, from the current one.
    pub(super) fn local_target(
        &mut self,
        parent: &Path,
        target: &Path,
        origin: Origin,
    ) -> Result<LocalTarget, Obstacle> {
        let as_it_is = Ok(LocalTarget { path: target.to_owned(), was_broken: false });
        let refusal = Err(Obstacle::Refused("it is a link that leads out of this folder".into()));
        let here = Path::new("/").join(&self.folder);
        if has_late_ups(target.strip_prefix(&here).unwrap_or(target)) {
            return refusal;
        }
        // An absolute link or item travels as a way through the root, which a copy may have at any depth.
        let absolute = without_dots(&Path::new("/").join(target));
        let up_count = count_ups(target);
        let depth = self.folder.iter().count();
        let misses_root = target.is_relative() && up_count != depth + parent.iter().count();
        if misses_root {
            let end = without_dots(&here.join(parent).join(target));
            let is_copy = up_count >= depth
                && self.is_sent(&absolute, origin)?
                && !self.is_sent(&end, origin)?;
            if !is_copy {
                return if self.is_known(&end, origin)? { as_it_is } else { refusal };
            }
        }
        if !self.is_known(&absolute, origin)? {
            return refusal;
        }
        Ok(LocalTarget { path: absolute, was_broken: misses_root })
    }

    fn is_sent(&mut self, path: &Path, origin: Origin) -> Result<bool, Obstacle> {
        let in_tree = path.strip_prefix("/").unwrap_or(path);
        Ok(self.trees.find(&self.client, origin.tree, in_tree)?.is_some())
    }

    /// Returns true for an absolute path in the current folder, and for one that was sent for its own sake.
    /// A later run might send the target of any other link.
    fn is_known(&mut self, path: &Path, origin: Origin) -> Result<bool, Obstacle> {
        let here = Path::new("/").join(&self.folder);
        let spellings = Vec::from_iter(typed_path_of(&here).into_iter().chain([here]));
        if spellings.iter().any(|here| path.starts_with(here)) {
            return Ok(true);
        }
        let is_above = spellings.iter().any(|here| here.starts_with(path));
        Ok(!is_above && self.is_sent(path, origin)?)
    }
}

/// After another link, `..` may lead anywhere.
fn has_late_ups(target: &Path) -> bool {
    target.iter().skip(count_ups(target)).any(|part| part == "..")
}

fn count_ups(target: &Path) -> usize {
    target.iter().take_while(|part| *part == "..").count()
}
