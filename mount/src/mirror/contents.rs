//! Opens, reads and writes the files of a mirror.
//!
//! A file is fetched when it is opened for reading, and copied to the worker's disk at its first write. An append
//! needs neither.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::sync::Arc;
use std::sync::mpsc::channel;

use bytes::Bytes;
use fuser::{Errno, OpenAccMode, OpenFlags};
use node::files::{set_time, write_sparse};
use proto::ids::FileId;
use proto::limits::BLOCK_BYTES;
use proto::mirror::{Answer, Question};
use proto::tree::ModificationTime;

use super::facts::Unanswered;
use super::nodes::{Body, Fate, LocalFile, Number, Writes, now};
use super::tree::Tree;
use crate::refusal::Refusal;

/// The attributes that a task sets.
pub(super) struct Settings {
    pub(super) mode: Option<u32>,
    pub(super) length: Option<u64>,
    /// `Some(None)` stands for the present time.
    pub(super) time: Option<Option<ModificationTime>>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
}

impl Tree {
    /// Makes an empty file on the worker's disk, for the node with this number.
    pub(super) fn new_local(&self, number: Number, fate: Fate) -> io::Result<LocalFile> {
        let folder = if fate == Fate::Cached { &self.config.cache } else { &self.task.folder };
        let path = folder.join(number.to_string());
        let create = || {
            File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path)
        };
        let file = match create() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                DirBuilder::new().mode(0o700).create(folder)?;
                create()?
            }
            created => created?,
        };
        Ok(LocalFile { path, file: Some(file), backing: None, writes: Writes::Unknown })
    }

    /// Each call that succeeds needs a [`Tree::release`].
    pub(super) fn open(&mut self, number: Number, flags: OpenFlags) -> Result<(), Errno> {
        let has = |flag| flags.0 & flag != 0;
        let reads = flags.acc_mode() != OpenAccMode::O_WRONLY;
        if flags.acc_mode() != OpenAccMode::O_RDONLY || has(libc::O_TRUNC) {
            self.leave_shared_copy(number)?;
        }
        if has(libc::O_TRUNC) {
            self.truncate(number, 0)?;
        } else if !reads {
            self.change(number)?;
        } else if !matches!(self.node(number)?.body, Body::Written(_)) {
            let seen = self.node(number)?.length_and_time()?;
            self.fetch(number)?;
            // The kernel then looks the name up again, and the task notices nothing.
            if self.node(number)?.length_and_time()? != seen {
                return Err(Errno::ESTALE);
            }
            self.task.read_files.insert(number);
            if flags.acc_mode() == OpenAccMode::O_RDWR {
                self.task.consulted_files.insert(number);
            }
        }
        let node = self.node_mut(number)?;
        if let Some(local) = node.local_mut() {
            if local.file.is_none() {
                local.file = Some(File::options().read(true).write(true).open(&local.path)?);
            }
            let may_add = !reads && !has(libc::O_TRUNC | libc::O_EXCL);
            local.writes = match local.writes {
                _ if !may_add => Writes::Any,
                Writes::Unknown if !has(libc::O_APPEND) => Writes::Unknown,
                Writes::Unknown if local.path.metadata()?.len() == 0 => Writes::Appends,
                Writes::Appends if has(libc::O_APPEND) => Writes::Appends,
                _ => Writes::Any,
            };
        }
        node.open_count += 1;
        Ok(())
    }

    pub(super) fn release(&mut self, number: Number) {
        let Ok(node) = self.node_mut(number) else { return };
        node.open_count = node.open_count.saturating_sub(1);
        if node.open_count == 0 {
            node.shared_backing = None;
        }
        self.close_if_unused(number);
        self.drop_if_unused(number);
    }

    /// Passes the bytes to `then`, on another thread if they must be fetched.
    pub(super) fn read(
        &mut self,
        number: Number,
        (offset, length): (u64, u32),
        then: impl FnOnce(Result<Bytes, Errno>) + Send + 'static,
    ) {
        if !self.node(number).is_ok_and(|node| matches!(node.body, Body::Stored)) {
            return then(self.read_local(number, offset, length));
        }
        match self.fetch(number) {
            Ok(stored) => self.read_stored(stored, offset, length.into(), then),
            Err(error) => then(Err(error)),
        }
    }

    pub(super) fn write(
        &mut self,
        number: Number,
        offset: u64,
        bytes: &[u8],
        appends: bool,
    ) -> Result<(), Errno> {
        if !appends {
            return Ok(self.whole_file(number)?.write_all_at(bytes, offset)?);
        }
        if matches!(self.node(number)?.body, Body::Stored) {
            self.change(number)?;
            let local = self.new_local(number, self.node(number)?.fate)?;
            self.node_mut(number)?.body = Body::Appended(local);
        }
        let file = self.open_file(number)?;
        Ok(file.write_all_at(bytes, file.metadata()?.len())?)
    }

    pub(super) fn set_attributes(
        &mut self,
        number: Number,
        wanted: &Settings,
    ) -> Result<(), Errno> {
        self.change(number)?;
        if let Some(length) = wanted.length {
            self.leave_shared_copy(number)?;
            self.truncate(number, length)?;
            self.close_if_unused(number);
        }
        let owner = self.config.owner;
        let node = self.node_mut(number)?;
        if let Some(mode) = wanted.mode {
            node.mode = mode as u16 & 0o7777;
            node.decided.mode = true;
        }
        if let Some(time) = wanted.time {
            node.local().map(|local| set_time(&local.path, time)).transpose()?;
            node.modified = time.unwrap_or_else(now);
            node.decided.time = true;
        }
        node.decided.owner |= wanted.uid.is_some_and(|uid| uid != owner.uid)
            || wanted.gid.is_some_and(|gid| gid != owner.gid);
        Ok(())
    }

    /// Returns the local file that has all of a node's content.
    pub(super) fn whole_file(&mut self, number: Number) -> Result<&File, Errno> {
        if !matches!(self.node(number)?.body, Body::Written(_)) {
            self.change(number)?;
            let stored = self.fetch(number)?;
            let node = self.node(number)?;
            // The appended bytes are in the file with the node's own number. No node has this one.
            let local = self.new_local(Number::MAX - number, node.fate)?;
            let mut copy = local.file.as_ref().ok_or(Errno::EBADF)?;
            self.copy_stored(stored, copy)?;
            if let Some(appended) = node.local() {
                io::Seek::seek(&mut copy, io::SeekFrom::End(0))?;
                io::copy(&mut File::open(&appended.path)?, &mut copy)?;
                std::fs::remove_file(&appended.path)?;
            }
            self.node_mut(number)?.body = Body::Written(LocalFile { writes: Writes::Any, ..local });
        }
        self.open_file(number)
    }

    pub(super) fn copy_stored(
        &self,
        stored @ (_, length): (FileId, u64),
        copy: &File,
    ) -> Result<(), Errno> {
        for offset in (0..length).step_by(BLOCK_BYTES) {
            if self.requester.is_gone() {
                return Err(Errno::EINTR);
            }
            let (sender, arrived) = channel();
            self.read_stored(stored, offset, BLOCK_BYTES as u64, move |it| _ = sender.send(it));
            let bytes = arrived.recv().map_err(|_| Errno::EIO)??;
            write_sparse(&bytes, offset, |piece, at| copy.write_all_at(piece, at))?;
        }
        copy.set_len(length)?;
        Ok(())
    }

    fn open_file(&mut self, number: Number) -> Result<&File, Errno> {
        let local = self.node_mut(number)?.local_mut().ok_or(Errno::EINVAL)?;
        let open = || File::options().read(true).write(true).open(&local.path);
        let file = local.file.take().map_or_else(open, Ok)?;
        Ok(local.file.insert(file))
    }

    /// A task may write more files than the worker can have open.
    pub(super) fn close_if_unused(&mut self, number: Number) {
        if let Ok(node) = self.node_mut(number)
            && node.open_count == 0
            && let Some(local) = node.local_mut()
        {
            local.file = None;
            local.backing = None;
        }
    }

    fn truncate(&mut self, number: Number, length: u64) -> Result<(), Errno> {
        if length == 0 && !matches!(self.node(number)?.body, Body::Written(_)) {
            self.change(number)?;
            let local = self.new_local(number, self.node(number)?.fate)?;
            self.node_mut(number)?.body = Body::Written(local);
        }
        self.whole_file(number)?.set_len(length)?;
        self.node_mut(number)?.local_mut().into_iter().for_each(|it| it.writes = Writes::Any);
        Ok(())
    }

    fn read_local(&mut self, number: Number, offset: u64, length: u32) -> Result<Bytes, Errno> {
        let file = self.whole_file(number)?;
        let mut bytes = vec![0; length as usize];
        let mut count = 0;
        while let more @ 1.. = file.read_at(&mut bytes[count..], offset + count as u64)? {
            count += more;
        }
        bytes.truncate(count);
        Ok(bytes.into())
    }

    /// Has the caller store a file, and returns it with its length. The node takes that version's attributes.
    pub(super) fn fetch(&mut self, number: Number) -> Result<(FileId, u64), Errno> {
        let path = self.node(number)?.original.as_ref().ok_or(Errno::EINVAL)?.path.clone();
        let answer = self.ask(&Question::Content(path.clone()), &path)?;
        let Answer::Content(attributes, file) = &*answer else { return Err(Errno::EIO) };
        let node = self.node_mut(number)?;
        if let Some(original) = node.original.as_mut().filter(|it| it.attributes != *attributes) {
            original.attributes = attributes.clone();
            if !node.decided.mode {
                node.mode = attributes.mode;
            }
            if !node.decided.time {
                node.modified = attributes.modified;
            }
        }
        Ok((*file, attributes.length))
    }

    fn read_stored(
        &self,
        (file, length): (FileId, u64),
        offset: u64,
        count: u64,
        then: impl FnOnce(Result<Bytes, Errno>) + Send + 'static,
    ) {
        let files = Arc::clone(&self.files);
        let trouble = Arc::clone(&self.trouble);
        let requester = self.requester;
        let read = move |then| files.read(file, length, offset..offset.saturating_add(count), then);
        requester.patiently(read, move |bytes: Result<Bytes, Refusal>| {
            if bytes.is_err() && !requester.is_gone() {
                let why = "the task could not read one of its files from storage";
                trouble.lock().get_or_insert(Unanswered::Failed(why.to_owned()));
            }
            then(bytes.map_err(Refusal::errno));
        });
    }
}
