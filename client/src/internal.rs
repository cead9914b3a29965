//! What the other crates of Remuda need of this one, beyond its released interface.
//!
//! Nothing here is promised to users, nor is any method with `#[doc(hidden)]`.

pub use crate::caller::Caller;
pub use crate::file_watch::FileWatch;
pub use crate::notes::{CATALOGUE, CatalogueEntry, Code, RunReason, write_notice};
pub use crate::partial::Partial;
pub use crate::protection::LiveStamp;
pub use crate::reuse::is_fresh_run;
pub use crate::reuse::{Defect, ResultCheck, ReusePlan, ReuseUnit, Series, SeriesEntry};
pub use crate::whole::attempts::StoredAttempt;
