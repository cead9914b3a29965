//! The queries that several routes take.
//!
//! Every query and body refuses unknown fields, so that a misspelled filter never selects everything.

use std::time::Duration;

use remuda::Limits;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::problem::{Code, Result};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// Parses the limits that a retry and a submission share.
pub(super) fn limits(mem: Option<&str>, time_limit: Option<&str>) -> Result<Limits> {
    let mut limits = Limits::new();
    if let Some(text) = mem {
        limits.memory(
            node::units::bytes(text)
                .map_err(|rule| Code::Invalid.because(format!("mem: {rule}")))?,
        );
    }
    if let Some(text) = time_limit {
        limits.time_limit(duration("time_limit", text)?);
    }
    Ok(limits)
}

pub(super) fn duration(name: &str, text: &str) -> Result<Duration> {
    Ok(node::units::duration(text)
        .map_err(|rule| Code::Invalid.because(format!("{name}: {rule}")))?
        .to_std())
}

/// Checks the `limit` of a list.
pub(super) fn page_size(limit: Option<u32>) -> Result<u32> {
    let size = Some(limit.unwrap_or(100)).filter(|it| (1..=1_000).contains(it));
    size.ok_or_else(|| Code::Invalid.because("the limit is from 1 to 1000"))
}
