//! The gateway's copy of the valid tokens, and its connections with their keys.
//!
//! The copy only decides who may log in. The cluster checks each request against the token's own key.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use lru::LruCache;
use node::clock::time_of_day;
use node::keys::KeyPair;
use parking_lot::Mutex;
use remuda::blocking::Cluster;
use remuda::view::{KeyRole, Token};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::problem::{Code, Result};
use crate::secrets::Holder;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// The shortest pause between two refreshes, so that wrong tokens cannot load the masters.
const PAUSE: Duration = Duration::from_millis(100);

const KEPT_CLIENTS: NonZero<usize> = NonZero::new(128).unwrap();
const CLIENT_LIFETIME: Duration = Duration::from_secs(60);

/// The tokens by their keys, each with the time of day at which it ends, and the time at which the
/// masters were asked.
type List = (BTreeMap<String, (Token, Duration)>, Option<Instant>);

/// The connections by their keys.
type Clients = Mutex<LruCache<String, Connection>>;

#[derive(Debug)]
struct Connection {
    cluster: Cluster,
    last_use: Instant,
    /// True if its master may not have a change yet that another connection has made.
    may_lag: bool,
}

#[derive(Debug)]
pub(crate) struct Tokens {
    cluster: Cluster,
    list: watch::Receiver<List>,
    refresher: SyncSender<()>,
    clients: Arc<Clients>,
}

impl Tokens {
    pub(crate) fn start(cluster: Cluster) -> Tokens {
        let ((sender, list), clients) =
            (watch::channel(List::default()), Arc::new(Mutex::new(LruCache::new(KEPT_CLIENTS))));
        let own = cluster.clone();
        let kept = clients.clone();
        let (refresher, wishes) = sync_channel(1);
        std::thread::spawn(move || refresh(&own, &sender, &kept, &wishes));
        Tokens { cluster, list, refresher, clients }
    }

    /// Finds the holder of a key. An unknown key may be new, so this first waits for a newer list.
    pub(crate) async fn holder(&self, key: KeyPair) -> Result<Option<Holder>> {
        if self.known(&key).is_none() && !self.refresh().await {
            return Err(Code::Unreachable
                .because("the token is not known here, and the masters do not answer"));
        }
        Ok(self.known(&key))
    }

    /// Waits for a list that is newer than this call. Returns false if the masters give none.
    pub(crate) async fn refresh(&self) -> bool {
        let asked = Some(Instant::now());
        let mut list = self.list.clone();
        // A full channel already holds the wish.
        let _ = self.refresher.try_send(());
        timeout(2 * REFRESH_INTERVAL, list.wait_for(|it| it.1 >= asked)).await.is_ok()
    }

    pub(crate) fn known(&self, key: &KeyPair) -> Option<Holder> {
        let list = self.list.borrow();
        let (token, _) =
            list.0.get(&key.public().to_string()).filter(|it| time_of_day().to_std() < it.1)?;
        Some(Holder {
            token: Some((key.clone(), token.name.clone())),
            may_write: token.role == KeyRole::Deputy,
        })
    }

    /// Returns a connection with this key, and true if it must catch up with a change.
    pub(crate) fn cluster_of(&self, key: &KeyPair) -> Result<(Cluster, bool)> {
        let mut clients = self.clients.lock();
        let connect = || {
            self.cluster.with_key(key.clone()).map(|cluster| Connection {
                cluster: cluster.with_timeout(Duration::from_secs(10)),
                last_use: Instant::now(),
                may_lag: false,
            })
        };
        let kept = clients.try_get_or_insert_mut(key.public().to_string(), connect)?;
        kept.last_use = Instant::now();
        Ok((kept.cluster.clone(), std::mem::take(&mut kept.may_lag)))
    }

    /// Records that a holder has changed something.
    pub(crate) fn note_change(&self, holder: &Holder) {
        let own = holder.token.as_ref().map(|(key, _)| key.public().to_string());
        for (key, connection) in self.clients.lock().iter_mut() {
            connection.may_lag |= own.as_ref() != Some(key);
        }
    }
}

/// Keeps the list current, and closes idle connections. Without masters, the last list stays.
fn refresh(
    cluster: &Cluster,
    list: &watch::Sender<List>,
    clients: &Clients,
    wishes: &Receiver<()>,
) {
    let mut was_failing = false;
    while !list.is_closed() {
        let asked = Instant::now();
        let found = cluster.tokens();
        let is_news = std::mem::replace(&mut was_failing, found.is_err()) != found.is_err();
        match found {
            Ok(tokens) => {
                let now = time_of_day().to_std();
                let tokens = tokens
                    .into_iter()
                    .map(|it| (it.key.clone(), (it.clone(), now.saturating_add(it.left))));
                list.send_replace((tokens.collect(), Some(asked)));
            }
            Err(error) if is_news => tracing::warn!(%error, "the list of tokens stays as it is"),
            Err(_) => {}
        }
        let mut clients = clients.lock();
        while clients.peek_lru().is_some_and(|(_, it)| it.last_use.elapsed() > CLIENT_LIFETIME) {
            clients.pop_lru();
        }
        drop(clients);
        // The first wait ends early for an unknown token. The second one never does.
        let _ = wishes.recv_timeout(REFRESH_INTERVAL - PAUSE);
        std::thread::sleep(PAUSE);
    }
}
