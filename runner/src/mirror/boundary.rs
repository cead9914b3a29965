//! Decides which paths may leave this machine, and which may change. It looks at no file.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use node::private_keys::is_key_folder;
use proto::mirror::{Creation, is_hidden};
use template::pattern::Pattern;

use super::allowed_gaps::AllowedGaps;

/// All paths are absolute, and lead through no link.
#[derive(Default)]
pub(super) struct Boundary {
    pub(super) home: Option<PathBuf>,
    /// The project, the paths of `--include`, and the items that are folders, with all that they hold.
    pub(super) trees: BTreeSet<PathBuf>,
    /// The patterns of `--include`, each from its folder.
    pub(super) patterns: Vec<(PathBuf, Pattern)>,
    /// The folders of the items. Their files count, but not their subfolders.
    pub(super) beside: BTreeSet<PathBuf>,
    /// The same two for reading: software with all that it holds, and the folders of `PATH`.
    pub(super) installations: BTreeSet<PathBuf>,
    pub(super) programs: BTreeSet<PathBuf>,
    /// The folders and links on the way to all these.
    pub(super) ways: BTreeSet<PathBuf>,
    /// Remuda's own state.
    pub(super) closed: Vec<PathBuf>,
    pub(super) allowed_gaps: AllowedGaps,
}

/// What this machine has at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    Folder,
    /// A file or a link.
    File,
    /// A key, a pipe, a socket or a device.
    Unsendable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Changeable,
    Readable,
    /// Tasks may pass through it, and learn nothing of what else it holds.
    Way,
    OfWorker(Creation),
    Refused,
}

impl Boundary {
    pub(super) fn reach(&self, path: &Path, found: Found) -> Reach {
        // A grant counts for a hidden entry of the home only if it lies in there itself.
        let hidden = self.hidden_entry_above(path);
        let counts = |granted: &&Path| hidden.is_none_or(|hidden| granted.starts_with(hidden));
        let is_below =
            |all: &BTreeSet<PathBuf>| path.ancestors().filter(counts).any(|it| all.contains(it));
        let is_file_in = |all: &BTreeSet<PathBuf>| {
            found != Found::Folder
                && path.parent().filter(counts).is_some_and(|it| all.contains(it))
        };
        let has_keys = found == Found::Unsendable
            || path.ancestors().any(is_key_folder)
            || self.closed.iter().any(|closed| path.starts_with(closed));
        if !has_keys {
            if is_below(&self.trees)
                || is_file_in(&self.beside)
                || self.has_pattern(path, Pattern::selects)
            {
                return Reach::Changeable;
            } else if is_below(&self.installations) || is_file_in(&self.programs) {
                return Reach::Readable;
            } else if self.ways.contains(path)
                || found == Found::Folder && self.has_pattern(path, Pattern::reaches_into)
            {
                return Reach::Way;
            }
        }
        if hidden.is_some() {
            Reach::OfWorker(Creation::Discarded)
        } else if self.allowed_gaps.has(path) {
            Reach::OfWorker(Creation::OnWorker)
        } else if found == Found::Nothing && !self.is_at_home(path) {
            Reach::OfWorker(Creation::Refused)
        } else {
            Reach::Refused
        }
    }

    /// Returns true if tasks may learn the names in a folder.
    pub(super) fn may_list(&self, folder: &Path) -> bool {
        match self.reach(folder, Found::Folder) {
            Reach::Changeable | Reach::Readable => true,
            Reach::Way => {
                self.beside.contains(folder)
                    || self.programs.contains(folder)
                    || self.patterns.iter().any(|(start, _)| start == folder)
                    || self.has_pattern(folder, Pattern::reaches_into)
            }
            Reach::OfWorker(_) | Reach::Refused => false,
        }
    }

    /// Returns true if an entry may get another name, or none. That must take no closed folder along.
    pub(super) fn may_move(&self, path: &Path) -> bool {
        !self.closed.iter().chain(&self.home).any(|kept| kept.starts_with(path))
    }

