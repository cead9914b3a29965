//! Finds results that a worker before 0.4.0 may have got wrong without a word.

use proto::description::{IMAGE_INPUT, InputSource, JobDescription, Options, ResultsInput};

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::Lineage;

const OTHER_VARIABLES: &str =
    "workers before 0.4.0 may have let a .sif or conda replace the job's variables";
const CUT_INPUT: &str =
    "workers before 0.4.0 may have passed on a standard output that lacks its middle";

/// The folder that only the image of a `.sif` has.
const SIF_FOLDER: &[u8] = b".singularity.d";

/// A reason not to trust some done tasks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    pub(crate) task_count: u64,
    pub(crate) reason: &'static str,
}

impl Client {
    /// Returns the doubt about a job's results, if there is one. A job that was done since the upgrade
    /// costs no request.
    pub(crate) fn doubt(&self, whole: &Lineage) -> Result<Option<Doubt>, ClientError> {
        let mut doubt: Option<Doubt> = None;
        for (_, part) in whole.counted_parts() {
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
        for input in options.results.iter().filter(|it| may_show_stdout(it)) {
            match self.lineage(input.job) {
                Ok(read) if self.has_cut_stdout(&read)? => return Ok(Some(CUT_INPUT)),
                Err(error) if !error.is_of_missing_job() => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }

    fn has_sif(&self, job: &JobDescription) -> Result<bool, ClientError> {
        match job.inputs.iter().find(|it| it.name == IMAGE_INPUT).map(|it| &it.source) {
            Some(InputSource::Tree { tree, .. }) => {
                Ok(self.read_tree(*tree)?.entry(SIF_FOLDER).is_some())
            }
            // Only the masters know what a name meant at the submission.
            Some(InputSource::Name(_)) => Ok(true),
            _ => Ok(false),
        }
    }
}

fn may_show_stdout(input: &ResultsInput) -> bool {
    let inside = input.path.split_once('/').map_or("", |it| it.1);
    matches!(inside, "" | "stdout") || inside.starts_with('{')
}
