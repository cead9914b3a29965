//! The secrets that this process has given out: links, logins and tickets.
//!
//! The table holds only their digests, so the time of a lookup says nothing about a secret.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use node::clock::time_of_day;

use crate::problem::{Code, Result};

const LIMIT: usize = 10_000;

/// The purpose of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    /// Gives one login.
    Link,
    /// Allows requests.
    Login,
    /// Allows downloads of this decoded path.
    Ticket(Vec<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct Secrets(Mutex<Table>);

/// The grants, each with the time of day at which it ends. That clock also runs while a laptop sleeps.
type Table = BTreeMap<[u8; 32], (Grant, Duration)>;

impl Grant {
    /// A proxy may encode the path in another way than the page did.
    pub(crate) fn ticket(path: &str) -> Grant {
        Grant::Ticket(percent_encoding::percent_decode_str(path).collect())
    }

    fn lifetime(&self) -> Duration {
        Duration::from_secs(match self {
            Grant::Link => 5 * 60,
            Grant::Login => 12 * 3_600,
            Grant::Ticket(_) => 60,
        })
    }
}

impl Secrets {
    pub(crate) fn issue(&self, grant: Grant) -> Result<String> {
        let failed = |error| Code::Failed.because(format!("cannot draw a secret: {error}"));
        let secret = format!("{:032x}", node::random::bits().map_err(failed)?);
        let (mut table, now) = (self.table(), time_of_day().to_std());
        table.retain(|_, (_, end)| now < *end);
        if table.len() >= LIMIT {
            return Err(Code::Busy.because(format!("{LIMIT} links, logins and tickets are valid")));
        }
        let end = now + grant.lifetime();
        table.insert(digest(&secret), (grant, end));
        Ok(secret)
    }

    pub(crate) fn allows(&self, secret: &str, grant: &Grant) -> bool {
        is_valid(&self.table(), secret, grant)
    }

    /// Ends a secret. Returns true if it was valid.
    pub(crate) fn take(&self, secret: &str, grant: &Grant) -> bool {
        let mut table = self.table();
        is_valid(&table, secret, grant) && table.remove(&digest(secret)).is_some()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_valid(table: &Table, secret: &str, grant: &Grant) -> bool {
    table.get(&digest(secret)).is_some_and(|(it, end)| it == grant && time_of_day().to_std() < *end)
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
            let secret = secrets.issue(grant.clone()).unwrap();
            assert!(secrets.allows(&secret, &grant));
            secrets.table().values_mut().for_each(|(_, end)| *end -= grant.lifetime());
            assert!(!secrets.allows(&secret, &grant) && !secrets.take(&secret, &grant));
        }
        assert_eq!(secrets.table().len(), 1);
    }
}
