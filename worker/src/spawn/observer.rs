//! Sees which paths the processes of a task use. See `docs/internals/decisions/tasks/observation.md`.
//!
//! A seccomp `filter` stops a process at each call that names a path, and the helper is its `tracer`. That reads
//! the path, and enters it into the `record`.

mod filter;
mod record;
mod tracer;

pub(super) use filter::{Filter, UNSEEN_EXEC};
pub(crate) use record::{Scope, Seen};
pub(super) use tracer::{Observer, needs_privileges};
