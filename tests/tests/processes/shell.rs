//! Commands as a user types them into a shell, against a small cluster.

use std::path::Path;

use crate::cluster::{Cluster, Said, program};

/// `submit` waits for the job, and `run` also prints what its tasks printed.
const FUNCTIONS: &str = r#"set -e
submit() { remuda submit --wait "$@" >/dev/null; }
run() { submit "$@" && remuda logs last --stdout; }
"#;

impl Cluster {
    /// One node of each tier; the worker has four slots.
    pub(crate) fn small() -> Cluster {
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1", "--slots", "4"])
    }

    /// Runs `script` with bash in the cluster's place, with `remuda` on the path.
    pub(crate) fn shell(&self, script: &str) -> Said {
        let script = format!("{FUNCTIONS}{script}");
        let arguments = ["--kill-after=5", "120", "bash", "-c", &script];
        let mut command = self.command_of(Path::new("timeout"), &arguments);
        let folder = program().parent().expect("a folder").display().to_string();
        command.env("PATH", format!("{folder}:{}", std::env::var("PATH").expect("a PATH")));
        Said::of(command.output().expect("run bash"))
    }

    /// The script succeeds and prints exactly `wanted`.
    #[track_caller]
    pub(crate) fn prints(&self, script: &str, wanted: &str) {
        let said = self.shell(script);
        assert_eq!((said.exit, said.stdout.as_str()), (0, wanted), "{script}\n{}", said.stderr);
    }

    /// The script ends with `exit`, and its standard error contains `words`.
    #[track_caller]
    pub(crate) fn says(&self, script: &str, exit: i32, words: &str) {
        let said = self.shell(script);
        assert!(said.exit == exit && said.stderr.contains(words), "{script}\n{said:?}");
    }
}
