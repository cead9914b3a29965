//! Wraps the cluster of a `Connection`, and makes blocking calls interruptible by Ctrl-C.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};

use client::find::ClusterLookup;
use client::{Client, ClientError, Code};
use proto::sentence::Sentence;
use proto::time::Duration;
use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use remuda::blocking::Cluster;
use remuda::remote::Watcher;
use remuda::{FrontEnd, NoteKind};

use crate::errors::{exception, from_kind, tell};
use crate::exit::ShutdownGuard;

/// The interval at which the main thread runs signal handlers while it waits.
const SIGNAL_CHECK: Duration = Duration::from_millis(50);

/// The time in which an interrupted download may remove its partial files.
const CLEANING: Duration = Duration::from_secs(1);

/// A cluster and the ID of the process that started its thread.
#[derive(Debug)]
struct Owned {
    cluster: Option<Cluster>,
    process: u32,
}

impl Drop for Owned {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            // A forked child does not have the client's threads, so dropping the client would block
            // forever.
            std::mem::forget(self.cluster.take());
        }
    }
}

/// A shared client.
#[derive(Clone, Debug)]
pub(crate) struct Link(Arc<Owned>);

enum Message<T> {
    Note(Code, String),
    End(T),
}

/// Passes the notes of a transfer on to the Python thread that waits for it.
struct Listener<T> {
    sender: mpsc::Sender<Message<T>>,
    has_left: Arc<AtomicBool>,
}

impl<T> Watcher for Listener<T> {
    fn note(&mut self, code: Code, text: Sentence) {
        // The receiver is gone after Ctrl-C.
        let _ = self.sender.send(Message::Note(code, FrontEnd::Python.spell(&text)));
    }

    fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }
}

impl Link {
    fn cluster(&self) -> PyResult<&Cluster> {
        let cluster =
            if self.0.process == std::process::id() { self.0.cluster.as_ref() } else { None };
        cluster.ok_or_else(|| {
            PyRuntimeError::new_err(
                "this was begun before the process forked: begin it again in the child",
            )
        })
    }

    pub(crate) fn client(&self) -> PyResult<&Client> {
        self.cluster().map(Cluster::client)
    }

    /// Works like [`Link::call`], for the requests that the fast path of calls makes by itself.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Client) -> Result<T, ClientError> + Send + 'static,
    ) -> PyResult<T> {
        self.call(py, |cluster| Ok(work(cluster.client())?))
    }

    /// Runs `work` without the GIL.
    ///
    /// The main thread delegates the work to another thread, so that it can still handle signals.
    /// After Ctrl-C the work continues and its result is discarded.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Cluster) -> remuda::Result<T> + Send + 'static,
    ) -> PyResult<T> {
        let cluster = self.cluster()?;
        let result = match is_main_thread() {
            true => self.delegate(py, Duration::ZERO, |cluster, _| work(cluster))?,
            false => py.detach(|| (work(cluster), ShutdownGuard::take())).0,
        };
        result.map_err(|error| exception(py, error))
    }

    /// Runs a transfer on another thread, and tells its notes at once. Ctrl-C ends it.
    pub(crate) fn watch<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Cluster, &mut dyn Watcher) -> T + Send + 'static,
    ) -> PyResult<T> {
        self.delegate(py, CLEANING, work)
    }

    fn delegate<T: Send + 'static>(
        &self,
        py: Python<'_>,
        patience: Duration,
        work: impl FnOnce(&Cluster, &mut dyn Watcher) -> T + Send + 'static,
    ) -> PyResult<T> {
        let (cluster, (sender, receiver)) = (self.cluster()?.clone(), mpsc::channel());
        let has_left = Arc::new(AtomicBool::new(false));
        let receiver = Mutex::new(receiver);
        let mut listener = Listener { sender, has_left: has_left.clone() };
        std::thread::Builder::new().name("remuda call".into()).spawn(move || {
            let result = work(&cluster, &mut listener);
            let _ = listener.sender.send(Message::End(result));
        })?;
        let next = |longest: Duration| {
            let wait = || {
                let receiver = receiver.lock().unwrap_or_else(PoisonError::into_inner);
                (
                    receiver.recv_timeout(longest.to_std()),
                    (!is_main_thread()).then(ShutdownGuard::take),
                )
            };
            py.detach(wait).0
        };
        loop {
            let heard = match next(SIGNAL_CHECK) {
                Ok(Message::End(result)) => return Ok(result),
                Ok(Message::Note(code, text)) => tell(py, NoteKind::Transfer, code, &text),
                Err(RecvTimeoutError::Timeout) => py.check_signals(),
                Err(_) => Err(PyRuntimeError::new_err("the client's thread panicked")),
            };
            if let Err(interruption) = heard {
                has_left.store(true, Ordering::Relaxed);
                drop(next(patience));
                return Err(interruption);
            }
        }
    }
}

fn is_main_thread() -> bool {
    rustix::thread::gettid() == rustix::process::getpid()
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
        let lookup = ClusterLookup::of_process(cluster);
        let found = lookup
            .find()
            .map_err(|error| from_kind(py, "no_cluster", &node::log::chain(&error)))?;
        if let Some(note) = lookup.note(&found) {
            tell(py, NoteKind::Cluster, Code::ChosenCluster, &note)?;
        }
        let address = found.addresses.join(",");
        let mut client =
            Client::connect(found.addresses.clone()).map_err(|error| exception(py, error))?;
        client.set_timeout(seconds(timeout));
        client.set_replicas(replicas);
        let owned = Owned {
            cluster: Some(Cluster::of(client, found.addresses)),
            process: std::process::id(),
        };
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
