//! Gives a task of `remuda run` a mirror of its caller's files, and tells what it has changed.
//!
//! `views` keeps the mounts and copies between tasks. `mirror` lends one to a task, and `layout` says at which paths
//! the task sees it. A worker without FUSE has a `copy`, in which `comparison` finds the changes.

mod comparison;
mod copy;
mod layout;
pub(crate) mod mirror;
pub(crate) mod views;
