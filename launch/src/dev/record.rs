//! Publishes the state of the supervised processes in a file, which is replaced whenever one starts
//! or exits.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use terminal::failure::{Context, Failure};

use super::files::replace;
use super::supervisor::Change;

const FILE: &str = "processes.json";

/// The latest state of one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) name: String,
    /// The process ID, or `None` if it is not running.
    pub(crate) pid: Option<u32>,
    /// The number of times that this supervisor has started it.
    pub(crate) starts: u64,
    /// A description of its last exit.
    pub(crate) ended: Option<String>,
}

/// The file's path and content.
#[derive(Debug)]
pub(crate) struct Record {
    path: PathBuf,
    processes: Vec<Process>,
}

impl Record {
    /// Creates a record of processes that have not been started yet.
    pub(crate) fn new(folder: &Path, names: impl Iterator<Item = String>) -> Record {
        // Readers must not take the exits of the last start for new ones.
        let _ = std::fs::remove_file(folder.join(FILE));
        let process = |name| Process { name, pid: None, starts: 0, ended: None };
        Record { path: folder.join(FILE), processes: names.map(process).collect() }
    }

    /// Applies a change and rewrites the file.
    pub(crate) fn change(&mut self, position: usize, change: &Change) -> Result<(), Failure> {
        if let Some(process) = self.processes.get_mut(position) {
            match change {
                Change::Started { pid } => {
                    process.pid = Some(*pid);
                    process.starts += 1;
                }
                Change::Ended { how, .. } => {
                    process.pid = None;
                    process.ended = Some(how.clone());
                }
            }
        }
        let text = serde_json::to_string(&self.processes).context(|| "write JSON".into())?;
        replace(&self.path, &text)
    }
}

/// Reads a folder's record. Returns an empty list if no supervisor has written one.
pub(crate) fn read(folder: &Path) -> Vec<Process> {
    let text = std::fs::read_to_string(folder.join(FILE)).unwrap_or_default();
    // The file is replaced atomically, so treat an unreadable file as missing.
    serde_json::from_str(&text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_can_be_read_from_the_file() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path()).is_empty());
        let names = ["master-1", "worker-1"].map(str::to_owned);
        let mut record = Record::new(folder.path(), names.into_iter());
        record.change(1, &Change::Started { pid: 77 }).unwrap();
        record.change(1, &Change::Ended { how: "exit code 1".into(), wanted: false }).unwrap();
        record.change(1, &Change::Started { pid: 78 }).unwrap();
        let found = read(folder.path());
        assert_eq!((found[0].pid, found[0].starts), (None, 0));
        assert_eq!((found[1].pid, found[1].starts), (Some(78), 2));
        assert_eq!(found[1].ended.as_deref(), Some("exit code 1"));
    }
}
