//! The rules of `apply` that began with some data format.
//!
//! An upgrade writes no snapshot, so a master may still replay entries of any format. It must reach the
//! state whose digest the log holds, or it halts. So `apply` follows a rule only from its format on.
//! The text of a refusal is state too, because sessions remember their replies.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A sweep is refused while deletion is paused.
    RefusesPausedSweep,
    /// The output of earlier attempts is kept.
    KeepsAttemptLogs,
    /// A live set has the files below trees of outputs.
    FollowsOutputTrees,
    /// A refusal that may pass is not remembered, so the same request can succeed later.
    ForgetsPassingRefusals,
    /// Restarts and removals of storage nodes start checks, and only a proven live set deletes.
    TracksLosses,
    /// A sweep that a person asks for does not wait for the back-off.
    SweepEndsBackoff,
    /// A job and its retries count together, for the jobs that wait and for their expiry.
    AddsUpRetries,
    /// A job records when it became ready.
    RecordsReadiness,
    /// The floor of the feed never falls.
    RaisesFeedFloor,
    /// A token that only a wrong date has ended becomes valid again.
    ReinstatesTokens,
    /// An invitation also ages while the cluster has no leader.
    AgesInvitations,
    /// Giving up a storage node that is away starts a check.
    ChecksAfterGivingUp,
    /// The files of earlier attempts are kept.
    KeepsAttemptFiles,
    /// Jobs wait for cancelled tasks in place.
    AwaitsCancelledTasks,
    /// Removed names and forgotten jobs can be brought back.
    KeepsTrash,
    /// Jobs and names are private, unless a name is shared.
    KeepsPrivate,
}

impl Rule {
    pub(crate) fn first_format(self) -> u32 {
        match self {
            Rule::RefusesPausedSweep | Rule::KeepsAttemptLogs | Rule::FollowsOutputTrees => 2,
            Rule::ForgetsPassingRefusals => 3,
            Rule::TracksLosses
            | Rule::SweepEndsBackoff
            | Rule::AddsUpRetries
            | Rule::RecordsReadiness
            | Rule::RaisesFeedFloor
            | Rule::ReinstatesTokens
            | Rule::AgesInvitations => 4,
            Rule::ChecksAfterGivingUp
            | Rule::KeepsAttemptFiles
            | Rule::AwaitsCancelledTasks
            | Rule::KeepsTrash => 5,
            Rule::KeepsPrivate => 6,
        }
    }
}
