//! Says what makes two jobs equal, and derives their UUIDs from that.
//!
//! Stored results are found by these UUIDs, so the bytes for a released kind of job never change.

use proto::description::{
    DEFAULT_CPU_MILLI, FOR_GET_VARIABLE, FullDescription, GENERATION_VARIABLE, InputSource,
    JobDescription, OBSERVE_VARIABLE, Options, PROGRAM_VARIABLE, Program, Runtime, Settings,
    THREADS_VARIABLE, UMASK_VARIABLE,
};
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::status::BlockKind;
use uuid::Uuid;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::named_files::program_in_place;
use crate::jobs::submission::{TOO_LONG, of_pointer};
use crate::logic::files::FilePlanner;

const NAMESPACE_OF_MAPS: Uuid = Uuid::from_u128(0x7c0f0b5e_52f4_4d0b_9a53_1f6f0d7c2e91);

/// The numbered UUIDs of equal jobs. A job takes the next if the results of all before it are unusable.
/// Two clients that start at the same moment thus choose one UUID, and make one job.
#[derive(Debug)]
pub enum Series {
    Commands {
        content: FileId,
        /// It keeps apart the jobs of different names and owners, if those count.
        scope: String,
    },
    Calls {
        key: String,
    },
    /// The key is encoded with postcard.
    Transfers {
        key: Vec<u8>,
    },
}

impl Series {
    pub(super) fn of_commands(content: &[u8], scope: &str) -> Series {
        Series::Commands { content: digest_of(content), scope: scope.to_owned() }
    }

    #[must_use]
    pub fn job(&self, number: u64) -> JobId {
        JobId(match self {
            Series::Commands { content, scope } => {
                digest_of(format!("remuda: job {content}, number {number}{scope}").as_bytes()).0
            }
            Series::Calls { key } => {
                Uuid::new_v5(&NAMESPACE_OF_MAPS, format!("{key} {number}").as_bytes()).as_u128()
            }
            Series::Transfers { key } => {
                digest_of(
                    &postcard::to_extend(&number, key.clone()).expect("a number has an encoding"),
                )
                .0
            }
        })
    }
}

fn digest_of(bytes: &[u8]) -> FileId {
    Digest::of(BlockKind::Content, bytes).file_id()
}

impl Client {
    /// Returns bytes that only equal jobs share.
    pub(super) fn content_of(
        &self,
        task_count: u64,
        script: &[u8],
        full: FullDescription,
    ) -> Result<Vec<u8>, ClientError> {
        let mut options = full.options().affecting_results();
        // Released UUIDs lack it. Only transfers have their program, so it tells no two jobs apart.
        options.is_transfer = false;
        let mut job = affecting_results(self.whole_description(full.description)?, &options);
        for input in &mut job.inputs {
            if let InputSource::Name(name) = &input.source {
                input.source = of_pointer(self.name(name)?.pointer);
            }
        }
        let in_place = program_in_place(&job.runtime, &options.start)
            .map(|file| file.0.to_le_bytes().to_vec());
        let encoded = FullDescription::new(job, &options).encode().map_err(|_| TOO_LONG)?;
        Ok([&task_count.to_le_bytes()[..], &encoded, in_place.as_deref().unwrap_or(script)]
            .concat())
    }
}

/// Returns the fields of a job that reuse compares, with their lists sorted. The others get their defaults.
pub(super) fn affecting_results(job: JobDescription, options: &Options) -> JobDescription {
    // Each field is named, so that a new one does not compile until it has its place.
    let JobDescription {
        runtime,
        mut environment,
        mut inputs,
        outputs,
        lines,
        array,
        retry,
        owner,
        name: _,
        registers: _,
        cpu_milli: _,
        memory_bytes: _,
        resources: _,
        time_limit: _,
        retries: _,
        max_crashes: _,
        max_fails: _,
        priority: _,
        is_held: _,
        keep_scratch: _,
        replica_count: _,
        writable_inputs: _,
    } = job;
    // Remuda sets these by itself, and the user has asked for no other result.
    environment.retain(|(name, _)| {
        ![UMASK_VARIABLE, FOR_GET_VARIABLE, OBSERVE_VARIABLE].contains(&name.as_str())
    });
    environment.sort();
    inputs.sort_by(|one, other| one.name.cmp(&other.name));
    // Another person's secrets have other values.
    let owner = if options.secret_names().next().is_some() { owner } else { String::new() };
    JobDescription {
        environment,
        inputs,
        outputs,
        lines,
        array,
        retry,
        owner,
        ..JobDescription::new(runtime)
    }
}

