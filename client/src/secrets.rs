//! Sets and lists the user's secrets, and gives the user's tasks their key.

use node::keys::KeyPair;
use proto::messages::secret::{SecretList, SecretSet};
use proto::secret::TASK_KEY;
use proto::time::Duration;

use crate::blocking::Client;
use crate::error::ClientError;

impl Client {
    /// Sets a secret, or removes it if `value` is empty. See [`proto::secret`] for the rules.
    pub fn set_secret(&self, name: &str, value: &[u8]) -> Result<(), ClientError> {
        self.ask(&SecretSet::default(), &[name.as_bytes(), value]).map(drop)
    }

    /// Returns the name and the age of each of the user's secrets.
    pub fn secrets(&self) -> Result<Vec<(String, Duration)>, ClientError> {
        let mut secrets = Vec::new();
        for entry in self.ask(&SecretList::default(), &[])?.open() {
            let (entry, [name, _]) = entry?;
            secrets.push((String::from_utf8_lossy(name).into_owned(), Duration(entry.age_us)));
        }
        secrets.retain(|(name, _)| name != TASK_KEY);
        Ok(secrets)
    }

    /// Draws a key for the user's tasks. The masters keep a valid one that they have.
    pub(crate) fn offer_task_key(&self) -> Result<(), ClientError> {
        let key = KeyPair::generate().map_err(ClientError::Start)?;
        let set = SecretSet { public_key: key.public().0, ..SecretSet::default() };
        self.ask(&set, &[TASK_KEY.as_bytes(), key.secret_text().as_bytes()]).map(drop)
    }
}
