//! The native module `remuda._native`: the Rust client for the Python package.
//!
//! It has no opinion on pickles, futures or options; those are in `python/remuda/`. Its types are in
//! `python/remuda/_native.pyi`.
//!
//! - `link.rs`: the client behind a `Connection`, calls that Ctrl-C interrupts, and errors
//! - `exit.rs`: threads that return while the interpreter shuts down
//! - `jobs.rs`, `files.rs`, `results.rs`: the classes that Python sees

mod exit;
mod files;
mod jobs;
mod link;
mod results;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    exit::watch(module.py())?;
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<link::Connection>()?;
    module.add_class::<files::Files>()?;
    module.add_class::<files::Writer>()?;
    module.add_class::<jobs::Jobs>()?;
    module.add_class::<results::Results>()?;
    module.add_function(wrap_pyfunction!(jobs::owner, module)?)?;
    module.add_function(wrap_pyfunction!(jobs::parse_size, module)?)?;
    module.add_function(wrap_pyfunction!(jobs::parse_duration, module)?)
}
