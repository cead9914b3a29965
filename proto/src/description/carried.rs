//! Settings that a job carries as variables, because stored jobs have them so, and reuse hashes them.

use super::JobDescription;

/// The submitter's umask, in octal.
pub const UMASK_VARIABLE: &str = "_REMUDA_UMASK";

/// The UUID which a program of `--in-place` had as a file at the submission.
pub const PROGRAM_VARIABLE: &str = "_REMUDA_PROGRAM";

/// The UUIDs which the scripts of a job's absolute paths had as files, so that `--reuse` compares them.
pub const SCRIPTS_VARIABLE: &str = "_REMUDA_SCRIPTS";

/// Asks workers to record what each task reads. It is no setting, so that such jobs also run during an upgrade.
pub const OBSERVE_VARIABLE: &str = "_REMUDA_OBSERVE";

/// A value that keeps the calls of two runs of a Python script out of each other's interpreters.
pub const GENERATION_VARIABLE: &str = "_REMUDA_GENERATION";

/// The umask of tasks without [`UMASK_VARIABLE`].
pub const DEFAULT_UMASK: u32 = 0o022;

impl JobDescription {
    /// Returns the umask of the tasks.
    #[must_use]
    pub fn umask(&self) -> u32 {
        let octal = self.carried(UMASK_VARIABLE);
        octal.and_then(|text| u32::from_str_radix(text, 8).ok()).unwrap_or(DEFAULT_UMASK)
    }

    /// Returns the value of [`PROGRAM_VARIABLE`].
    #[must_use]
    pub fn program_uuid(&self) -> Option<&str> {
        self.carried(PROGRAM_VARIABLE)
    }

    /// Returns true if it has [`OBSERVE_VARIABLE`].
    #[must_use]
    pub fn is_observed(&self) -> bool {
        self.carried(OBSERVE_VARIABLE).is_some()
    }

    fn carried(&self, variable: &str) -> Option<&str> {
        let found = self.environment.iter().rfind(|(name, _)| name == variable);
        found.map(|(_, value)| value.as_str())
    }
}
