//! Turns the errors and notes of the library into exceptions and warnings.

use client::Code;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;
use remuda::{Detail, Error, ErrorKind, FrontEnd, NoteKind, Notes};

pub(crate) fn exception(py: Python<'_>, error: impl Into<Error>) -> PyErr {
    let error = error.into().spelled(FrontEnd::Python);
    let text = error.to_string();
    let is_invalid = error.kind() == ErrorKind::Invalid;
    let kind = match error.detail() {
        Some(Detail::System(number)) => {
            let text = if is_invalid { text } else { format!("cannot {text}") };
            // Python chooses the subclass from the number.
            return match number {
                Some(number) => PyOSError::new_err((number, text)),
                None => PyOSError::new_err(text),
            };
        }
        Some(Detail::Refused(code)) => code.name(),
        Some(Detail::NoFile) => "no_file",
        Some(Detail::Deleted) => "deleted",
        None if is_invalid => return from_kind(py, "invalid", &with_hint(&error)),
        None if error.kind() == ErrorKind::Unreachable => "unreachable",
        None => return from_kind(py, "other", &with_hint(&error)),
    };
    from_kind(py, kind, &text)
}

fn with_hint(error: &Error) -> String {
    error.hint().map_or_else(|| error.to_string(), |hint| format!("{error}: {hint}"))
}

pub(crate) fn from_kind(py: Python<'_>, kind: &str, text: &str) -> PyErr {
    let made =
        py.import("remuda._errors").and_then(|it| it.call_method1("from_native", (kind, text)));
    made.map_or_else(|error| error, PyErr::from_value)
}

pub(crate) fn tell(py: Python<'_>, kind: NoteKind, code: Code, text: &str) -> PyResult<()> {
    py.import("remuda._errors")?.call_method1("tell", (kind.name(), code.name(), text)).map(drop)
}

/// A note as `_errors.tell` takes it: its kind, its code and its text.
pub(crate) type PythonNote = (&'static str, &'static str, String);

pub(crate) fn python_notes(notes: &Notes) -> Vec<PythonNote> {
    let kinds = notes.iter().map(|(kind, _)| kind.name());
    let all = kinds.zip(notes.code_names()).zip(notes.sentences());
    all.map(|((kind, code), text)| (kind, code, FrontEnd::Python.spell(&text))).collect()
}
