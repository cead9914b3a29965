//! Connects to the cluster that the user selected, and maps client errors to exit codes.

use std::path::PathBuf;

use client::find::{ClusterAddresses, ClusterLookup, FindError, LOCAL_FOLDER, VARIABLE};
use client::logic::registers::RegisterError;
use client::logic::session::CallFailure;
use client::{Client, ClientError};
use proto::name::NameError;
use proto::status::ErrorCode;
use proto::time::Duration;

use crate::failure::{Context, Failure};
use crate::flags::ClusterArgs;
use crate::output;

/// The timeout for requests to the masters. It covers several elections.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a client of the selected cluster.
pub(crate) fn connect(place: &ClusterArgs) -> Result<Client, Failure> {
    node::log::show_notes(output::note);
    let found = find(place)?;
    let mut client = Client::connect(found.addresses).context(|| "start a client".into())?;
    client.set_timeout(TIMEOUT);
    Ok(client)
}

/// Locates the selected cluster without contacting it.
pub(super) fn find(place: &ClusterArgs) -> Result<ClusterAddresses, Failure> {
    let around = ClusterLookup::of_process(place.cluster.clone());
    let is_named = around.flag.iter().chain(&around.variable).any(|it| !it.is_empty());
    let note_if_unnamed = |found: &ClusterAddresses| {
        let is_near = |folder: &&PathBuf| {
            folder.ends_with(LOCAL_FOLDER)
                && folder.parent().is_some_and(|it| around.folder.starts_with(it))
        };
        if let Some(folder) = found.folder.as_ref().filter(|it| !is_named && !is_near(it)) {
            let joined =
                around.names.iter().flat_map(|it| client::credentials::joined_clusters(it));
            let name = |file: PathBuf| Some(file.file_stem()?.to_string_lossy().into_owned());
            let other = |name| format!(", not the joined cluster {name} (--cluster {name})");
            let others: String = joined.filter_map(|it| name(it.file?)).map(other).collect();
            output::note(&format!("the cluster of {}{others}", folder.display()));
        }
    };
    around.find().inspect(note_if_unnamed).map_err(|error| {
        let text = node::log::chain(&error);
        match error {
            FindError::Stopped(folder) => Failure::unreachable(text)
                .hint(format!("start it: remuda dev --detach --dir {}", folder.display())),
            FindError::None => Failure::unreachable(text).hint(
                "start a cluster: remuda dev --detach; or select one: --cluster \
                tcp://HOST:PORT",
            ),
            FindError::Several(several) => {
                let line = |local: &client::find::Local| {
                    format!("\n  --cluster {}", local.folder.display())
                };
                let list: String = several.iter().map(line).collect();
                Failure::usage(text).hint(format!("one of{list}"))
            }
            FindError::Unknown(given)
                if given.contains("://")
                    && let Some(expected) = given
                        .split(',')
                        .find_map(|it| node::config::check_address(it.trim()).err()) =>
            {
                Failure::usage(text).hint(format!("write {expected}"))
            }
            FindError::Unknown(_) => Failure::usage(text).hint(format!(
                "--cluster and {VARIABLE} accept node addresses, a cluster folder, a \
                file, or a name from ~/.config/remuda"
            )),
            FindError::Read { .. } | FindError::File { .. } | FindError::NotOurs(_) => {
                Failure::usage(text)
            }
        }
    })
}

/// Converts a client error to a failure. The exit code is 3 if the cluster is unreachable, 2 if the
/// request is invalid, and 1 otherwise.
pub(crate) fn failure(error: &ClientError) -> Failure {
    let text = node::log::chain(error);
    match error {
        ClientError::Call(CallFailure::Unreachable { .. }) => Failure::unreachable(text).hint(
            "check that its masters are running (local cluster: remuda dev status), \
                or select another cluster: --cluster tcp://HOST:PORT",
        ),
        ClientError::Call(CallFailure::Refused { code, .. }) => match code {
            ErrorCode::Invalid | ErrorCode::TooLarge | ErrorCode::JobDiffers => {
                Failure::usage(text)
            }
            ErrorCode::OtherCluster | ErrorCode::OtherVersion => Failure::unreachable(text),
            _ => Failure::failed(text),
        },
        ClientError::NotSendable(_)
        | ClientError::Name(NameError::Name { .. })
        | ClientError::Path { .. } => Failure::usage(text),
        ClientError::Register(error) => register_failure(error, text),
        ClientError::NoName { .. } => Failure::failed(text).hint("list the names: remuda ls"),
        ClientError::NotEnded { .. } => {
            Failure::failed(text).hint("show its output so far: remuda logs JOB/TASK")
        }
        ClientError::NoOutput { .. } => {
            Failure::failed(text).hint("see what there is: remuda ls job:JOB/TASK")
        }
        ClientError::IsLink { .. } => {
            Failure::failed(text).hint("use the path of the link's target, or the whole folder")
        }
        ClientError::NoEntry { .. } => {
            Failure::failed(text).hint("see what there is: remuda ls name:NAME[/PATH]")
        }
        _ => Failure::failed(text),
    }
}

fn register_failure(error: &RegisterError, text: String) -> Failure {
    match error {
        RegisterError::TooLong { .. } => Failure::usage(text),
        RegisterError::NoRing => Failure::unreachable(text),
        RegisterError::NoNode { .. } => {
            Failure::failed(text).hint("list the storage nodes: remuda df")
        }
        RegisterError::OutcomeUnknown { .. } => Failure::failed(text).hint(
            "read the register: if the read returns the new value, the write is \
                complete",
        ),
        RegisterError::Unavailable { .. } => {
            Failure::failed(text).hint("see which storage nodes answer: remuda health")
        }
        RegisterError::TooMany => Failure::failed(text),
    }
}

/// An extension trait that converts client errors to failures.
pub(crate) trait OrFail<T> {
    /// Converts the error to a failure with an exit code.
    fn or_fail(self) -> Result<T, Failure>;
}

impl<T> OrFail<T> for Result<T, ClientError> {
    fn or_fail(self) -> Result<T, Failure> {
        self.map_err(|error| failure(&error))
    }
}
