//! The reasons why an input is not available.

use client::logic::session::CallFailure;
use client::logic::transfer::TransferError;
use client::{Client, ClientError};
use proto::description::ResultsInput;
use proto::status::{Cause, ErrorCode};

/// The reason why the inputs of a task are unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InputError {
    /// The job is at fault and would fail on any worker. Carries a message for the user.
    Job(Cause, String),
    /// Storage or the masters do not answer.
    Outage(String),
    /// Storage or this machine failed. Another attempt may succeed.
    Trouble(String),
    /// The task was cancelled.
    Cancelled,
}

impl InputError {
    /// Returns the error for a task that may have seen another one's change of the inputs.
    pub(crate) fn disturbed() -> InputError {
        let text = "a task has changed an input that it shared with others, so they run again, \
                    each with its own copy";
        InputError::Trouble(text.to_owned())
    }

    /// Classifies an error of a path that may lie in the mount, which reports an outage as `EIO`.
    pub(crate) fn of_path(error: &std::io::Error, text: String) -> InputError {
        match error.raw_os_error() {
            Some(libc::EIO) => InputError::Outage(text),
            _ => InputError::Trouble(text),
        }
    }
}

/// Returns the error for a per-task entry that does not exist in its tree.
pub(super) fn no_entry(name: &str, path: &[u8]) -> InputError {
    let path = String::from_utf8_lossy(path);
    let text = format!("there is no {path:?} in the folder that is the input {name:?}");
    InputError::Job(Cause::InputFailed, text)
}

/// Returns the error for a per-task entry whose path is or crosses a symbolic link.
pub(crate) fn is_link(name: &str, path: &[u8]) -> InputError {
    let path = String::from_utf8_lossy(path);
    let text = format!(
        "{path:?} leads through a link in the folder that is the input {name:?}: name what that \
         leads to"
    );
    InputError::Job(Cause::InputFailed, text)
}

/// Converts a client error into the error for the tasks that need the data.
pub(crate) fn missing(client: &Client, whose: &str, error: &ClientError) -> InputError {
    match unreadable(whose, error) {
        InputError::Job(_, text) if client.awaits_missing_block(error) => {
            InputError::Outage(format!("{text}; a storage node that is away may have it"))
        }
        classified => classified,
    }
}

/// Like [`missing`], for an error that does not come from storage.
pub(crate) fn unreadable(whose: &str, error: &ClientError) -> InputError {
    let text = format!("{whose} cannot be fetched: {}", node::log::chain(error));
    if is_final(error) {
        InputError::Job(Cause::InputFailed, text)
    } else if is_outage(error) {
        InputError::Outage(text)
    } else {
        InputError::Trouble(text)
    }
}

/// Returns true if storage or the masters have not answered.
pub(crate) fn is_outage(error: &ClientError) -> bool {
    match error {
        ClientError::At { source, .. } => is_outage(source),
        ClientError::Transfer(error) => {
            matches!(error, TransferError::Unavailable { .. } | TransferError::TooMany)
        }
        ClientError::Call(_) => {
            error.code().is_none_or(|code| code.is_retryable()) || error.is_lapsed()
        }
        _ => false,
    }
}

/// Returns true if every attempt would fail with the same error.
fn is_final(error: &ClientError) -> bool {
    match error {
        ClientError::At { source, .. } => is_final(source),
        ClientError::Transfer(error) => {
            matches!(error, TransferError::NotFound { .. } | TransferError::NotAFile { .. })
        }
        ClientError::Tree(_) | ClientError::TooLarge { .. } | ClientError::OtherLength { .. } => {
            true
        }
        _ => error.is_private(),
    }
}

/// Explains why an input from another job's results cannot be read.
pub(super) fn refused(client: &Client, input: &ResultsInput, error: &ClientError) -> InputError {
    let whose = format!("the input {:?} from job {}", input.name, input.job);
    match error {
        ClientError::NotEnded { task, state } => InputError::Job(
            Cause::InputFailed,
            format!("{whose} needs task {task}, which is {state}"),
        ),
        ClientError::NoTask { .. }
        | ClientError::NoOutput { .. }
        | ClientError::NoEntry { .. }
        | ClientError::IsLink { .. }
        | ClientError::Call(CallFailure::Refused {
            code: ErrorCode::NotFound | ErrorCode::Forgotten,
            ..
        }) => InputError::Job(Cause::InputFailed, format!("{whose} is missing: {error}")),
        _ => missing(client, &whose, error),
    }
}
