//! Keeps daemon threads from re-entering an interpreter that is shutting down.
//!
//! Python ends such a thread with `pthread_exit` when it tries to take the GIL. That unwinds
//! through this module and crashes in the wheel, which bundles its own unwinder.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use pyo3::prelude::*;

static IS_CLOSED: AtomicBool = AtomicBool::new(false);
/// The number of threads inside this module that wait for the GIL or hold it.
static RETURNING: AtomicUsize = AtomicUsize::new(0);

/// A guard that stops threads from taking the GIL once it is dropped.
///
/// It is the argument of an exit handler. Python drops those arguments after the last handler has
/// run and before it ends threads.
#[pyclass(frozen, module = "remuda._native")]
struct Gate {
    process: u32,
}

impl Drop for Gate {
    fn drop(&mut self) {
        // `multiprocessing` drops the exit handlers in each child process.
        if self.process != std::process::id() {
            return;
        }
        IS_CLOSED.store(true, Ordering::SeqCst);
        let wait = || {
            for _ in (0..1_000).take_while(|_| RETURNING.load(Ordering::SeqCst) > 0) {
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
        };
        Python::attach(|py| py.detach(wait));
    }
}

/// Registers the `Gate` with `atexit`.
pub(crate) fn watch(py: Python<'_>) -> PyResult<()> {
    let harmless = py.import("builtins")?.getattr("id")?;
    let gate = Gate { process: std::process::id() };
    py.import("atexit")?.call_method1("register", (harmless, gate)).map(drop)
}

/// A guard that delays the shutdown of the interpreter until it is dropped, for about a second at
/// most.
pub(crate) struct ShutdownGuard(());

impl ShutdownGuard {
    /// Acquires a pass. Blocks forever if the interpreter is shutting down.
    pub(crate) fn take() -> ShutdownGuard {
        RETURNING.fetch_add(1, Ordering::SeqCst);
        let pass = ShutdownGuard(());
        if IS_CLOSED.load(Ordering::SeqCst) {
            drop(pass);
            loop {
                std::thread::park();
            }
        }
        pass
    }
}

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        RETURNING.fetch_sub(1, Ordering::SeqCst);
    }
}
