//! Captures warnings about invalid messages from simulated nodes.
//!
//! All nodes run the production logic, and links lose messages but never alter them. Such a warning
//! therefore means a bug in the sender or in the receiver.

use std::fmt::{Debug, Write as _};
use std::sync::{Arc, Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

/// Phrases of warnings that only a bug can cause.
const NONSENSE: &[&str] = &["unexpected", "decoded", "makes no sense", "answers something else"];

/// The first such warning of a run.
#[derive(Clone, Default)]
struct Complaints(Arc<Mutex<Option<String>>>);

/// The formatted fields of an event, including its message.
struct LogFields(String);

impl Visit for LogFields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{}={value:?} ", field.name());
    }
}

impl<S: Subscriber> Layer<S> for Complaints {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut said = LogFields(String::new());
        event.record(&mut said);
        if NONSENSE.iter().any(|words| said.0.contains(words)) {
            let mut first = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            first.get_or_insert_with(|| format!("a node is sent nonsense: {}", said.0.trim_end()));
        }
    }
}

/// Runs a simulation on this thread. Returns its result and the first invalid-message warning.
pub(crate) fn listen<T>(run: impl FnOnce() -> T) -> (T, Option<String>) {
    let complaints = Complaints::default();
    let subscriber =
        tracing_subscriber::registry().with(LevelFilter::WARN).with(complaints.clone());
    let result = tracing::subscriber::with_default(subscriber, run);
    let first = complaints.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    (result, first)
}
