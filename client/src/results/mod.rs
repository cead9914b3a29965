//! Reads what tasks have left: their outputs and their accounting.

pub(crate) mod accounting;
pub(crate) mod arrivals;
pub(crate) mod output_paths;
pub(crate) mod outputs;
pub(crate) mod sections;
pub(crate) mod segment_map;
pub(crate) mod step_results;
