//! The error of a transfer.

use std::fmt;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub enum Error {
    /// The user's address or file is wrong.
    Invalid(String),
    Failed(String),
    /// The server has refused the address or the keys.
    Refused(String),
    Cluster(crate::Error),
}

/// Returns [`Error::Failed`] with a formatted message.
#[doc(hidden)]
#[macro_export]
macro_rules! fail_transfer {
    ($($text:tt)+) => { return Err($crate::remote::error::Error::Failed(format!($($text)+)).into()) };
}
pub use fail_transfer as fail;

impl Error {
    /// Creates a failure from the error of a library, with all its causes.
    pub fn caused_by(error: &dyn std::error::Error) -> Error {
        Error::Failed(node::log::chain(error))
    }

    /// Creates the failure of an action on this machine.
    pub fn cannot(action: impl fmt::Display, cause: &dyn std::error::Error) -> Error {
        crate::Error::cannot(action, cause).into()
    }

    /// Adds the way out.
    #[must_use]
    pub fn hint(self, hint: &str) -> Error {
        crate::Error::from(self).with_hint(hint).into()
    }

    /// Puts the URL or path in front of the message.
    pub fn at(self, place: impl fmt::Display) -> Error {
        match self {
            Error::Invalid(text) => Error::Invalid(format!("{place}: {text}")),
            Error::Failed(text) => Error::Failed(format!("{place}: {text}")),
            Error::Refused(text) => Error::Refused(format!("{place}: {text}")),
            other => other,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Invalid(text) | Error::Failed(text) | Error::Refused(text) => f.write_str(text),
            Error::Cluster(error) => error.fmt(f),
        }
    }
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Error {
        Error::Cluster(error)
    }
}

impl From<Error> for crate::Error {
    fn from(error: Error) -> crate::Error {
        match error {
            Error::Invalid(text) => crate::Error::invalid(text),
            Error::Failed(text) => crate::Error::failed(text),
            Error::Refused(text) => crate::Error::new(crate::ErrorKind::NotFound, text),
            Error::Cluster(error) => error,
        }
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
                Error::caused_by(&error)
            }
        }
    )+};
}

failures!(std::io::Error, postcard::Error, proto::tree::TreeError, url::ParseError, client::Closed);
