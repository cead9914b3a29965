//! Commands that submit, watch and change jobs.

pub(super) mod accounting;
pub(super) mod basic;
pub(super) mod change;
pub(super) mod debug;
pub(super) mod dry_run;
pub(super) mod explain;
pub(super) mod forget;
pub(super) mod logs;
pub(super) mod report;
pub(super) mod retry;
pub(super) mod selection;
pub(super) mod submit;
pub(super) mod tasks;
pub(super) mod top;
pub(super) mod waiting;
