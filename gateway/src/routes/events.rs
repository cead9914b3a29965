//! The routes of events: pages of them, and a stream of server-sent events.

use std::time::Duration;

use axum::extract::Request;
use axum::response::sse::{self, Sse};
use axum::response::{IntoResponse, Response};
use remuda::Uuid;
use remuda::view::{Event, EventFilter, EventKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::inputs::page_size;
use crate::call::Call;
use crate::pipe;
use crate::problem::{Code, Result};
use crate::route::{Output, Route};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The longest silence of a stream. Proxies close idle connections.
const COMMENT_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EventQuery {
    /// Only these kinds, separated by commas.
    kind: Option<String>,
    /// Only the events with this actor or owner.
    person: Option<String>,
    /// Only the events of this job or node.
    subject: Option<Uuid>,
    /// The events after this ID, the oldest first. Without it, a list has the newest first, and a
    /// stream begins now.
    after: Option<u64>,
    /// The events before this ID. Not for a stream.
    before: Option<u64>,
    /// The most events of a page. The default is 100.
    #[schemars(range(min = 1, max = 1_000))]
    limit: Option<u32>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /api/v1/events", "List events", list),
        Route::stream(
            "GET /api/v1/events/stream",
            "Follow the events; resumes at `Last-Event-ID`",
            Output::Other(&["text/event-stream"]),
            stream,
        ),
    ]
}

impl EventQuery {
    fn filter(&self) -> Result<EventFilter> {
        if self.after.is_some() && self.before.is_some() {
            return Err(Code::Invalid.because("give `after` or `before`, not both"));
        }
        let kind = |word| {
            EventKind::named(word)
                .ok_or_else(|| Code::Invalid.because(format!("{word:?} is not a kind of event")))
        };
        let mut filter = EventFilter::default();
        filter.kinds =
            self.kind.iter().flat_map(|it| it.split(',')).map(kind).collect::<Result<_>>()?;
        (filter.subject, filter.person) = (self.subject, self.person.clone().unwrap_or_default());
        Ok(filter)
    }
}

fn list(call: &Call, query: EventQuery) -> Result<Vec<Event>> {
    let filter = query.filter()?;
    let limit = page_size(query.limit)?;
    let found = match query.after {
        Some(after) => call.cluster().events_after(after, &filter, limit)?,
        None => call.cluster().events_before(query.before, &filter, limit)?,
    };
    let last = if found.has_more { found.events.last().map(|it| it.id) } else { None };
    let (after, before) = if query.after.is_some() { (last, None) } else { (None, last) };
    call.continue_with(last.map(move |_| EventQuery { after, before, ..query }));
    Ok(found.events)
}

/// A failure ends the stream with a comment. The client then connects again, and gets the status.
async fn stream(call: Call, mut query: EventQuery, request: Request) -> Result<Response> {
    if let Some(id) = request.headers().get("last-event-id") {
        let id = id.to_str().ok().and_then(|it| it.parse().ok());
        query.after = Some(
            id.ok_or_else(|| Code::Invalid.because("Last-Event-ID is not the ID of an event"))?,
        );
    }
    let (Call { shared, holder, cluster, .. }, limit) = (call, page_size(query.limit)?);
    let permit = shared.stream_permit()?;
    let own = cluster.clone();
    let begin = move || Ok((query.after.map_or_else(|| own.last_event_id(), Ok)?, query));
    let (mut cursor, query) = shared.view_threads.run(begin).await?;
    let filter = EventQuery { after: Some(cursor), ..query }.filter()?;
    let reader = shared.clone();
    let read = move |cursor| {
        let cluster = cluster.clone();
        let filter = filter.clone();
        let threads = reader.view_threads.clone();
        async move { threads.run(move || Ok(cluster.events_after(cursor, &filter, limit)?)).await }
    };
    let (mut found, (sender, received)) = (read(cursor).await?, pipe::channel());
    let follow = async move {
        // An ID without data moves the client's cursor, so that a resumed stream misses nothing.
        let with_id = |id: u64| sse::Event::default().id(id.to_string());
        sender.send(Ok(with_id(cursor))).await.ok()?;
        let mut comment_due = Instant::now() + COMMENT_INTERVAL;
        let problem = loop {
            for event in &found.events {
                let data = serde_json::to_string(event).ok()?;
                sender.send(Ok(with_id(event.id).data(data))).await.ok()?;
            }
            cursor = found.cursor;
            if Instant::now() >= comment_due {
                sender.send(Ok(with_id(cursor).comment("still here"))).await.ok()?;
                comment_due = Instant::now() + COMMENT_INTERVAL;
            }
            if sender.is_closed() {
                return None;
            }
            sleep(if found.has_more { Duration::ZERO } else { POLL_INTERVAL }).await;
            let next = read(cursor).await;
            if let (Err(_), Some(tokens)) = (&next, &shared.tokens) {
                // The cluster refuses a revoked token before the gateway has heard of that.
                tokens.refresh().await;
            }
            found = match next {
                _ if !shared.is_valid(&holder) => {
                    break Code::NoLogin.because("the token has ended");
                }
                Err(problem) => break problem,
                Ok(found) => found,
            };
        };
        let comment = serde_json::to_string(&problem).ok()?;
        sender.send(Ok(sse::Event::default().comment(comment))).await.ok()
    };
    tokio::spawn(async move { (follow.await, permit) });
    Ok(([("cache-control", "no-store"), ("x-accel-buffering", "no")], Sse::new(received))
        .into_response())
}
