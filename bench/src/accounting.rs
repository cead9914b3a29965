//! Verifies a job's accounting: each task of a random sample must have exactly one entry in the
//! segment that the masters list for it.

use client::{Accounting, Client};
use node::clock::Clock;
use proto::description::Noop;
use proto::ids::{JobId, NodeId, TaskIndex};
use proto::segment::AccountingEntry;
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

/// The number of tasks to check.
const SAMPLE: usize = 1_000;

/// The timeout for entries to appear. An entry may lag its outcome by two seconds; the rest allows
/// for a slow disk.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(50);

/// Checks the entries of a random sample of the job's tasks.
pub(super) fn check(
    client: &Client,
    job: JobId,
    noop: &Noop,
    task_count: u64,
) -> Result<(), Failure> {
    let mut random = node::random::generator().context(|| "draw tasks".into())?;
    let mut drawn: Vec<u64> = (0..SAMPLE).map(|_| random.u64(0..task_count)).collect();
    // Neighbouring tasks share segments.
    drawn.sort_unstable();
    let mut accounting = await_listed(client, job, &drawn)?;
    let nodes = client.nodes().or_fail()?;
    let workers = nodes.iter().filter(|it| it.role == Role::Worker).map(|it| it.node);
    let workers: Vec<NodeId> = workers.collect();
    for task in drawn {
        match &accounting.entries_of(TaskIndex(task)).or_fail()?[..] {
            [entry] => check_entry(entry, noop, &workers)?,
            entries => {
                let text = format!("task {task} has {} entries in its segment", entries.len());
                return Err(Failure::failed(text));
            }
        }
    }
    Ok(())
}

/// Waits until a segment is listed for each sampled task, and returns the job's accounting.
fn await_listed<'a>(
    client: &'a Client,
    job: JobId,
    drawn: &[u64],
) -> Result<Accounting<'a>, Failure> {
    let clock = Clock::start();
    let mut accounting = client.accounting(job).or_fail()?;
    loop {
        let is_missing = |task: &&u64| accounting.segment_of(TaskIndex(**task)).is_none();
        let Some(missing) = drawn.iter().find(is_missing) else { return Ok(accounting) };
        if clock.now().0 > TIMEOUT.0 {
            return Err(Failure::failed(format!("no segment has task {missing}")));
        }
        std::thread::sleep(PAUSE.to_std());
        accounting.look_again().or_fail()?;
    }
}

fn check_entry(entry: &AccountingEntry, noop: &Noop, workers: &[NodeId]) -> Result<(), Failure> {
    let AccountingEntry { task_index, attempt, start_unix_us, wall_us, node_uuid, .. } = *entry;
    let shortest = noop.outcome(TaskIndex(task_index)).duration;
    let is_it = attempt > 0
        && start_unix_us > 0
        && wall_us >= shortest.as_micros()
        && workers.contains(&node_uuid.into());
    if is_it {
        return Ok(());
    }
    Err(Failure::failed(format!("the accounting of task {task_index} is wrong: {entry:?}")))
}
