//! The secrets that this process has given out: links, logins and tickets.
//!
//! The table holds only their digests, so the time of a lookup says nothing about a secret.

use std::collections::BTreeMap;
use std::time::Duration;

use node::clock::time_of_day;
use node::keys::KeyPair;
use parking_lot::{Mutex, MutexGuard};

use crate::problem::{Code, Result};

const LIMIT: usize = 10_000;

/// The most secrets of one token. A further one ends the one that would end first.
const TOKEN_LIMIT: usize = 100;

/// The person or program behind a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holder {
    /// The key and name of a token of the cluster, or `None` to act with the server's own key.
    pub(crate) token: Option<(KeyPair, String)>,
    pub(crate) may_write: bool,
}

impl Holder {
    pub(crate) const OWN: Holder = Holder { token: None, may_write: true };

    /// Returns the person as whom the holder reads. Only holders with the same one may share an answer.
    pub(crate) fn person(&self) -> &str {
        self.token.as_ref().map_or("", |(_, name)| name)
    }
}

/// The purpose of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    /// Gives one login.
    Link,
    /// Allows requests.
    Login,
    /// Allows requests and gives logins, as long as the process runs.
    FileToken,
    /// Allows downloads of this decoded path.
    Ticket(Vec<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct Secrets(Mutex<Table>);

/// The grants, each with the time of day at which it ends. That clock also runs while a laptop sleeps.
type Table = BTreeMap<[u8; 32], (Grant, Holder, Duration)>;

impl Grant {
    /// A proxy may encode the path in another way than the page did.
    pub(crate) fn ticket(path: &str) -> Grant {
        Grant::Ticket(percent_encoding::percent_decode_str(path).collect())
    }

    fn lifetime(&self) -> Duration {
        Duration::from_secs(match self {
            Grant::Link => 5 * 60,
            Grant::Login => 12 * 3_600,
            Grant::FileToken => u64::MAX / 2,
            Grant::Ticket(_) => 60,
        })
    }
}

impl Secrets {
    pub(crate) fn issue(&self, grant: Grant, holder: Holder) -> Result<String> {
        let failed = |error| Code::Failed.because(format!("cannot draw a secret: {error}"));
        let secret = format!("{:032x}", node::random::bits().map_err(failed)?);
        self.add(&secret, grant, holder).map(|()| secret)
    }

    pub(crate) fn add(&self, secret: &str, grant: Grant, holder: Holder) -> Result<()> {
        let mut table = self.table();
        let now = time_of_day().to_std();
        table.retain(|_, (.., end)| now < *end);
        let same =
            table.iter().filter(|(_, it)| it.1.token.is_some() && it.1.token == holder.token);
        if same.clone().count() >= TOKEN_LIMIT
            && let Some((first, _)) = same.min_by_key(|(_, it)| it.2)
        {
            let first = *first;
            table.remove(&first);
        }
        if table.len() >= LIMIT {
            return Err(Code::Busy.because(format!("{LIMIT} links, logins and tickets are valid")));
        }
        let end = now + grant.lifetime();
        table.insert(digest(secret), (grant, holder, end));
        Ok(())
    }

    pub(crate) fn holder(&self, secret: &str, grant: &Grant) -> Option<Holder> {
        holder(&self.table(), secret, grant)
    }

    /// Ends a secret. Returns its holder if it was valid.
    pub(crate) fn take(&self, secret: &str, grant: &Grant) -> Option<Holder> {
        let mut table = self.table();
        holder(&table, secret, grant).inspect(|_| drop(table.remove(&digest(secret))))
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

fn holder(table: &Table, secret: &str, grant: &Grant) -> Option<Holder> {
    let (granted, holder, end) = table.get(&digest(secret))?;
    (granted == grant && time_of_day().to_std() < *end).then(|| holder.clone())
}

fn digest(secret: &str) -> [u8; 32] {
    blake3::hash(secret.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_ends_after_its_lifetime() {
        let secrets = Secrets::default();
        for grant in [Grant::Link, Grant::Login, Grant::ticket("a")] {
            let secret = secrets.issue(grant.clone(), Holder::OWN).unwrap();
            assert!(secrets.holder(&secret, &grant).is_some());
            secrets.table().values_mut().for_each(|(.., end)| *end -= grant.lifetime());
            assert_eq!(secrets.holder(&secret, &grant).or(secrets.take(&secret, &grant)), None);
        }
        assert_eq!(secrets.table().len(), 1);
    }

    #[test]
    fn one_token_cannot_fill_the_table() {
        let secrets = Secrets::default();
        let token = Some((KeyPair::generate().unwrap(), String::new()));
        for _ in 0..2 * TOKEN_LIMIT {
            secrets.issue(Grant::Login, Holder { token: token.clone(), may_write: false }).unwrap();
        }
        assert_eq!(secrets.table().len(), TOKEN_LIMIT);
    }
}