/// Removes the variable that `--cpus 1` sets, because resources must not affect reuse. Returns true if the
/// job had it.
pub(super) fn remove_single_thread(job: &mut JobDescription) -> bool {
    job.environment.extract_if(.., |(name, value)| name == THREADS_VARIABLE && value == "1").count()
        > 0
}

pub(super) fn has_one_cpu(job: &JobDescription) -> bool {
    job.cpu_milli == DEFAULT_CPU_MILLI
}

/// Returns a job of `--cpus 1` with the variables of another number, and the reverse. Released UUIDs count
/// that variable, so such jobs lie in two series.
pub(super) fn with_other_cpus(mut job: JobDescription) -> Option<JobDescription> {
    if has_one_cpu(&job) {
        return remove_single_thread(&mut job).then_some(job);
    }
    let sets_threads = job.environment.iter().any(|(name, _)| name == THREADS_VARIABLE);
    job.environment.push((THREADS_VARIABLE.to_owned(), "1".to_owned()));
    (!sets_threads).then_some(job)
}

/// Returns a digest of all that a retry must keep if its tasks are to go on from checkpoints. `job` is the
/// whole description.
pub fn checkpoint_version(
    job: &JobDescription,
    options: &Options,
    script: &[u8],
) -> Result<FileId, ClientError> {
    if let Some(kept) = options.checkpoint_version {
        return Ok(kept);
    }
    let mut job = job.clone();
    remove_single_thread(&mut job);
    job.environment.retain(|(name, _)| {
        ![PROGRAM_VARIABLE, GENERATION_VARIABLE, OBSERVE_VARIABLE].contains(&name.as_str())
    });
    job.inputs.sort_by(|one, other| one.name.cmp(&other.name));
    name_script_by_content(&mut job, script)?;
    let runtime = match job.runtime {
        command @ Runtime::Command { .. } => command,
        // The pickles of equal calls differ. A retry with other calls has another `fresh_from`.
        _ => Runtime::Command { program: Program::Inline, arguments: Vec::new() },
    };
    // A new option counts if it says so. Of the released ones, stored checkpoints have only those below.
    let new_settings = Settings::from(&options.clone().affecting_results()).since_format(5);
    let mut counted = new_settings.options().ok_or(ClientError::OtherAnswer)?;
    counted.start = options.start.clone();
    counted.fresh_from = options.fresh_from;
    counted.results.clone_from(&options.results);
    counted.byte_variables.clone_from(&options.byte_variables);
    counted
        .byte_variables
        .extend(job.environment.into_iter().map(|(name, value)| (name, value.into_bytes())));
    counted.byte_variables.sort();
    let description = JobDescription { inputs: job.inputs, ..JobDescription::new(runtime) };
    let encoded = FullDescription::new(description, &counted).encode();
    Ok(FilePlanner::plan(&encoded.map_err(|_| ClientError::OtherAnswer)?)?.file)
}

/// A script travels inside a short description, and as a file beside a long one. Both are the same program.
pub(super) fn name_script_by_content(
    job: &mut JobDescription,
    script: &[u8],
) -> Result<(), ClientError> {
    if let Runtime::Command { program: program @ Program::Inline, .. } = &mut job.runtime {
        *program = Program::File(FilePlanner::plan(script)?.file);
    }
    Ok(())
}
