//! The native module `remuda._native`, which exposes crate `remuda` and the client to the Python package.
//!
//! Pickling, futures and options are implemented in `python/remuda/`. The type stubs are in
//! `python/remuda/_native.pyi`.
//!
//! - `link.rs` wraps the cluster and makes its calls interruptible. `errors.rs` converts their errors.
//! - `library.rs` has the methods of crate `remuda`, and `commands.rs` translates their arguments.
//! - `exit.rs` handles threads that return while the interpreter shuts down.
//! - `live.rs` reads the output of running tasks.
//! - `jobs.rs`, `files.rs`, `lock.rs`, `results.rs` and `reuse.rs` use the client itself, for calls.

mod commands;
mod debug;
mod errors;
mod exit;
mod files;
mod flows;
mod jobs;
mod library;
mod link;
mod live;
mod lock;
mod records;
mod results;
mod reuse;

use pyo3::prelude::*;

/// Makes glibc reuse the buffers of blocks, instead of having the kernel clear new pages for each.
///
/// Glibc keeps buffers of up to the largest size that was freed so far. The program sets that size with
/// `mallopt`, which here would overrule the user's settings, and keep the size from growing with their arrays.
fn keep_block_buffers() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 * proto::limits::BLOCK_BYTES)));
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    keep_block_buffers();
    exit::watch(module.py())?;
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<link::Connection>()?;
    module.add_class::<files::Files>()?;
    module.add_class::<files::Stamp>()?;
    module.add_class::<files::Writer>()?;
    module.add_class::<flows::FlowRun>()?;
    module.add_class::<jobs::Jobs>()?;
    module.add_class::<library::Library>()?;
    module.add_class::<lock::Claim>()?;
    module.add_class::<results::Results>()?;
    module.add_class::<reuse::Reuse>()?;
    module.add_class::<reuse::Reused>()?;
    module.add_function(wrap_pyfunction!(files::holds_keys, module)?)?;
    module.add_function(wrap_pyfunction!(jobs::owner, module)?)?;
    module.add_function(wrap_pyfunction!(commands::check_option, module)?)?;
    module.add_function(wrap_pyfunction!(library::cuda_note, module)?)?;
    module.add_function(wrap_pyfunction!(library::conda_key, module)?)
}
