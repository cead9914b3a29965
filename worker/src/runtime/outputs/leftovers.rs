//! Finds the files that a task has made or changed in its working folder, which is about to be deleted.
//!
//! A job without `--output` keeps them all, and any job those that `--get` may ask for. One with secrets gets a notice instead.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, Metadata};
use std::io;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::{Code, write_notice};
use node::clock::time_of_day;
use node::descriptors::path_of;
use parking_lot::Mutex;
use proto::description::{ALL_VISIBLE, FOR_GET_VARIABLE};
use proto::ids::JobId;
use proto::limits::TREE_DEPTH;
use rustix::fs::OFlags;
use template::PlaceholderValues;
use template::pattern::Pattern;

use super::inside::{open_inside, open_root};
use super::stamp::FILE_CLOCK_TICK;
use crate::logic::job::JobSpec;
use crate::runtime::folders::folder::OUTPUTS;

const REMEMBERED_JOBS: usize = 256;

/// The jobs that have had the notice on this worker. One for each task would flood their logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct WarnedJobs(Arc<Mutex<VecDeque<JobId>>>);

#[derive(Debug)]
pub(crate) struct Leftovers {
    job: JobId,
    searched: PathBuf,
    /// The input of which the working folder is a copy.
    original: Option<PathBuf>,
    /// Set if it is a whole copy, and not a layer with the changes: the time at which that was complete.
    copied_at: Option<SystemTime>,
    may_be_resumed: bool,
    keeps_all: bool,
    /// Those of `--get`.
    patterns: Vec<Pattern>,
    /// The beginnings of the hidden names that the task may make of its values, as `.5` or `.sample1`.
    own_names: Vec<Vec<u8>>,
    /// `None` if the job keeps or has another use for such files, or names those that it wants.
    warned: Option<WarnedJobs>,
}

#[derive(Debug)]
pub(crate) struct Leftover {
    pub(crate) path: PathBuf,
    /// True for a link that nobody has asked for. Its target is mostly an input, which may be large.
    pub(crate) stays_link: bool,
}

impl Leftovers {
    /// Call this just before the task starts.
    pub(crate) fn new(
        spec: &JobSpec,
        values: &PlaceholderValues,
        searched: PathBuf,
        original: Option<PathBuf>,
        is_layer: bool,
        warned: WarnedJobs,
    ) -> Leftovers {
        let description = &spec.description;
        let patterns = description.environment.iter().find(|(name, _)| name == FOR_GET_VARIABLE);
        let keeps_all = spec.options.keeps_all_files(&description.outputs);
        let is_meant = keeps_all
            || description.keep_scratch
            || spec.options.checkpoint.is_some()
            || !description.outputs.is_empty();
        let is_copy = original.is_some() && !is_layer;
        let copied_at = is_copy.then(|| UNIX_EPOCH + time_of_day().to_std());
        if is_copy && (keeps_all || patterns.is_some()) {
            // A write in the same tick would pass for the worker's own copying.
            std::thread::sleep(2 * FILE_CLOCK_TICK.to_std());
        }
        let hidden =
            |(_, value): (&str, &[u8])| [b".", value.strip_prefix(b".").unwrap_or(value)].concat();
        let values = patterns.into_iter().flat_map(|_| values.iter());
        Leftovers {
            own_names: values.map(hidden).filter(|name| name != b".").collect(),
            job: spec.job,
            searched,
            original,
            copied_at,
            keeps_all,
            may_be_resumed: spec.options.checkpoint.is_some(),
            patterns: patterns
                .iter()
                .flat_map(|(_, text)| text.lines())
                .filter(|text| *text != ALL_VISIBLE)
                .map(Pattern::new)
                .collect(),
            warned: (!is_meant).then_some(warned),
        }
    }

    /// Returns the entries to keep, beside the outputs with these names. `listed_paths` are kept already.
    pub(crate) fn wanted(
        &self,
        outputs: &BTreeSet<&[u8]>,
        listed_paths: &BTreeSet<&[u8]>,
    ) -> io::Result<Vec<Leftover>> {
        let is_met = |pattern: &&Pattern| outputs.iter().any(|name| pattern.selects(name));
        let patterns = Vec::from_iter(self.patterns.iter().filter(|pattern| !is_met(pattern)));
        if patterns.is_empty() && !self.keeps_all {
            return Ok(Vec::new());
        }
        let takes_all = patterns.iter().any(|pattern| pattern.text() == "*");
        let is_selected = |path: &Path| {
            // A hidden folder beside the results is most often a program's cache.
            takes_all && path.parent() == Some(Path::new("")) && self.searched.join(path).is_file()
                || [path.as_os_str().as_bytes(), &self.unhidden(path)]
                    .iter()
                    .any(|path| patterns.iter().any(|pattern| pattern.selects(path)))
        };
        let mut wanted = Vec::new();
        self.search(&is_selected, |path, found| {
            let is_named = is_selected(&path);
            if (is_named || self.keeps_all)
                && !listed_paths.contains(path.as_os_str().as_bytes())
                && self.is_of_task(&path, found)
            {
                wanted.push(Leftover { stays_link: found.is_symlink() && !is_named, path });
            }
            ControlFlow::Continue(())
        })?;
        Ok(wanted)
    }

