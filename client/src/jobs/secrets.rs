//! Sets and lists the user's secrets, and gives the user's tasks their key.

use std::collections::BTreeSet;

use node::keys::KeyPair;
use proto::ids::JobId;
use proto::messages::secret::{SecretEntry, SecretList, SecretSet};
use proto::secret::TASK_KEY;
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::error::ClientError;

impl Client {
    /// Sets a secret, or removes it if `value` is empty. See [`proto::secret`] for the rules.
    pub fn set_secret(&self, name: &str, value: &[u8]) -> Result<(), ClientError> {
        self.ask(&SecretSet::default(), &[name.as_bytes(), value]).map(drop)
    }

    /// Returns the name and the age of each of the user's secrets.
    pub fn secrets(&self) -> Result<Vec<(String, Duration)>, ClientError> {
        Ok(self.secret_entries()?.into_iter().map(|it| (it.0, Duration(it.1.age_us))).collect())
    }

    fn secret_entries(&self) -> Result<Vec<(String, SecretEntry)>, ClientError> {
        let mut secrets = Vec::new();
        for entry in self.ask(&SecretList::default(), &[])?.open() {
            let (entry, [name, _]) = entry?;
            secrets.push((String::from_utf8_lossy(name).into_owned(), entry));
        }
        secrets.retain(|(name, _)| name != TASK_KEY);
        Ok(secrets)
    }

    /// Names the `used` secrets that may have had other values when the results of `job` were made.
    #[must_use]
    pub fn note_of_newer_secrets(&self, used: &BTreeSet<String>, job: JobId) -> Option<String> {
        if used.is_empty() {
            return None;
        }
        let all = self.secret_entries().ok()?;
        let old = self.whole(job).ok()?;
        let is_newer = |entry: &SecretEntry| entry.since_us > old.oldest_result_us();
        let newer = all.into_iter().filter(|(name, entry)| used.contains(name) && is_newer(entry));
        let names = Vec::from_iter(newer.map(|it| it.0)).join(" and ");
        (!names.is_empty()).then(|| {
            format!(
                "the secret {names} was set again, and job {job} may have results from before; values are not \
                 compared, so if the results depend on it, run the job once without reuse"
            )
        })
    }

    /// Draws a key for the user's tasks. The masters keep a valid one that they have.
    pub(crate) fn offer_task_key(&self) -> Result<(), ClientError> {
        let key = KeyPair::generate().map_err(ClientError::Start)?;
        let set = SecretSet { public_key: key.public().0, ..SecretSet::default() };
        self.ask(&set, &[TASK_KEY.as_bytes(), key.secret_text().as_bytes()]).map(drop)
    }
}
