//! What the other crates of Remuda need of this one, beyond its released interface.
//!
//! Nothing here is promised to users, nor is any method with `#[doc(hidden)]`.

pub use crate::connection::caller::Caller;
pub use crate::connection::owner::umask;
pub use crate::files::block_source::BlockSource;
pub use crate::files::file_watch::FileWatch;
pub use crate::files::known_files::ReadFiles;
pub use crate::files::partial::Partial;
pub use crate::files::protection::LiveStamp;
pub use crate::jobs::whole::attempts::StoredAttempt;
pub use crate::logic::check::space::{SpaceTallies, SpaceTally};
pub use crate::notes::{CATALOGUE, CatalogueEntry, Code, RunReason, write_notice};
pub use crate::results::step_results::{OutputMatch, StepResult};
pub use crate::reuse::is_fresh_run;
pub use crate::reuse::{Defect, ResultCheck, ReusePlan, ReuseUnit, Series, SeriesEntry};
pub use crate::reuse::{
    EarlierState, EarlierTask, EarlierTasks, NewTask, PreparedStep, StepDecision, StepJob,
    StepTask, StepTerms,
};
