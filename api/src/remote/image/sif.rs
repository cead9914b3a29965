//! Unpacks the root file system of an Apptainer image, with `unsquashfs`.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::manifest::check_platform;
use crate::remote::error::{Result, fail};
use crate::remote::tool;

/// The name of the root in the temporary folder.
pub(super) const ROOT: &str = "root";

// Offsets in the header.
const MAGIC_AT: u64 = 32;
const PROCESSOR_AT: u64 = 45;
const DESCRIPTOR_COUNT_AT: u64 = 88;
const DESCRIPTORS_AT: u64 = 96;

const DESCRIPTOR_BYTES: u64 = 585;

/// The start of a descriptor that is in use and names a partition.
const PARTITION: [u8; 5] = [0x04, 0x40, 0, 0, 1];

/// The offset in a descriptor that holds the offset of its data.
const DATA_AT: u64 = 17;

fn field<const N: usize>(file: &File, at: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, at).map(|()| bytes)
}

/// Returns `None` if the file has another format.
pub(super) fn unpack(path: &Path, processor: &str) -> Result<Option<TempDir>> {
    let file = File::open(path)?;
    if !field(&file, MAGIC_AT).is_ok_and(|it| it == *b"SIF_MAGIC") {
        return Ok(None);
    }
    let platform = match &field(&file, PROCESSOR_AT)? {
        b"02" => "linux/amd64",
        b"04" => "linux/arm64",
        b"06" => "linux/ppc64le",
        _ => "another processor",
    };
    check_platform(platform, processor)?;
    let Ok(Some(offset)) = root_offset(&file) else {
        fail!(
            "this .sif is damaged or encrypted, or has an overlay: build it again with `apptainer build`"
        );
    };
    let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    let root = folder.path().join(ROOT);
    let mut command = Command::new("unsquashfs");
    command.args(["-quiet", "-no-progress", "-no-xattrs", "-offset", &offset.to_string(), "-dest"]);
    // Only root could create the devices.
    let unpacked =
        tool::run(command.arg(&root).arg("-excludes").arg(path.canonicalize()?).arg("dev"));
    // Without the right to write, the folder could not be removed.
    unpacked.and(tool::run(Command::new("chmod").args(["-R", "u+w,a+rX"]).arg(root)))?;
    Ok(Some(folder))
}

/// Finds the only partition, if it is a SquashFS.
fn root_offset(file: &File) -> io::Result<Option<u64>> {
    let number = |at| field(file, at).map(u64::from_le_bytes);
    let mut offsets = Vec::new();
    for position in 0..number(DESCRIPTOR_COUNT_AT)? {
        let at = number(DESCRIPTORS_AT)? + position * DESCRIPTOR_BYTES;
        if field(file, at)? == PARTITION {
            offsets.push(number(at + DATA_AT)?);
        }
    }
    let [offset] = offsets[..] else { return Ok(None) };
    Ok((field(file, offset)? == *b"hsqs").then_some(offset))
}
