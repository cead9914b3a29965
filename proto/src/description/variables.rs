//! The variables that tell a task its size.

use super::{ALL_CPUS, THREADS_VARIABLE};

/// The variables that limit the threads of numerical libraries, which otherwise start one per core.
const THREAD_VARIABLES: [&str; 8] = [
    THREADS_VARIABLE,
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "BLIS_NUM_THREADS",
    "NUMBA_NUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "RAYON_NUM_THREADS",
];

/// Returns the variables that keep a Python call to its CPUs. The job's own override them.
pub fn thread_variables<T: From<String>>(cpu_milli: u32) -> impl Iterator<Item = (T, T)> {
    let names = THREAD_VARIABLES.into_iter().filter(move |_| cpu_milli != ALL_CPUS);
    names.map(move |name| variable(name, cpu_milli.div_ceil(1_000).into()))
}

/// Returns the variable with a task's limit of memory, if it has one.
#[must_use]
pub fn memory_variable<T: From<String>>(bytes: u64) -> Option<(T, T)> {
    (bytes > 0).then(|| variable("REMUDA_MEMORY_MIB", bytes >> 20))
}

fn variable<T: From<String>>(name: &str, value: u64) -> (T, T) {
    (name.to_owned().into(), value.to_string().into())
}
