//! The reasons why the changes of a task stay in the cluster.

use std::io;
use std::path::{Path, PathBuf};

use client::ClientError;

pub(super) const CHANGED: &str = "it was changed meanwhile, here or by another task";
pub(super) const TAKEN: &str = "something else has that name by now";

pub(super) enum Obstacle {
    /// Another attempt after the other tasks could succeed.
    Conflict(PathBuf, String),
    Outside(PathBuf),
    Refused(PathBuf, String),
    Cluster(ClientError),
}

/// Names the path of an error.
pub(super) trait At<T> {
    fn at(self, path: &Path) -> Result<T, Obstacle>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, path: &Path) -> Result<T, Obstacle> {
        self.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => conflict(path, TAKEN),
            _ => Obstacle::Refused(path.to_owned(), error.to_string()),
        })
    }
}

pub(super) fn conflict(path: &Path, why: &str) -> Obstacle {
    Obstacle::Conflict(path.to_owned(), why.to_owned())
}

pub(super) fn refused(path: &Path, why: &str) -> Obstacle {
    Obstacle::Refused(path.to_owned(), why.to_owned())
}
