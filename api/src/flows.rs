//! Job files that begin with `flow = "NAME"`. See `docs/internals/decisions/tasks/flows.md`.
//!
//! - `file` reads the text into `spec`s, with the `keys` that a step may have, and its `variables`.
//! - `graph` gives each `step` its `table`, from `rows`, and checks what it names. `parts` says what each task reads.
//! - `included` says which `project_files` a step gets, and `drawing` prints the graph.
//! - `files` stores the inputs, `plan` decides which tasks run, and `submit` sends the jobs of a `new_run`.
//! - `history` keeps the runs in the cluster, under the identity of the `project`.
//! - `run` is the handle of the last one, with its `status`, its `fetch`, and the `origin` of a fetched file.

mod drawing;
mod earlier;
mod fetch;
mod file;
mod files;
mod graph;
mod history;
mod included;
mod keys;
mod new_run;
mod origin;
mod parts;
mod plan;
mod project;
mod project_files;
mod request;
mod rows;
mod run;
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
pub use self::project::Project;
pub use self::request::FlowFile;
pub use self::run::FlowRun;
pub use self::status::{FlowRow, FlowStatus, RunReader, StepStatus};
pub use self::submit::{CheckedFlow, PlannedStep};
