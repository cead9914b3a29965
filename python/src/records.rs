//! The named tuples of `remuda/_records.py`.

use std::ffi::OsString;

use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Defines a struct that becomes the named tuple with the same name and fields.
macro_rules! record {
    ($name:ident { $($field:ident: $kind:ty),* $(,)? }) => {
        pub(crate) struct $name {
            $(pub(crate) $field: $kind),*
        }

        impl<'py> IntoPyObject<'py> for $name {
            type Target = PyAny;
            type Output = Bound<'py, PyAny>;
            type Error = PyErr;

            fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
                static CLASS: pyo3::sync::PyOnceLock<Py<PyAny>> = pyo3::sync::PyOnceLock::new();
                let fields = PyDict::new(py);
                $(fields.set_item(stringify!($field), self.$field)?;)*
                CLASS.import(py, "remuda._records", stringify!($name))?.call((), Some(&fields))
            }
        }
    };
}

record!(Summary {
    id: String,
    name: String,
    state: &'static str,
    total: u64,
    done: u64,
    failed: u64,
    running: u64,
    submitted_us: u64,
    owner: String,
});

record!(Outcome { start: u64, end: u64, state: &'static str, cause: &'static str, exit_code: i32 });

record!(Listed { name: OsString, kind: &'static str, length: u64, uuid: String, mode: u16 });

record!(DebuggedCall {
    job: String,
    origin: u64,
    python: String,
    program: Vec<u8>,
    item: Vec<u8>,
    variables: Vec<(String, String)>,
    checkpoint: Option<String>,
    notes: Vec<String>
});
