//! The error of a transfer.

use std::fmt;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub enum Error {
    /// The user's address or file is wrong.
    Invalid(String),
    Failed(String),
    Cluster(remuda::Error),
}

/// Returns [`Error::Failed`] with a formatted message.
macro_rules! fail {
    ($($text:tt)+) => { return Err($crate::error::Error::Failed(format!($($text)+)).into()) };
}
pub(crate) use fail;

impl Error {
    /// Puts the URL or path in front of the message.
    pub(crate) fn at(self, place: impl fmt::Display) -> Error {
        match self {
            Error::Invalid(text) => Error::Invalid(format!("{place}: {text}")),
            Error::Failed(text) => Error::Failed(format!("{place}: {text}")),
            other => other,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Invalid(text) | Error::Failed(text) => f.write_str(text),
            Error::Cluster(error) => error.fmt(f),
        }
    }
}

impl From<remuda::Error> for Error {
    fn from(error: remuda::Error) -> Error {
        Error::Cluster(error)
    }
}

impl From<client::ClientError> for Error {
    fn from(error: client::ClientError) -> Error {
        Error::Cluster(error.into())
    }
}

macro_rules! failures {
    ($($kind:ty),+) => {$(
        impl From<$kind> for Error {
            fn from(error: $kind) -> Error {
                Error::Failed(node::log::chain(&error))
            }
        }
    )+};
}

failures!(
    std::io::Error,
    postcard::Error,
    proto::tree::TreeError,
    url::ParseError,
    client::Closed,
    reqwest::Error,
    hyper::http::Error
);
