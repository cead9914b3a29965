//! Checks that nothing of a job reaches a person who may not read it (invariant 23).

use std::collections::BTreeMap;

use proto::ids::FileId;
use proto::messages::checkpoint::CheckpointList;
use proto::messages::history::{EventEntry, EventList};
use proto::messages::job::{AttemptList, JobDescribed, JobNews, SegmentList};
use proto::messages::task::SegmentCopy;
use proto::record::{Message, Record, Records};
use proto::status::EventKind;

use super::violation::{Violation, check};

const PRIVATE: &str = "invariant 23: a job is private to its owner and the admins";
const UNMIXED: &str = "invariant 23: no segment has the tasks of two owners";

/// Checks a reply to a person who has no job.
pub(crate) fn check_reply(person: &str, reply: &[u8]) -> Result<(), Violation> {
    Records::of(reply).flatten().try_for_each(|record| {
        check(!tells_of_a_job(&record), PRIVATE, || {
            format!("{person} got {}", record.layout().name)
        })
    })
}

fn tells_of_a_job(record: &Record<'_>) -> bool {
    match record.message_type() {
        SegmentList::TYPE | SegmentCopy::TYPE => true,
        // Those of a forgotten job are empty.
        AttemptList::TYPE | CheckpointList::TYPE => !record.body().is_empty(),
        JobDescribed::TYPE => record.read::<JobDescribed>().is_ok_and(|it| it.is_outline == 0),
        JobNews::TYPE => record.number("range_count") > 0,
        EventList::TYPE => Records::of(record.body()).flatten().any(|event| {
            let kind = event.read::<EventEntry>().ok().and_then(|it| EventKind::from_wire(it.kind));
            matches!(kind, Some(EventKind::JobSubmitted | EventKind::JobEnded))
        }),
        _ => false,
    }
}

/// The owner of each segment that a master has listed.
#[derive(Debug, Default)]
pub(crate) struct SegmentOwners(BTreeMap<FileId, String>);

impl SegmentOwners {
    pub(crate) fn listed(&mut self, segment: FileId, owner: &str) -> Result<(), Violation> {
        let first = self.0.entry(segment).or_insert_with(|| owner.to_owned());
        check(first == owner, UNMIXED, || format!("{segment} is of {first} and of {owner}"))
    }
}
