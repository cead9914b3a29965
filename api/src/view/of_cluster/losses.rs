//! Puts the findings of the last check into words, each with the command that leads out of it.

use proto::messages::loss::LossState;

use crate::view::text::short_line;

/// Returns the findings that degrade the storage tier.
pub(crate) fn faults((state, examples): &(LossState, String)) -> Vec<String> {
    let LossState { lost_count, away_count, lacking_count, stuck_shard_count, .. } = *state;
    let examples = short_line(examples.as_bytes(), usize::MAX);
    let waits = if state.is_incomplete == 1 { ", so nothing is deleted" } else { "" };
    let missing = match (lost_count, away_count) {
        (0, 0) => None,
        (_, 0) => Some(format!(
            "data of {examples} is lost{waits}: store it again, run `remuda cluster refill BACKUP`, or \
             give it up with `remuda check --give-up`"
        )),
        _ => Some(format!(
            "data of {examples} is away{waits}: start all storage nodes, and see `remuda check`"
        )),
    };
    let lacking = (lacking_count > 0).then(|| {
        format!(
            "{lacking_count} names and jobs had too few replicas at the last check: `remuda check`"
        )
    });
    let due = (state.is_check_due == 1).then(|| {
        "the data is not checked since the last fault or restore: `remuda check`".to_owned()
    });
    let stuck = (stuck_shard_count > 0).then(|| {
        format!(
            "{stuck_shard_count} register shards wait for storage nodes: start them, or give them up \
             with `remuda ring remove NODE`"
        )
    });
    [missing, lacking, due, stuck].into_iter().flatten().collect()
}

/// Returns the warning about registers that work again, and may have lost values.
///
/// It waits until the files are known to be whole, because its command would give them up too.
pub(crate) fn warning((state, _): &(LossState, String)) -> Option<String> {
    let are_files_whole = state.lost_count == 0 && state.is_check_due == 0;
    (state.reset_shard_count > 0 && are_files_whole).then(|| {
        format!(
            "{} register shards lost most of their replicas, so registers may have an older value or \
             none: set them again, and then run `remuda check --give-up`",
            { state.reset_shard_count }
        )
    })
}
