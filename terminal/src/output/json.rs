//! Prints JSON output, one value per line.

use serde::Serialize;

use crate::failure::{Context, Failure};

/// Prints a value as one line of JSON.
pub fn print(value: &impl Serialize) -> Result<(), Failure> {
    super::print(&(text(value)? + "\n"))
}

/// Formats a value as JSON.
pub fn text(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value).context(|| "write JSON".into())
}
