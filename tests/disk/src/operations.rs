//! The operations of the code under test.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use node::files::{File, Files, Open};

use crate::content::{Inode, Write};
use crate::disk::FakeDisk;
use crate::state::{Change, Syncs, error};

impl Files for FakeDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let mut folders: Vec<&Path> = path.ancestors().collect();
        folders.reverse();
        for folder in folders {
            if folder.parent().is_some()
                && !folder.as_os_str().is_empty()
                && !state.present.folders.contains(folder)
            {
                state.change(Change::Folder(folder.to_owned()));
            }
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut state = self.lock();
        state.step()?;
        if !state.present.folders.contains(path) {
            return Err(error(ErrorKind::NotFound, path));
        }
        let names = state.present.folders.iter().chain(state.present.files.keys());
        let mut names: Vec<PathBuf> = names
            .filter(|name| name.parent() == Some(path))
            .filter_map(|name| name.file_name().map(PathBuf::from))
            .collect();
        names.sort();
        Ok(names)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        let mut state = self.lock();
        state.step()?;
        let inode = match (state.present.files.get(path), how) {
            (Some(_), Open::New) => return Err(error(ErrorKind::AlreadyExists, path)),
            (Some(&inode), _) => inode,
            (None, Open::Existing) => return Err(error(ErrorKind::NotFound, path)),
            (None, _) => {
                if !path.parent().is_some_and(|folder| state.present.folders.contains(folder)) {
                    return Err(error(ErrorKind::NotFound, path));
                }
                let inode = state.next_inode;
                state.next_inode += 1;
                state.inodes.insert(inode, Inode::default());
                state.change(Change::Link(path.to_owned(), inode));
                inode
            }
        };
        Ok(Box::new(FakeFile { files: self.clone(), inode, path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        if from.parent() != to.parent() {
            return Err(error(ErrorKind::Unsupported, to));
        }
        if !state.present.files.contains_key(from) {
            return Err(error(ErrorKind::NotFound, from));
        }
        state.change(Change::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        if !state.present.files.contains_key(path) {
            return Err(error(ErrorKind::NotFound, path));
        }
        state.change(Change::Unlink(path.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        if state.syncs == Syncs::Fail {
            return Err(io::Error::other("the sync failed"));
        }
        let state = &mut *state;
        state.folder_syncs += 1;
        state.unsynced.retain(|change| {
            let here = change.folder() == Some(path);
            if here {
                state.durable.apply(change);
            }
            !here
        });
        Ok(())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        let state = self.lock();
        Ok(if state.hides_capacity { u64::MAX } else { state.free().unwrap_or(u64::MAX) })
    }
}

#[derive(Debug)]
struct FakeFile {
    files: FakeDisk,
    inode: u64,
    path: PathBuf,
}

impl File for FakeFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.files.lock();
        state.step()?;
        let inode = state.inode(self.inode)?;
        if inode.is_unreadable {
            return Err(io::Error::other("input/output error"));
        }
        Ok(inode.present.read(buffer, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        if state.skips_rewrites {
            let mut there = vec![0; bytes.len()];
            let read = state.inode(self.inode)?.present.read(&mut there, offset);
            if there[..read] == *bytes {
                return Ok(());
            }
        }
        let mut bytes = bytes.to_vec();
        let wanted = bytes.len();
        if let Some(free) = state.free() {
            let end = state.inode(self.inode)?.present.length + free;
            bytes.truncate(usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX));
        }
        let written = bytes.len();
        let inode = state.inode(self.inode)?;
        if written > 0 {
            inode.present.write(&bytes, offset);
            inode.unsynced.push(Write::Bytes { offset, bytes });
        }
        if written < wanted { Err(error(ErrorKind::StorageFull, &self.path)) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        let syncs = state.syncs;
        if syncs == Syncs::FailAndStop {
            state.fuse = Some(0);
        }
        let inode = state.inode(self.inode)?;
        match syncs {
            Syncs::Fail | Syncs::FailAndStop => {
                inode.unsynced.retain(|write| matches!(write, Write::Length(_)));
                return Err(io::Error::other("the sync failed"));
            }
            // A truncation needs no space.
            Syncs::FindNoSpace if matches!(inode.unsynced.last(), Some(Write::Bytes { .. })) => {
                return Err(error(ErrorKind::StorageFull, &self.path));
            }
            Syncs::Lie => return Ok(()),
            Syncs::Work | Syncs::FindNoSpace => {}
        }
        let writes = std::mem::take(&mut inode.unsynced);
        inode.settle(writes);
        state.file_syncs += 1;
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let mut state = self.files.lock();
        state.step()?;
        Ok(state.inode(self.inode)?.present.length)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        let inode = state.inode(self.inode)?;
        inode.present.set_length(length);
        inode.unsynced.push(Write::Length(length));
        Ok(())
    }
}
