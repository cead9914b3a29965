//! Runs each scripted scenario, and checks its result and that its key events occurred.

use cluster_tests::report::Counter;
use cluster_tests::scenarios::stage::{JOB, SECOND_JOB, ScenarioResult};
use cluster_tests::scenarios::{changes, groups, large, machines, results, takeover};
use proto::status::JobState;
use proto::time::Duration;

/// Asserts that no invariant was broken and that all `facts` occurred.
fn happened(reported: &ScenarioResult, facts: &[&str]) {
    assert_eq!(reported.outcome.failure, None, "{}", reported.notes);
    for fact in facts {
        assert!(reported.count(fact) > 0, "it never happened that {fact}:\n{}", reported.notes);
    }
}

#[test]
#[ignore = "make test-long"]
fn a_thousand_workers_cause_no_election_and_no_false_death() {
    let reported = large::a_thousand_workers_lose_the_leader_and_the_primary(2, true);
    happened(&reported, &[]);
    assert_eq!(reported.notes.count("a master leads"), 2, "{}", reported.notes);
    assert!(reported.notes.attempts(JOB) == [1; 2_000], "{}", reported.notes);
}

#[test]
#[ignore = "make test-long"]
fn masters_that_read_raft_behind_the_workers_are_found() {
    // With some seeds, the election timeouts outlast the reports.
    let reported = large::a_thousand_workers_lose_the_leader_and_the_primary(2, false);
    assert!(reported.notes.count("a master leads") > 2, "{}", reported.notes);
}

