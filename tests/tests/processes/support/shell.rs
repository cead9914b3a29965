//! Runs shell commands against a small cluster, as a user would type them.

use std::path::Path;

use crate::support::cluster::{Cluster, CommandOutput, program};

/// Shell functions for scripts: `submit` waits for the job, and `run` also prints its tasks'
/// output.
const FUNCTIONS: &str = r#"set -e
submit() { remuda submit --wait "$@" >/dev/null; }
run() { submit "$@" && remuda logs last --stdout; }
"#;

impl Cluster {
    /// Starts a cluster with one node of each tier, whose worker has four slots.
    pub(crate) fn small() -> Cluster {
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1", "--slots", "4"])
    }

    /// Runs `script` with bash in the cluster's test folder, with `remuda` on the path.
    pub(crate) fn shell(&self, script: &str) -> CommandOutput {
        let script = format!("{FUNCTIONS}{script}");
        let arguments = ["--kill-after=5", "120", "bash", "-c", &script];
        let mut command = self.command_of(Path::new("timeout"), &arguments);
        let folder = program().parent().expect("a folder").display().to_string();
        command.env("PATH", format!("{folder}:{}", std::env::var("PATH").expect("a PATH")));
        CommandOutput::of(command.output().expect("run bash"))
    }

    /// Asserts that the script succeeds and prints exactly `wanted`.
    #[track_caller]
    pub(crate) fn prints(&self, script: &str, wanted: &str) {
        let said = self.shell(script);
        assert_eq!((said.exit, said.stdout.as_str()), (0, wanted), "{script}\n{}", said.stderr);
    }

    /// Asserts that the script exits with `exit` and that its standard error contains `words`.
    #[track_caller]
    pub(crate) fn says(&self, script: &str, exit: i32, words: &str) {
        let said = self.shell(script);
        assert!(said.exit == exit && said.stderr.contains(words), "{script}\n{said:?}");
    }
}
