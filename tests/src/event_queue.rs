//! The simulator's event queue, ordered by virtual time.
//!
//! Events of the same instant are delivered in insertion order, so a run depends only on its seed.
//! Time advances only by jumping to the next event.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use proto::time::{Duration, Instant};

#[derive(Debug)]
struct Entry<D> {
    at: Instant,
    sequence: u64,
    delivery: D,
}

impl<D> PartialEq for Entry<D> {
    fn eq(&self, other: &Entry<D>) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<D> Eq for Entry<D> {}

impl<D> PartialOrd for Entry<D> {
    fn partial_cmp(&self, other: &Entry<D>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<D> Ord for Entry<D> {
    fn cmp(&self, other: &Entry<D>) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

/// The event queue and the current virtual time.
#[derive(Debug)]
pub(crate) struct EventQueue<D> {
    now: Instant,
    next_sequence: u64,
    entries: BinaryHeap<Reverse<Entry<D>>>,
}

impl<D> EventQueue<D> {
    pub(crate) fn new() -> EventQueue<D> {
        EventQueue { now: Instant(0), next_sequence: 0, entries: BinaryHeap::new() }
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    /// Schedules a delivery. A time in the past is treated as now.
    pub(crate) fn at(&mut self, at: Instant, delivery: D) {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.entries.push(Reverse(Entry { at: at.max(self.now), sequence, delivery }));
    }

    pub(crate) fn after(&mut self, span: Duration, delivery: D) {
        self.at(self.now + span, delivery);
    }

    /// Advances time to the next delivery and returns it.
    pub(crate) fn next(&mut self) -> Option<D> {
        let Reverse(entry) = self.entries.pop()?;
        self.now = entry.at;
        Some(entry.delivery)
    }
}
