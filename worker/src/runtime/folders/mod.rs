//! Makes, watches and removes the folder of a task.

pub(crate) mod baseline;
pub(crate) mod disk_watch;
pub(crate) mod folder;
pub(crate) mod folder_names;
pub(crate) mod removal;
pub(crate) mod running_files;
pub(crate) mod stable_paths;
pub(crate) mod temporary;
