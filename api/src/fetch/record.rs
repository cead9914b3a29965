//! Remembers the files that fetches have written. Only those are replaced without a flag, and they need not be
//! read to know their content.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proto::ids::FileId;
use serde::{Deserialize, Serialize};

use super::provenance::Provenance;

/// The inode, the length and the time of the last change. No program can set that time.
pub(super) type Stamp = (u64, u64, i64, i64);

/// The files of a flow, or those of one layout for the jobs of one name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// By their paths, which are absolute or begin at the folder of a flow.
    pub(super) files: BTreeMap<Vec<u8>, Written>,
    pub(super) sources: Sources,
}

/// A path that a fetch has written, or was about to.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Written {
    /// After a fetch that was killed, it may have any of these.
    pub(super) contents: Vec<FileId>,
    /// Set if it had the only one of those in this state.
    pub(super) stamp: Option<Stamp>,
    /// The mode of the output that it was last. The user may have changed the file's since.
    pub(super) mode: Option<u16>,
}

/// The jobs from which the files come. A flow needs none, because its folder has only one last run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sources {
    pub(super) job_by_path: BTreeMap<Vec<u8>, u128>,
    pub(super) jobs: BTreeMap<u128, Provenance>,
}

/// The record of a layout in format 5. Its second part came with that format.
type Contents5 = (BTreeMap<Vec<u8>, (u128, Stamp)>, BTreeMap<Vec<u8>, u128>);
type Sources5 = (BTreeMap<Vec<u8>, u128>, BTreeMap<Vec<u8>, u16>, BTreeMap<u128, Provenance>);

pub(super) fn stamp_of(file: &Metadata) -> Stamp {
    (file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

impl Record {
    /// Returns an empty record if there is none. Files are then compared, and none is replaced unasked.
    pub(crate) fn read(place: &Path) -> Record {
        let bytes = std::fs::read(place).unwrap_or_default();
        // That of a flow had no sources in format 5.
        let (files, rest) = postcard::take_from_bytes(&bytes).unwrap_or_default();
        Record { files, sources: postcard::from_bytes(rest).unwrap_or_default() }
    }

    pub(super) fn read_format_5(place: &Path) -> Record {
        let bytes = std::fs::read(place).unwrap_or_default();
        let ((written, planned), rest): (Contents5, _) =
            postcard::take_from_bytes(&bytes).unwrap_or_default();
        let (job_by_path, modes, jobs): Sources5 = postcard::from_bytes(rest).unwrap_or_default();
        let mut files = BTreeMap::<Vec<u8>, Written>::new();
        for (path, (content, stamp)) in written {
            let mode = modes.get(&path).copied();
            files.insert(
                path,
                Written { contents: vec![FileId(content)], stamp: Some(stamp), mode },
            );
        }
        for (path, content) in planned {
            files.entry(path).or_default().contents.push(FileId(content));
        }
        Record { files, sources: Sources { job_by_path, jobs } }
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &[u8]> {
        self.files.keys().map(Vec::as_slice)
    }

    pub(crate) fn has(&self, path: &[u8]) -> bool {
        self.files.contains_key(path)
    }

    pub(super) fn write(&mut self, place: &Path) -> io::Result<()> {
        let Sources { job_by_path, jobs } = &mut self.sources;
        job_by_path.retain(|path, _| self.files.contains_key(path));
        let used = BTreeSet::from_iter(job_by_path.values());
        jobs.retain(|job, _| used.contains(job));
        std::fs::create_dir_all(place.with_file_name(""))?;
        node::keys::write_private(place, &proto::flow::encode(self))
    }
}
