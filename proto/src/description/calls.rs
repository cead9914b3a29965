//! Jobs whose tasks are calls of a function in a warm interpreter.
//!
//! Only the job's own code reads functions, arguments and results. The submission's `program` holds
//! the function, and the description's `lines` hold one item for each task unless `program` has
//! them too. See `docs/internals/decisions/tasks/calls.md`.

use serde::{Deserialize, Serialize};

use crate::name::Pointer;

/// The only supported language.
pub const PYTHON: &str = "python";

/// The name of the output that holds the return value of a call.
pub const RESULT_OUTPUT: &[u8] = b"result.pickle";

/// The interpreter and the code that a job's calls need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calls {
    /// The language; always [`PYTHON`].
    pub language: String,
    /// The version that the interpreter must have, such as `3.11`.
    pub version: String,
    /// A path or name of an interpreter on the workers. Empty lets each worker search.
    pub interpreter: String,
    /// The path of the client's interpreter, which a searching worker tries first.
    pub client_interpreter: String,
    /// Trees that the interpreter searches for modules, in this order, before its own.
    pub code: Vec<Pointer>,
    /// All other files and trees that `program` and the items refer to. They must be listed because
    /// garbage collection does not read pickles.
    pub files: Vec<Pointer>,
    /// True if each call gets a new interpreter.
    pub is_fresh: bool,
}
