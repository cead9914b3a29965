//! Says what makes two jobs equal, and derives their UUIDs from that.
//!
//! Stored results are found by these UUIDs, so the bytes for a released kind of job never change.

use proto::description::{
    DEFAULT_CPU_MILLI, FOR_GET_VARIABLE, FullDescription, InputSource, JobDescription, Options,
    THREADS_VARIABLE, UMASK_VARIABLE,
};
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::status::BlockKind;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::upload::{TOO_LONG, of_pointer};
use crate::whole::program_in_place;

/// The numbered UUIDs of equal jobs. A job takes the next if the results of all before it are unusable.
pub(super) struct Series<'a> {
    content: FileId,
    /// It keeps apart the jobs of different names and owners, if those count.
    scope: &'a str,
}

impl<'a> Series<'a> {
    pub(super) fn of(content: &[u8], scope: &'a str) -> Series<'a> {
        Series { content: Digest::of(BlockKind::Content, content).file_id(), scope }
    }

    pub(super) fn job(&self, number: u64) -> JobId {
        let text = format!("remuda: job {}, number {number}{}", self.content, self.scope);
        JobId(Digest::of(BlockKind::Content, text.as_bytes()).file_id().0)
    }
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
    environment.retain(|(name, _)| name != UMASK_VARIABLE && name != FOR_GET_VARIABLE);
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
