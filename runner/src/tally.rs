//! Counts how the tasks of a run have ended, and says at the end what has gone wrong.

use std::collections::BTreeSet;

use client::Code;
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Halt;
use crate::mirror::gaps::AllGaps;

/// The most cases of one kind that are named.
const NAMED: usize = 10;

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) task_count: u64,
    pub(crate) done_count: u64,
    pub(crate) cancelled_count: u64,
    /// The done tasks whose workers cannot tell whether they have missed a file.
    pub(crate) unchecked_count: u64,
    pub(crate) failures: Cases,
    /// The files that stay in the cluster against the user's wish, and because they are hidden.
    pub(crate) unwritten: Cases,
    pub(crate) hidden: Cases,
    /// The tasks that have deleted files in their mirror.
    pub(crate) deletions: Cases,
    /// The files that a further task has written with the same content.
    pub(crate) repeated: Cases,
    /// The replaced files that had other hard links.
    pub(crate) unlinked: Cases,
    /// The links to absolute paths that led nowhere on their workers.
    pub(crate) mended_links: Cases,
    /// The files and folders that lack the owner or group which a task has given them.
    pub(crate) without_owner: Cases,
    /// The files and streams that name the mirror on a worker.
    pub(crate) worker_paths: Cases,
    /// Those that have an absolute item as the relative path which their task got.
    pub(crate) respelled: Cases,
    /// The items whose lost attempts may have left traces here.
    pub(crate) restarted: Cases,
    pub(crate) gaps: AllGaps,
}

#[derive(Default)]
pub(crate) struct Cases {
    pub(crate) count: u64,
    first: Vec<String>,
}

impl Cases {
    pub(crate) fn add(&mut self, text: String) {
        self.count += 1;
        self.first.extend((self.first.len() < NAMED).then_some(text));
    }

    /// Returns the different cases among the first ones.
    fn names(&self) -> Option<String> {
        let different = BTreeSet::from_iter(self.first.iter().map(String::as_str));
        let rest = if different.len() == NAMED { ", …" } else { "" };
        (self.count > 0).then(|| Vec::from_iter(different).join(", ") + rest)
    }

    fn under(&self, heading: &str) -> Option<String> {
        let part = if self.count > NAMED as u64 {
            format!("; the first {NAMED} of {}", self.count)
        } else {
            String::new()
        };
        let separator = if self.count == 1 { " " } else { "\n  " };
        (self.count > 0)
            .then(|| format!("{heading}{part}:{separator}{}", self.first.join(separator)))
    }
}

impl Tally {
    /// Counts a task that fails without being submitted.
    pub(crate) fn add_refused(&mut self, label: &str, why: &str) {
        self.task_count += 1;
        self.failures.add(format!("{label}: {why}"));
    }

    pub(crate) fn has_reached(&self, halt: Halt) -> bool {
        u64::from(halt.counts_failures) * self.failures.count
            + u64::from(halt.counts_successes) * self.done_count
            >= halt.task_count
    }

    /// Prints the notes, and returns the failures. `hint` goes with those of tasks, unless their gaps tell more.
    pub(crate) fn conclude(&self, halt: Option<Halt>, hint: Option<String>) -> Vec<Failure> {
        output::notes(
            Code::DeletedFiles,
            self.deletions.first.first().map(|names| {
                format!(
                    "{} of the tasks deleted files, such as {names}; nothing is deleted here",
                    self.deletions.count
                )
            }),
        );
        output::notes(
            Code::EqualFiles,
            self.repeated.names().map(|names| {
                format!(
                    "several tasks wrote {names} with the same content, which is here once; \
                     tasks that append or count need a file each"
                )
            }),
        );
        output::notes(
            Code::Overlap,
            self.restarted.names().map(|names| {
                format!(
                    "the tasks for {names} started again after an outage, so what they print or \
                     append may be here twice"
                )
            }),
        );
        output::notes(
            Code::HardLinks,
            self.unlinked
                .names()
                .map(|names| format!("other hard links to {names} keep the old version")),
        );
        output::notes(
            Code::ChangedOwners,
            self.without_owner.names().map(|names| {
                format!("tasks gave {names} another owner or group, which does not come back")
            }),
        );
        output::notes(
            Code::MissedFiles,
            (self.unchecked_count > 0).then(|| {
                format!(
                    "{} of the tasks may have missed files that were not sent, such as hidden ones: their worker \
                     can tell only from Linux 5.12 on, and not on tmpfs; --include sends such files, and \
                     --allow-missing '*' says that none is needed",
                    self.unchecked_count
                )
            }),
        );
        output::notes(
            Code::WorkerPaths,
            self.worker_paths.names().map(|names| {
                format!(
                    "a path of the worker, as from $PWD or realpath, stands in {names}; \
                     it leads nowhere here, but a relative path does"
                )
            }),
        );
        output::notes(
            Code::WorkerPaths,
            self.respelled.names().map(|names| {
                format!(
                    "an absolute item stands in {names} as a path from this folder, because workers \
                     lack your folders; relative items stay as they are"
                )
            }),
        );
        output::notes(
            Code::WorkerPaths,
            self.mended_links.names().map(|names| {
                format!(
                    "tasks could not follow the links {names} that they had made, because workers \
                     lack your absolute paths; here they work"
                )
            }),
        );
        output::notes(
            Code::HiddenFiles,
            self.hidden.under("hidden files stay in the cluster; `remuda get ADDRESS PATH` fetches them, and so does a new run with --include PATH or a pattern such as '**/.name'"),
        );
        let unwritten = self
            .unwritten
            .under("not written here; `remuda get ADDRESS PATH` fetches each version");
        let cancelled = (self.cancelled_count > 0)
            .then(|| format!("{} tasks were cancelled; --resume runs them", self.cancelled_count));
        let halt = halt.filter(|halt| self.has_reached(*halt));
        let heading = match halt {
            Some(_) => {
                format!("halted after {} failed and {} done", self.failures.count, self.done_count)
            }
            None => format!("{} of {} tasks failed", self.failures.count, self.task_count),
        };
        // A search for a success expects failures.
        let failed = if halt.is_none_or(|halt| halt.counts_failures) {
            self.failures.under(&heading)
        } else {
            None
        };
        let hint = self.gaps.hint().or(hint);
        let failed = failed.map(|text| hint.into_iter().fold(Failure::failed(text), Failure::hint));
        [unwritten, cancelled].into_iter().flatten().map(Failure::failed).chain(failed).collect()
    }
}
