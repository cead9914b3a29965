//! Sends the user's folder to a cluster, and brings the changes of its tasks home.

pub(crate) mod allowed_gaps;
pub(crate) mod appends;
pub(crate) mod code;
pub(crate) mod code_check;
pub(crate) mod databases;
pub(crate) mod download;
pub(crate) mod gaps;
pub(crate) mod mentions;
pub(crate) mod named;
pub(crate) mod partial_folders;
pub(crate) mod path_texts;
pub(crate) mod paths;
pub(crate) mod patterns;
pub(crate) mod program;
pub(crate) mod python_scripts;
pub(crate) mod replacing;
pub(crate) mod scripts;
pub(crate) mod selection;
pub(crate) mod sent_trees;
pub(crate) mod sqlite;
pub(crate) mod unsent_names;
pub(crate) mod unsent_variables;
pub(crate) mod upload;
