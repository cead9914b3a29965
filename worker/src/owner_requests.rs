//! Serves the requests that only a job's owner or an admin may send: for files, and to requeue tasks.
//!
//! Only the masters know whose a key is, and files may be slow. So each request has a thread.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use client::{Client, ClientError};
use node::logic::network::{NetworkEffect, NetworkEvent};
use node::logic::refusal::Refusal;
use node::waker::Waker;
use proto::access::PublicKey;
use proto::ids::{JobId, TaskIndex};
use proto::messages::part::TaskRange;
use proto::messages::running::{FilesPull, RightQuery, TaskRequeue};
use proto::messages::session::Pong;
use proto::record::{Message, Record, RecordError, encode, set_request_id};
use proto::status::ErrorCode;
use proto::wire::{WireUuid, items_of};

use crate::logic::Event;
use crate::running::Running;
use crate::runtime::RunningFiles;

/// The most requests in progress. A further one gets no reply, and its sender repeats it.
const AT_ONCE: usize = 16;

pub(crate) struct OwnerRequests {
    /// Each request in progress holds a clone.
    server: Arc<Server>,
    served: Receiver<Served>,
}

pub(crate) struct Served {
    pub(crate) reply: NetworkEffect,
    pub(crate) event: Option<Event<'static>>,
}

struct Server {
    client: Arc<Client>,
    running: Running,
    waker: Waker,
    served: Sender<Served>,
}

enum Request {
    Files { pull: FilesPull, path: Vec<u8> },
    Requeue { job: WireUuid, tasks: Vec<TaskRange> },
}

impl OwnerRequests {
    pub(crate) fn new(client: Arc<Client>, running: Running, waker: Waker) -> OwnerRequests {
        let (sender, served) = channel();
        OwnerRequests {
            server: Arc::new(Server { client, running, waker, served: sender }),
            served,
        }
    }

    /// Returns true if the event is such a request, and starts to serve it.
    pub(crate) fn take(&self, event: &NetworkEvent<'_>) -> bool {
        let NetworkEvent::Record { sender, record } = event else { return false };
        let Ok(request) = Request::read(record) else { return false };
        if Arc::strong_count(&self.server) > AT_ONCE {
            return true;
        }
        let server = self.server.clone();
        let to = sender.peer;
        let key = sender.permit.map(|permit| permit.key);
        let request_id = record.request_id();
        let message_type = record.message_type();
        _ = std::thread::Builder::new().name("owner requests".to_owned()).spawn(move || {
            let (mut record, event) = server.serve(&request, key).unwrap_or_else(|(code, text)| {
                (Refusal::new(code, message_type, text).to_record(request_id), None)
            });
            set_request_id(&mut record, request_id);
            _ = server.served.send(Served { reply: NetworkEffect::Send { to, record }, event });
            server.waker.wake();
        });
        true
    }

    pub(crate) fn next_served(&self) -> Option<Served> {
        self.served.try_recv().ok()
    }
}

impl Request {
    fn read(record: &Record<'_>) -> Result<Request, RecordError> {
        match record.message_type() {
            FilesPull::TYPE => {
                let (pull, [path]) = record.open::<FilesPull, 1>()?;
                Ok(Request::Files { pull, path: path.to_vec() })
            }
            TaskRequeue::TYPE => {
                let (requeue, [ranges]) = record.open::<TaskRequeue, 1>()?;
                let tasks = items_of(ranges).unwrap_or_default().to_vec();
                Ok(Request::Requeue { job: requeue.job_uuid, tasks })
            }
            message_type => Err(RecordError::UnknownType { message_type }),
        }
    }
}

impl Server {
    /// `key` is `None` in an open cluster, where everybody may do everything.
    fn serve(
        &self,
        request: &Request,
        key: Option<PublicKey>,
    ) -> Result<(Vec<u8>, Option<Event<'static>>), (ErrorCode, String)> {
        let job_uuid = match request {
            Request::Files { pull, .. } => pull.job_uuid,
            Request::Requeue { job, .. } => *job,
        };
        if let Some(key) = key {
            let query = RightQuery { job_uuid, public_key: key.0, ..RightQuery::default() };
            let refused = |error: ClientError| {
                (error.code().unwrap_or(ErrorCode::Unavailable), node::log::chain(&error))
            };
            self.client.ask(&query, &[]).map_err(refused)?;
        }
        let job = JobId::from(job_uuid);
        match request {
            Request::Files { pull, path } => {
                let not_found = |text: String| (ErrorCode::NotFound, text);
                let task = self.running.find(job, TaskIndex(pull.task_index));
                let task = task.ok_or_else(|| not_found("the task no longer runs".to_owned()))?;
                let chunk = RunningFiles::of(&task).and_then(|files| files.answer(pull, path));
                Ok((chunk.map_err(|error| not_found(error.to_string()))?, None))
            }
            Request::Requeue { tasks, .. } => {
                let job = Some(job).filter(|job| !job.is_nil());
                let tasks = tasks.iter().map(TaskRange::tasks).collect();
                Ok((encode(&Pong::default(), &[]), Some(Event::Requeued { job, tasks })))
            }
        }
    }
}