#[test]
fn both_attempts_of_a_straggler_outlast_a_takeover_and_give_one_outcome() {
    let reported = large::stragglers_are_duplicated_across_a_takeover();
    happened(&reported, &["a straggler was duplicated"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    // Each of the two primaries may start one.
    assert!(matches!(reported.notes.attempts(JOB)[..], [1, 1, 2 | 3]), "{}", reported.notes);
}

#[test]
fn a_completion_lost_after_its_slot_was_reported_free_is_reported_again() {
    let reported = results::a_completion_is_lost_after_the_balancer_was_told_free(false);
    happened(&reported, &["a completion was lost", "the balancer was told free"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1], "its worker has the outcome");
}

#[test]
fn a_task_whose_completion_is_lost_with_its_worker_runs_again() {
    let reported = results::a_completion_is_lost_after_the_balancer_was_told_free(true);
    happened(&reported, &["a completion was lost", "the balancer was told free"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [2], "{}", reported.notes);
}

#[test]
fn a_failed_attempt_reported_twice_across_a_leader_change_counts_once() {
    let reported = results::a_failed_attempt_is_reported_twice_across_a_leader_change();
    happened(&reported, &["the acknowledgement was lost", "it was reported to another master"]);
    assert_eq!(reported.job(JOB).state, JobState::Failed);
    assert_eq!(reported.notes.attempts(JOB), [2], "one retry was asked for:\n{}", reported.notes);
}

#[test]
fn a_cut_off_workers_failure_does_not_count_against_the_healthy_second_attempt() {
    let reported = results::a_cut_off_worker_reports_a_failure_while_the_second_attempt_is_well();
    happened(
        &reported,
        &["the failure came while the second attempt ran", "the second attempt was well"],
    );
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [2], "{}", reported.notes);
}

#[test]
fn tasks_of_a_worker_that_is_restarted_run_once_more() {
    let reported = results::a_worker_is_restarted_while_its_tasks_run();
    happened(
        &reported,
        &["its next life reported what crashed", "its balancer asked for what it held"],
    );
    assert_eq!(reported.job(JOB).state, JobState::Done);
    let mut attempts = reported.notes.attempts(JOB);
    attempts.sort_unstable();
    assert_eq!(attempts, [1, 2, 2], "{}", reported.notes);
}

#[test]
fn a_dispatch_lost_on_its_way_to_a_live_worker_is_repeated() {
    let reported = results::a_dispatch_is_lost_on_its_way_to_a_living_worker();
    happened(&reported, &["a dispatch was lost", "the balancer asked for it as never begun"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1, 1, 1]);
    assert_eq!(reported.job(JOB).lost_attempts, 0, "what never began is no lost attempt");
}

#[test]
fn a_retry_that_no_worker_holds_is_found_and_dispatched() {
    let reported = results::a_task_is_settled_and_nobody_holds_its_retry();
    happened(&reported, &["the news of the retry was lost", "the balancer asked for the task"]);
    assert_eq!(reported.job(JOB).state, JobState::Failed);
    assert_eq!(reported.notes.attempts(JOB), [2]);
}

#[test]
fn a_job_starts_once_several_retries_have_done_all_that_it_needs() {
    let reported = results::retries_add_up(None);
    happened(&reported, &["the leader died during the retries"]);
    assert_eq!(reported.job(SECOND_JOB).state, JobState::Done);
}

#[test]
fn a_failed_task_holds_back_only_its_own_follower() {
    let reported = results::a_follower_passes_failed_tasks(None);
    happened(&reported, &["the follower began before the retry"]);
    assert_eq!(reported.job(SECOND_JOB).state, JobState::Done);
}

#[test]
fn urgent_tasks_run_at_once_and_the_preempted_ones_later() {
    let reported = results::urgent_tasks_preempt(None);
    happened(&reported, &[]);
    let urgent = reported.job(SECOND_JOB);
    assert_eq!((reported.job(JOB).state, urgent.state), (JobState::Done, JobState::Done));
    assert!(urgent.finished_us - urgent.submitted_us < 7_000_000, "its tasks take 5 s");
    let mut attempts = reported.notes.attempts(JOB);
    attempts.sort_unstable();
    assert_eq!(attempts, [1, 1, 2, 2]);
}

#[test]
fn a_job_begins_soon_after_the_cancelled_tasks_before_it_have_stopped() {
    let reported = results::a_job_in_place_is_cancelled(None);
    happened(&reported, &[]);
    let second = reported.job(SECOND_JOB);
    assert_eq!(second.state, JobState::Done);
    assert!(second.finished_us - reported.job(JOB).finished_us < 8_000_000, "a stop takes 4 s");
}

#[test]
fn two_owners_share_no_segment_through_a_failover() {
    let reported = results::two_owners_share_a_worker(None);
    happened(&reported, &["the leader died"]);
    assert!(
        reported
            .end()
            .jobs
            .values()
            .all(|job| job.state == JobState::Done && !job.segments.is_empty())
    );
}

#[test]
fn the_relay_answers_through_the_deaths_of_the_leader_and_of_the_client() {
    let reported = results::questions_pass_the_relay(None);
    happened(&reported, &["an answer was lost", "answers went on after both deaths"]);
}

#[test]
fn a_retry_waits_for_its_delay() {
    let reported = results::retries_wait(None);
    happened(&reported, &[]);
    assert_eq!(reported.job(JOB).state, JobState::Failed);
}

#[test]
fn a_submission_whose_acknowledgement_was_lost_is_accepted_once() {
    let reported = changes::the_acknowledgement_of_a_submission_is_lost();
    happened(&reported, &["the acknowledgement was lost", "it was submitted again"]);
    assert_eq!(reported.end().jobs.len(), 1);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1, 1, 1]);
}

#[test]
fn a_cancellation_racing_with_completion_ends_as_done_or_cancelled() {
    let (mut done, mut cancelled, mut late) = (0, 0, 0);
    for step in 0..24 {
        let after = Duration::from_millis(90 + step);
        let reported = changes::a_cancellation_races_with_the_completion(after);
        happened(&reported, &[]);
        let job = reported.job(JOB);
        match job.state {
            JobState::Done => done += 1,
            JobState::Cancelled => cancelled += 1,
            other => panic!("the job is {other:?}"),
        }
        assert_eq!(job.done.len(), u64::from(job.state == JobState::Done));
        late += reported.count("a completion came behind the cancellation");
    }
    assert!(done > 0 && cancelled > 0, "{done} done, {cancelled} cancelled");
    assert!(late > 0, "no completion came too late in {cancelled} races");
}

#[test]
fn a_completion_in_flight_does_not_change_what_was_read_as_cancelled() {
    let reported = changes::a_completion_is_in_flight_when_its_job_is_cancelled_and_read();
    happened(&reported, &["it was read as cancelled", "a completion came behind the cancellation"]);
    assert_eq!((reported.job(JOB).state, reported.job(JOB).done.len()), (JobState::Cancelled, 0));
}

