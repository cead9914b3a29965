//! Remembers the blocks of all but small local files, so that an unchanged one is not read again. See
//! `docs/internals/decisions/storage/known-files.md` for the reasons.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, Metadata};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use node::clock::time_of_day;
use proto::digest::Digest;
use proto::ids::BlockId;
use proto::limits::BLOCK_BYTES;
use proto::manifest::Manifest;
use proto::status::BlockKind;

use crate::error::ClientError;
use crate::files::source::plan_file;
use crate::logic::files::FilePlan;

/// A file is remembered once its last change is this old. A further change then has another time, even
/// on a file system that counts whole seconds.
const SETTLED_SECONDS: i64 = 2;

/// A file up to this size is read about as fast as its entry, which takes a block of the disk.
const SMALL_BYTES: u64 = 256 << 10;

/// The file systems on which each change sets a time from this machine's clock: ext4, XFS, Btrfs, ZFS
/// and F2FS.
const TRUSTED: [u32; 5] = [0xEF53, 0x5846_5342, 0x9123_683E, 0x2FC1_2FC1, 0xF2F5_2010];

/// At 1, the user vouches for the times on all file systems.
const TRUST_VARIABLE: &str = "REMUDA_TRUST_FILE_TIMES";

/// The files that one submission has read. It sees one state of each, on any file system.
#[derive(Clone, Debug, Default)]
pub struct ReadFiles(Arc<Mutex<BTreeMap<Vec<u8>, FilePlan>>>);

impl ReadFiles {
    pub(crate) fn plan(
        &self,
        path: &Path,
        read: impl FnOnce() -> Result<FilePlan, ClientError>,
    ) -> Result<FilePlan, ClientError> {
        let Some(file) = path.metadata().ok().filter(Metadata::is_file) else { return read() };
        // Some file systems give all files one inode.
        let key = [&state_of(&file), path.as_os_str().as_encoded_bytes()].concat();
        let plans = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = plans().get(&key) {
            return Ok(known.clone());
        }
        let plan = read()?;
        plans().insert(key, plan.clone());
        Ok(plan)
    }
}

/// A folder with at most 65,536 entries. Each is a checksum, and the manifest of one file or the UUID of its only block.
#[derive(Clone, Debug)]
pub(crate) struct KnownFiles(pub(crate) PathBuf);

/// What differs after any change of a file.
fn state_of(file: &Metadata) -> Vec<u8> {
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
    let numbers = [file.dev(), file.ino(), file.len()].map(u64::to_le_bytes);
    [numbers.concat(), times.map(i64::to_le_bytes).concat()].concat()
}

/// Returns the entry that says that a file in this state has these blocks.
fn entry_of(state: &[u8], blocks: &[u8]) -> Vec<u8> {
    let checksum = Digest::of(BlockKind::Content, &[state, blocks].concat()).file_id();
    [&checksum.0.to_le_bytes(), blocks].concat()
}

/// Opens a file that is large enough to be remembered, and lies where its state can be trusted.
fn open_memorable(path: &Path) -> Option<(File, Metadata)> {
    path.metadata().ok().filter(|it| it.is_file() && it.len() > SMALL_BYTES)?;
    let file = File::open(path).ok()?;
    let kind = rustix::fs::fstatfs(&file).ok()?.f_type;
    let metadata = file.metadata().ok()?;
    let is_trusted = TRUSTED.contains(&(kind as u32))
        || std::env::var_os(TRUST_VARIABLE).is_some_and(|value| value == "1");
    is_trusted.then_some((file, metadata))
}

impl KnownFiles {
    /// Returns the plan of a local file. It is read only if it is unknown or has changed.
    pub(crate) fn plan(&self, path: &Path) -> Result<FilePlan, ClientError> {
        self.plan_at(path, (time_of_day().as_micros() / 1_000_000).cast_signed())
    }

