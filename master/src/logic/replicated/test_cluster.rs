//! Test helpers: a cluster with one worker, and builders for submissions and reports.

use std::ops::Range;

use proto::access::PublicKey;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{FileId, Incarnation, JobId, LogIndex, NodeId, RequestId};
use proto::messages::job::JobSubmit;
use proto::record::encode;
use proto::status::{Cause, ProgramKind, Role, TaskState};
use proto::wire::{WireUuid, bytes_of};

use super::cluster::Cluster;
use crate::logic::replicated::applying::commands::{
    ClientChange, Command, ReportedRange, ReportedSegment, RequestKey,
};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::machines::registration::Registration;

/// The UUID of the only worker.
pub(crate) const WORKER: NodeId = NodeId(7);

/// A cluster to which a test applies entries one at a time.
#[derive(Default)]
pub(crate) struct TestCluster {
    pub(crate) cluster: Cluster,
    pub(crate) log_time_us: u64,
    index: u64,
    frame: u64,
    request: u64,
}

impl TestCluster {
    pub(crate) fn with_worker() -> TestCluster {
        let mut driven = TestCluster::default();
        driven.apply(&Command::Register(Registration {
            slot_count: 1,
            cpu_milli: 1_000,
            ..Registration::bare(WORKER, Role::Worker)
        }));
        driven
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Output {
        self.index += 1;
        self.log_time_us += 1_000;
        let command = Command::decode(&command.encode()).expect("what was encoded is read");
        let output = self.cluster.apply(LogIndex(self.index), self.log_time_us, command);
        self.cluster.check_invariants();
        output
    }

    /// Applies a client's change under a new request number.
    pub(crate) fn change(&mut self, change: ClientChange) -> Output {
        let requester = self.next_requester();
        self.apply(&Command::Client(requester, change))
    }

    /// Works like [`TestCluster::change`] in a closed cluster.
    pub(crate) fn change_with(&mut self, key: PublicKey, change: ClientChange) -> Output {
        let requester = self.next_requester();
        self.apply(&Command::Keyed(key, requester, change))
    }

    fn next_requester(&mut self) -> RequestKey {
        self.request += 1;
        RequestKey {
            client: NodeId(9),
            request: RequestId(self.request),
            session_index: LogIndex(0),
        }
    }

    pub(crate) fn submit(&mut self, job: JobId, task_count: u64, stored_round: u64) -> Output {
        let record = job_record(job, task_count, |_| {});
        self.change(ClientChange::Submit { job, record, stored_round })
    }

    /// Applies a status frame from the worker under a new frame number.
    pub(crate) fn complete(
        &mut self,
        ranges: Vec<ReportedRange>,
        segments: Vec<ReportedSegment>,
    ) -> Output {
        self.frame += 1;
        let frame = self.frame;
        let incarnation = Incarnation(1);
        self.apply(&Command::Complete { worker: WORKER, incarnation, frame, ranges, segments })
    }
}

/// Builds the submission of a job whose tasks do nothing.
pub(crate) fn job_record(
    id: JobId,
    task_count: u64,
    change: impl FnOnce(&mut JobDescription),
) -> Vec<u8> {
    let mut description = JobDescription::new(Runtime::Noop(Noop::default()));
    change(&mut description);
    let files = vec![WireUuid::default(); description.inputs.len()];
    let description = description.encode().expect("a short description");
    let submit = JobSubmit {
        job_uuid: id.to_wire(),
        task_count,
        program_kind: ProgramKind::Described.to_wire(),
        ..JobSubmit::default()
    };
    encode(&submit, &[b"", bytes_of(&files), &description])
}

/// Builds the report of tasks that wrote no output.
pub(crate) fn reported(
    job: JobId,
    tasks: Range<u64>,
    attempt: u64,
    state: TaskState,
) -> ReportedRange {
    let exit_code = i32::from(state == TaskState::Failed);
    let cause = Cause::None;
    let segment = FileId(0);
    ReportedRange {
        job,
        tasks,
        attempt,
        state,
        exit_code,
        cause,
        notices: Default::default(),
        segment,
        stored_round: 0,
    }
}
