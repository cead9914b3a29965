//! The current and the durable content of one file.

use std::collections::BTreeMap;

/// The size of a page, the unit in which content is stored.
const PAGE: usize = 4096;

/// A file's content as pages. An absent page reads as zeros, so preallocated files use no memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    pub(crate) length: u64,
    pages: BTreeMap<u64, Box<[u8]>>,
}

impl Content {
    pub(crate) fn read(&self, buffer: &mut [u8], offset: u64) -> usize {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let count = buffer.len().min(left);
        let mut done = 0;
        while done < count {
            let at = offset + done as u64;
            let within = (at % PAGE as u64) as usize;
            let step = (PAGE - within).min(count - done);
            match self.pages.get(&(at / PAGE as u64)) {
                Some(page) => {
                    buffer[done..done + step].copy_from_slice(&page[within..within + step]);
                }
                None => buffer[done..done + step].fill(0),
            }
            done += step;
        }
        count
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(self.length).unwrap_or(usize::MAX)];
        self.read(&mut bytes, 0);
        bytes
    }

    pub(crate) fn write(&mut self, bytes: &[u8], offset: u64) {
        let mut done = 0;
        while done < bytes.len() {
            let at = offset + done as u64;
            let within = (at % PAGE as u64) as usize;
            let step = (PAGE - within).min(bytes.len() - done);
            let piece = &bytes[done..done + step];
            if let Some(page) = self.pages.get_mut(&(at / PAGE as u64)) {
                page[within..within + step].copy_from_slice(piece);
            } else if piece != &[0; PAGE][..step] {
                let mut fresh = vec![0; PAGE];
                fresh[within..within + step].copy_from_slice(piece);
                self.pages.insert(at / PAGE as u64, fresh.into());
            }
            done += step;
        }
        self.length = self.length.max(offset + bytes.len() as u64);
    }

    pub(crate) fn set_length(&mut self, length: u64) {
        if length < self.length {
            let kept = length / PAGE as u64;
            let kept_pages = length.div_ceil(PAGE as u64);
            self.pages.split_off(&kept_pages);
            if let Some(page) = self.pages.get_mut(&kept) {
                page[(length % PAGE as u64) as usize..].fill(0);
            }
        }
        self.length = length;
    }
}

/// An unsynced change to a file's content.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Bytes { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inode {
    pub(crate) present: Content,
    pub(crate) durable: Content,
    pub(crate) unsynced: Vec<Write>,
    pub(crate) is_unreadable: bool,
}

impl Inode {
    pub(crate) fn settle(&mut self, writes: impl IntoIterator<Item = Write>) {
        for write in writes {
            match write {
                Write::Bytes { offset, bytes } => self.durable.write(&bytes, offset),
                Write::Length(length) => self.durable.set_length(length),
            }
        }
    }
}
