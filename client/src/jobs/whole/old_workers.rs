//! Finds results that a worker before 0.4.0 may have got wrong without a word.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::description::{
    IMAGE_INPUT, InputSource, JobDescription, Options, ResultsInput, Runtime,
};
use proto::ids::JobId;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;

const OTHER_VARIABLES: &str =
    "workers before 0.4.0 may have let a .sif or conda replace the job's variables";
const CUT_INPUT: &str =
    "workers before 0.4.0 may have passed on a standard output that lacks its middle";

/// The folder that only the image of a `.sif` has.
const SIF_FOLDER: &[u8] = b".singularity.d";

/// The most earlier jobs of a flow that are looked at.
const SOURCES: usize = 32;

/// A reason not to trust some done tasks.
#[derive(Clone, Copy, Debug)]
pub struct Doubt {
    /// The number of those tasks.
    pub task_count: u64,
    /// The reason, as a clause.
    pub reason: &'static str,
}

impl Client {
    /// Returns the doubt about a job's results, if there is one. A job that was done since the upgrade
    /// costs no request.
    pub fn doubt(&self, whole: &WholeJob) -> Result<Option<Doubt>, ClientError> {
        let mut doubt: Option<Doubt> = None;
        for (_, part) in whole.counted_parts() {
            // The masters count the tasks that newer workers have done. Reused ones were checked before.
            let trusted_count = part.entry.current_count + part.entry.reused_count;
            let task_count = part.summary.done_count.saturating_sub(trusted_count);
            if task_count == 0 {
                continue;
            }
            let (full, _) = self.describe_fully(part.id())?;
            match self.risk(&full.options(), full.description) {
                Ok(Some(reason)) => {
                    doubt.get_or_insert(Doubt { task_count: 0, reason }).task_count += task_count
                }
                Err(error) if !error.is_of_gone_data() => return Err(error),
                _ => {}
            }
        }
        Ok(doubt)
    }

    /// Returns the first job with a doubt whose results this one has read, also through other jobs.
    pub(super) fn doubted_source(
        &self,
        whole: &WholeJob,
    ) -> Result<Option<(JobId, Doubt)>, ClientError> {
        let mut open = self.sources(whole)?;
        let mut seen = BTreeSet::new();
        while seen.len() < SOURCES
            && let Some(job) = open.pop()
        {
            if !seen.insert(job) {
                continue;
            }
            let source = match self.whole(job) {
                Err(error) if error.is_of_missing_job() => continue,
                source => source?,
            };
            if let Some(doubt) = self.doubt(&source)? {
                return Ok(Some((job, doubt)));
            }
            open.extend(self.sources(&source)?);
        }
        Ok(None)
    }

    /// Returns the jobs whose results a job reads.
    fn sources(&self, whole: &WholeJob) -> Result<Vec<JobId>, ClientError> {
        let first = &whole.parts()[0];
        if first.entry.ready_us == 0 && first.entry.current_count > 0 {
            // The masters would have recorded its wait.
            return Ok(Vec::new());
        }
        let (full, _) = self.describe_fully(first.id())?;
        let options = full.options();
        Ok(match full.description.runtime {
            Runtime::Calls(_) => options.needed_jobs().collect(),
            _ => options.results.iter().map(|input| input.job).collect(),
        })
    }

    /// Returns what an old worker would do wrong with a job.
    fn risk(
        &self,
        options: &Options,
        job: JobDescription,
    ) -> Result<Option<&'static str>, ClientError> {
        if options.has_image || options.has_conda {
            let job = self.whole_description(job)?;
            let has_variables = !options.byte_variables.is_empty()
                || job.environment.iter().any(|(name, _)| !name.starts_with("_REMUDA_"));
            if has_variables && (options.has_conda || self.has_sif(&job)?) {
                return Ok(Some(OTHER_VARIABLES));
            }
        }
        for input in &options.results {
            let Some(tasks) = tasks_with_stdout(input) else { continue };
            match self
                .whole_of_original(input.job)
                .and_then(|source| self.has_cut_stdout(&source, &[tasks]))
            {
                Ok(false) => {}
                Err(error) if !error.is_of_missing_job() => return Err(error),
                // Nobody can tell any more what a forgotten job has printed.
                _ => return Ok(Some(CUT_INPUT)),
            }
        }
        Ok(None)
    }

    fn has_sif(&self, job: &JobDescription) -> Result<bool, ClientError> {
        match job.inputs.iter().find(|input| input.name == IMAGE_INPUT).map(|input| &input.source) {
            Some(InputSource::Tree { tree, .. }) => {
                Ok(self.read_tree(*tree)?.entry(SIF_FOLDER).is_some())
            }
            // Only the masters know what a name meant at the submission.
            Some(InputSource::Name(_)) => Ok(true),
            _ => Ok(false),
        }
    }
}

/// Returns the tasks whose standard output an input may show.
fn tasks_with_stdout(input: &ResultsInput) -> Option<Range<u64>> {
    let (task, inside) = input.path.split_once('/').unwrap_or((&input.path, ""));
    let may_be_stdout =
        matches!(inside, "" | "stdout") || inside.starts_with('{') && inside.ends_with('}');
    may_be_stdout
        .then(|| task.parse().map_or(0..u64::MAX, |task: u64| task..task.saturating_add(1)))
}
