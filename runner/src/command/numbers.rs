//! The variables in which a task finds its numbers.

/// The number of `--array`; otherwise it counts the tasks of the run from 0.
pub(crate) const INDEX_VARIABLE: &str = "REMUDA_INDEX";

/// GNU parallel's variable for `{#}`.
pub(crate) const SEQ_VARIABLE: &str = "PARALLEL_SEQ";

/// Slurm's variable for the number of `--array`.
pub(crate) const ARRAY_VARIABLE: &str = "SLURM_ARRAY_TASK_ID";
