//! The fixed identity of a member and the parameters of its log.

use proto::ids::ClusterId;

use super::ids::MemberId;

/// The fixed identity of a member's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The parameters of the log.
    pub shape: LogParams,
}

/// The fixed parameters of a log, stored in the identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogParams {
    /// A random checksum seed, which makes this log's records invalid in any other log.
    pub seed: u32,
    /// The size of each file in bytes. A larger record extends its file.
    pub file_bytes: u32,
}
