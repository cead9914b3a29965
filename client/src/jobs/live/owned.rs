//! The requests to a worker that only a job's owner or an admin may send.

use std::ops::Range;

use node::logic::refusal::Refusal;
use proto::ids::{JobId, TaskIndex};
use proto::messages::part::TaskRange;
use proto::messages::running::{FilesChunk, FilesPull, RunningFile, TaskRequeue};
use proto::record::{Record, encode};
use proto::status::ErrorCode;
use proto::wire::bytes_of;

use super::Workers;
use crate::connection::direct::{NodeReply, ReadProgress};

/// The texts of their errors are sentences for the user.
impl Workers<'_> {
    /// Lists the files of a running task that are at `path` or below it.
    pub fn list_files(
        &mut self,
        address: &str,
        (job, task): (JobId, TaskIndex),
        path: &[u8],
    ) -> Result<Vec<RunningFile>, Refusal> {
        let pull = FilesPull { wants_list: 1, ..pull_of(job, task) };
        let (_, list) = self.pull_files(address, &pull, path)?;
        postcard::from_bytes(&list).map_err(|error| unanswered(error.to_string()))
    }

    /// Reads a piece of a running task's file.
    pub fn read_file(
        &mut self,
        address: &str,
        (job, task): (JobId, TaskIndex),
        path: &[u8],
        offset: u64,
    ) -> Result<(FilesChunk, Vec<u8>), Refusal> {
        self.pull_files(address, &FilesPull { offset, ..pull_of(job, task) }, path)
    }

    /// Tells a worker to stop running tasks and to queue them again. Without a job, that means all jobs.
    pub fn requeue(
        &mut self,
        address: &str,
        job: Option<JobId>,
        tasks: &[Range<u64>],
    ) -> Result<(), Refusal> {
        let job_uuid = job.unwrap_or_default().to_wire();
        let ranges = Vec::from_iter(tasks.iter().map(TaskRange::of));
        let request =
            encode(&TaskRequeue { job_uuid, ..TaskRequeue::default() }, &[bytes_of(&ranges)]);
        self.ask_one(address, request, |_| Ok(()))
    }

    fn pull_files(
        &mut self,
        address: &str,
        pull: &FilesPull,
        path: &[u8],
    ) -> Result<(FilesChunk, Vec<u8>), Refusal> {
        self.ask_one(address, encode(pull, &[path]), |record| {
            let opened = record.open::<FilesChunk, 1>();
            let (chunk, [content]) = opened.map_err(|error| unanswered(error.to_string()))?;
            Ok((chunk, content.to_vec()))
        })
    }

    fn ask_one<T>(
        &mut self,
        address: &str,
        request: Vec<u8>,
        read: impl Fn(&Record<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let outcome = self.direct.ask(vec![(address, request)], &mut |_, reply| match reply {
            NodeReply::Record(record) => ReadProgress::Enough(read(record)),
            NodeReply::Refused(refusal) => ReadProgress::Enough(Err(refusal.clone())),
            NodeReply::Silence => ReadProgress::All,
        });
        outcome
            .unwrap_or_else(|| Err(unanswered(format!("the worker at {address} does not answer"))))
    }
}

fn unanswered(text: String) -> Refusal {
    Refusal::new(ErrorCode::Unavailable, 0, text)
}

fn pull_of(job: JobId, task: TaskIndex) -> FilesPull {
    FilesPull { job_uuid: job.to_wire(), task_index: task.0, ..FilesPull::default() }
}
