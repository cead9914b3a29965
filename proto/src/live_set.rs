//! The format of a live set: the blocks that are in use in one garbage collection round.
//!
//! A live set consists of pages of one block each, which together cover all UUIDs in order. A page
//! holds [`MAGIC`], the first and last prefix of its range, and the live prefixes in that range in
//! ascending order, all as `u64`.
//!
//! A *prefix* is the upper half of a block's UUID and contains 60 bits of the digest. With 10^8
//! live blocks, one unused block in 10^10 is mistaken for a live one and is kept for another round.

use crate::ids::BlockId;
use crate::limits;

/// The first bytes of a page. The last byte is the format version.
pub const MAGIC: [u8; 8] = *b"RmdMark\x01";

const HEAD_BYTES: usize = 24;

/// The maximum number of prefixes in a page.
pub const PAGE_PREFIXES: usize = (limits::BLOCK_BYTES - HEAD_BYTES) / 8;

/// Returns the part of a block's UUID that a live set stores.
#[must_use]
pub const fn prefix(block: BlockId) -> u64 {
    (block.0 >> 64) as u64
}

/// A builder that turns ascending prefixes into pages.
#[derive(Clone, Debug, Default)]
pub struct LiveSetWriter {
    first: u64,
    last: Option<u64>,
    body: Vec<u8>,
}

impl LiveSetWriter {
    /// Adds a prefix. If the current page is full, returns that page and starts a new one.
    ///
    /// # Panics
    /// If `prefix` is not greater than the previous prefix.
    pub fn add(&mut self, prefix: u64) -> Option<Vec<u8>> {
        assert!(self.last.is_none_or(|last| last < prefix), "marks are out of order");
        let is_full = self.body.len() >= PAGE_PREFIXES * 8;
        let page = is_full.then(|| {
            let body = std::mem::take(&mut self.body);
            page(std::mem::replace(&mut self.first, prefix), prefix - 1, &body)
        });
        self.body.extend_from_slice(&prefix.to_le_bytes());
        self.last = Some(prefix);
        page
    }

    /// Returns the last page. Even an empty live set has one.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        page(self.first, u64::MAX, &self.body)
    }
}

fn page(first: u64, last: u64, body: &[u8]) -> Vec<u8> {
    let mut page = Vec::with_capacity(HEAD_BYTES + body.len());
    page.extend_from_slice(&MAGIC);
    page.extend_from_slice(&first.to_le_bytes());
    page.extend_from_slice(&last.to_le_bytes());
    page.extend_from_slice(body);
    page
}

/// A parsed page of a live set.
#[derive(Clone, Copy, Debug)]
pub struct LiveSetPage<'a> {
    first: u64,
    last: u64,
    prefixes: &'a [[u8; 8]],
}

impl<'a> LiveSetPage<'a> {
    /// Parses a page. Returns `None` if the bytes are not a valid page of a known version.
    #[must_use]
    pub fn read(bytes: &'a [u8]) -> Option<LiveSetPage<'a>> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let [magic, first, last, prefixes @ ..] = words else { return None };
        let first = u64::from_le_bytes(*first);
        let last = u64::from_le_bytes(*last);
        let is_page = *magic == MAGIC && first <= last && prefixes.is_sorted_by_key(|it| key(*it));
        is_page.then_some(LiveSetPage { first, last, prefixes })
    }

    /// Returns the first prefix of the range that the page covers.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.first
    }

    /// Returns the last prefix of the range that the page covers.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns true if the page lists the prefix as live.
    #[must_use]
    pub fn has(&self, prefix: u64) -> bool {
        self.prefixes.binary_search_by_key(&prefix, |it| key(*it)).is_ok()
    }
}

fn key(bytes: [u8; 8]) -> u64 {
    u64::from_le_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_all_prefixes_and_list_the_live_ones() {
        let mut writer = LiveSetWriter::default();
        let count = PAGE_PREFIXES as u64 + 5;
        let pages: Vec<Vec<u8>> = (1..=count).filter_map(|it| writer.add(it * 3)).collect();
        assert_eq!(pages.len(), 1);
        assert_eq!(pages[0].len(), HEAD_BYTES + PAGE_PREFIXES * 8);
        let last = writer.finish();
        let first = &pages[0];
        let first = LiveSetPage::read(first).unwrap();
        let last = LiveSetPage::read(&last).unwrap();
        assert_eq!((first.first(), last.last()), (0, u64::MAX));
        assert_eq!(first.last() + 1, last.first());
        for prefix in [3, 6, count * 3] {
            let page = if prefix <= first.last() { first } else { last };
            assert!(page.has(prefix) && !page.has(prefix - 1) && !page.has(prefix + 1));
        }
    }

    #[test]
    fn an_empty_live_set_has_a_page_and_malformed_pages_are_refused() {
        let page = LiveSetWriter::default().finish();
        let read = LiveSetPage::read(&page).unwrap();
        assert_eq!((read.first(), read.last(), read.has(0)), (0, u64::MAX, false));
        assert!(LiveSetPage::read(&page[..16]).is_none());
        assert!(LiveSetPage::read(&[&page[..], b"1"].concat()).is_none());
        let unordered = [&page[..], &9u64.to_le_bytes(), &7u64.to_le_bytes()].concat();
        assert!(LiveSetPage::read(&unordered).is_none());
    }
}
