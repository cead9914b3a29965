//! A third-party client that does not use the client library.
//!
//! It requests whole files and the free space from one storage node at a time. It knows each file's
//! content from the seed, but not which files are stored yet.

use fastrand::Rng;
use node::logic::network::{Identity, Link, NetworkEffect, NetworkEvent, Peer};
use proto::ids::{ClusterId, FileId, Incarnation, JobId, RequestId, TaskIndex};
use proto::messages::file::{FileRequest, FileResponse, StorageQuery};
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::files::other_bytes;
use super::id::node_id;
use super::spec::{Start, storage_address};
use super::tier::Tier;
use crate::plans::FileSpec;
use crate::random::interval;
use crate::report::Counter;

/// The client's only link.
const LINK: Link = Link(0);

/// The mean interval between requests.
const ASK: Duration = Duration::from_millis(4_000);

/// A running third-party client.
pub(crate) struct ThirdPartyClient {
    edge: Edge,
    rng: Rng,
    questions: Questions,
    /// The number of storage nodes in the cluster.
    node_count: usize,
    ask_at: Instant,
}

/// The files that the client can request, and its last request.
struct Questions {
    files: Vec<(FileId, Vec<u8>)>,
    last_request: RequestId,
    /// The index of the last requested file, until the reply arrives.
    asked: Option<usize>,
}

impl ThirdPartyClient {
    pub(crate) fn start(
        (place, node_count): (usize, usize),
        wishes: &[FileSpec],
        start: &Start<'_>,
    ) -> ThirdPartyClient {
        let identity = Identity {
            node: node_id(b'x', place, start.life),
            role: Role::Client,
            cluster: ClusterId(0),
            incarnation: Incarnation(0),
            version: "simulated".to_owned(),
            address: String::new(),
        };
        ThirdPartyClient {
            edge: Edge::new(identity, start.limits),
            rng: Rng::with_seed(start.seed),
            questions: Questions {
                files: wishes.iter().map(FileSpec::named).collect(),
                last_request: RequestId(0),
                asked: None,
            },
            node_count,
            ask_at: start.now + ASK,
        }
    }

    /// Requests a random file from a random node. Abandons any unanswered request.
    fn ask(&mut self, now: Instant, requests: &mut Vec<Request>) {
        self.ask_at = now + interval(&mut self.rng, ASK);
        let place = self.rng.usize(0..self.node_count);
        let address = storage_address(place);
        let questions = &mut self.questions;
        let file = self.rng.usize(0..questions.files.len());
        questions.asked = Some(file);
        questions.last_request = questions.last_request.next();
        self.edge.perform(now, NetworkEffect::Open { link: LINK, address }, requests);
        let file = questions.files[file].0;
        requests.push(Request::Note(Observation::Asked { file }));
        let file_uuid = file.to_wire();
        let question = FileRequest { file_uuid, ..FileRequest::default() };
        for mut record in [encode(&StorageQuery::default(), &[]), encode(&question, &[])] {
            set_request_id(&mut record, questions.last_request);
            let to = Peer::Link(LINK);
            self.edge.perform(now, NetworkEffect::Send { to, record }, requests);
        }
    }
}

impl Questions {
    fn heard(&mut self, record: &Record<'_>, requests: &mut Vec<Request>) {
        if record.request_id() != self.last_request {
            return;
        }
        let Some(asked) = self.asked else {
            return;
        };
        let (file, expected) = &self.files[asked];
        match record.message_type() {
            FileResponse::TYPE => {
                let Ok((_, [content])) = record.open::<FileResponse, 1>() else { return };
                if content != expected {
                    requests.push(other_bytes(*file, 0));
                }
                requests.push(Request::Note(Observation::Count(Counter::WholeFiles, 1)));
            }
            ErrorReply::TYPE => {
                let code = record.read::<ErrorReply>().map(|refusal| refusal.code);
                if code.is_ok_and(|code| ErrorCode::from_wire(code) == Some(ErrorCode::NotFound)) {
                    requests.push(Request::Note(Observation::NotFound { file: *file }));
                }
            }
            _ => return,
        }
        self.asked = None;
    }
}

impl Tier for ThirdPartyClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let questions = &mut self.questions;
        self.edge.hear(now, &event, |event| {
            if let NetworkEvent::Record { record, .. } = &event {
                questions.heard(record, requests);
            }
        });
        if matches!(event, Event::Tick) && self.ask_at <= now {
            self.ask(now, requests);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.edge.next_deadline().into_iter().chain([self.ask_at]).min()
    }

    fn check_invariants(&self) {
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn describe(&self) -> String {
        format!("asked for file {:?}", self.questions.asked)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
