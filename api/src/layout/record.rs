//! Remembers the files that a layout has written. Only those may be replaced without a flag, and need
//! not be read to know their content. The record is a cache: without it, files are compared.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::digest::Digest;
use proto::ids::FileId;
use proto::status::BlockKind;

use super::Layout;

/// The inode, the length and the time of the last change. No program can set that time.
type Stamp = (u64, u64, i64, i64);

/// The files of one layout for jobs of one name.
pub(super) struct Record {
    place: Option<PathBuf>,
    /// The current folder, with which all spellings of a path are equal.
    here: PathBuf,
    /// For each path, the UUID of the content that it was given.
    files: BTreeMap<Vec<u8>, (u128, Stamp)>,
    /// The content that paths are about to get. A fetch that is killed leaves only this.
    planned: BTreeMap<Vec<u8>, u128>,
}

fn stamp_of(it: &Metadata) -> Stamp {
    (it.ino(), it.len(), it.ctime(), it.ctime_nsec())
}

impl Record {
    pub(super) fn load(layout: &Layout, job_name: &str) -> Record {
        let here = std::env::current_dir().unwrap_or_default();
        let pattern: PathBuf = here.join(layout.pattern()).components().collect();
        let key = format!("{:?}", (pattern, &layout.output, job_name));
        let name = Digest::of(BlockKind::Content, key.as_bytes()).file_id().to_string();
        let place = crate::home::cache_folder("fetched").map(|it| it.join(name));
        let stored = place.as_ref().and_then(|it| std::fs::read(it).ok()).unwrap_or_default();
        let (files, planned): (_, BTreeMap<Vec<u8>, u128>) =
            postcard::from_bytes(&stored).unwrap_or_default();
        let mut record = Record { place, here, files, planned: BTreeMap::new() };
        for (path, content) in planned {
            let path = Path::new(OsStr::from_bytes(&path));
            if path.is_file() && client::local_id(path).is_ok_and(|it| it.0 == content) {
                record.set(path, FileId(content));
            }
        }
        record
    }

    fn key(&self, path: &Path) -> Vec<u8> {
        self.here.join(path).into_os_string().into_encoded_bytes()
    }

    pub(super) fn plan(&mut self, path: &Path, content: FileId) {
        self.planned.insert(self.key(path), content.0);
    }

    /// Returns the content that a path was given, and true if the file certainly still has it.
    pub(super) fn content(&self, path: &Path, now: &Metadata) -> Option<(FileId, bool)> {
        let (file, stamp) = self.files.get(&self.key(path))?;
        Some((FileId(*file), *stamp == stamp_of(now)))
    }

    pub(super) fn set(&mut self, path: &Path, content: FileId) {
        if let Ok(now) = path.symlink_metadata() {
            self.planned.remove(&self.key(path));
            self.files.insert(self.key(path), (content.0, stamp_of(&now)));
        }
    }

    /// Returns the files that still exist although they are not wanted, and forgets those that are gone.
    pub(super) fn leftovers(&mut self, is_wanted: impl Fn(&Path) -> bool) -> Vec<String> {
        let mut left = Vec::new();
        self.files.retain(|path, _| {
            let path = Path::new(OsStr::from_bytes(path));
            let short = path.strip_prefix(&self.here).unwrap_or(path);
            let is_wanted = is_wanted(path) || is_wanted(short);
            left.extend((!is_wanted && path.exists()).then(|| short.display().to_string()));
            is_wanted || path.exists()
        });
        left
    }

    pub(super) fn save(&self) -> Option<()> {
        let place = self.place.as_ref()?;
        std::fs::create_dir_all(place.parent()?).ok()?;
        let mut file = tempfile::NamedTempFile::new_in(place.parent()?).ok()?;
        let bytes = postcard::to_stdvec(&(&self.files, &self.planned)).ok()?;
        std::io::Write::write_all(&mut file, &bytes).ok()?;
        file.persist(place).ok().map(drop)
    }
}
