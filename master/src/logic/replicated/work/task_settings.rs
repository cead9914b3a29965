//! The keys of the settings that give tasks the surroundings of release 0.3.0.
//!
//! Each has the value 0 or 1. Workers get them in the reply to each registration.

pub const COPY_JOB_INPUTS_KEY: &[u8] = b"setting/copy_job_inputs";
pub const STREAM_FILES_KEY: &[u8] = b"setting/stream_files";
