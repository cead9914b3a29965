//! `remuda progress`: lets a task report its progress.

use terminal::failure::{Context, Failure};
use worker::progress::{Progress as Report, VARIABLE};

use crate::flags::Progress;

/// Runs `remuda progress` inside a task. The worker reads the report on demand.
pub(crate) fn run(flags: &Progress) -> Result<(), Failure> {
    let report = Report::new(&flags.part, &flags.text.join(" "))
        .map_err(|error| Failure::usage(error.to_string()))?;
    let Some(file) = std::env::var_os(VARIABLE) else {
        return Err(Failure::usage(format!("${VARIABLE} is not set: this is not inside a task"))
            .hint(
                "call it inside a task; to see the progress of tasks: remuda tasks \
                --running",
            ));
    };
    report.write(file.as_ref()).context(|| format!("write {}", file.display()))
}
