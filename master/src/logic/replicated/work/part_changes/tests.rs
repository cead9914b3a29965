//! Tests whole jobs in the masters: retries that add up, retention, and cancelled tasks.

use consensus::StateMachine;
use proto::description::{After, FullDescription, JobDescription, Noop, Options, Retry, Runtime};
use proto::ids::{FileId, LogIndex, NodeId, RequestId};
use proto::messages::job::JobSubmit;
use proto::messages::open::Closing;
use proto::record::encode;
use proto::status::{Cause, JobState, ProgramKind, TaskState};
use proto::wire::bytes_of;

use super::*;
use crate::logic::replicated::applying::commands::{
    ClientChange, Command, JobChange, ReportedRange, RequestKey,
};
use crate::logic::replicated::work::grants::{FeedEntry, OPEN_GRANTS};
use crate::logic::replicated::work::retention::RETENTION_US;

struct Masters {
    cluster: Cluster,
    now_us: u64,
}

impl Masters {
    fn new() -> Masters {
        Masters { cluster: Cluster::founded(), now_us: 1 }
    }

    fn apply(&mut self, command: Command) {
        let output = self.cluster.apply(self.cluster.applied.next(), self.now_us, command);
        assert!(!matches!(output, Output::Refused { .. }), "{output:?}");
    }

    fn ask(&mut self, change: ClientChange) {
        let session_index = self.cluster.applied.next();
        let client = NodeId(session_index.0.into());
        self.apply(Command::Client(
            RequestKey { client, request: RequestId(1), session_index },
            change,
        ));
    }

    fn submit(
        &mut self,
        id: u128,
        task_count: u64,
        change: impl FnOnce(&mut JobDescription, &mut Options),
    ) {
        let (mut job, mut options) =
            (JobDescription::new(Runtime::Noop(Noop::default())), Options::default());
        change(&mut job, &mut options);
        let (job_uuid, program_kind) = (JobId(id).to_wire(), ProgramKind::Described.to_wire());
        let submit = JobSubmit { job_uuid, task_count, program_kind, ..JobSubmit::default() };
        let record =
            encode(&submit, &[b"", b"", &FullDescription::new(job, &options).encode().unwrap()]);
        self.ask(ClientChange::Submit { job: JobId(id), record, stored_round: 0 });
    }

    /// Retries one task of job 1.
    fn retry(&mut self, id: u128, task: u64, name: &str) {
        let retry = Retry { job: JobId(1), tasks: Vec::from_iter(Some(task..task + 1)) };
        self.submit(id, 1, |it, _| (it.retry, it.name) = (Some(retry), name.into()));
    }

    fn after(&mut self, id: u128, other: u128, name: &str) {
        let after = vec![After { job: JobId(other), is_any_end: false }];
        self.submit(id, 1, |it, options| (it.name, options.after) = (name.into(), after));
    }

    fn end(&mut self, id: u128, tasks: Range<u64>, exit_code: i32) {
        let state = if exit_code == 0 { TaskState::Done } else { TaskState::Failed };
        let (job, cause, segment) = (JobId(id), Cause::None, FileId(0));
        let range = ReportedRange {
            job,
            tasks,
            attempt: 1,
            state,
            exit_code,
            cause,
            notices: Default::default(),
            segment,
            stored_round: 0,
        };
        self.apply(Command::RangesLost { ranges: vec![range] });
    }

    fn reuse(&mut self, id: u128, name: &str) {
        let reuse = JobReuse { job_uuid: JobId(id).to_wire(), ..JobReuse::default() };
        self.ask(ClientChange::Message { record: encode(&reuse, &[name.as_bytes()]) });
    }

    fn waits(&self, id: u128) -> bool {
        self.cluster.check_invariants();
        self.cluster.jobs[&JobId(id)].is_waiting
    }

    /// Lets days pass, and returns the jobs that are left.
    fn pass(&mut self, days: u64) -> Vec<u128> {
        assert!(Cluster::restore(&Cluster::encode(&self.cluster)).unwrap() == self.cluster);
        self.now_us += days * RETENTION_US / 7;
        while self.cluster.expiry_due_us().is_some_and(|due_us| due_us <= self.now_us) {
            self.apply(Command::Expire { jobs: self.cluster.due_jobs(self.now_us) });
        }
        self.cluster.jobs.keys().map(|id| id.0).collect()
    }
}

