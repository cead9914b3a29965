//! Compares what earlier tasks have read with the present. See `docs/internals/decisions/tasks/observation.md`.
//!
//! - `inspector` gives the state of a path on this machine, for the worker that records it and for whoever compares.
//! - `variables` does that for the environment.
//! - `difference` is pure, and says what has changed between two states.
//! - `check` reads the traces of jobs, and has them compared here or by a `question` to a worker.

mod check;
mod difference;
mod inspector;
mod question;
mod variables;

pub use self::check::{Judgement, ProjectStates, ReadCheck};
pub use self::inspector::{Inspector, look_up};
pub use self::question::{Patience, inspect_main};
pub use self::variables::{state_of_variables, variable_for_inspection};
