//! Secrets: values that only the tasks of their owner get.

use std::time::Duration;

use client::logic::jobs::Write;
use proto::secret::{SAME_USER, TRUST_SETTING, check_name, check_value};
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::view::numbers::whole_seconds;

/// A secret, without its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Secret {
    /// The variable under which tasks get it, or the start of the URLs that it opens.
    pub name: String,
    /// The time since it was set.
    #[serde(rename = "age_s", serialize_with = "whole_seconds")]
    #[schemars(with = "u64")]
    pub age: Duration,
}

/// The invited workers that get secrets in a cluster of several people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerTrust {
    /// Only personal workers get secrets.
    None,
    /// A worker must run the task as the system user of its owner.
    OwnUser,
    /// Workers may run the tasks of all people as one user.
    SameUser,
}

/// # Secrets
impl Cluster {
    /// Sets one of your secrets. Nobody can read it back; see [`Command::secret`](crate::Command).
    pub fn set_secret(&self, name: &str, value: impl AsRef<[u8]>) -> Result<()> {
        check_name(name).and_then(|()| check_value(value.as_ref())).map_err(Error::invalid)?;
        Ok(self.client().set_secret(name, value.as_ref())?)
    }

    /// Removes one of your secrets. Tasks that need it and have not started fail.
    pub fn remove_secret(&self, name: &str) -> Result<()> {
        check_name(name).map_err(Error::invalid)?;
        Ok(self.client().set_secret(name, b"")?)
    }

    /// Lists your secrets.
    pub fn secrets(&self) -> Result<Vec<Secret>> {
        let all = self.client().secrets()?.into_iter();
        Ok(all.map(|(name, age)| Secret { name, age: age.to_std() }).collect())
    }

    /// Chooses the invited workers that get secrets. Only an admin may do this.
    pub fn trust_workers(&self, trust: WorkerTrust) -> Result<()> {
        let value = match trust {
            WorkerTrust::None => None,
            WorkerTrust::OwnUser => Some(b"own user".to_vec()),
            WorkerTrust::SameUser => Some(SAME_USER.to_vec()),
        };
        self.client().transact(Vec::new(), vec![Write { key: TRUST_SETTING.into(), value }])?;
        Ok(())
    }
}
