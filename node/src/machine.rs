//! Identifies the machine that a node runs on, so that local data can be preferred.

use proto::digest::Digest;
use proto::ids::MachineId;
use proto::status::BlockKind;

/// The file with Linux's ID for this boot of this machine. All its containers see the same ID.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the machine ID for `name`, or the kernel's boot ID if `name` is empty. Returns nil if
/// the boot ID is unavailable.
#[must_use]
pub fn id(name: &str) -> MachineId {
    if !name.is_empty() {
        return MachineId(Digest::of(BlockKind::Content, name.as_bytes()).block_id().0);
    }
    let reported = std::fs::read_to_string(BOOT_ID).ok();
    reported.and_then(|reported| reported.trim().parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_id_comes_from_the_name_or_the_kernel() {
        assert_eq!(id("a"), id("a"));
        assert_ne!(id("a"), id("b"));
        assert!(!id("").is_nil(), "Linux says which machine it runs on");
        assert_eq!(id(""), id(""));
    }
}
