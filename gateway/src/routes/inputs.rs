//! The queries that several routes take.
//!
//! Every query and body refuses unknown fields, so that a misspelled filter never selects everything.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::problem::{Code, Result};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// Checks the `limit` of a list.
pub(super) fn page_size(limit: Option<u32>) -> Result<u32> {
    let size = Some(limit.unwrap_or(100)).filter(|it| (1..=1_000).contains(it));
    size.ok_or_else(|| Code::Invalid.because("the limit is from 1 to 1000"))
}
