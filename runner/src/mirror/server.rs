//! Takes the questions of workers from the leading master, and answers them on threads of its own.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use client::{Client, ClientError};
use parking_lot::Mutex;
use proto::ids::JobId;
use proto::limits::RELAY_ANSWER_BYTES;
use proto::messages::relay::{RelayAnswer, RelayPoll};
use proto::mirror::{Packed, Question, decode, encode};
use proto::wire::bytes_of;

use super::answers::{Answered, Source};

/// Names have threads of their own, so that no upload delays them.
const NAME_THREADS: usize = 2;
const CONTENT_THREADS: usize = 8;

/// The pause after a poll that was refused, as for jobs that have just ended.
const PAUSE: std::time::Duration = std::time::Duration::from_millis(100);

/// The room that [`Packed`] takes around its bytes.
const WRAPPING_BYTES: usize = 16;

/// A job, and an encoded question about it.
type Asked = (JobId, Vec<u8>);

/// Waits for the end of a poll.
type Poll = Box<dyn FnOnce() -> Result<Vec<Asked>, ClientError> + Send>;

/// Its threads end with the process.
pub(super) struct Server(Arc<Shared>);

struct Shared {
    client: Client,
    source: Arc<Source>,
    jobs: Mutex<BTreeMap<JobId, Arc<Answered>>>,
    /// The polls in the order in which they were sent. Each ends the one before it.
    polls: Sender<Poll>,
    /// A worker repeats its question while a large file is stored.
    unanswered: Mutex<HashSet<Asked>>,
    error: Mutex<Option<ClientError>>,
}

impl Server {
    pub(super) fn start(client: &Client, source: Arc<Source>) -> Server {
        let (polls, begun) = channel();
        let shared = Arc::new(Shared {
            client: client.with_replicas(0),
            source,
            jobs: Mutex::default(),
            polls,
            unanswered: Mutex::default(),
            error: Mutex::default(),
        });
        let queues = [NAME_THREADS, CONTENT_THREADS].map(|count| shared.start_threads(count));
        let polling = Arc::clone(&shared);
        std::thread::spawn(move || polling.take_questions(&begun, &queues));
        Server(shared)
    }

    /// Begins to serve a job that the masters have. `items` are read ahead in this order.
    pub(super) fn add(&self, job: JobId, items: Vec<PathBuf>) -> Result<(), ClientError> {
        let answered = Answered::new(&self.0.client, items)?;
        self.0.jobs.lock().insert(job, answered.into());
        self.0.poll();
        Ok(())
    }

    pub(super) fn remove(&self, job: JobId) {
        self.0.jobs.lock().remove(&job);
    }

    /// Fails if a question cannot be answered.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        self.0.error.lock().take().map_or(Ok(()), Err)
    }
}

impl Shared {
    fn start_threads(self: &Arc<Shared>, count: usize) -> Sender<(Asked, Question)> {
        let (sender, queue) = channel::<(Asked, Question)>();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..count {
            let shared = Arc::clone(self);
            let queue = Arc::clone(&queue);
            let next = move || queue.lock().recv();
            std::thread::spawn(move || {
                while let Ok((asked, question)) = next() {
                    if let Err(error) = shared.answer(&asked, &question) {
                        shared.error.lock().get_or_insert(error);
                    }
                    shared.unanswered.lock().remove(&asked);
                }
            });
        }
        sender
    }

    fn poll(&self) {
        let jobs = self.jobs.lock();
        if jobs.is_empty() {
            return;
        }
        let uuids = Vec::from_iter(jobs.keys().map(|job| job.to_wire()));
        let begun = self.client.begin_relayed(&RelayPoll::default(), &[bytes_of(&uuids)]);
        _ = self.polls.send(Box::new(move || {
            let reply = begun.wait()??;
            let questions = reply
                .open()
                .map(|record| record.map(|(it, [text])| (it.job_uuid.into(), text.to_vec())));
            questions.collect()
        }));
    }

    fn take_questions(
        &self,
        polls: &Receiver<Poll>,
        [names, contents]: &[Sender<(Asked, Question)>; 2],
    ) {
        let mut next = polls.recv().ok();
        while let Some(poll) = next {
            let polled = poll();
            next =
                if polled.is_ok() { polls.try_recv().ok() } else { polls.recv_timeout(PAUSE).ok() };
            if next.is_none() {
                self.poll();
            }
            for asked in polled.unwrap_or_default() {
                if let Some(question) = decode::<Question>(&asked.1)
                    && self.unanswered.lock().insert(asked.clone())
                {
                    let is_name = matches!(question, Question::Entry(_) | Question::Listing(_));
                    _ = if is_name { names } else { contents }.send((asked, question));
                }
            }
            next = next.or_else(|| polls.recv().ok());
        }
    }

    fn answer(&self, (job, text): &Asked, question: &Question) -> Result<(), ClientError> {
        let Some(answered) = self.jobs.lock().get(job).cloned() else { return Ok(()) };
        let packed = answered.answer(&self.source, question).and_then(|answers| {
            let bytes = encode(&answers);
            if bytes.len() + WRAPPING_BYTES <= RELAY_ANSWER_BYTES {
                return Ok(Packed::Inline(bytes));
            }
            answered.client().put_bytes(bytes).map(Packed::Stored)
        });
        let has_stored = !matches!(
            (question, &packed),
            (Question::Entry(_) | Question::Listing(_), Ok(Packed::Inline(_)))
        );
        if has_stored && let Some(renewed) = answered.renewed(&self.client)? {
            self.jobs.lock().entry(*job).and_modify(|old| *old = renewed.into());
            // The worker asks again.
            return Ok(());
        }
        let message = RelayAnswer { job_uuid: job.to_wire(), ..RelayAnswer::default() };
        // If it is lost, too.
        drop(self.client.begin_ask(&message, &[text, &encode(&packed?)]));
        Ok(())
    }
}
