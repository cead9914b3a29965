//! `remuda run`: does for each item what the user would have typed in the current folder.
//!
//! `items` and `template` give the `tasks`. The loop in `event_loop` submits them in batches, as ordinary
//! jobs, to a `site`: this machine, or a cluster that gets an `upload` of the folder. Their streams go to
//! the `printer`, their files through `download`, and their keys into the `journal` for `--resume`.

mod allowed_gaps;
mod appends;
mod batch;
mod code;
mod code_check;
mod databases;
mod download;
mod event_loop;
mod flags;
pub mod flow;
mod functions;
mod gaps;
mod habits;
mod held;
mod interruption;
mod items;
mod journal;
mod lines;
mod mentions;
mod named;
mod numbers;
mod other_flags;
mod overlap;
mod partial_folders;
mod path_texts;
mod paths;
mod patterns;
mod placeholder;
mod printer;
mod program;
mod python_scripts;
mod replacing;
mod scripts;
mod selection;
mod sent_trees;
mod sharing;
mod site;
mod sqlite;
mod start;
mod tally;
mod task_stream;
mod tasks;
mod template;
mod unsent_names;
mod unsent_variables;
mod upload;

pub use crate::flags::Run;
pub use crate::journal::jobs_in_use;
pub use crate::other_flags::advice;
pub use crate::start::run;
