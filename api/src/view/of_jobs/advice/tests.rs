//! Tests the advice for made-up jobs.

use client::Roster;
use client::logic::answers::JobSummary;
use proto::description::{JobDescription, Program, Runtime};
use proto::ids::{JobId, LogIndex, NodeId};
use proto::segment::AccountingEntry;
use proto::status::JobState;

use super::*;
use crate::view::of_jobs::usage::Tally;

/// Returns the flags for a job of 2,000 done tasks, of which `read_count` were read. Each took a
/// second, one CPU and 100 MiB, unless `change` says otherwise.
fn flags(
    cpus: u32,
    gibibytes: u64,
    read_count: u64,
    change: fn(&mut AccountingEntry),
) -> Vec<String> {
    let runtime = Runtime::Command { program: Program::Inline, arguments: Vec::new() };
    let job = JobDescription {
        cpu_milli: cpus * 1_000,
        memory_bytes: gibibytes << 30,
        ..JobDescription::new(runtime)
    };
    let status = JobStatus::of(&JobSummary {
        job: JobId(1),
        name: String::new(),
        state: JobState::Done,
        index: LogIndex(1),
        task_count: 2_000,
        done_count: 2_000,
        failed_count: 0,
        running_count: 0,
        lost_attempts: 0,
        submitted: Duration::ZERO,
        age: Duration::ZERO,
        finished: None,
        exit_code: 0,
        segment_count: 1,
        priority: 0,
        is_held: false,
        crashed_attempts: 0,
        retry_of: None,
        owner: String::new(),
    });
    let mut tally = Tally::default();
    for task_index in 0..read_count {
        let node_uuid = NodeId(u128::from(task_index % 4)).to_wire();
        let (wall_us, cpu_us, peak_memory_bytes) = (1_000_000, 1_000_000, 100 << 20);
        let mut entry = AccountingEntry {
            task_index,
            wall_us,
            cpu_us,
            peak_memory_bytes,
            node_uuid,
            ..Default::default()
        };
        change(&mut entry);
        tally.add(&entry);
    }
    let usage = tally.usage(&Roster::default(), Vec::new(), true);
    advice(&status, &Description::of(&job, &Default::default(), &Default::default()), &[], &usage)
        .into_iter()
        .map(|it| it.flag)
        .collect()
}

#[test]
fn a_job_that_fits_its_requests_gets_no_advice() {
    assert_eq!(flags(1, 0, 2_000, |_| {}), [""; 0]);
    assert_eq!(flags(4, 8, 0, |_| {}), [""; 0]);
    assert_eq!(
        flags(1, 0, 2_000, |it| it.wall_us *= if it.task_index == 7 { 9_000 } else { 1 }),
        [""; 0]
    );
}

#[test]
fn less_memory_is_advised_only_after_reading_every_task() {
    assert_eq!(flags(1, 8, 2_000, |_| {}), ["--mem 125M"]);
    assert_eq!(flags(1, 8, 1_999, |_| {}), [""; 0]);
    assert_eq!(
        flags(1, 8, 2_000, |it| it.peak_memory_bytes <<= if it.task_index == 7 { 6 } else { 0 }),
        ["--mem 128M,8G"]
    );
}

#[test]
fn idle_and_missing_cpus_short_tasks_and_a_slow_worker_get_a_flag() {
    assert_eq!(flags(4, 0, 2_000, |_| {}), ["--cpus 1"]);
    assert_eq!(flags(1, 0, 2_000, |it| it.cpu_us *= 3), ["--cpus 3"]);
    assert_eq!(flags(1, 0, 2_000, |it| it.wall_us = 3_000), ["--array 0-1999:100"]);
    let drain = format!("remuda nodes drain {}", NodeId(2));
    assert_eq!(
        flags(1, 0, 2_000, |it| it.wall_us *= if it.task_index % 4 == 2 { 3 } else { 1 }),
        [drain]
    );
}

#[test]
fn a_few_hungry_tasks_get_a_second_size_but_many_do_not() {
    let few = |it: &mut AccountingEntry| it.peak_memory_bytes <<= 6 * u8::from(it.task_index < 20);
    assert_eq!(flags(1, 8, 2_000, few), ["--mem 128M,8G"]);
    let many =
        |it: &mut AccountingEntry| it.peak_memory_bytes <<= 6 * u8::from(it.task_index < 1_500);
    assert_eq!(flags(1, 8, 2_000, many), [""; 0]);
}
