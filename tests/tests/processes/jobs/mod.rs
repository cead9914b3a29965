//! Tests how jobs are watched, changed and run again.

pub(crate) mod attempts;
pub(crate) mod changes;
pub(crate) mod debug;
pub(crate) mod explain;
pub(crate) mod figures;
pub(crate) mod live;
pub(crate) mod plain;
pub(crate) mod released_uuids;
pub(crate) mod retries;
pub(crate) mod running;
pub(crate) mod task_reuse;
pub(crate) mod watch;
