//! A request that has passed the guards, as the entries of the route table see it.

use std::cell::Cell;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use node::keys::KeyPair;
use percent_encoding::percent_decode_str;
use remuda::blocking::{Cluster, Job};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cache::Cache;
use crate::metrics::Metrics;
use crate::problem::{Code, Problem, Result};
use crate::scans::Scans;
use crate::secrets::{Grant, Holder, Secrets};
use crate::threads::Threads;
use crate::tokens::Tokens;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The body of a JSON answer, and the query of its next page.
pub(crate) type Answer = (Bytes, Option<String>);

/// The state that all requests share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) cluster: Cluster,
    pub(crate) secrets: Arc<Secrets>,
    /// The tokens of a closed cluster, unless this is a dashboard.
    pub(crate) tokens: Option<Tokens>,
    /// True if browsers may only read, because other pages of the host can take their login.
    pub(crate) has_read_only_logins: bool,
    pub(crate) cache: Cache<Result<Answer>>,
    pub(crate) scans: Scans,
    pub(crate) metrics: Metrics,
    pub(crate) view_threads: Threads,
    /// Anybody may try to log in, and must not take the threads of the views.
    pub(crate) login_threads: Threads,
    pub(crate) scan_threads: Threads,
    pub(crate) download_threads: Threads,
    pub(crate) upload_threads: Threads,
    /// Submissions, imports and exports.
    pub(crate) transfer_threads: Threads,
    /// The streams of events, and the waits for jobs. They have no thread.
    pub(crate) streams: Arc<Semaphore>,
}

impl Shared {
    /// The views, scans, transfers and downloads together stay below the client's window of 64 requests.
    pub(crate) fn new(cluster: Cluster, secrets: Arc<Secrets>) -> Shared {
        Shared {
            cluster,
            secrets,
            tokens: None,
            has_read_only_logins: false,
            cache: Cache::new(),
            scans: Scans::new(),
            metrics: Metrics::default(),
            view_threads: Threads::new(24),
            login_threads: Threads::new(4),
            scan_threads: Threads::new(2),
            download_threads: Threads::new(4),
            upload_threads: Threads::new(4),
            transfer_threads: Threads::new(16),
            streams: Arc::new(Semaphore::new(128)),
        }
    }

    /// Finds the holder of a secret: a token, or one that this process gave out for `grant`.
    pub(crate) async fn holder(&self, secret: &str, grant: &Grant) -> Result<Holder> {
        let own = self
            .secrets
            .holder(secret, grant)
            .or_else(|| self.secrets.holder(secret, &Grant::FileToken));
        let found = match (own, &self.tokens, KeyPair::of_token(secret)) {
            (Some(own), ..) => Some(own).filter(|it| self.is_valid(it)),
            (None, Some(tokens), Some(key)) => tokens.holder(key).await?,
            _ => None,
        };
        found.ok_or_else(|| {
            Code::NoLogin.because("the token or login is missing, wrong or has ended").hint(
                "for a gateway: `remuda token new`; for a dashboard: press Enter where it runs",
            )
        })
    }

    /// Returns the connection with a holder's key.
    pub(crate) async fn cluster_of(&self, holder: &Holder) -> Result<Cluster> {
        let Some(((key, _), tokens)) = holder.token.as_ref().zip(self.tokens.as_ref()) else {
            return Ok(self.cluster.clone());
        };
        let (cluster, may_lag) = tokens.cluster_of(key)?;
        if may_lag {
            let lagging = cluster.with_timeout(CATCH_UP_TIMEOUT);
            // Without masters, the request says so itself, or needs none.
            let _ = self.view_threads.run(move || Ok(lagging.client().catch_up().is_ok())).await;
        }
        Ok(cluster)
    }

    /// Returns false once the holder's token is revoked or has expired.
    pub(crate) fn is_valid(&self, holder: &Holder) -> bool {
        holder
            .token
            .as_ref()
            .zip(self.tokens.as_ref())
            .is_none_or(|((key, _), tokens)| tokens.known(key).is_some())
    }

    pub(crate) fn stream_permit(&self) -> Result<OwnedSemaphorePermit> {
        self.streams
            .clone()
            .try_acquire_owned()
            .map_err(|_| Code::Busy.because("the server has too many streams and waits"))
    }
}

pub(crate) struct Call {
    /// The connection with the holder's key, so that the cluster decides what they may read and change.
    pub(crate) cluster: Cluster,
    pub(crate) holder: Holder,
    pub(crate) shared: Arc<Shared>,
    /// The route's path, with its parameters in braces.
    pub(crate) pattern: &'static str,
    /// The path and the query as they were sent.
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) body: Bytes,
    pub(crate) login: String,
    /// The query of the next page.
    pub(crate) next: Cell<Option<String>>,
}

impl Call {
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Runs work that may change something. Later reads see the change, also those of other holders.
    pub(crate) async fn change<T: Send + 'static>(
        self,
        threads: Threads,
        work: impl FnOnce(&Call) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let run = move || {
            let result = work(&self);
            // Registers need no master.
            if let Some(tokens) = &self.shared.tokens
                && self.path.starts_with("/api/")
            {
                tokens.note_change(&self.holder);
            }
            self.shared.cache.clear();
            result.map_err(|problem| match problem.code {
                Code::Unreachable => Problem { code: Code::OutcomeUnknown, ..problem },
                _ => problem,
            })
        };
        threads.run(run).await
    }

    pub(crate) fn parameters<T: DeserializeOwned>(&self) -> Result<T> {
        let wrong = |why| {
            Code::Invalid.because(format!("the query is wrong: {why}")).hint("see /openapi.json")
        };
        serde_urlencoded::from_str(&self.query).map_err(wrong)
    }

    pub(crate) fn job(&self) -> Result<Job> {
        Ok(self.cluster().job(&self.part::<String>("job")?)?)
    }

    pub(crate) fn part<T: FromStr>(&self, name: &str) -> Result<T> {
        let bytes = self.bytes_of(name);
        let parsed = str::from_utf8(&bytes).ok().and_then(|it| it.parse().ok());
        parsed.ok_or_else(|| {
            Code::Invalid
                .because(format!("{:?} is not a valid {name}", String::from_utf8_lossy(&bytes)))
        })
    }

    /// Returns a parameter of the path. axum would refuse one that is not UTF-8, which a file's name
    /// may be.
    pub(crate) fn bytes_of(&self, name: &str) -> Vec<u8> {
        let names = self.pattern.split('/');
        let mut pairs = names.clone().zip(self.path.splitn(names.count(), '/'));
        let found =
            pairs.find(|(it, _)| it.starts_with('{') && it.trim_matches(['{', '*', '}']) == name);
        percent_decode_str(found.map_or("", |(_, value)| value)).collect()
    }

    pub(crate) fn continue_with(&self, query: Option<impl Serialize>) {
        self.next.set(query.and_then(|it| serde_urlencoded::to_string(it).ok()));
    }
}
