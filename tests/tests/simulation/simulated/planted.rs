//! Checks that the simulator finds each planted bug within the seeds of a plain `make sim`, which
//! pass without the bug.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_tests::injected_bugs::InjectedBug;
use cluster_tests::runs::{run_while, run_with};
use cluster_tests::scenarios::{machines, results, takeover};
use cluster_tests::trace::Print;
use proto::time::Duration;

/// The same as `SEEDS` in the Makefile. Most bugs show within the first few seeds.
const SEEDS: u64 = 400;

/// Runs seeds until one finds the bug, and fails if none does. It begins at `first`, which has found
/// the bug before, and wraps around.
fn is_found(mistake: InjectedBug, first: u64) {
    let is_over = AtomicBool::new(false);
    let more = |seed| seed < first + SEEDS && !is_over.load(Ordering::Relaxed);
    let (summary, failures) = run_while(mistake.world(), first, more, |seed| {
        let outcome = run_with(mistake, (seed - 1) % SEEDS + 1, Print::Nothing);
        // A bug may break another promise first.
        let is_as_such = outcome.failure.as_ref().is_some_and(|it| it.contains(mistake.broken()));
        is_over.fetch_or(is_as_such, Ordering::Relaxed);
        outcome
    });
    let found = failures.iter().find(|it| it.text.contains(mistake.broken()));
    let found = found.unwrap_or_else(|| panic!("{} was not found as such", mistake.name()));
    println!(
        "{}: {} seeds passed; seed {}: {}",
        mistake.name(),
        summary.runs(),
        (found.seed - 1) % SEEDS + 1,
        found.text
    );
}

#[test]
fn a_primary_that_does_not_wait_for_the_task_lists_is_found_by_its_story() {
    let again = "a task began again while its worker was waited for";
    let reported =
        takeover::the_new_primary_cannot_reach_a_worker(Some(InjectedBug::HastyTakeover));
    assert!(reported.count(again) > 0, "{}", reported.notes);
}

#[test]
fn bugs_about_long_tasks_retries_and_bad_machines_are_found_by_their_stories() {
    let (elder, blind, second) =
        (InjectedBug::KilledElder, InjectedBug::BlindRetry, Duration::from_secs(1));
    let (duplicate, nameless) = (InjectedBug::DuplicateCompletion, InjectedBug::NoIntroduction);
    let passed = InjectedBug::PassedFailure;
    let stories = [
        (nameless, machines::a_node_is_cloned("w1", Some(nameless))),
        (nameless, machines::a_node_is_rolled_back("b2", Some(nameless))),
        (InjectedBug::ShiftedRetry, results::retries_add_up(Some(InjectedBug::ShiftedRetry))),
        (
            InjectedBug::UnreportedStop,
            results::a_job_in_place_is_cancelled(Some(InjectedBug::UnreportedStop)),
        ),
        (InjectedBug::LostDelay, results::retries_wait(Some(InjectedBug::LostDelay))),
        (
            InjectedBug::GreedyPreemption,
            results::urgent_tasks_preempt(Some(InjectedBug::GreedyPreemption)),
        ),
        (
            InjectedBug::CostlyPreemption,
            results::urgent_tasks_preempt(Some(InjectedBug::CostlyPreemption)),
        ),
        (
            InjectedBug::MixedSegment,
            results::two_owners_share_a_worker(Some(InjectedBug::MixedSegment)),
        ),
        (
            InjectedBug::CrossedAnswer,
            results::questions_pass_the_relay(Some(InjectedBug::CrossedAnswer)),
        ),
        (InjectedBug::LostAnswer, results::questions_pass_the_relay(Some(InjectedBug::LostAnswer))),
        (passed, results::a_follower_passes_failed_tasks(Some(passed))),
        (duplicate, machines::two_attempts_end(Some(duplicate))),
        (
            InjectedBug::UnheardSignal,
            machines::an_allocation_ends(Some(InjectedBug::UnheardSignal)),
        ),
        (elder, machines::a_worker_returns_to_a_younger_attempt(second.times(5), Some(elder))),
        (blind, machines::one_worker_fails_everything(&[4, 1], (8, second), Some(blind))),
    ];
    for (mistake, reported) in stories {
        let failure = reported.outcome.failure.unwrap_or_default();
        assert!(failure.contains(mistake.broken()), "{}: {failure:?}", mistake.name());
    }
}

/// `make test-long` looks for each bug. One of each world shows that the search works.
#[test]
fn the_seeds_of_each_world_find_a_planted_bug() {
    for mistake in [InjectedBug::LyingSync, InjectedBug::EarlyOutcome, InjectedBug::NoStamp] {
        is_found(mistake, 1);
    }
}

