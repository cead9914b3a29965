//! Notices a program of `--in-place` that is not the one which was submitted.

use proto::description::{IN_START_FOLDER, Program, Runtime};
use proto::ids::JobId;

use crate::logic::job::JobSpec;
use crate::runtime::outputs::stamp::Stamp;

/// The last verdict of a slot, so that it reads a program only when that has changed.
#[derive(Debug, Default)]
pub(crate) struct ProgramWatch {
    looked_at: Option<(JobId, Stamp)>,
    differs: bool,
}

impl ProgramWatch {
    /// Returns true if the job names the content of its program, and the file at `path` has another.
    pub(crate) fn differs(&mut self, spec: &JobSpec, path: &[u8]) -> bool {
        let wanted = spec.description.program_uuid();
        // A program outside the shared folder may differ from machine to machine.
        let is_shared = matches!(
            &spec.description.runtime,
            Runtime::Command { program: Program::Path(it), .. } if it.starts_with(IN_START_FOLDER)
        );
        if !is_shared {
            return false;
        }
        let Some(wanted) = wanted else { return false };
        let now = rustix::fs::stat(path).ok().map(|found| (spec.job, Stamp::of(&found)));
        if now.is_none() || now != self.looked_at {
            let found = client::named_files::program_in_place(
                &spec.description.runtime,
                &spec.options.start,
            );
            (self.looked_at, self.differs) =
                (now, found.is_some_and(|file| file.to_string() != wanted));
        }
        self.differs
    }
}
