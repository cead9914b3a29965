//! What the other crates of Remuda need of this one, beyond its released interface.
//!
//! Nothing here is promised to users, nor is any method with `#[doc(hidden)]`.

pub use crate::notes::{CATALOGUE, CatalogueEntry, Code, RunReason, write_notice};
pub use crate::reuse::{Defect, ResultCheck, ReusePlan, ReuseUnit, Series, SeriesEntry};
