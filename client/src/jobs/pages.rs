//! Reads what the rounds of a planner have stored about a job: the plans of its tasks, or the planner's record.

use proto::description::{JobDescription, Options};
use proto::flow::{self, StepPlan, TaskPlan};
use proto::ids::{FileId, JobId};
use proto::messages::open::{PageEntry, PageQuery};
use proto::wire::items_of;

use super::task_list::TaskList;
use crate::connection::blocking::{Client, MEMORY_LIMIT};
use crate::error::ClientError;

/// The files whose bytes, one after the other, are the log of a job.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    /// For a planner's job, the number of its rounds.
    pub round_count: u64,
    pub entries: Vec<PageEntry>,
}

/// The plans of the tasks of a flow's step, as far as they have been read.
#[derive(Debug)]
pub struct TaskPlans {
    /// The job whose pages continue them, if it was submitted open.
    open_job: Option<JobId>,
    read_bytes: u64,
    encoded: Vec<Vec<u8>>,
}

impl Client {
    pub fn pages(&self, job: JobId) -> Result<Pages, ClientError> {
        let query = PageQuery { job_uuid: job.to_wire(), ..PageQuery::default() };
        let reply = self.ask(&query, &[])?;
        let (list, [entries]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let entries = items_of(entries).ok_or(ClientError::OtherAnswer)?.to_vec();
        Ok(Pages { round_count: list.round_count, entries })
    }

    /// Returns the bytes of some pages from an offset on.
    pub fn read_pages(&self, pages: &[PageEntry], mut offset: u64) -> Result<Vec<u8>, ClientError> {
        let mut begun = Vec::new();
        for page in pages {
            if offset < page.length {
                begun.push(self.begin_get(
                    page.file_uuid.into(),
                    offset..page.length,
                    MEMORY_LIMIT,
                ));
            }
            offset = offset.saturating_sub(page.length);
        }
        let mut bytes = Vec::new();
        for page in begun {
            bytes.extend(page.wait()??);
        }
        Ok(bytes)
    }

    /// Reads the file of a step's job, or of a retry of that.
    pub fn step_plan(
        &self,
        job: JobId,
        (description, options): (&JobDescription, &Options),
        file: FileId,
    ) -> Result<(StepPlan, TaskPlans), ClientError> {
        let bytes = self.get_bytes(file)?;
        let (plan, rest) =
            postcard::take_from_bytes(&bytes).map_err(|_| ClientError::OtherAnswer)?;
        let first_job = description.retry.as_ref().map_or(job, |retry| retry.job);
        let tasks = TaskPlans {
            open_job: options.first_task_count.map(|_| first_job),
            read_bytes: 0,
            encoded: flow::decode_all(rest).ok_or(ClientError::OtherAnswer)?,
        };
        Ok((plan, tasks))
    }

    /// Returns the rows that the job of a flow's step has so far, without their header. Other jobs have none.
    pub fn rows_of_step(
        &self,
        job: JobId,
        (description, options): (&JobDescription, &Options),
    ) -> Result<Option<TaskList>, ClientError> {
        let Some(file) = options.step_plan else { return Ok(None) };
        let (_, mut tasks) = self.step_plan(job, (description, options), file)?;
        tasks.read_further(self)?;
        // The line is the first field of a plan.
        let lines =
            tasks.encoded.iter().map(|plan| flow::decode::<String>(plan).unwrap_or_default());
        Ok(Some(TaskList::of(None, lines)))
    }
}

impl TaskPlans {
    /// Returns `None` if the job has no such task.
    pub fn get(&mut self, client: &Client, task: u64) -> Result<Option<TaskPlan>, ClientError> {
        if task >= self.encoded.len() as u64 {
            // A balancer may know of a round before this client's master does.
            client.catch_up()?;
            self.read_further(client)?;
        }
        Ok(self.encoded.get(task as usize).and_then(|bytes| flow::decode(bytes)))
    }

    fn read_further(&mut self, client: &Client) -> Result<(), ClientError> {
        let Some(job) = self.open_job else { return Ok(()) };
        let bytes = client.read_pages(&client.pages(job)?.entries, self.read_bytes)?;
        self.encoded.extend(flow::decode_all::<Vec<u8>>(&bytes).ok_or(ClientError::OtherAnswer)?);
        self.read_bytes += bytes.len() as u64;
        Ok(())
    }
}
