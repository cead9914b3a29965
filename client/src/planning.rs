//! What passes between the planner of a flow, which is pure, and whoever acts for it in the cluster.
//!
//! The client that submits a flow acts for it in the first round, and a worker in all later ones. There the planner
//! is a child process. See `docs/internals/decisions/tasks/flows.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;

use proto::flow::{self, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::messages::open::Closing;
use proto::segment::Output;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::connection::blocking::{Client, MEMORY_LIMIT};
use crate::error::ClientError;
use crate::notes::{Notes, notices_among};
use crate::results::outputs::content_id;
use crate::results::step_results::StepResult;

/// The largest file from which a step takes rows.
pub const TABLE_BYTES: u64 = 256 << 20;

/// What a done task has made. It is small, and so can outlast temporary outputs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Made {
    /// Each output has the UUID of its content, also if no stored file has that.
    pub result: StepResult,
    /// The UUIDs of the parts of its trace.
    pub trace: Vec<FileId>,
    notices: Option<Output>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TaskEnd {
    Done(Arc<Made>),
    Failed,
    Cancelled,
}

/// The first message to a planner's process.
#[derive(Debug, Serialize, Deserialize)]
pub struct Start {
    /// The file that the client has stored.
    pub input: Vec<u8>,
    /// The [`Round::record`] of each round so far.
    pub record: Vec<u8>,
    /// The keys whose earlier results have turned out to be lost.
    pub lost: BTreeSet<u128>,
}

/// What has happened since the last answer of a planner.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct News {
    pub ended_tasks: Vec<(TaskAddress, TaskEnd)>,
    /// They take no further tasks.
    pub ended_jobs: Vec<JobId>,
    /// The contents of wanted files, and of the traces of temporary tasks.
    pub files: BTreeMap<FileId, Vec<u8>>,
}

/// The answer of a planner to its [`News`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    /// It goes on when the next news have these.
    Wants(Vec<WantedFile>),
    Round(Round),
    /// With the reason for the user.
    Failed(String),
}

/// An output that gives rows to a step.
#[derive(Debug, Serialize, Deserialize)]
pub struct WantedFile {
    pub task: TaskAddress,
    pub key: u128,
    pub path: Vec<u8>,
    pub content: FileId,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Round {
    pub jobs: Vec<NewTasks>,
    /// What the planner's own job gets as a page.
    pub record: Vec<u8>,
    /// The further tasks whose ends it wants to learn.
    pub awaited: Vec<AwaitedTask>,
    /// True if no job stays open.
    pub is_last: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AwaitedTask {
    pub task: TaskAddress,
    /// True if its trace must outlast its job.
    pub is_temporary: bool,
}

/// What a round adds to the job of a step.
#[derive(Debug, Serialize, Deserialize)]
pub struct NewTasks {
    pub job: JobId,
    pub first_task: u64,
    /// For each task, the earlier result that it takes.
    pub reused: Vec<Option<ReusedTask>>,
    /// Their plans; see [`flow::StepPlan`].
    pub plans: Vec<u8>,
    pub closing: Closing,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReusedTask {
    pub from: TaskAddress,
    pub key: u128,
    /// The outputs that take the place of the trace of an accepted result.
    pub renewed_trace: Option<Vec<Output>>,
}

impl Made {
    /// Takes all outputs of a task, as its segment has them. Also returns those with its trace.
    pub fn of(
        client: &Client,
        mut outputs: Vec<Output>,
    ) -> Result<(Made, Vec<Output>), ClientError> {
        let trace = Vec::from_iter(outputs.extract_if(.., |output| output.is_trace()));
        let notices = outputs.iter().position(Output::is_notices).map(|at| outputs.remove(at));
        let made = Made {
            result: StepResult::of(client, outputs)?.into_digests()?,
            trace: trace.iter().map(content_id).collect::<Result<_, _>>()?,
            notices,
        };
        Ok((made, trace))
    }

    /// Returns what its worker has said about the task.
    #[must_use]
    pub fn notices(&self) -> Notes {
        notices_among(self.notices.as_slice())
    }
}

impl WantedFile {
    pub fn read(&self, client: &Client) -> Result<Vec<u8>, ClientError> {
        let TaskAddress { job, task } = self.task;
        let whole = client.whole(job)?;
        let found =
            client.outputs_in(&whole, std::slice::from_ref(&(task..task + 1))).next_task()?;
        let result = StepResult::of(client, found.map(|task| task.outputs).unwrap_or_default())?;
        match result.at(&self.path).as_ref().map(|file| &file.outputs[..]) {
            Some([output]) => client.read_output(output),
            _ => Err(ClientError::NoOutput {
                task,
                path: String::from_utf8_lossy(&self.path).into(),
            }),
        }
    }
}

/// Writes a message into the pipe between a worker and its planner.
pub fn send(pipe: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let bytes = flow::encode(message);
    pipe.write_all(&(bytes.len() as u64).to_le_bytes())?;
    pipe.write_all(&bytes)?;
    pipe.flush()
}

/// Reads a message from that pipe.
pub fn receive<T: DeserializeOwned>(pipe: &mut impl Read) -> io::Result<T> {
    let mut length = [0; 8];
    pipe.read_exact(&mut length)?;
    let mut bytes = Vec::new();
    pipe.take(u64::from_le_bytes(length).min(2 * MEMORY_LIMIT)).read_to_end(&mut bytes)?;
    flow::decode(&bytes).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