#[test]
fn retries_add_up_from_format_4_on_and_a_task_counts_once() {
    for format in [3, 4] {
        let mut masters = Masters::new();
        masters.cluster.format = format;
        masters.submit(1, 3, |_, _| ());
        masters.after(2, 1, "");
        masters.end(1, 0..1, 0);
        masters.end(1, 1..3, 1);
        for (retry, task) in [(3, 1), (4, 1), (5, 2)] {
            assert!(masters.waits(2));
            masters.retry(retry, task, "");
            masters.end(retry, 0..1, 0);
        }
        assert_eq!(masters.waits(2), format == 3);
        masters.apply(Command::Upgrade { format: 4 });
        assert!(!masters.waits(2));
    }
}

#[test]
fn of_two_open_retries_the_later_one_is_marked_and_together_they_start_a_waiting_job() {
    let mut masters = Masters::new();
    masters.submit(1, 9, |_, _| ());
    masters.after(2, 1, "");
    for (tasks, exit_code) in [(0..2, 0), (2..3, 1), (3..5, 0), (5..9, 1)] {
        masters.end(1, tasks, exit_code);
    }
    for (id, task_count, tasks) in [(3, 4, vec![2..3, 5..8]), (4, 4, vec![2..3, 6..9])] {
        masters.submit(id, task_count, |it, _| it.retry = Some(Retry { job: JobId(1), tasks }));
    }
    // The tasks 5 and 6, then 2, 6 and 8, then 2, and at last 7.
    for (id, tasks) in [(3, 1..3), (4, 0..2), (4, 3..4), (3, 0..1)] {
        masters.end(id, tasks, 0);
    }
    assert!(masters.waits(2));
    let overtaken = |id| {
        let set = &masters.cluster.jobs[&JobId(id)].added.overtaken;
        Vec::from_iter(set.ranges(0..9).flatten())
    };
    assert_eq!([3, 4].map(overtaken), [[0], [1]]);
    let [one, other] = [3, 4].map(|id| masters.cluster.jobs[&JobId(id)].added.result_us);
    assert!(0 < one && one <= other, "the last report of retry 3 was overtaken");
    masters.submit(5, 2, |it, _| it.retry = Some(Retry { job: JobId(1), tasks: vec![5..6, 7..8] }));
    masters.end(5, 1..2, 0);
    assert!(!masters.waits(2));
    masters.pass(0);
}

#[test]
fn a_named_job_keeps_what_it_consists_of_and_what_its_retry_needs() {
    let mut masters = Masters::new();
    for (id, exit_code) in [(1, 1), (3, 0), (4, 0), (6, 0), (7, 0)] {
        masters.submit(id, 1, |_, _| ());
        masters.end(id, 0..1, exit_code);
    }
    masters.retry(2, 0, "final");
    masters.end(2, 0..1, 0);
    masters.reuse(3, "thesis");
    masters.after(5, 4, "failed");
    masters.end(5, 0..1, 1);
    masters.pass(6);
    masters.reuse(6, "");
    assert_eq!(masters.pass(2), [1, 2, 3, 4, 5, 6]);
    assert_eq!(masters.pass(90), [1, 2, 3, 4, 5]);
    [2, 5].into_iter().for_each(|id| masters.cluster.forget(JobId(id), masters.now_us));
    assert_eq!(masters.pass(0), [3]);
}

#[test]
fn a_retry_is_no_part_of_a_later_job_with_the_uuid_of_its_first() {
    let mut masters = Masters::new();
    masters.submit(1, 1, |_, _| ());
    masters.end(1, 0..1, 1);
    masters.retry(2, 0, "kept");
    masters.end(2, 0..1, 0);
    masters.cluster.forget(JobId(1), masters.now_us);
    assert_eq!(masters.pass(8), [2]);
    masters.submit(1, 1, |_, _| ());
    masters.end(1, 0..1, 1);
    masters.after(3, 1, "");
    assert_eq!(masters.cluster.first_of(JobId(2)), JobId(2));
    assert!(masters.waits(3));
}

#[test]
fn the_parts_of_a_job_expire_together_and_not_right_after_a_reuse() {
    let mut masters = Masters::new();
    masters.submit(1, 1, |_, _| ());
    masters.end(1, 0..1, 1);
    masters.retry(2, 0, "");
    assert_eq!(masters.pass(9), [1, 2]);
    masters.end(2, 0..1, 0);
    masters.now_us += RETENTION_US;
    let jobs = masters.cluster.due_jobs(masters.now_us);
    assert_eq!(jobs, [JobId(1), JobId(2)]);
    masters.reuse(1, "");
    masters.apply(Command::Expire { jobs });
    assert_eq!(masters.pass(6), [1, 2]);
    assert_eq!(masters.pass(1), []);
}

