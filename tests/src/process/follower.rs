//! A client that follows the events with a cursor, and checks that it misses none.

use client::logic::session::{CallId, Exchange, Session};
use node::logic::network::NetworkEffect;
use proto::messages::history::{EventEntry, EventList, EventQuery};
use proto::record::{Record, Records, encode};
use proto::status::EventKind;
use proto::time::{Duration, Instant};

use crate::checkers::events::EVENTS;
use crate::checkers::{Violation, check};

const INTERVAL: Duration = Duration::from_secs(1);

/// Pages are short, so that a reader needs many, from several masters.
const PAGE: u32 = 7;

pub(super) struct Follower {
    cursor: u64,
    pub(super) call: Option<CallId>,
    /// The time of the next request, or `None` while one is in flight.
    pub(super) due: Option<Instant>,
}

impl Follower {
    pub(super) fn beginning(due: Option<Instant>) -> Follower {
        Follower { cursor: 0, call: None, due }
    }

    pub(super) fn ask(
        &mut self,
        now: Instant,
        session: &mut Session,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if self.due.take_if(|due| now >= *due).is_some() {
            let query = EventQuery { after_id: self.cursor, limit: PAGE, ..EventQuery::default() };
            let exchange = Exchange::new(encode(&query, &[b""]), None).expect("a request");
            self.call =
                Some(session.ask(now, exchange, INTERVAL.times(30), effects).expect("room"));
        }
    }

    /// Takes the reply, which is empty after a failure.
    pub(super) fn take(&mut self, now: Instant, reply: &[u8]) -> Result<(), Violation> {
        self.due = Some(now + INTERVAL);
        let Ok((_, [events])) = Record::first(reply).and_then(|it| it.open::<EventList, 1>())
        else {
            return Ok(());
        };
        for record in Records::of(events) {
            let (EventEntry { id, kind, .. }, _) =
                record.and_then(|it| it.open::<EventEntry, 4>()).expect("an event");
            let before = std::mem::replace(&mut self.cursor, id);
            let is_next = id == before + 1 || id > before && kind == EventKind::Gap.to_wire();
            check(is_next, EVENTS, || format!("a reader got event {id} after {before}"))?;
        }
        Ok(())
    }
}
