//! Tests which earlier result a task takes. Whole flows are compared with a model in `python/tests/test_flows.py`.

use std::sync::Arc;

use client::RunReason;
use client::reads::Judgement;
use proto::flow::TaskAddress;
use proto::ids::JobId;

use super::earlier::{
    Decision, EarlierState, EarlierTask, EarlierTasks, NewTask, StepTerms, Verdict,
};

const ADDRESS: TaskAddress = TaskAddress { job: JobId(7), task: 3 };
const KEY: u128 = 1 << 64;
const PLACE: u128 = 5;

fn old_task(title: &str, state: EarlierState) -> EarlierTask {
    EarlierTask {
        token: 1,
        row_key: Some(0),
        state,
        title: title.to_owned(),
        step: Arc::new(("step".to_owned(), StepTerms::default())),
        made: Some(Arc::default()),
        lacks_digests: false,
        checkpoint: None,
        verdicts: vec![Verdict { step: 0, judgement: Judgement::Keep, shared_path: None }],
    }
}

fn decision(old: EarlierTask, new: &NewTask, terms: &StepTerms) -> Decision {
    let mut earlier = EarlierTasks::default();
    earlier.add(KEY, old);
    earlier.add_place(PLACE, KEY);
    earlier.decide(new, terms).decision
}

fn reuse() -> Decision {
    Decision::Reuse { from: ADDRESS, renewed_trace: None }
}

#[test]
fn an_equal_task_is_taken_by_its_state() {
    let plain = StepTerms::default();
    let temporary = StepTerms { is_temporary: true, ..plain.clone() };
    let other_limits = StepTerms { limits: 1, ..plain.clone() };
    let other_files = StepTerms { included: 1, ..plain.clone() };
    let unfinished =
        |is_running| EarlierState::Unfinished { address: ADDRESS, limits: 0, is_running };
    let table = [
        (EarlierState::Done(ADDRESS), &other_limits, reuse()),
        (EarlierState::Failed, &plain, Decision::Run),
        (EarlierState::Stopped, &plain, Decision::Run),
        (EarlierState::Dropped, &plain, Decision::Run),
        (EarlierState::Dropped, &temporary, Decision::Omit),
        (unfinished(false), &plain, Decision::Keep(ADDRESS)),
        (unfinished(false), &other_limits, Decision::Run),
        (unfinished(true), &other_limits, Decision::Keep(ADDRESS)),
        (unfinished(true), &other_files, Decision::Run),
    ];
    let new = NewTask { key: KEY, ..NewTask::default() };
    for (state, terms, wanted) in table {
        assert_eq!(decision(old_task("a", state), &new, terms), wanted, "{state:?} {terms:?}");
    }
}

#[test]
fn a_result_counts_only_while_its_other_reads_hold() {
    let changed = Judgement::Run(RunReason::Changed, String::new());
    let table = [
        (changed, None, false, Decision::Run),
        (Judgement::Keep, None, true, reuse()),
        (Judgement::Keep, Some("/shared"), false, reuse()),
        (Judgement::Keep, Some("/shared"), true, Decision::Run),
    ];
    for (judgement, shared_path, follows_execution, wanted) in table {
        let mut old = old_task("a", EarlierState::Done(ADDRESS));
        old.verdicts[0] = Verdict { step: 0, judgement, shared_path: shared_path.map(Into::into) };
        let new = NewTask { key: KEY, follows_execution, ..NewTask::default() };
        assert_eq!(decision(old, &new, &StepTerms::default()), wanted);
    }
}

#[test]
fn an_accepted_step_takes_the_result_of_its_row_if_the_inputs_are_equal() {
    let table = [(true, 0, reuse()), (true, 1, Decision::Run), (false, 0, Decision::Run)];
    for (accepts, row_key, wanted) in table {
        let new = NewTask { key: 2 * KEY, row_key, place: PLACE, ..NewTask::default() };
        let terms = StepTerms { accepts, step_key: 1, ..StepTerms::default() };
        assert_eq!(decision(old_task("a", EarlierState::Done(ADDRESS)), &new, &terms), wanted);
    }
}

#[test]
fn replicates_keep_their_keys_in_any_order() {
    let table: [(&[&str], &[u128]); 3] =
        [(&["b", "a"], &[1, 0]), (&["c", "a", "b"], &[2, 0, 1]), (&["c", "b"], &[0, 1])];
    for (titles, wanted) in table {
        let mut earlier = EarlierTasks::default();
        earlier.add(KEY, old_task("a", EarlierState::Done(ADDRESS)));
        earlier.add(KEY + 1, old_task("b", EarlierState::Done(ADDRESS)));
        let has_row = |title: &str| titles.contains(&title);
        let numbers = titles.iter().map(|title| earlier.take_key(KEY, title, &has_row) - KEY);
        assert_eq!(Vec::from_iter(numbers), wanted);
    }
}
