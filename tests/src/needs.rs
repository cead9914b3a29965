//! Skips tests whose requirements the machine does not meet.
//!
//! A skipped test is listed in the file that `REMUDA_SKIPPED` names, so that it is not mistaken for
//! a pass. If `REMUDA_REQUIRE` lists the missing requirement, the test fails instead.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A requirement that not every machine meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Mounting with FUSE.
    Fuse,
    /// Running as root.
    Root,
    /// Creating network namespaces.
    Netns,
    /// Filtering packets with `nft`.
    Nft,
    /// Tracing another process's system calls with `strace`.
    Strace,
    /// Reading the byte counts of each connection with `ss`.
    Ss,
    /// Checking file system images with `fsck.erofs`.
    FsckErofs,
    /// A kernel that can mount EROFS images.
    Erofs,
    /// Attaching files as block devices with `losetup`.
    Loop,
    /// Comparing folders with `rsync`.
    Rsync,
    /// Giving one process another clock with `faketime`.
    Faketime,
    /// The previous release. See [`released_wheel`].
    Released,
}

/// Returns the wheel of the previous release, which has its program.
///
/// It is too large for the repository. It is in the folder that `REMUDA_RELEASED` names, next to the
/// repository, or where `make released` puts it.
#[must_use]
pub fn released_wheel() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let usual = || vec![root.join("../shared/released"), root.join("target/released")];
    let folders = std::env::var_os("REMUDA_RELEASED").map_or_else(usual, |it| vec![it.into()]);
    let format = proto::PREVIOUS_FORMAT.to_string();
    let entries = folders.iter().filter_map(|it| it.join(&format).read_dir().ok());
    let mut paths = entries.flatten().flatten().map(|entry| entry.path());
    paths.find(|it| it.extension().is_some_and(|it| it == "whl"))
}

impl Need {
    /// Returns the name of the requirement in `REMUDA_REQUIRE`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Need::Fuse => "fuse",
            Need::Root => "root",
            Need::Netns => "netns",
            Need::Nft => "nft",
            Need::Strace => "strace",
            Need::Ss => "ss",
            Need::FsckErofs => "fsck.erofs",
            Need::Erofs => "erofs",
            Need::Loop => "loop",
            Need::Rsync => "rsync",
            Need::Faketime => "faketime",
            Need::Released => "released",
        }
    }

    fn is_met(self) -> bool {
        let runs = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
            command.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
        };
        match self {
            Need::Fuse => OpenOptions::new().read(true).write(true).open("/dev/fuse").is_ok(),
            Need::Root => rustix::process::geteuid().is_root(),
            Need::Netns => runs("unshare", &["--net", "true"]),
            Need::Nft => runs("unshare", &["--net", "nft", "list", "ruleset"]),
            Need::Strace => runs("strace", &["-o", "/dev/null", "true"]),
            Need::Ss => runs("ss", &["-t", "-i", "-n"]),
            Need::FsckErofs => runs("fsck.erofs", &["--help"]),
            Need::Erofs => runs("grep", &["-qw", "erofs", "/proc/filesystems"]),
            Need::Loop => runs("losetup", &["--find"]),
            Need::Released => released_wheel().is_some(),
            Need::Faketime => runs("faketime", &["-f", "+0", "true"]),
            Need::Rsync => runs("rsync", &["--version"]),
        }
    }
}

/// Returns true if the machine meets the requirement. Otherwise the calling test should return.
///
/// # Panics
/// Panics if the requirement is not met and `REMUDA_REQUIRE` lists it.
#[must_use]
#[track_caller]
pub fn has(need: Need) -> bool {
    if need.is_met() {
        return true;
    }
    let required = std::env::var("REMUDA_REQUIRE").unwrap_or_default();
    assert!(!lists(&required, need), "this machine has no {}, which is required", need.name());
    skip(match need {
        Need::Released => "wheel of the previous release (make released)",
        _ => need.name(),
    });
    false
}

/// Records that the calling test is skipped, because the machine lacks the named feature.
///
/// # Panics
/// Panics if the file that `REMUDA_SKIPPED` names cannot be written.
pub fn skip(missing: &str) {
    let thread = std::thread::current();
    let line = format!("{}: no {missing} here\n", thread.name().unwrap_or("a test"));
    eprint!("skipped {line}");
    if let Some(path) = std::env::var_os("REMUDA_SKIPPED") {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("note the skipped test");
    }
}

fn lists(required: &str, need: Need) -> bool {
    required.split(',').any(|name| name.trim() == need.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requirements_are_parsed_from_a_comma_separated_list() {
        for need in [Need::Fuse, Need::Root, Need::Netns] {
            assert!(lists("fuse, root,netns", need));
            assert!(!lists("", need) && !lists("strace", need));
        }
    }

    #[test]
    fn the_root_requirement_is_met_only_by_uid_0() {
        let user = std::fs::metadata("/proc/self").unwrap();
        let is_root = std::os::unix::fs::MetadataExt::uid(&user) == 0;
        assert_eq!(Need::Root.is_met(), is_root);
    }
}