macro_rules! found {
    ($($story:ident $mistake:ident $first:literal;)+) => {
        $(#[test]
        #[ignore = "make test-long"]
        fn $story() {
            is_found(InjectedBug::$mistake, $first);
        })+

        #[test]
        fn every_planted_bug_has_a_test() {
            let mut all = vec![$(InjectedBug::$mistake),+];
            // Only their scripted scenarios find these bugs; the seeds do not.
            all.extend([InjectedBug::HastyTakeover, InjectedBug::KilledElder, InjectedBug::BlindRetry]);
            all.extend([InjectedBug::NoIntroduction, InjectedBug::ShiftedRetry, InjectedBug::PassedFailure]);
            all.extend([InjectedBug::LostDelay, InjectedBug::GreedyPreemption, InjectedBug::CostlyPreemption]);
            all.extend([InjectedBug::UnreportedStop, InjectedBug::MixedSegment]);
            all.extend([InjectedBug::CrossedAnswer, InjectedBug::LostAnswer]);
            // The seeds need too long for these.
            all.extend([InjectedBug::UnheardSignal, InjectedBug::DuplicateCompletion]);
            assert!(InjectedBug::ALL.iter().all(|mistake| all.contains(mistake)));
        }
    };
}

found! {
    members_whose_disks_lie_about_syncs_are_found LyingSync 1;
    a_member_that_trusts_a_record_whose_sync_failed_is_found TrustedTail 3;
    masters_whose_disks_lie_about_syncs_are_found LyingLog 1;
    a_storage_node_that_acknowledges_before_the_sync_is_found EarlyAcknowledgement 1;
    a_storage_node_that_takes_any_answer_for_a_confirmation_is_found HastyDeletion 3;
    a_range_from_the_wrong_piece_of_its_block_is_found FirstPiece 1;
    a_walk_that_takes_an_unreadable_folder_for_an_empty_one_is_found EmptyFolder 95;
    a_master_that_accepts_a_job_before_the_commit_is_found EarlyAcceptance 1;
    a_master_that_acknowledges_outcomes_before_the_commit_is_found EarlySettlement 1;
    a_worker_that_reports_before_the_outputs_are_durable_is_found EarlyOutcome 1;
    a_worker_that_does_not_check_the_fence_is_found OldEpoch 47;
    a_worker_that_gives_two_tasks_one_gpu_is_found SharedDevice 6;
    a_task_that_does_not_wait_for_another_job_is_found LostDependency 1;
    a_reused_task_that_runs_is_found LostReuse 4;
    a_follower_that_keeps_its_grants_is_found KeptGrants 2;
    temporary_outputs_that_go_too_early_are_found EarlyRelease 1;
    a_reused_output_without_a_stamp_is_found NoStamp 1;
    a_checkpoint_without_a_stamp_is_found UnstampedCheckpoint 10;
    a_checkpoint_by_the_position_in_a_retry_is_found CheckpointByPosition 22;
    a_planner_that_repeats_rows_is_found StaleRound 4;
    a_lost_attempt_that_enlarges_its_task_is_found LossEnlarges 2;
    a_final_failure_at_the_first_size_is_found FinalFirstSize 2;
    an_outcome_before_its_upload_is_found EarlyUpload 6;
    finished_work_that_is_thrown_away_is_found ImpatientUpload 6;
    a_task_above_its_limit_is_found LooseLimit 4;
    an_auxiliary_that_dispatches_under_the_epoch_of_its_primary_is_found TwoPrimaries 1;
    a_group_that_does_not_know_that_a_range_was_moved_is_found ForgottenMove 19;
    a_balancer_that_forgets_what_is_to_be_dispatched_again_is_found LostRequeue 1;
    a_master_that_reads_an_old_state_to_a_client_is_found StaleRead 11;
    a_master_that_skips_segments_of_a_watched_job_is_found SkippedSegments 2;
    masters_that_forget_which_requests_they_had_are_found ForgottenWindow 2;
    two_writers_that_hold_one_lock_are_found SharedLock 2;
    a_master_that_skips_an_event_is_found SkippedEvent 19;
    a_master_that_lists_the_secrets_of_another_is_found ForeignSecrets 19;
    a_master_that_lists_the_segments_of_another_is_found ForeignSegments 19;
    masters_that_ignore_whose_job_it_is_are_found IgnoredOwner 19;
    masters_that_cancel_other_tasks_are_found ShiftedCancellation 7;
    masters_that_serve_a_revoked_key_are_found IgnoredRevocation 19;
    masters_that_record_the_results_of_a_revoked_worker_are_found TrustedWorker 19;
}
