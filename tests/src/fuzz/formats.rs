//! Decodes the formats that travel inside messages and stored files.

use master::backup_file::Backup;
use master::logic::replicated::applying::commands::Command;
use proto::description::{FullDescription, JobDescription, Noop, Runtime};
use proto::live_set::LiveSetPage;
use proto::manifest::Manifest;
use proto::name::Pointer;
use proto::record::Record;
use proto::ring::Ring;
use proto::segment::Segment;
use proto::tree::Folder;

use super::network;

/// Returns true if any decoder accepts the bytes.
pub(super) fn run(bytes: &[u8]) -> bool {
    let outputs =
        |segment: Segment<'_>| segment.sections().iter().flat_map(|it| it.outputs()).count();
    let accepted = [
        FullDescription::decode(bytes).is_ok(),
        FullDescription::decode_file(bytes).is_ok(),
        Folder::decode(bytes).is_ok(),
        Manifest::decode(bytes).is_ok(),
        Ring::decode(bytes).is_ok(),
        Pointer::decode(bytes).is_ok(),
        LiveSetPage::read(bytes).map(|page| page.has(page.last())).is_some(),
        Segment::open(bytes).map(outputs).is_ok(),
        Backup::decode(bytes).is_ok(),
        Command::decode(bytes).is_some(),
    ];
    accepted.contains(&true)
}

/// Returns a job description, and the parts of the messages that simulated clusters send.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<_> =
        JobDescription::new(Runtime::Noop(Noop::default())).encode().into_iter().collect();
    for bytes in network::seeds() {
        let Ok(record) = Record::first(&bytes) else { continue };
        seeds.extend(network::parts(&record).into_iter().map(<[u8]>::to_vec));
    }
    seeds
}
