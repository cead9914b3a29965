//! Tests how jobs are described and submitted.

pub(crate) mod arguments;
pub(crate) mod command_forms;
pub(crate) mod defaults;
pub(crate) mod flows;
pub(crate) mod front_ends;
pub(crate) mod names;
pub(crate) mod one_answer;
pub(crate) mod samples;
pub(crate) mod submit;
pub(crate) mod user_files;