    pub(super) fn is_installed(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.installations.contains(above))
    }

    fn is_at_home(&self, path: &Path) -> bool {
        self.home.as_ref().is_some_and(|home| path.starts_with(home))
    }

    fn hidden_entry_above<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let home = self.home.as_deref()?;
        let entry = path.ancestors().find(|above| above.parent() == Some(home))?;
        entry.file_name().is_some_and(is_hidden).then_some(entry)
    }

    fn has_pattern(&self, path: &Path, test: fn(&Pattern, &[u8]) -> bool) -> bool {
        self.patterns.iter().any(|(start, pattern)| {
            path.strip_prefix(start)
                .is_ok_and(|inside| test(pattern, inside.as_os_str().as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boundary(project: &str) -> Boundary {
        let set = |paths: &[&str]| BTreeSet::from_iter(paths.iter().map(PathBuf::from));
        Boundary {
            home: Some("/home/me".into()),
            trees: set(&[project, "/home/me/.asked"]),
            patterns: vec![("/ref".into(), Pattern::new("*/g.*"))],
            beside: set(&["/data/in"]),
            installations: set(&["/home/me/.conda/envs/a"]),
            programs: set(&["/home/me/.cargo/bin"]),
            ways: set(&["/home", "/home/me", "/home/me/.conda", "/data", "/data/in", "/ref"]),
            closed: vec!["/home/me/p/state".into()],
            allowed_gaps: AllowedGaps::of(&["/data/shared".into()], "/".as_ref()),
        }
    }

    #[test]
    fn each_path_has_one_reach() {
        use Found::{File, Folder, Nothing, Unsendable};
        use Reach::{Changeable, OfWorker, Readable, Refused, Way};
        let boundary = boundary("/home/me/p");
        for (path, found, reach) in [
            ("/home/me/p/.git/HEAD", File, Changeable),
            ("/home/me/p/new", Nothing, Changeable),
            ("/home/me/p/id", Unsendable, Refused),
            ("/home/me/p/a/.ssh/config", File, Refused),
            ("/home/me/p/state/a", File, Refused),
            ("/home/me/p2", Folder, Refused),
            ("/home/me/results", Nothing, Refused),
            ("/home/me", Folder, Way),
            ("/home/me/.ssh", Folder, OfWorker(Creation::Discarded)),
            ("/home/me/.asked/a", File, Changeable),
            ("/home/me/.conda", Folder, Way),
            ("/home/me/.conda/token", File, OfWorker(Creation::Discarded)),
            ("/home/me/.conda/envs/a/lib/b", File, Readable),
            ("/home/me/.cargo/bin/rg", File, Readable),
            ("/home/me/.cargo/credentials", File, OfWorker(Creation::Discarded)),
            ("/home/other", Folder, Refused),
            ("/home/remuda", Nothing, OfWorker(Creation::Refused)),
            ("/data/in/a.bai", File, Changeable),
            ("/data/in/a.gz", Nothing, Changeable),
            ("/data/in/old", Folder, Refused),
            ("/data/in/old/a", File, Refused),
            ("/data/shared/a", File, OfWorker(Creation::OnWorker)),
            ("/ref/h", Folder, Way),
            ("/ref/h/g.fa", File, Changeable),
            ("/ref/h/other", File, Refused),
        ] {
            assert_eq!(boundary.reach(path.as_ref(), found), reach, "{path}");
        }
        for (folder, may_list) in [("/data/in", true), ("/data", false), ("/home/me", false)] {
            assert_eq!(boundary.may_list(folder.as_ref()), may_list, "{folder}");
        }
    }

    #[test]
    fn a_project_that_is_the_home_lacks_its_hidden_entries_and_cannot_be_moved() {
        let boundary = boundary("/home/me");
        let reach = |path: &str| boundary.reach(path.as_ref(), Found::File);
        assert_eq!(reach("/home/me/a/.env"), Reach::Changeable);
        assert_eq!(reach("/home/me/.netrc"), Reach::OfWorker(Creation::Discarded));
        assert!(
            !boundary.may_move("/home/me".as_ref()) && boundary.may_move("/home/me/a".as_ref())
        );
    }
}
