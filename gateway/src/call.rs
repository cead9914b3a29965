//! A request that has passed the guards, as the entries of the route table see it.

use std::cell::Cell;
use std::str::FromStr;
use std::sync::Arc;

use axum::body::Bytes;
use percent_encoding::percent_decode_str;
use remuda::blocking::{Cluster, Job};
use serde::Serialize;

use crate::problem::{Code, Result};
use crate::scans::Scans;
use crate::secrets::Secrets;

/// The state that all requests share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) cluster: Cluster,
    pub(crate) secrets: Arc<Secrets>,
    pub(crate) scans: Scans,
    pub(crate) is_read_only: bool,
}

pub(crate) struct Call {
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
        &self.shared.cluster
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