#[test]
fn a_client_never_reads_an_older_state_from_a_lagging_master() {
    let reported = changes::a_client_reads_from_a_master_that_lags_behind();
    happened(&reported, &["a master was asked that knew less than the client"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
}

#[test]
fn log_time_does_not_follow_a_leader_whose_clock_is_an_hour_ahead() {
    let reported = changes::a_leader_has_a_clock_that_is_an_hour_ahead();
    happened(
        &reported,
        &["a job was submitted to the leader that is ahead", "a job was submitted to another one"],
    );
    let (first, second) = (reported.job(JOB), reported.job(SECOND_JOB));
    let between = second.submitted_us - first.submitted_us;
    assert!((1_000_000..=14_000_000).contains(&between), "{between} us between two submissions");
    assert!(second.finished_us - second.submitted_us < 14_000_000);
}

#[test]
fn a_request_repeated_after_its_reply_left_the_window_has_no_second_effect() {
    let reported = changes::a_request_is_repeated_after_its_reply_left_the_window();
    let late = "the first write came when its reply was forgotten";
    happened(&reported, &["the first write was held up", "another master was asked", late]);
    let written = reported.end().keyspace.get(b"number/1.0").expect("it was written");
    assert_eq!(written.bytes, changes::WRITES.to_string().as_bytes());
}

#[test]
fn a_balancer_restarted_within_its_lease_dispatches_nothing_twice() {
    let reported = takeover::a_balancer_is_killed_and_back_within_its_own_lease();
    happened(&reported, &["the same balancer dispatched under a higher epoch"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1; 20], "{}", reported.notes);
}

#[test]
fn takeover_of_a_small_job_waits_only_for_the_workers_task_lists() {
    let reported = takeover::a_primary_dies_while_tasks_run();
    happened(&reported, &["the other balancer dispatched before the workers' time was over"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1; 20], "{}", reported.notes);
}

#[test]
fn a_primary_that_reaches_no_worker_is_replaced() {
    let reported = takeover::a_balancer_renews_its_lease_and_reaches_no_worker();
    happened(&reported, &["the other balancer dispatched under a higher epoch"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
}

#[test]
fn tasks_at_a_worker_that_the_new_primary_cannot_reach_are_waited_for() {
    let reported = takeover::the_new_primary_cannot_reach_a_worker(None);
    happened(&reported, &["the other balancer dispatched under a higher epoch"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    let again = "a task began again while its worker was waited for";
    assert_eq!(reported.count(again), 0, "{}", reported.notes);
}

#[test]
fn an_auxiliary_that_restarted_empty_treats_all_tasks_as_in_doubt() {
    let reported = takeover::an_auxiliary_restarts_just_before_the_primary_dies();
    happened(&reported, &["the other balancer dispatched under a higher epoch"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    let again = "a task began again while its worker was waited for";
    assert_eq!(reported.count(again), 0, "{}", reported.notes);
}

#[test]
fn a_worker_of_a_lost_group_accepts_a_lower_epoch_and_keeps_its_tasks() {
    let reported = groups::a_worker_is_moved_to_a_group_whose_epoch_is_lower();
    let moved = "a worker got tasks from another group, under a lower epoch";
    happened(&reported, &["the only balancer of a group died", moved]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1; 12], "{}", reported.notes);
}

#[test]
fn tasks_of_a_job_cancelled_while_its_group_had_no_balancer_are_killed() {
    let reported = groups::a_job_is_cancelled_while_its_group_has_nobody();
    let killed = "a worker that was left was told what to kill";
    happened(&reported, &["the only balancer of a group died", killed]);
    assert_eq!(reported.job(JOB).state, JobState::Cancelled);
    assert_eq!(reported.end().nodes.groups.len(), 1, "the group was given up");
}

#[test]
fn balancers_of_a_group_lost_while_frozen_dispatch_again_in_a_new_role() {
    let reported = groups::a_group_is_lost_while_its_balancers_stand_still();
    happened(&reported, &["a group was frozen", "a balancer that was frozen dispatches again"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1; 20], "{}", reported.notes);
    assert_eq!(reported.notes.attempts(SECOND_JOB), [1; 20], "{}", reported.notes);
}

#[test]
fn workers_move_to_a_late_balancer_with_their_running_tasks() {
    let reported = groups::a_third_balancer_comes_while_tasks_run();
    happened(&reported, &["a worker got tasks from another group, under a higher epoch"]);
    assert_eq!(reported.job(JOB).state, JobState::Done);
    assert_eq!(reported.notes.attempts(JOB), [1; 60], "{}", reported.notes);
}

#[test]
fn with_one_retry_a_sick_worker_fails_no_task() {
    for slots in [&[1, 1][..], &[8, 1], &[4, 2, 2]] {
        for (task_count, each_ms) in [(12, 500), (30, 200), (300, 20), (5_000, 0)] {
            let job = (task_count, Duration::from_millis(each_ms));
            let reported = machines::one_worker_fails_everything(slots, job, None);
            happened(&reported, &["the sick worker got a task"]);
            assert_eq!(reported.job(JOB).state, JobState::Done, "{slots:?}, {job:?}");
        }
    }
}

#[test]
fn a_worker_that_was_cut_off_for_up_to_a_minute_keeps_its_progress() {
    for silence in [5, 30, 60].map(Duration::from_secs) {
        let reported = machines::a_worker_returns_to_a_younger_attempt(silence, None);
        happened(&reported, &[]);
        assert_eq!(reported.notes.attempts(JOB), [2], "{silence}: {}", reported.notes);
        let job = reported.job(JOB);
        let took = Duration(job.finished_us - job.submitted_us);
        assert!(
            took < silence + Duration::from_secs(22),
            "{silence}: the first one ends it: {took}"
        );
    }
}

#[test]
fn a_balancer_that_pauses_gives_up_no_worker() {
    let reported = machines::the_balancer_pauses();
    happened(&reported, &[]);
    assert_eq!(reported.notes.attempts(JOB), [1, 1, 1], "{}", reported.notes);
    assert_eq!(reported.job(JOB).lost_attempts, 0);
}

#[test]
fn a_task_that_the_end_of_an_allocation_interrupts_runs_again() {
    let reported = machines::an_allocation_ends(None);
    happened(&reported, &[]);
    assert_eq!(reported.notes.attempts(JOB).iter().sum::<usize>(), 4, "{}", reported.notes);
}

#[test]
fn of_two_attempts_that_both_end_one_counts() {
    let reported = machines::two_attempts_end(None);
    happened(&reported, &[]);
    assert_eq!((reported.job(JOB).state, reported.notes.attempts(JOB)), (JobState::Done, vec![2]));
}

#[test]
fn a_clone_of_any_tier_is_dismissed_and_costs_no_attempt() {
    for name in ["m1", "m2", "m3", "b1", "b2", "w1", "s1"] {
        let reported = machines::a_node_is_cloned(name, None);
        happened(&reported, &[]);
        assert_eq!(reported.outcome.report.count(Counter::Dismissals), 1, "{name}");
        assert_eq!(reported.notes.attempts(JOB), [1; 12], "{name}: {}", reported.notes);
    }
}

#[test]
fn a_node_of_any_tier_that_was_rolled_back_is_dismissed_and_returns() {
    let mut count = 0;
    for name in ["m1", "m2", "m3", "b1", "b2", "w1", "s1", "s2"] {
        let reported = machines::a_node_is_rolled_back(name, None);
        happened(&reported, &[]);
        assert_eq!(reported.job(JOB).state, JobState::Done, "{name}");
        count += reported.outcome.report.count(Counter::Dismissals);
    }
    assert_eq!(count, 7);
}

#[test]
fn with_one_of_two_storage_nodes_away_a_job_ends_within_15_seconds() {
    for is_killed in [true, false] {
        let reported = machines::one_of_two_storage_nodes_is_away(is_killed);
        happened(&reported, &[]);
        let took = Duration(reported.job(JOB).finished_us - reported.job(JOB).submitted_us);
        assert!(took <= Duration::from_secs(15), "killed: {is_killed}: {took}");
    }
}