    fn plan_at(&self, path: &Path, unix_seconds: i64) -> Result<FilePlan, ClientError> {
        let Some((file, before)) = open_memorable(path) else { return plan_file(path) };
        let place = self.place_of(&before);
        let state = state_of(&before);
        if let Some(known) = read_entry(&place, &before) {
            return Ok(known);
        }
        // A write through a mapping sets the times only if its page was clean.
        let is_settled =
            before.ctime() + SETTLED_SECONDS <= unix_seconds && file.sync_data().is_ok();
        let plan = plan_file(path)?;
        let is_same = path.metadata().is_ok_and(|after| state_of(&after) == state);
        if is_settled && is_same {
            let only_block = plan.file.0.to_le_bytes();
            let blocks = plan.manifest.as_deref().unwrap_or(&only_block);
            // Without its entry, the file is only read again.
            _ = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
            _ = std::fs::write(place, entry_of(&state, blocks));
        }
        Ok(plan)
    }

    fn place_of(&self, file: &Metadata) -> PathBuf {
        let identity = [file.dev(), file.ino()].map(u64::to_le_bytes).concat();
        self.0.join(format!("{:04x}", Digest::of(BlockKind::Content, &identity).file_id().0 as u16))
    }
}

fn read_entry(place: &Path, file: &Metadata) -> Option<FilePlan> {
    let entry = std::fs::read(place).ok()?;
    let state = state_of(file);
    let blocks = entry.get(size_of::<u128>()..).filter(|it| entry_of(&state, it) == entry)?;
    if file.len() > BLOCK_BYTES as u64 {
        return Some(FilePlan::of_manifest(&Manifest::decode(blocks).ok()?));
    }
    Some(FilePlan::of_block(BlockId(u128::from_le_bytes(blocks.try_into().ok()?)), file.len()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::logic::files::FilePlanner;

    #[test]
    fn a_file_of_one_block_is_known_too() {
        let folder = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap());
        let folder = folder.unwrap();
        let known = KnownFiles(folder.path().join("known"));
        let path = folder.path().join("one");
        std::fs::write(&path, vec![1; BLOCK_BYTES]).unwrap();
        let file = path.metadata().unwrap();
        let plan = plan_file(&path).unwrap();
        assert_eq!(known.plan_at(&path, i64::MAX).unwrap(), plan);
        assert_eq!(read_entry(&known.place_of(&file), &file), open_memorable(&path).map(|_| plan));
    }

    #[test]
    fn only_a_settled_and_unchanged_file_is_known() {
        let folder = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap());
        let folder = folder.unwrap();
        let known = KnownFiles(folder.path().join("known"));
        let path = folder.path().join("large");
        std::fs::write(&path, vec![1; BLOCK_BYTES + 1]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        let first = file.metadata().unwrap();
        let true_plan = plan_file(&path).unwrap();
        let place = known.place_of(&first);
        let late = first.ctime() + SETTLED_SECONDS;
        assert_eq!(known.plan_at(&path, late - 1).unwrap(), true_plan);
        assert!(!place.exists(), "a change within the clock's tick could go unnoticed");
        assert_eq!(known.plan_at(&path, late).unwrap(), true_plan);
        if open_memorable(&path).is_none() {
            return assert!(!place.exists());
        }
        assert_eq!(read_entry(&place, &first).as_ref(), Some(&true_plan));

        // A planted entry shows whether the file is read.
        let planted = FilePlanner::plan(&vec![2; BLOCK_BYTES + 1]).unwrap();
        let entry = entry_of(&state_of(&first), planted.manifest.as_ref().unwrap());
        for damaged in
            [&entry[..entry.len() - 1], &entry[..3], &[&[!entry[0]], &entry[1..]].concat()]
        {
            std::fs::write(&place, damaged).unwrap();
            assert_eq!(known.plan_at(&path, late).unwrap(), true_plan);
        }
        std::fs::write(&place, entry).unwrap();
        assert_eq!(known.plan_at(&path, late).unwrap(), planted);

        // The clock here is false, so the edit must wait for the next tick.
        while state_of(&file.metadata().unwrap()) == state_of(&first) {
            file.write_all_at(&[3], 7).unwrap();
            file.set_modified(first.modified().unwrap()).unwrap();
        }
        let edited = known.plan_at(&path, late).unwrap();
        assert!(edited == plan_file(&path).unwrap() && edited != true_plan);
    }
}
