//! Job files that begin with `flow = "NAME"`. See `docs/internals/decisions/tasks/flows.md`.
//!
//! - `file` reads the text into `spec`s, with the `keys` that a step may have, and its `variables`.
//! - `graph` gives each `step` the `recipe` for its `table`, and checks what it names. `building` follows a recipe,
//!   with `rows` and `late_columns`. `parts` says what each task reads.
//! - `included` says which `project_files` a step gets, and `drawing` prints the graph.
//! - The `planner` decides which rows there are, and which of them run. `files`, `earlier` and `plan` bring it to its
//!   first round, `submit` sends the jobs of that `new_run`, and a `planner_process` on a worker makes the other rounds.
//! - `history` keeps the runs in the cluster, under the identity of the `project`. Each has a `record` of its rows, which
//!   `run_record` reads.
//! - `run` is the handle of the last one, with its `status`, its `fetch`, and the `origin` of a fetched file.

mod building;
mod drawing;
mod earlier;
mod fetch;
mod file;
mod files;
mod graph;
mod history;
mod included;
mod keys;
mod late_columns;
mod new_run;
mod origin;
mod parts;
mod plan;
mod planner;
mod planner_process;
mod project;
mod project_files;
mod recipe;
mod record;
mod request;
mod rows;
mod run;
mod run_record;
mod spec;
mod status;
mod step;
mod submit;
mod table;
mod times;
mod variables;
mod words;

pub use self::keys::schema;
pub use self::origin::{FileOrigin, FlowTask};
pub use self::planner::summary::PlannedStep;
pub use self::planner_process::plan_main;
pub use self::project::Project;
pub use self::request::FlowFile;
pub use self::run::FlowRun;
pub use self::status::{FlowRow, FlowStatus, RunReader, StepStatus};
pub use self::submit::CheckedFlow;
