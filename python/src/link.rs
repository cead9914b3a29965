//! Wraps the client of a `Connection`: makes blocking calls interruptible by Ctrl-C, and converts
//! errors to exceptions.

use std::sync::{Arc, Mutex, PoisonError, mpsc};

use client::find::ClusterLookup;
use client::logic::session::CallFailure;
use client::logic::transfer::TransferError;
use client::{Client, ClientError, DraftError};
use proto::time::Duration;
use pyo3::exceptions::{PyOSError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;

/// The interval at which the main thread runs signal handlers while it waits.
const SIGNAL_CHECK: Duration = Duration::from_millis(50);

/// A client and the ID of the process that started its thread.
#[derive(Debug)]
struct Owned {
    client: Option<Client>,
    process: u32,
}

impl Drop for Owned {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            // A forked child does not have the client's threads, so dropping the client would block
            // forever.
            std::mem::forget(self.client.take());
        }
    }
}

/// A shared client.
#[derive(Clone, Debug)]
pub(crate) struct Link(Arc<Owned>);

impl Link {
    pub(crate) fn client(&self) -> PyResult<&Client> {
        let client = self.0.client.as_ref().filter(|_| self.0.process == std::process::id());
        client.ok_or_else(|| {
            PyRuntimeError::new_err(
                "this was begun before the process forked: begin it again in the child",
            )
        })
    }

    /// Runs `work` without the GIL.
    ///
    /// The main thread delegates the work to another thread, so that it can still handle signals.
    /// After Ctrl-C the work continues and its result is discarded.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Client) -> Result<T, ClientError> + Send + 'static,
    ) -> PyResult<T> {
        let client = self.client()?;
        if rustix::thread::gettid() != rustix::process::getpid() {
            let (result, _pass) = py.detach(|| (work(client), crate::exit::ShutdownGuard::take()));
            return result.map_err(|error| exception(py, &error));
        }
        let (link, (sender, receiver)) = (self.clone(), mpsc::channel());
        std::thread::Builder::new().name("remuda call".into()).spawn(move || {
            // The receiver is gone after Ctrl-C.
            let _ = link.0.client.as_ref().map(|client| sender.send(work(client)));
        })?;
        let receiver = Mutex::new(receiver);
        loop {
            let wait = || {
                let receiver = receiver.lock().unwrap_or_else(PoisonError::into_inner);
                receiver.recv_timeout(SIGNAL_CHECK.to_std())
            };
            match py.detach(wait) {
                Ok(result) => return result.map_err(|error| exception(py, &error)),
                Err(mpsc::RecvTimeoutError::Timeout) => py.check_signals()?,
                Err(_) => return Err(PyRuntimeError::new_err("the client's thread panicked")),
            }
        }
    }
}

/// A connection to one cluster.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) link: Link,
    /// The addresses of the masters, in the syntax of `--cluster`.
    #[pyo3(get)]
    address: String,
}

#[pymethods]
impl Connection {
    #[new]
    fn new(
        py: Python<'_>,
        cluster: Option<String>,
        timeout: f64,
        replicas: u8,
    ) -> PyResult<Connection> {
        let found = ClusterLookup::of_process(cluster).find();
        let found =
            found.map_err(|error| from_kind(py, "no_cluster", &node::log::chain(&error)))?;
        let address = found.addresses.join(",");
        let mut client = Client::connect(found.addresses).map_err(|error| exception(py, &error))?;
        client.set_timeout(seconds(timeout));
        client.set_replicas(replicas);
        let owned = Owned { client: Some(client), process: std::process::id() };
        Ok(Connection { link: Link(Arc::new(owned)), address })
    }
}

/// Converts seconds to a duration of at most about a century.
pub(crate) fn seconds(seconds: f64) -> Duration {
    Duration((seconds.min(3e9) * 1e6) as u64)
}

/// Parses a UUID.
pub(crate) fn id<T: std::str::FromStr>(text: &str) -> PyResult<T> {
    text.parse().map_err(|_| PyValueError::new_err(format!("{text:?} is not a UUID")))
}

/// Converts a client error to a Python exception.
pub(crate) fn exception(py: Python<'_>, error: &ClientError) -> PyErr {
    let text = node::log::chain(error);
    let kind = match error {
        ClientError::Call(CallFailure::Unreachable { .. }) => "unreachable",
        ClientError::Call(CallFailure::Refused { code, .. }) => code.name(),
        ClientError::NoName { .. } | ClientError::NoEntry { .. } => "no_file",
        ClientError::Transfer(TransferError::NotFound { .. }) => "deleted",
        ClientError::Name(_) | ClientError::Path { .. } | ClientError::NotSendable(_) => "invalid",
        ClientError::File { source, .. } => return os_error(source, format!("cannot {text}")),
        _ => "other",
    };
    from_kind(py, kind, &text)
}

/// Converts the error of an invalid job draft to a Python exception.
pub(crate) fn draft_exception(error: &DraftError) -> PyErr {
    let text = node::log::chain(error);
    match error {
        DraftError::Invalid(invalid) if let Some(hint) = invalid.hint() => {
            PyValueError::new_err(format!("{text}: {hint}"))
        }
        DraftError::Unreadable { source, .. } => os_error(source, text),
        _ => PyValueError::new_err(text),
    }
}

/// Creates an `OSError`. Python chooses the subclass from the error number.
fn os_error(source: &std::io::Error, text: String) -> PyErr {
    match source.raw_os_error() {
        Some(number) => PyOSError::new_err((number, text)),
        None => PyOSError::new_err(text),
    }
}

fn from_kind(py: Python<'_>, kind: &str, text: &str) -> PyErr {
    let made =
        py.import("remuda._errors").and_then(|it| it.call_method1("from_native", (kind, text)));
    made.map_or_else(|error| error, PyErr::from_value)
}
