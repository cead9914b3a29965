//! What `remuda run` and workers tell each other about a mirror: a task's view of its caller's files.
//!
//! The job has a [`MirrorPlan`]. Workers ask the caller each [`Question`], through the leading master. A task's
//! changes go home as a [`Report`]. See `docs/internals/decisions/tasks/run.md`.

mod answers;
mod plan;
mod raw_path;
mod report;

pub use self::answers::{
    Answer, Answers, Attributes, Copied, Creation, Entry, Kind, Listing, Packed, Question,
};
pub use self::plan::{Cover, LOCALES, MirrorPlan, ZONES, is_hidden, is_language_variable};
pub use self::raw_path::{RawPath, decode, encode};
pub use self::report::{
    Body, Original, PYTHON_CACHE, Placement, REPORT_OUTPUT, Report, output_name,
};
