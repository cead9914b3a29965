//! Unpacks a layer into numbered files. No path of the archive reaches the file system.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use remuda::remote::error::{Result, fail};
use remuda::remote::hashing::{Hashing, Sha256};
use remuda::remote::image::compression::{self, BUFFER_BYTES};
use remuda::remote::image::manifest::{ENTRIES, LAYER_BYTES};
use remuda::remote::order::{Kind, Member};
use remuda::remote::outline::parts;
use tar::EntryType;

use crate::meter::{Meter, Metered};

/// The most bytes between the contents of two entries. The library holds them in memory.
const HEADER_BYTES: u64 = 1 << 20;

/// The most bytes of all paths and link targets of a layer.
const PATHS_BYTES: usize = 256 << 20;

/// A reader that fails once its allowance is used up.
struct Rationed<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(count as u64);
        self.1.set(left.ok_or_else(|| {
            io::Error::other("a header or the end of a layer has more than 1 MiB")
        })?);
        Ok(count)
    }
}

pub(crate) fn unpack(
    from: &Path,
    digest: &Sha256,
    to: &Path,
    meter: &Meter,
) -> Result<Vec<Member>> {
    let (content, _) = compression::open(Metered(File::open(from)?, meter))?;
    let allowance = Cell::new(HEADER_BYTES);
    let mut content =
        Hashing::new(Rationed(BufReader::with_capacity(BUFFER_BYTES, content), &allowance));
    // Some tools leave out the padding of the last file, and the end of the archive.
    let mut archive = tar::Archive::new((&mut content).chain(&[0; 1_024][..]));
    let mut members = Vec::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut bytes = 0u64;
    let mut paths_bytes = 0;
    let mut end = 0;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let Some(member) = member_of(&entry)? else { continue };
        bytes = bytes.saturating_add(entry.size());
        paths_bytes += member.path.len() + entry.link_name_bytes().map_or(0, |it| it.len());
        if members.len() >= ENTRIES || bytes > LAYER_BYTES || paths_bytes > PATHS_BYTES {
            fail!("a layer has more than {ENTRIES} entries, 128 GiB of files or 256 MiB of paths");
        }
        let mut extensions = entry.pax_extensions()?.into_iter().flatten().flatten();
        if extensions.any(|it| it.key_bytes().starts_with(b"GNU.sparse.")) {
            fail!("a layer has a sparse file in the PAX format: pack it without --sparse");
        }
        if let Kind::File = member.kind {
            allowance.set(entry.size());
            let mut file = File::create(to.join(members.len().to_string()))?;
            while let count @ 1.. = entry.read(&mut buffer)? {
                file.write_all(&buffer[..count])?;
            }
            end = entry.raw_file_position().saturating_add(entry.header().entry_size()?);
        }
        allowance.set(HEADER_BYTES);
        members.push(member);
    }
    if content.finish(digest)? < end {
        fail!("a layer ends in the middle of a file");
    }
    Ok(members)
}

fn member_of(entry: &tar::Entry<'_, impl Read>) -> Result<Option<Member>> {
    let header = entry.header();
    let path = entry.path_bytes().into_owned();
    let target = || entry.link_name_bytes().unwrap_or_default().into_owned();
    let kind = match header.entry_type() {
        EntryType::XGlobalHeader => return Ok(None),
        EntryType::Directory => Kind::Folder,
        EntryType::Regular if path.ends_with(b"/") => Kind::Folder,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Kind::File,
        EntryType::Symlink => Kind::Link(target()),
        EntryType::Link => Kind::HardLink(target()),
        EntryType::Char | EntryType::Block | EntryType::Fifo => Kind::Special,
        other => fail!("a layer has an entry of the unknown type {other:?}"),
    };
    parts(&path)?;
    let mode = (header.mode()? & 0o777) as u16;
    let modified_s = header.mtime()?.cast_signed();
    Ok(Some(Member { path, mode, modified_s, kind }))
}