#[test]
fn scattered_cancellations_take_little_room_and_reach_a_new_balancer() {
    let mut masters = Masters::new();
    masters.submit(1, 200_000, |_, _| ());
    let ranges: Vec<_> = (0..100_000).map(|it| TaskRange::of(&(2 * it..2 * it + 1))).collect();
    for ranges in ranges.chunks(TaskRange::PER_REQUEST) {
        let cancel = TaskCancel { job_uuid: JobId(1).to_wire(), ..TaskCancel::default() };
        masters.ask(ClientChange::Message { record: encode(&cancel, &[bytes_of(ranges)]) });
    }
    masters.pass(0);
    let cluster = &masters.cluster;
    assert!(Cluster::encode(cluster).len() < 40_000);
    assert_eq!(cluster.grants.outstanding(1), 100_000);
    let is_cancelled = |it: &FeedEntry| matches!(it, FeedEntry::Cancelled { .. });
    let recent =
        cluster.feed(1, LogIndex(1)).into_iter().flat_map(|it| cluster.with_cancellations(it));
    assert_eq!(recent.filter(is_cancelled).count(), 100_000);
    let (mut next, mut count) = (Some((JobId(0), 0)), 0);
    while let Some(from) = next {
        let page;
        (page, next) = cluster.complete_feed(1, from, 1_000);
        assert!(page.len() < 10_000);
        count += page.into_iter().filter(is_cancelled).count();
    }
    assert_eq!(count, 100_000);
    masters.end(1, 0..200_000, 0);
    let job = &masters.cluster.jobs[&JobId(1)];
    assert_eq!((job.state, job.done.len()), (JobState::Cancelled, 100_000));
}

#[test]
fn scattered_ready_tasks_get_a_bounded_number_of_grants_and_survive_a_snapshot() {
    let (mut masters, count) = (Masters::new(), 3 * OPEN_GRANTS as u64);
    masters.submit(1, count, |_, _| {});
    masters.submit(2, count, |_, options| {
        (options.after, options.after_each) =
            (vec![After { job: JobId(1), is_any_end: false }], vec![JobId(1)]);
    });
    let even = || (0..count).step_by(2).map(|task| task..task + 1);
    let open = |masters: &Masters| masters.cluster.jobs[&JobId(2)].grants.len();
    even().for_each(|task| masters.end(1, task, 0));
    assert!(masters.waits(2) && masters.pass(0) == [1, 2]);
    assert_eq!(open(&masters), OPEN_GRANTS);
    even().take(OPEN_GRANTS).for_each(|task| masters.end(2, task, 0));
    assert!(masters.waits(2));
    assert_eq!(open(&masters), OPEN_GRANTS / 2);
}

#[test]
fn a_task_that_saves_checkpoints_outlasts_any_number_of_workers_and_the_most_work_wins() {
    let (mut masters, job) = (Masters::new(), JobId(1));
    masters.submit(1, 1, |_, options| options.checkpoint = Some(proto::time::Duration::ZERO));
    for attempt in 1..=300 {
        for work_us in [attempt, attempt - 1] {
            let save =
                CheckpointSave { job_uuid: job.to_wire(), work_us, ..CheckpointSave::default() };
            masters.ask(ClientChange::Message { record: encode(&save, &[]) });
        }
        let state = if attempt % 2 == 0 { TaskState::Lost } else { TaskState::Crashed };
        let range = ReportedRange {
            job,
            tasks: 0..1,
            attempt,
            state,
            exit_code: 0,
            cause: Cause::CutOff,
            notices: Default::default(),
            segment: FileId(0),
            stored_round: 0,
        };
        masters.apply(Command::RangesLost { ranges: vec![range] });
    }
    let restored = Cluster::restore(&Cluster::encode(&masters.cluster)).unwrap();
    let works = |cluster: &Cluster| {
        let query = proto::messages::checkpoint::CheckpointQuery::of(job, 0..1);
        Vec::from_iter(cluster.checkpoints_of(&query, 0).iter().map(|it| it.work_us))
    };
    assert_eq!((works(&restored), restored.jobs[&job].earlier_attempts(0..1).1), (vec![300], 300));
    masters.end(1, 0..1, 0);
    assert_eq!(
        (works(&masters.cluster), masters.cluster.jobs[&job].state),
        (vec![], JobState::Done)
    );
}

#[test]
fn a_released_job_goes_only_when_all_its_readers_have_succeeded() {
    for (exit_code, left) in [(0, vec![2, 3]), (1, vec![1, 2, 3])] {
        let mut masters = Masters::new();
        masters.submit(1, 1, |job, _| job.name = "temporary".into());
        masters.after(2, 1, "reader");
        masters.submit(3, 1, |_, options| options.releases = vec![JobId(1)]);
        masters.end(1, 0..1, 0);
        assert_eq!(masters.pass(1), [1, 2, 3]);
        masters.end(2, 0..1, exit_code);
        assert_eq!(masters.pass(1), left);
    }
}

