//! Asks a worker for the present states of what tasks have read, and is the task that answers.

use std::io::{self, Write};
use std::process::ExitCode;

use proto::description::{Input, JobDescription, Options, Program, Runtime, STDIN_INPUT};
use proto::flow;
use proto::ids::{JobId, TaskIndex};
use proto::name::Pointer;
use proto::reads::{INSPECT_ENTRY, Read, State};
use proto::status::OutputKind;
use proto::time::Duration;

use super::inspector::Inspector;
use super::variables::state_from_worker;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::submission::{new_job_id, of_pointer};
use crate::logic::jobs::{Change, JobSelector, Request, Until};

/// After this time a dry run goes on without an answer, and a submission says what it waits for.
const PROMPT_ANSWER: Duration = Duration::from_secs(2);

const WAITING: &str = "waiting for a worker to compare the files that earlier tasks have read";

/// How long a comparison waits for a worker.
pub enum Patience<'a> {
    Short,
    /// The function gets a note for the user if none answers soon.
    Endless(&'a mut dyn FnMut(&str)),
}

/// Runs the task of such a question.
#[must_use]
pub fn inspect_main() -> ExitCode {
    let answer = || {
        let mut question = Vec::new();
        io::copy(&mut io::stdin(), &mut question).ok()?;
        let reads: Vec<Read> = flow::decode(&question)?;
        let states =
            Inspector::default().present(&reads, &std::env::var_os("PATH")?, &state_from_worker()?);
        io::stdout().write_all(&flow::encode(&states)).and_then(|()| io::stdout().flush()).ok()
    };
    if answer().is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Client {
    /// Returns the states on a worker that fits a job, or `None` if there is no answer.
    pub(super) fn ask_worker(
        &self,
        reads: &[Read],
        fitting: &JobDescription,
        patience: &mut Patience<'_>,
    ) -> Result<Option<Vec<State>>, ClientError> {
        // A dry run must store the question too.
        let client = self.storing().protecting();
        let round = client.sweep_round()?;
        let question = flow::encode(&reads);
        let length = question.len() as u64;
        let question = Pointer { is_tree: false, file: client.put_bytes(question)?, length };
        let mut description = JobDescription::new(Runtime::Command {
            program: Program::Path(b"remuda".to_vec()),
            arguments: vec![INSPECT_ENTRY.into()],
        });
        description.owner.clone_from(&fitting.owner);
        description.resources.clone_from(&fitting.resources);
        description.priority = fitting.priority;
        description.inputs.push(Input::whole(STDIN_INPUT, of_pointer(question)));
        description.mark_as_question();
        let mut options = Options::default();
        options.is_transfer = true;
        options.has_stdin = true;
        let job = new_job_id()?;
        let submission = client.submission_with(job, 1, (description, &options), Vec::new())?;
        client.submit(submission.with_files_of(round))?;
        let answer = client.await_answer(job, patience);
        // The job is of no use to anybody else. If this fails, it merely stays in the lists.
        if !matches!(answer, Ok(Some(_))) {
            _ = client.cancel(job);
        }
        _ = client.change(job, Change::Forget);
        Ok(answer?.filter(|states| states.len() == reads.len()))
    }

    fn await_answer(
        &self,
        job: JobId,
        patience: &mut Patience<'_>,
    ) -> Result<Option<Vec<State>>, ClientError> {
        let mut ended = self.begin(Request::Job { job: JobSelector::Id(job), until: Until::Final });
        if ended.wait_for(PROMPT_ANSWER).is_ok_and(|answer| answer.is_none()) {
            match patience {
                Patience::Short => return Ok(None),
                Patience::Endless(tell) => tell(WAITING),
            }
        }
        if self.wait(JobSelector::Id(job))?.done_count == 0 {
            return Ok(None);
        }
        let outputs = self.task_outputs(job, TaskIndex(0))?;
        let Some(stdout) = outputs.iter().find(|output| output.kind == OutputKind::Stdout) else {
            return Ok(None);
        };
        Ok(flow::decode(&self.read_output(stdout)?))
    }
}
