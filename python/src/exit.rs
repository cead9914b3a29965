//! Keeps daemon threads out of an interpreter that shuts down.
//!
//! Python ends such a thread with `pthread_exit` when it asks for the interpreter's lock. That unwinds
//! through this module, and crashes in the wheel, which carries an unwinder of its own.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use pyo3::prelude::*;

static IS_CLOSED: AtomicBool = AtomicBool::new(false);
/// The number of threads that wait for the interpreter's lock, or hold it, inside this module.
static RETURNING: AtomicUsize = AtomicUsize::new(0);

/// Python drops the arguments of exit handlers after the last handler, and before it ends threads.
#[pyclass(frozen, module = "remuda._native")]
struct Gate {
    process: u32,
}

impl Drop for Gate {
    fn drop(&mut self) {
        // multiprocessing drops the handlers in each child.
        if self.process != std::process::id() {
            return;
        }
        IS_CLOSED.store(true, Ordering::SeqCst);
        let wait = || {
            for _ in (0..1_000).take_while(|_| RETURNING.load(Ordering::SeqCst) > 0) {
                std::thread::park_timeout(std::time::Duration::from_millis(1));
            }
        };
        Python::attach(|py| py.detach(wait));
    }
}

/// Registers the gate.
pub(crate) fn watch(py: Python<'_>) -> PyResult<()> {
    let harmless = py.import("builtins")?.getattr("id")?;
    let gate = Gate { process: std::process::id() };
    py.import("atexit")?.call_method1("register", (harmless, gate)).map(drop)
}

/// Holds the shutdown back until it is dropped.
pub(crate) struct Pass(());

impl Pass {
    /// Never returns once the interpreter shuts down.
    pub(crate) fn take() -> Pass {
        RETURNING.fetch_add(1, Ordering::SeqCst);
        let pass = Pass(());
        if IS_CLOSED.load(Ordering::SeqCst) {
            drop(pass);
            loop {
                std::thread::park();
            }
        }
        pass
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        RETURNING.fetch_sub(1, Ordering::SeqCst);
    }
}