#[test]
fn a_reusing_job_that_format_5_has_refused_stays_refused_in_a_replay() {
    let mut options = Options::default();
    options.quotes_values = true;
    let job = FullDescription::new(JobDescription::new(Runtime::Noop(Noop::default())), &options);
    let submit = JobSubmit {
        job_uuid: JobId(1).to_wire(),
        task_count: 1,
        program_kind: ProgramKind::Described.to_wire(),
        ..JobSubmit::default()
    };
    let inner = encode(&submit, &[b"", b"", &job.encode().unwrap()]);
    let record = encode(&ReuseSubmit::default(), &[&inner, b""]);
    let apply = |format| {
        let mut cluster = Cluster::founded();
        cluster.format = format;
        let index = cluster.applied.next();
        let key = RequestKey { client: NodeId(1), request: RequestId(1), session_index: index };
        let change = ClientChange::Message { record: record.clone() };
        (cluster.apply(index, 1, Command::Client(key, change)), cluster.jobs.len())
    };
    // The digest of the state covers this text, which is that of 0.5.0.
    let text =
        "the job has setting 36, which this version of Remuda does not know: upgrade the cluster";
    assert_eq!(apply(5), (Output::refused(ErrorCode::Invalid, text), 0));
    assert_eq!(apply(6).1, 1);
}

impl Masters {
    /// Makes a round of planner 9 that gives job 1 some tasks and a page. Returns false if it is refused.
    fn append(&mut self, round_count: u64, task_count: u64, kept: u64, closing: Closing) -> bool {
        let added = AppendedTasks {
            job_uuid: JobId(1).to_wire(),
            task_count,
            kept_page_count: kept,
            page_uuid: FileId(100 + u128::from(round_count)).to_wire(),
            closing: closing as u8,
            ..AppendedTasks::default()
        };
        let append =
            TaskAppend { job_uuid: JobId(9).to_wire(), round_count, ..TaskAppend::default() };
        let change = ClientChange::Message { record: encode(&append, &[bytes_of(&[added]), b""]) };
        let index = self.cluster.applied.next();
        let key = RequestKey {
            client: NodeId(index.0.into()),
            request: RequestId(1),
            session_index: index,
        };
        let output = self.cluster.apply(index, self.now_us, Command::Client(key, change));
        self.cluster.check_invariants();
        !matches!(output, Output::Refused { .. })
    }

    fn with_open_job() -> Masters {
        let mut masters = Masters::new();
        masters.submit(9, 1, |_, options| options.planned_jobs = vec![JobId(1)]);
        masters.submit(1, 5, |_, options| options.first_task_count = Some(1));
        masters.after(2, 1, "reader");
        masters.end(1, 0..1, 0);
        masters
    }
}

#[test]
fn an_open_job_takes_each_round_once_and_ends_only_when_it_is_closed() {
    let mut masters = Masters::with_open_job();
    assert!(masters.append(0, 2, 0, Closing::Open));
    for (round_count, task_count, kept) in [(0, 1, 1), (2, 1, 1), (1, 3, 1), (1, 1, 2)] {
        assert!(!masters.append(round_count, task_count, kept, Closing::Open));
    }
    masters.end(1, 1..3, 0);
    assert!(masters.waits(2));
    assert!(masters.append(1, 1, 0, Closing::Complete) && !masters.append(2, 1, 1, Closing::Open));
    masters.end(1, 3..4, 0);
    assert!(!masters.waits(2));
    let keepers = masters.cluster.keepers().keepers;
    assert_eq!(Vec::from_iter(keepers[1].files.iter().map(|it| it.file)), [FileId(101)]);
    masters.pass(0);
}

#[test]
fn a_job_that_its_planner_has_left_open_is_never_done_and_keeps_its_pages_in_the_trash() {
    let mut masters = Masters::with_open_job();
    assert!(masters.append(0, 1, 0, Closing::Open));
    masters.ask(ClientChange::Cancel { job: JobId(9) });
    assert!(!masters.append(1, 1, 1, Closing::Open));
    masters.end(1, 1..2, 0);
    assert_eq!(masters.cluster.jobs[&JobId(1)].state, JobState::Cancelled);
    assert!(masters.waits(2));
    masters.ask(ClientChange::Cancel { job: JobId(2) });
    masters.ask(ClientChange::Change { job: JobId(1), change: JobChange::Forget });
    assert_eq!(masters.pass(0), [2, 9]);
    assert!(masters.cluster.trash.files().iter().any(|it| it.file == FileId(100)));
}
