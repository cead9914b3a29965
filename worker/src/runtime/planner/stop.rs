//! The reasons why planning stops, or begins again.

use std::io;

use client::ClientError;

pub(super) enum Stop {
    Cancelled,
    /// These keys have no earlier results after all.
    Lost(Vec<u128>),
    /// With the reason for the user.
    Failed(String),
    Cluster(ClientError),
    Process(io::Error),
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Stop {
        Stop::Cluster(error)
    }
}
