//! Job files that begin with `flow = "NAME"`. See `docs/internals/decisions/tasks/flows.md`.
//!
//! - `file` reads the text into `spec`s, with the `keys` that a step may have.
//! - `graph` gives each `step` its `table`, from `rows`, and checks what it names. `parts` says what each task reads.
//! - `files` stores the inputs, `plan` decides which tasks run, and `submit` sends the jobs of a `new_run`.
//! - `history` keeps the runs in the cluster, under the identity of the `project`.
//! - `run` is the handle of the last one, with its `status` and its `fetch`.

mod earlier;
mod fetch;
mod file;
mod files;
mod graph;
mod history;
mod keys;
mod new_run;
mod parts;
mod plan;
mod project;
mod request;
mod rows;
mod run;
mod search_path;
mod spec;
mod status;
mod step;
mod submit;
mod table;
mod times;
mod unseen;

pub use self::keys::schema;
pub use self::project::Project;
pub use self::request::FlowFile;
pub use self::run::FlowRun;
pub use self::status::{FlowRow, FlowStatus, RunReader, StepStatus};
pub use self::submit::{CheckedFlow, PlannedStep};
