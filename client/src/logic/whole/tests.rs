//! Compares the decision with a plain list of tasks.

use std::collections::BTreeMap;

use proto::messages::job::JobStatus;
use proto::record::{Record, encode};
use proto::status::Cause;

use super::*;
use crate::logic::answers::read_job;

const STATES: [TaskState; 4] =
    [TaskState::Done, TaskState::Queued, TaskState::Failed, TaskState::Cancelled];

fn part(at: usize, tasks: &BTreeMap<u64, TaskState>) -> Part {
    let (job_uuid, task_count) = (JobId(at as u128).to_wire(), tasks.len() as u64);
    let status = encode(&JobStatus { job_uuid, task_count, ..JobStatus::default() }, &[b"", b""]);
    let range = |(&task, &state): (&u64, &TaskState)| OutcomeRange {
        tasks: task..task + 1,
        state,
        cause: Cause::None,
        exit_code: 0,
        earlier_attempts: 0,
    };
    Part {
        numbering: Numbering::of(tasks.keys().map(|it| *it..it + 1)).into(),
        outcomes: tasks.iter().map(range).collect(),
        ..Part::new(read_job(&Record::first(&status).unwrap()).unwrap(), PartEntry::default())
    }
}

#[test]
fn each_task_has_its_first_done_outcome_or_else_an_open_or_the_newest_one() {
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..300 {
        let mut jobs = vec![BTreeMap::new(); rng.usize(2..6)];
        for (at, task) in (0..jobs.len()).flat_map(|at| (0..12).map(move |task| (at, task))) {
            jobs[at].extend((at == 0 || rng.bool()).then(|| (task, STATES[rng.usize(..4)])));
        }
        let whole = WholeJob::of(jobs.iter().enumerate().map(|(at, it)| part(at, it)).collect());
        let wanted = (0..12).map(|task| {
            let done = jobs.iter().position(|it| it.get(&task) == Some(&TaskState::Done));
            let open = jobs.iter().rposition(|it| it.get(&task) == Some(&TaskState::Queued));
            let at = done.or(open).or(jobs.iter().rposition(|it| it.contains_key(&task))).unwrap();
            (at, jobs[at].range(..task).count() as u64)
        });
        let portions = whole.portions(0..99).into_iter();
        assert!(portions.flat_map(|it| it.tasks.map(move |task| (it.part, task))).eq(wanted));
        let is_done = |task: &u64| jobs.iter().any(|it| it.get(task) == Some(&TaskState::Done));
        assert_eq!(whole.summary().done_count, (0..12).filter(is_done).count() as u64);
    }
}

#[test]
fn an_overtaken_task_counts_only_if_the_part_that_was_first_is_forgotten() {
    use TaskState::{Done, Failed, Queued};
    let counted = |states: [TaskState; 2], shrunk_index| {
        let mut parts = [Failed, Done, states[0], states[1]]
            .into_iter()
            .enumerate()
            .map(|(at, state)| part(at, &[(0, state)].into()))
            .collect::<Vec<_>>();
        parts[0].entry.shrunk_index = shrunk_index;
        parts[1].overtaken = std::iter::once(0..1).collect();
        WholeJob::of(parts).part_of(0)
    };
    assert_eq!(counted([Done, Queued], 0), 2);
    assert_eq!(counted([Queued, Failed], 0), 2);
    assert_eq!(counted([Queued, Failed], 7), 1);
    assert_eq!(counted([Failed, Failed], 7), 1);
}
