//! Sees which paths the processes of a task use. See `docs/internals/decisions/tasks/observation.md`.
//!
//! A seccomp `filter` stops a process at each call that names a path, and the helper is its `tracer`. That reads
//! the path. If it is in the `scope`, it enters the `record` of a command, or the `log` of an interpreter.

mod filter;
mod log;
mod record;
mod scope;
mod tracer;

pub(super) use filter::{Filter, UNSEEN_EXEC};
pub(crate) use record::Seen;
pub(crate) use scope::Scope;
pub(super) use tracer::{Observer, needs_privileges};
