//! The one error type, and its conversions from the errors of the client.

use std::fmt;
use std::path::Path;

use client::ClientError;
use client::find::{FindError, VARIABLE};
use client::logic::registers::RegisterError;
use client::logic::session::CallFailure;
use client::logic::transfer::TransferError;
use node::log::chain;
use proto::description::Invalid;
use proto::name::NameError;
use proto::sentence::Sentence;
use proto::status::ErrorCode;

/// The result of an operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure, with a kind for programs and a message for people.
///
/// `Display` gives the message with all its causes. `Debug` adds the hint, so a `main` that returns
/// this error prints both.
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    text: Sentence,
    /// Boxed, so that results stay small.
    hint: Option<Box<Sentence>>,
    option: Option<&'static str>,
    detail: Option<Detail>,
}

/// A finer reason than the kind, by which Python chooses its exception.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Refused(ErrorCode),
    /// A name or a path in the cluster does not exist.
    NoFile,
    /// Stored data was deleted.
    Deleted,
    /// A local file has failed, with the number of the system's error.
    System(Option<i32>),
}

/// The kinds of failure that a program may want to tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request or a setting is wrong. Repeating it will not help.
    Invalid,
    /// No cluster was found, or no master answered in time. A change may still have been made.
    Unreachable,
    /// The job, task, name or path does not exist, or was forgotten.
    NotFound,
    /// Your key does not allow this, or a quota is used up.
    NotAllowed,
    /// A job or task did not succeed, or waits for one that did not.
    Unsuccessful,
    /// A write may or may not have taken effect. Read the value to find out.
    OutcomeUnknown,
    /// Any other failure, such as a full disk.
    Other,
    /// The wait for an import or export was given up. The same request takes it up again.
    NotEnded,
}

impl Error {
    /// Returns the kind of this failure.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the way out, if there is one. It may name a command of the command line.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.hint.as_ref().map(|hint| &*hint.text)
    }

    /// Returns the option whose value is wrong, as HTTP and Python spell it, if it is a single one.
    #[must_use]
    pub fn option(&self) -> Option<&str> {
        self.option
    }

    #[doc(hidden)]
    #[must_use]
    pub fn detail(&self) -> Option<Detail> {
        self.detail
    }

    /// Gives the options in the message and the hint their final names.
    pub(crate) fn worded(self, word: impl Fn(&Sentence) -> String) -> Error {
        let text = word(&self.text).into();
        let hint = self.hint.as_ref().map(|hint| Box::new(word(hint).into()));
        Error { text, hint, ..self }
    }

    pub(crate) fn new(kind: ErrorKind, text: impl Into<Sentence>) -> Error {
        Error { kind, text: text.into(), hint: None, option: None, detail: None }
    }

    pub(crate) fn about(self, option: &'static str) -> Error {
        Error { option: Some(option), ..self }
    }

    /// Marks an error about flags that the reader has written, as in a script.
    pub(crate) fn verbatim(self) -> Error {
        self.worded(Sentence::to_string)
    }

    /// Puts the place of the error before its message, unless that is empty.
    pub(crate) fn within(self, place: &str) -> Error {
        let text = if place.is_empty() {
            self.text
        } else {
            Sentence::from(format!("{place}: ")) + self.text
        };
        Error { text, ..self }
    }

    #[doc(hidden)]
    pub fn invalid(text: impl Into<Sentence>) -> Error {
        Error::new(ErrorKind::Invalid, text)
    }

    pub(crate) fn failed(text: impl Into<Sentence>) -> Error {
        Error::new(ErrorKind::Other, text)
    }

    /// Creates the error of an `action` that failed on this machine.
    pub(crate) fn cannot(action: impl fmt::Display, cause: &dyn std::error::Error) -> Error {
        Error::new(ErrorKind::Other, format!("cannot {action}: {}", chain(cause)))
    }

    /// Creates the error for a local file that a job names. `role` is what it is to the job.
    pub(crate) fn unreadable(role: &str, path: &Path, cause: &std::io::Error) -> Error {
        let text = format!("the {role} {} cannot be read: {cause}", path.display());
        let error =
            Error { detail: Some(Detail::System(cause.raw_os_error())), ..Error::invalid(text) };
        if node::text::is_url(path.as_os_str().as_encoded_bytes()) {
            return error
                .with_hint("this takes a local path; import a URL with: remuda put URL NAME");
        }
        error
    }

    /// Adds a hint to an error about a local file that cannot be read, unless it has one.
    pub(crate) fn with_hint_if_unreadable(self, hint: &str) -> Error {
        let is_open = self.hint.is_none() && matches!(self.detail, Some(Detail::System(_)));
        if is_open { self.with_hint(hint) } else { self }
    }

    pub(crate) fn with_hint(self, hint: impl Into<Sentence>) -> Error {
        Error { hint: Some(Box::new(hint.into())), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.hint.iter().try_for_each(|hint| write!(f, "\nhint: {hint}"))
    }
}

impl std::error::Error for Error {}

impl Error {
    pub(crate) fn of_worker(refusal: node::logic::refusal::Refusal) -> Error {
        Error::new(kind_of(refusal.code), refusal.text)
    }
}

