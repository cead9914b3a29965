//! Prints JSON output, one value per line.

use serde::Serialize;

use crate::failure::{Context, Failure};

/// Prints a value as one line of JSON.
pub(crate) fn print(value: &impl Serialize) -> Result<(), Failure> {
    let mut line = serde_json::to_string(value).context(|| "write JSON".into())?;
    line.push('\n');
    super::print(&line)
}
