//! Tells which parts of a whole job ran the same program.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::description::{
    FullDescription, IN_START_FOLDER, Input, JobDescription, Options, PROGRAM_VARIABLE, Program,
    Runtime, Start, THREADS_VARIABLE,
};
use proto::ids::{FileId, JobId};
use proto::time::Duration;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::files::FilePlanner;
use crate::logic::whole::Lineage;
use crate::source::plan_file;

/// Keeps the calls of two runs of a Python script out of each other's interpreters.
const GENERATION_VARIABLE: &str = "_REMUDA_GENERATION";

/// All that a retry can repair.
#[derive(PartialEq)]
struct Version {
    command: Option<(Program, Vec<Vec<u8>>)>,
    variables: Vec<(String, Vec<u8>)>,
    inputs: Vec<Input>,
    start: Start,
    program_in_place: Option<FileId>,
}

impl Client {
    /// Returns the version of each part. The first job has version 1, and each other program, list
    /// of arguments, environment or folder has the next number.
    pub fn versions(&self, whole: &Lineage) -> Result<Vec<u32>, ClientError> {
        let first = self.first_job(&whole.parts()[0].summary)?;
        if first == whole.id() {
            return self.versions_of_first(whole);
        }
        let all = self.whole(first)?;
        let mut versions = all.parts().iter().zip(self.versions_of_first(&all)?);
        Ok(vec![versions.find(|(part, _)| part.id() == whole.id()).map_or(1, |it| it.1)])
    }

    /// Returns the time since tasks could first start with the version of the part `job`.
    pub fn age_of_version(&self, job: JobId) -> Result<Duration, ClientError> {
        self.catch_up()?;
        let whole = self.lineage(job)?;
        let parts = Vec::from_iter(whole.parts().iter().zip(self.versions(&whole)?));
        let own = parts.iter().find(|(part, _)| part.id() == job).map(|it| it.1);
        let same = parts.iter().filter(|(_, version)| Some(*version) == own);
        let ages = same.filter_map(|(part, _)| Some(part.summary.time_since(part.ready()?)));
        Ok(ages.max().unwrap_or_default())
    }

    /// Records that a retry runs a new version, although its description does not show that.
    pub fn label_as_repair(&self, retry: JobId) -> Result<(), ClientError> {
        let earlier = self.versions(&self.lineage(retry)?.before(retry))?;
        let mut labels = self.labels(retry)?;
        labels.version = earlier.iter().max().unwrap_or(&0) + 1;
        self.label(retry, &labels);
        Ok(())
    }

    fn versions_of_first(&self, whole: &Lineage) -> Result<Vec<u32>, ClientError> {
        let mut read = Vec::new();
        let mut numbers = vec![1];
        for (at, part) in whole.parts().iter().enumerate().skip(1) {
            let mut number = self.labels(part.id())?.version;
            if number == 0 {
                for part in &whole.parts()[read.len()..=at] {
                    read.push(self.version(part.id())?);
                }
                let same = read[..at].iter().rposition(|it| *it == read[at]);
                number =
                    same.map_or_else(|| numbers.iter().max().unwrap_or(&0) + 1, |it| numbers[it]);
            }
            numbers.push(number);
        }
        Ok(numbers)
    }

    fn version(&self, job: JobId) -> Result<Version, ClientError> {
        let (full, script) = self.describe_fully(job)?;
        let options = full.options();
        let all = self.whole_description(full.description)?;
        let program_in_place = self.labels(job)?.program_in_place;
        Ok(Version { program_in_place, ..Version::of(all, options, &script)? })
    }
}

/// Returns a digest of all that a retry must keep if its tasks are to go on from checkpoints. `job` is the
/// whole description.
pub fn checkpoint_version(
    job: &JobDescription,
    options: &Options,
    script: &[u8],
) -> Result<FileId, ClientError> {
    let Version { command, variables, inputs, start, .. } =
        Version::of(job.clone(), options.clone(), script)?;
    // The pickles of equal calls differ. A retry with other calls has another `fresh_from`.
    let (program, arguments) = command.unwrap_or((Program::Inline, Vec::new()));
    let mut counted = Options::default();
    (counted.byte_variables, counted.start, counted.fresh_from) =
        (variables, start, options.fresh_from);
    counted.results.clone_from(&options.results);
    let description =
        JobDescription { inputs, ..JobDescription::new(Runtime::Command { program, arguments }) };
    let encoded = FullDescription::new(description, &counted)
        .encode()
        .map_err(|_| ClientError::OtherAnswer)?;
    Ok(FilePlanner::plan(&encoded)?.file)
}

impl Version {
    fn of(
        mut all: JobDescription,
        options: Options,
        script: &[u8],
    ) -> Result<Version, ClientError> {
        let command = match all.runtime {
            // A retry of many scattered tasks has its script in a file.
            Runtime::Command { program: Program::Inline, arguments } => {
                Some((Program::File(FilePlanner::plan(script)?.file), arguments))
            }
            Runtime::Command { program, arguments } => Some((program, arguments)),
            _ => None,
        };
        // This variable comes and goes with the number of CPUs.
        let variables =
            all.environment.into_iter().filter(|it| (&*it.0, &*it.1) != (THREADS_VARIABLE, "1"));
        let variables = variables
            .filter(|(name, _)| name != PROGRAM_VARIABLE && name != GENERATION_VARIABLE)
            .map(|(name, value)| (name, value.into_bytes()));
        let mut variables: Vec<_> = variables.chain(options.byte_variables).collect();
        variables.sort();
        all.inputs.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Version {
            command,
            variables,
            inputs: all.inputs,
            start: options.start,
            program_in_place: None,
        })
    }
}

/// Reads the program of a job that runs in a local folder. An earlier job may still have to make it.
#[must_use]
pub fn program_in_place(runtime: &Runtime, start: &Start) -> Option<FileId> {
    let (Runtime::Command { program: Program::Path(path), .. }, Start::InPlace(folder)) =
        (runtime, start)
    else {
        return None;
    };
    let file = OsStr::from_bytes(path.strip_prefix(IN_START_FOLDER).unwrap_or(path));
    let file = Path::new(OsStr::from_bytes(folder)).join(file);
    Some((path.contains(&b'/') && file.is_file()).then(|| plan_file(&file))?.ok()?.file)
}
