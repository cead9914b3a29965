//! Sets up the log's destination and filter.
//!
//! Code logs through `tracing`, with fields named after the glossary (`job=`, `task=`, `node=`,
//! `epoch=`). `REMUDA_LOG` overrides the configured filter.

mod recent;
mod rotation;

use std::fmt::Debug;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer};

use self::recent::Recent;
pub(crate) use self::recent::recent_lines;
use self::rotation::RotatingFile;

/// The default size at which a log file rotates.
const ROTATE_BYTES: u64 = 64 << 20;

/// The target of events that a command shows to its user as notes.
pub const NOTES: &str = "note";

/// The environment variable that overrides the configured log filter.
pub const VARIABLE: &str = "REMUDA_LOG";

/// An error in setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log filter is invalid.
    #[error(
        "{whence}: {filter:?} does not say what to log (a level such as debug, or levels by \
         module such as info,worker=trace)"
    )]
    Filter {
        /// The variable or setting that holds the filter.
        whence: String,
        /// The invalid filter.
        filter: String,
        /// The parser's error.
        source: tracing_subscriber::filter::ParseError,
    },
    /// The file cannot be opened.
    #[error("open log file {}", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Logging was already started in this process.
    #[error("start logging")]
    Started {
        /// The error from `tracing`.
        source: tracing::subscriber::SetGlobalDefaultError,
    },
}

/// Starts logging for the whole process, to `file` or else to standard error.
///
/// Output is coloured on a terminal unless `NO_COLOR` is set. A non-empty [`VARIABLE`] overrides
/// the filter `setting`. The file rotates at `rotate_bytes`, or never if that is 0.
pub fn start(
    setting: &str,
    file: Option<&Path>,
    rotate_bytes: Option<u64>,
) -> Result<(), LogError> {
    let variable = std::env::var(VARIABLE).ok();
    let filter = filter(variable.as_deref(), setting)?;
    let started = match file {
        Some(path) => {
            let file = append(path, rotate_bytes.unwrap_or(ROTATE_BYTES))?;
            tracing::subscriber::set_global_default(lines(filter, file, false))
        }
        None => {
            let colours = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            tracing::subscriber::set_global_default(lines(filter, io::stderr, colours))
        }
    };
    started.map_err(|source| LogError::Started { source })
}

/// Passes the message of each event with the target [`NOTES`] to `show`, unless logging has started.
pub fn show_notes(show: fn(&str)) {
    struct Notes(fn(&str));

    impl<S: Subscriber> Layer<S> for Notes {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            event.record(&mut |_: &Field, message: &dyn Debug| self.0(&format!("{message:?}")));
        }
    }

    let notes = Notes(show).with_filter(filter_fn(|event| event.target() == NOTES));
    // This fails if the process has a log, which then gets the notes.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(notes));
}

/// Formats an error and all its sources as one line.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(&format!(": {error}"));
        source = error.source();
    }
    text
}

fn filter(variable: Option<&str>, setting: &str) -> Result<EnvFilter, LogError> {
    let (whence, filter) = match variable {
        Some(variable) if !variable.is_empty() => (VARIABLE, variable),
        _ => ("node.log", setting),
    };
    EnvFilter::builder().parse(filter).map_err(|source| LogError::Filter {
        whence: whence.to_owned(),
        filter: filter.to_owned(),
        source,
    })
}

fn append(path: &Path, limit: u64) -> Result<Mutex<RotatingFile>, LogError> {
    let file = RotatingFile::open(path, limit);
    file.map(Mutex::new).map_err(|source| LogError::Open { path: path.to_owned(), source })
}

fn lines<W>(filter: EnvFilter, writer: W, colours: bool) -> impl Subscriber + Send + Sync
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer.and(|| Recent))
        .with_ansi(colours)
        // Drop lines that do not fit on a full disk. Reporting that on standard error, which is on
        // the same disk, would end the process.
        .log_internal_errors(false)
        .finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(variable: Option<&str>, setting: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        std::fs::write(&path, "kept from before\n").unwrap();
        let subscriber =
            lines(filter(variable, setting).unwrap(), append(&path, 0).unwrap(), false);
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(job = 7, "first");
            tracing::debug!("second");
            tracing::trace!(target: "elsewhere", "third");
        });
        std::fs::read_to_string(&path).unwrap()
    }

    #[test]
    fn lines_are_appended_with_level_and_fields_and_without_colours() {
        let log = logged(None, "info");
        assert!(log.starts_with("kept from before\n"), "{log}");
        assert!(log.contains(" INFO node::log::tests: first job=7\n"), "{log}");
        assert!(!log.contains("second") && !log.contains('\u{1b}'), "{log}");
    }

    #[test]
    fn the_variable_overrides_the_setting() {
        assert!(logged(Some("debug"), "error").contains("second"));
        assert!(logged(Some(""), "debug").contains("second"));
        let by_module = logged(Some("error,elsewhere=trace"), "error");
        assert!(by_module.contains("third") && !by_module.contains("first"), "{by_module}");
    }

    #[test]
    fn an_invalid_filter_is_refused_and_names_its_source() {
        let error = filter(Some("node=loud"), "info").unwrap_err();
        assert!(error.to_string().starts_with("REMUDA_LOG: \"node=loud\" does not say"), "{error}");
        let error = filter(None, "node=loud").unwrap_err();
        assert!(error.to_string().starts_with("node.log: "), "{error}");
        let error = append(Path::new("not/there/log"), 0).unwrap_err();
        assert_eq!(error.to_string(), "open log file not/there/log");
    }
}