fn kind_of(code: ErrorCode) -> ErrorKind {
    match code {
        ErrorCode::Invalid | ErrorCode::TooLarge | ErrorCode::JobDiffers => ErrorKind::Invalid,
        ErrorCode::OtherCluster | ErrorCode::OtherVersion => ErrorKind::Unreachable,
        ErrorCode::NotFound | ErrorCode::Forgotten => ErrorKind::NotFound,
        ErrorCode::NotAllowed | ErrorCode::Private => ErrorKind::NotAllowed,
        ErrorCode::OutcomeUnknown => ErrorKind::OutcomeUnknown,
        _ => ErrorKind::Other,
    }
}

#[doc(hidden)]
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        use ErrorKind::{Invalid, NotFound, Other, OutcomeUnknown, Unreachable};
        let detail = match &error {
            ClientError::Call(CallFailure::Refused { code, .. }) => Some(Detail::Refused(*code)),
            ClientError::NoName { .. } | ClientError::NoEntry { .. } => Some(Detail::NoFile),
            ClientError::Transfer(TransferError::NotFound { .. }) => Some(Detail::Deleted),
            ClientError::File { source, .. } => Some(Detail::System(source.raw_os_error())),
            _ => None,
        };
        let of = |kind| Error { detail, ..Error::new(kind, chain(&error)) };
        match &error {
            ClientError::Call(CallFailure::Unreachable { .. }) => of(Unreachable).with_hint(
                "check that its masters are running (local cluster: remuda dev status), \
                or select another cluster: --cluster tcp://HOST:PORT",
            ),
            ClientError::Call(CallFailure::Refused { code, .. }) => of(kind_of(*code)),
            ClientError::NotSendable(_)
            | ClientError::Name(NameError::Name { .. })
            | ClientError::Path { .. }
            | ClientError::Register(RegisterError::TooLong { .. }) => of(Invalid),
            ClientError::Register(RegisterError::NoRing) => of(Unreachable),
            ClientError::Register(RegisterError::NoNode { .. }) => {
                of(NotFound).with_hint("list the storage nodes: remuda df")
            }
            ClientError::Register(RegisterError::OutcomeUnknown { .. }) => of(OutcomeUnknown)
                .with_hint(
                    "read the register: if the read returns the new value, the write is complete",
                ),
            ClientError::Register(RegisterError::Unavailable { .. }) => {
                of(Other).with_hint("see which storage nodes answer: remuda health")
            }
            ClientError::NoTask { .. } => of(NotFound),
            ClientError::NoName { .. } => of(NotFound).with_hint("list the names: remuda ls"),
            ClientError::NotEnded { .. } => {
                of(NotFound).with_hint("show its output so far: remuda logs JOB/TASK")
            }
            ClientError::NoOutput { .. } => {
                of(NotFound).with_hint("see what there is: remuda ls job:JOB/TASK")
            }
            ClientError::IsLink { .. } => {
                of(Other).with_hint("use the path of the link's target, or the whole folder")
            }
            ClientError::NoEntry { .. } => {
                of(NotFound).with_hint("see what there is: remuda ls name:NAME[/PATH]")
            }
            ClientError::Transfer(TransferError::NotFound { .. }) => of(Other)
                .with_hint("see whether data is lost, or a storage node is away: remuda check"),
            _ => of(Other),
        }
    }
}

#[doc(hidden)]
impl From<client::Closed> for Error {
    fn from(closed: client::Closed) -> Error {
        ClientError::from(closed).into()
    }
}

#[doc(hidden)]
impl From<FindError> for Error {
    fn from(error: FindError) -> Error {
        let invalid = Error::invalid(chain(&error));
        let unreachable = Error::new(ErrorKind::Unreachable, chain(&error));
        match error {
            FindError::Stopped(folder) => unreachable
                .with_hint(format!("start it: remuda dev --detach --dir {}", folder.display())),
            FindError::NoRun => unreachable,
            FindError::None => unreachable.with_hint(
                "start a cluster: remuda dev --detach; or select one: --cluster tcp://HOST:PORT",
            ),
            FindError::Several(several) => {
                let lines =
                    several.iter().map(|it| format!("\n  --cluster {}", it.folder.display()));
                invalid.with_hint(format!("one of{}", lines.collect::<String>()))
            }
            FindError::Unknown(given) => {
                let list = if given.contains("://") { Some(&given) } else { None };
                let mut addresses = list.into_iter().flat_map(|list| list.split(','));
                invalid.with_hint(
                    match addresses.find_map(|it| node::config::check_address(it.trim()).err()) {
                        Some(expected) => format!("write {expected}"),
                        None => format!(
                            "--cluster and {VARIABLE} accept node addresses, a cluster folder, a \
                file, or a name from ~/.config/remuda"
                        ),
                    },
                )
            }
            FindError::Read { .. } | FindError::File { .. } | FindError::NotOurs(_) => invalid,
        }
    }
}

#[doc(hidden)]
impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Error {
        Error {
            hint: invalid.hint().map(|hint| Box::new(hint.into())),
            ..Error::invalid(invalid.sentence().clone())
        }
    }
}

#[doc(hidden)]
impl From<template::command::Mistake> for Error {
    fn from(mistake: template::command::Mistake) -> Error {
        Error::invalid(mistake.text).with_hint(mistake.hint)
    }
}