    /// Returns the notice for a task that keeps no file, if one is due.
    pub(crate) fn notice(&self) -> Option<String> {
        let warned = self.warned.as_ref().filter(|warned| !warned.0.lock().contains(&self.job))?;
        // A link holds no work, and mostly leads to an input.
        let example = self.search(&|_| false, |path, found| {
            if !found.is_file() || !self.is_of_task(&path, found) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(path)
            }
        });
        let example = example.ok()??;
        let mut jobs = warned.0.lock();
        jobs.push_front(self.job);
        jobs.truncate(REMEMBERED_JOBS);
        let text = format!(
            "a job with secrets keeps only the files that --output names; this task left {example:?}"
        );
        Some(write_notice(Code::DroppedFiles, &text))
    }

    /// Visits the files, links and empty folders, until the visitor returns one. Hidden ones at the top must be selected.
    fn search(
        &self,
        is_selected: &dyn Fn(&Path) -> bool,
        mut visit: impl FnMut(PathBuf, &Metadata) -> ControlFlow<PathBuf>,
    ) -> io::Result<Option<PathBuf>> {
        let Some(root) = unless_closed(open_root(&self.searched))? else { return Ok(None) };
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            let open = open_inside(root.as_fd(), folder.as_os_str().as_bytes(), OFlags::DIRECTORY);
            let Some(open) = unless_closed(open)? else { continue };
            let mut entries = fs::read_dir(path_of(&open))?.peekable();
            let is_top = folder.as_os_str().is_empty();
            if !is_top
                && entries.peek().is_none()
                && let ControlFlow::Break(path) =
                    visit(folder.clone(), &fs::metadata(path_of(&open))?)
            {
                return Ok(Some(path));
            }
            for entry in entries {
                let entry = entry?;
                let name = entry.file_name();
                let path = folder.join(&name);
                // Programs keep their caches under such names.
                let is_cache = is_top
                    && name.as_bytes().starts_with(b".")
                    && !self.is_own(name.as_bytes())
                    && !is_selected(&path)
                    || name == "__pycache__";
                if is_cache || self.original.is_none() && path.as_os_str().as_bytes() == OUTPUTS {
                    continue;
                }
                let Some(found) = unless_closed(entry.metadata())? else { continue };
                // The listing refuses a folder that lies too deep.
                if found.is_dir() && path.iter().count() < TREE_DEPTH {
                    folders.push(path);
                } else if (found.is_file() || found.is_symlink() || found.is_dir())
                    && let ControlFlow::Break(path) = visit(path, &found)
                {
                    return Ok(Some(path));
                }
            }
        }
        Ok(None)
    }

    fn is_own(&self, name: &[u8]) -> bool {
        self.own_names.iter().any(|start| name.starts_with(start))
    }

    /// Returns a path in which wildcards match the task's own hidden names.
    fn unhidden(&self, path: &Path) -> Vec<u8> {
        let names = path.iter().map(OsStrExt::as_bytes);
        let visible =
            |name: &[u8]| [if self.is_own(name) { &b"_"[..] } else { b"" }, name].concat();
        Vec::from_iter(names.map(visible)).join(&b'/')
    }

    fn is_of_task(&self, path: &Path, found: &Metadata) -> bool {
        let Some(original) = &self.original else { return true };
        let old = original.join(path);
        let Ok(before) = old.symlink_metadata() else { return true };
        if found.is_dir() {
            return !before.is_dir();
        } else if found.is_symlink() {
            return fs::read_link(old).ok() != fs::read_link(self.searched.join(path)).ok();
        }
        let (is_written, may_be_replaced) = match self.copied_at {
            Some(copied_at) => {
                let changed_at =
                    UNIX_EPOCH + Duration::new(found.ctime() as u64, found.ctime_nsec() as u32);
                (found.modified().is_ok_and(|time| time > copied_at), changed_at > copied_at)
            }
            None => (found.modified().ok() != before.modified().ok(), true),
        };
        if is_written || before.len() != found.len() {
            return true;
        }
        // `mv` and `cp -p` bring other content with an old time, and so does a checkpoint.
        if !may_be_replaced && !self.may_be_resumed {
            return false;
        }
        match (client::local_id(&old), client::local_id(&self.searched.join(path))) {
            (Ok(old), Ok(new)) => old != new,
            // It may be a result, and keeping it shows the error.
            _ => true,
        }
    }
}

/// Returns `None` for what the task has removed or closed. Any other error could hide a result.
fn unless_closed<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
