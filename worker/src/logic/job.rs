//! The job that a dispatch describes.

use std::sync::Arc;

use proto::access::{OwnerId, Reader};
use proto::description::{FullDescription, Input, JobDescription, NotADescription, Options};
use proto::ids::{FileId, JobId};
use proto::messages::task::WorkerRequest;
use proto::status::ProgramKind;
use proto::wire::{WireUuid, items_of};

/// A job as received in a dispatch.
#[derive(Clone, Debug, PartialEq)]
pub struct JobSpec {
    pub job: JobId,
    /// The ID of the description's owner.
    pub owner: OwnerId,
    /// The number of tasks in the job.
    pub task_count: u64,
    /// The script or executable, if the dispatch carried one.
    pub program: Vec<u8>,
    /// The input files that the dispatch lists, separately from the description.
    pub input_files: Vec<FileId>,
    /// Its `memory_bytes` are those of the dispatched attempt.
    pub description: JobDescription,
    /// The options of the description.
    pub options: Options,
    /// True if another worker may take the tasks that this one cannot start.
    pub may_hand_back: bool,
    /// True if an earlier attempt of the dispatched tasks may still run in place.
    pub may_overlap: bool,
    /// True if the tasks must be kept apart from those of other people.
    pub separates_people: bool,
}

/// The reason why a dispatch cannot be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidJob {
    /// The program kind does not exist.
    ProgramKind(u8),
    /// The description cannot be decoded.
    Description(NotADescription),
    /// The description fails validation.
    Invalid(String),
}

impl std::fmt::Display for InvalidJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            InvalidJob::ProgramKind(kind) => write!(f, "program kind {kind} does not exist"),
            InvalidJob::Description(error) => write!(f, "{error}"),
            InvalidJob::Invalid(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for InvalidJob {}

impl JobSpec {
    /// Returns true if the tasks of a slot are one batch. It runs whole, and limits count it once.
    #[must_use]
    pub fn runs_in_batches(&self) -> bool {
        self.options.batch_size > 0
    }

    /// Returns whose jobs the tasks may read. The worker's own key reads everything.
    pub(crate) fn reader(&self) -> Reader {
        if self.separates_people { Reader::Person(self.owner) } else { Reader::All }
    }

    /// Returns the inputs that tasks see in `$REMUDA_INPUTS`.
    pub(crate) fn data_inputs(&self) -> impl Iterator<Item = &Input> {
        // The tasks of a flow get their files from its plan.
        let is_step = self.options.is_step();
        self.description
            .inputs
            .iter()
            .filter(move |input| !is_step && !self.options.is_software(&input.name))
    }

    /// Returns the trees of which each task sees another entry.
    pub(crate) fn per_task_inputs(&self) -> impl Iterator<Item = &Input> {
        self.description.inputs.iter().filter(|it| !it.entry.is_empty())
    }

    /// Decodes the job of a dispatch.
    ///
    /// # Errors
    /// Returns [`InvalidJob`] if the program kind is unknown or the description is invalid.
    pub fn of(
        request: &WorkerRequest,
        [program, input_files, description]: [&[u8]; 3],
    ) -> Result<Arc<JobSpec>, InvalidJob> {
        ProgramKind::from_wire(request.program_kind)
            .ok_or(InvalidJob::ProgramKind(request.program_kind))?;
        let full = FullDescription::decode(description).map_err(InvalidJob::Description)?;
        full.validate().map_err(|error| InvalidJob::Invalid(error.to_string()))?;
        let input_files = items_of::<WireUuid>(input_files).unwrap_or_default();
        let options = full.options();
        let memory_bytes = options.memory_bytes(full.description.memory_bytes, request.attempt);
        Ok(Arc::new(JobSpec {
            job: request.job_uuid.into(),
            task_count: request.job_task_count,
            program: program.to_vec(),
            input_files: input_files.iter().map(|&file| file.into()).collect(),
            options,
            may_hand_back: request.may_hand_back == 1,
            may_overlap: request.may_overlap == 1,
            separates_people: request.separates_people == 1,
            owner: OwnerId::of(&full.description.owner),
            description: JobDescription { memory_bytes, ..full.description },
        }))
    }
}
