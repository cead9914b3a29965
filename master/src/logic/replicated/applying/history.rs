//! The events and the totals of the cluster, and the offsets that turn log time into the time of day.
//!
//! Part of the replicated state, so every master gives the same history (invariant 14). It begins
//! with the first `Command::Clock`, which leaves the digests of older logs as they are. See
//! `happenings.rs` for the events that each command causes.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use proto::access::PublicKey;
use proto::status::{Cause, EventKind, JobState};
use serde::{Deserialize, Serialize};

/// The events in each of the two lists. Jobs cannot push the audit trail out.
pub const KEPT_EVENTS: usize = 20_000;

/// The minutes for which outcomes are counted.
pub(crate) const KEPT_MINUTES: u64 = 60;

/// Each election adds an offset, and so does a clock that has drifted by a second.
const KEPT_OFFSETS: usize = 1_000;

/// The most bytes of each text of an event.
const TEXT_BYTES: usize = 255;

const MINUTE_US: u64 = 60_000_000;

/// An event. See `event_entry` in the protocol for the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub unix_us: u64,
    pub kind: EventKind,
    /// The UUID of a job or node, or 0.
    pub subject: u128,
    pub state: Option<JobState>,
    pub key: Option<PublicKey>,
    pub actor: String,
    pub name: String,
    pub owner: String,
    pub detail: String,
}

impl Event {
    pub(crate) fn new(
        kind: EventKind,
        name: impl Into<String>,
        detail: impl Into<String>,
    ) -> Event {
        let (name, detail, [actor, owner]) = (name.into(), detail.into(), Default::default());
        Event { unix_us: 0, kind, subject: 0, state: None, key: None, actor, name, owner, detail }
    }
}

/// The counts since the first event. Sums over the listed jobs would fall when jobs are forgotten.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) jobs: BTreeMap<JobState, u64>,
    pub(crate) done_tasks: u64,
    pub(crate) failed_tasks: BTreeMap<Cause, u64>,
    pub(crate) cancelled_tasks: u64,
    pub(crate) lost_attempts: u64,
    /// The done and the failed tasks, by the minute since 1970.
    pub(crate) minutes: BTreeMap<u64, [u64; 2]>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The time of day minus the log time, by the log time from which it holds. Log time stands still
    /// without a leader.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    offsets: OrdMap<u64, i64>,
    /// The term of the last `Command::Clock`.
    pub(crate) term: u64,
    /// The ID of the newest event. IDs are consecutive, except after a restore.
    pub last_id: u64,
    /// A full list begins with a gap, which has the ID of the last event that it has dropped.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    routine: OrdMap<u64, Arc<Event>>,
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    audit: OrdMap<u64, Arc<Event>>,
    pub(crate) totals: Totals,
}

impl History {
    pub(crate) fn has_begun(&self) -> bool {
        !self.offsets.is_empty()
    }

    /// Returns the log time of the oldest offset. Every later entry has its events.
    #[must_use]
    pub fn begun_us(&self) -> Option<u64> {
        self.offsets.get_min().map(|it| it.0)
    }

    /// Returns the routine list and the audit trail.
    #[must_use]
    pub fn lists(&self) -> [&OrdMap<u64, Arc<Event>>; 2] {
        [&self.routine, &self.audit]
    }

    /// Converts a log time to microseconds since 1970. Before the first offset, it changes nothing.
    pub(crate) fn unix_us(&self, log_time_us: u64) -> u64 {
        let known = self.offsets.get_prev(&log_time_us).map(|(_, offset)| offset);
        let offset = known.or(self.offsets.get_min().map(|(_, offset)| offset));
        log_time_us.saturating_add_signed(offset.copied().unwrap_or(0))
    }

    pub(crate) fn minute(&self, log_time_us: u64) -> u64 {
        self.unix_us(log_time_us) / MINUTE_US
    }

    /// Returns the time between two log times, including the time without a leader.
    pub(crate) fn elapsed_us(&self, from_us: u64, to_us: u64) -> u64 {
        let by_day = self.unix_us(to_us).saturating_sub(self.unix_us(from_us));
        by_day.max(to_us.saturating_sub(from_us))
    }

    pub(crate) fn set_clock(&mut self, log_time_us: u64, unix_us: u64) {
        self.offsets.insert(log_time_us, unix_us.wrapping_sub(log_time_us).cast_signed());
        if self.offsets.len() > KEPT_OFFSETS {
            self.offsets = self.offsets.without_min().1;
        }
    }

    pub(crate) fn add(&mut self, mut event: Event, log_time_us: u64) {
        if !self.has_begun() {
            return;
        }
        event.unix_us = self.unix_us(log_time_us);
        for text in [&mut event.name, &mut event.owner, &mut event.detail] {
            text.truncate(text.floor_char_boundary(TEXT_BYTES));
            text.shrink_to_fit();
        }
        self.last_id += 1;
        let list = if event.kind.is_audit() { &mut self.audit } else { &mut self.routine };
        list.insert(self.last_id, Arc::new(event));
        if list.len() > KEPT_EVENTS {
            let oldest =
                |list: &OrdMap<u64, Arc<Event>>| list.get_min().map(|it| (it.0, it.1.unix_us));
            oldest(list).and_then(|(id, _)| list.remove(&id));
            let (id, unix_us) = oldest(list).expect("the list is nearly full");
            list.insert(id, Arc::new(Event { unix_us, ..Event::new(EventKind::Gap, "", "") }));
        }
    }

    /// Counts tasks that are done, or that have failed for a cause.
    pub(crate) fn count_tasks(&mut self, failure: Option<Cause>, count: u64, log_time_us: u64) {
        let minute = self.minute(log_time_us);
        let totals = &mut self.totals;
        let total =
            failure.map_or(&mut totals.done_tasks, |it| totals.failed_tasks.entry(it).or_default());
        *total = total.saturating_add(count);
        if !totals.minutes.contains_key(&minute) {
            totals.minutes.retain(|it, _| it.abs_diff(minute) < KEPT_MINUTES);
        }
        let recent = &mut totals.minutes.entry(minute).or_default()[usize::from(failure.is_some())];
        *recent = recent.saturating_add(count);
    }
}
