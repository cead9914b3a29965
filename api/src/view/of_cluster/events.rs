//! The events of the cluster, and its audit trail.

use std::time::SystemTime;

use proto::access::PublicKey;
use proto::messages::history::{EventEntry, EventQuery};
use proto::record::{Record, RecordError, Records};
use proto::status as wire;
use proto::wire::WireUuid;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::view::numbers::{time_of, unix_micros};
use crate::view::text::short_line;
use crate::view::words::{EventKind, JobState};

/// Something that has happened in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Event {
    /// Its ID. Later events have higher ones.
    pub id: u64,
    /// Its time by the clock of the leading master, to about a second.
    #[serde(rename = "unix_us", serialize_with = "unix_micros")]
    #[schemars(with = "u64")]
    pub time: SystemTime,
    /// Its kind.
    pub kind: EventKind,
    /// The person whose key caused it, or `master` for the key of a master. An open cluster has none.
    pub actor: Option<String>,
    /// The key or token of that person, as `remuda access` lists it.
    pub key: Option<String>,
    /// The job that it concerns.
    pub job: Option<Uuid>,
    /// The owner of that job.
    pub owner: Option<String>,
    /// The state in which the job has ended.
    pub state: Option<JobState>,
    /// The node that it concerns.
    pub node: Option<Uuid>,
    /// The name of the job, node, file, setting or person.
    pub name: Option<String>,
    /// Further facts in one line, for people.
    pub text: String,
}

/// A selection of events. The default selects all, and a `gap` passes every filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFilter {
    /// Only these kinds, unless the list is empty.
    pub kinds: Vec<EventKind>,
    /// Only the events of this job or node.
    pub subject: Option<Uuid>,
    /// Only the events with this actor or owner, unless it is empty.
    pub person: String,
}

/// Consecutive events of a selection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Events {
    /// At most 1,000 events.
    pub events: Vec<Event>,
    /// True if the limit has ended the list.
    pub has_more: bool,
    /// The ID after which to ask for later events.
    pub cursor: u64,
}

/// # Events
impl Cluster {
    /// Lists the events after an ID, the oldest first. 0 begins with the first event.
    pub fn events_after(&self, id: u64, filter: &EventFilter, limit: u32) -> Result<Events> {
        let found =
            self.events(EventQuery { after_id: id, limit, ..EventQuery::default() }, filter)?;
        let last = if found.has_more { found.events.last() } else { None };
        Ok(Events { cursor: last.map_or(found.cursor, |it| it.id), ..found })
    }

    /// Lists the newest events, or those before an ID, the newest first.
    pub fn events_before(
        &self,
        id: Option<u64>,
        filter: &EventFilter,
        limit: u32,
    ) -> Result<Events> {
        let before_id = id.map_or(0, |it| it.max(1));
        self.events(
            EventQuery { before_id, limit, is_backward: 1, ..EventQuery::default() },
            filter,
        )
    }

    /// Returns the ID of the newest event. Later reads of this connection see at least that state.
    pub fn last_event_id(&self) -> Result<u64> {
        Ok(self.events_before(Some(1), &EventFilter::default(), 1)?.cursor)
    }

    fn events(&self, mut query: EventQuery, filter: &EventFilter) -> Result<Events> {
        let is_selected = |name| filter.kinds.iter().any(|it| it.name() == name);
        let kinds = wire::EventKind::ALL.iter().filter(|(_, name, _)| is_selected(*name));
        query.kinds = kinds.fold(0, |bits, (kind, ..)| bits | 1 << kind.to_wire());
        if query.kinds == 0 && !filter.kinds.is_empty() {
            return Err(Error::invalid("the kind `unknown` cannot be selected"));
        }
        query.subject_uuid = WireUuid::new(filter.subject.map_or(0, |it| it.as_u128()));
        query.limit = query.limit.clamp(1, EventQuery::EVENTS);
        let reply = self.client().ask(&query, &[filter.person.as_bytes()])?;
        let (list, [records]) = reply.open().next().ok_or(client::ClientError::OtherAnswer)??;
        let events: Result<Vec<Event>, _> =
            Records::of(records).map(|it| Event::of(&it?)).collect();
        let events = events.map_err(|error| Error::cannot("read an event", &error))?;
        Ok(Events { has_more: events.len() == query.limit as usize, events, cursor: list.last_id })
    }
}

impl Event {
    fn of(record: &Record<'_>) -> Result<Event, RecordError> {
        let (entry, [actor, name, owner, detail]) = record.open::<EventEntry, 4>()?;
        let [actor, name, owner] = [actor, name, owner]
            .map(|it| (!it.is_empty()).then(|| String::from_utf8_lossy(it).into_owned()));
        let known = wire::EventKind::from_wire(entry.kind);
        let kind = known.and_then(|it| EventKind::named(it.name())).unwrap_or(EventKind::Unknown);
        let subject = Some(Uuid::from_u128(entry.subject_uuid.value())).filter(|it| !it.is_nil());
        let is_of_job = known.map(wire::EventKind::is_of_job);
        let key = PublicKey(entry.public_key);
        Ok(Event {
            id: entry.id,
            time: time_of(entry.unix_us),
            kind,
            actor,
            key: (key != PublicKey::default()).then(|| key.to_string()),
            job: if is_of_job == Some(true) { subject } else { None },
            owner,
            state: if kind == EventKind::JobEnded {
                wire::JobState::from_wire(entry.state).map(JobState::of)
            } else {
                None
            },
            node: if is_of_job == Some(false) { subject } else { None },
            name,
            text: match kind {
                EventKind::Gap => "older events are no longer kept".to_owned(),
                _ => short_line(detail, usize::MAX),
            },
        })
    }
}
