//! The native half of `remuda.Lock`.

use std::sync::{Arc, Mutex, PoisonError};

use client::{LockMode, LockStatus};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::errors::exception;
use crate::link::{Connection, Link, seconds};

/// A claim on a lock.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Claim {
    link: Link,
    /// `None` after the release.
    lock: Mutex<Option<Arc<client::Lock>>>,
}

impl Claim {
    fn take(&self) -> Option<Arc<client::Lock>> {
        let lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner).take();
        if self.link.client().is_err() {
            // A forked child lacks the lock's threads, and the lock stays with the parent.
            std::mem::forget(lock);
            return None;
        }
        lock
    }

    fn get(&self) -> Option<Arc<client::Lock>> {
        self.link.client().ok()?;
        self.lock.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.take();
    }
}

#[pymethods]
impl Claim {
    #[new]
    fn new(py: Python<'_>, connection: &Connection, name: &str, shared: bool) -> PyResult<Claim> {
        let link = connection.link.clone();
        let mode = if shared { LockMode::Shared } else { LockMode::Exclusive };
        let lock = link.client()?.begin_lock(name, mode).map_err(|error| exception(py, error))?;
        Ok(Claim { link, lock: Mutex::new(Some(Arc::new(lock))) })
    }

    /// Waits at most `longest` seconds for the lock, and returns the status.
    fn wait(&self, py: Python<'_>, longest: f64) -> PyResult<&'static str> {
        let lock = self.get().ok_or_else(|| PyRuntimeError::new_err("the lock is released"))?;
        Ok(match self.link.run(py, move |_| lock.wait_for(seconds(longest)))? {
            LockStatus::Requested => "requested",
            LockStatus::Waiting => "waiting",
            LockStatus::Held { .. } => "held",
            LockStatus::Lost => "lost",
        })
    }

    fn token(&self) -> Option<u64> {
        self.get()?.token()
    }

    fn release(&self, py: Python<'_>) -> PyResult<()> {
        let Some(lock) = self.take() else { return Ok(()) };
        self.link.run(py, move |_| {
            drop(lock);
            Ok(())
        })
    }
}
