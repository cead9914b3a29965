//! Asks the caller of a job about its files, and keeps the first answer to each question.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, ClientError};
use parking_lot::Mutex;
use proto::ids::{FileId, JobId};
use proto::messages::relay::RelayAsk;
use proto::mirror::{
    Answer, Answers, Entry, MirrorPlan, Packed, Question, RawPath, decode, encode, is_hidden,
};
use proto::time::Duration;

/// How long a task waits for a caller that is away.
const PATIENCE: Duration = Duration::from_secs(60);

/// The interval at which a wait looks whether its task still lives.
const LOOK: Duration = Duration::from_millis(200);

/// The largest answer, which has a few million names.
const ANSWER_BYTES: u64 = 256 << 20;

/// The reason why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// The process that has needed it is gone.
    Unwanted,
    /// The caller has been away for so long.
    Away(Duration),
    /// The cluster has failed. Another attempt may succeed.
    Failed(String),
}

impl From<ClientError> for Unanswered {
    fn from(error: ClientError) -> Unanswered {
        Unanswered::Failed(node::log::chain(&error))
    }
}

/// What the slots of a worker know of one job's files.
#[derive(Debug)]
pub struct Facts {
    pub job: JobId,
    pub plan: MirrorPlan,
    pub(super) shared_files: Mutex<HashMap<FileId, Arc<SharedFile>>>,
    client: Arc<Client>,
    known: Mutex<HashMap<Question, Arc<Answer>>>,
}

/// A large file that tasks read. See `shared_files.rs`.
#[derive(Debug)]
pub(super) struct SharedFile {
    /// The cache folder of the first mount that has read it.
    pub(super) first_reader: PathBuf,
    /// It has no name, and so ends with this value.
    pub(super) copy: Mutex<Option<Arc<File>>>,
}

impl Facts {
    #[must_use]
    pub fn new(job: JobId, plan: MirrorPlan, client: Arc<Client>) -> Facts {
        Facts { job, plan, client, shared_files: Mutex::default(), known: Mutex::default() }
    }

    /// Waits for the answer to a question, as long as it `is_wanted`.
    pub fn ask(
        &self,
        question: &Question,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Arc<Answer>, Unanswered> {
        if let Some(answer) = self.known(question) {
            return Ok(answer);
        }
        let packed = loop {
            if let Some(packed) = self.relay(&encode(question), is_wanted)? {
                break packed;
            }
        };
        let unreadable = || Unanswered::Failed("the run has sent an unreadable answer".to_owned());
        let bytes = match decode(&packed).ok_or_else(unreadable)? {
            Packed::Inline(bytes) => bytes,
            Packed::Stored(file) => {
                let pending = self.client.begin_get(file, 0..u64::MAX, ANSWER_BYTES);
                pending.wait().map_err(ClientError::from)??
            }
        };
        let answers: Answers = decode(&bytes).ok_or_else(unreadable)?;
        let mut known = self.known.lock();
        for (question, answer) in answers {
            known.entry(question).or_insert_with(|| answer.into());
        }
        known.get(question).cloned().ok_or_else(unreadable)
    }

    /// Fails if the caller is away.
    pub fn check_caller(&self, is_wanted: &dyn Fn() -> bool) -> Result<(), Unanswered> {
        self.relay(b"", is_wanted).map(drop)
    }

    /// Works like [`Facts::ask`], but also takes the entry from other answers.
    pub(super) fn entry(
        &self,
        path: &Path,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Entry, Unanswered> {
        if let Some(Answer::Content(attributes, _)) =
            self.known(&Question::Content(RawPath::of(path))).as_deref()
        {
            return Ok(Entry::Present(attributes.clone()));
        }
        if let Some(entry) = self.listed(path) {
            return Ok(entry);
        }
        Ok(match &*self.ask(&Question::Entry(RawPath::of(path)), is_wanted)? {
            Answer::Entry(entry) => entry.clone(),
            _ => Entry::Refused,
        })
    }

    fn listed(&self, path: &Path) -> Option<Entry> {
        let (folder, name) = path.parent().zip(path.file_name())?;
        let answer = self.known(&Question::Listing(RawPath::of(folder)))?;
        let Answer::Listing(listing) = &*answer else { return None };
        match listing.entries.binary_search_by(|(other, _)| other.as_os_str().cmp(name)) {
            Ok(position) => Some(listing.entries[position].1.clone()),
            Err(_) if is_hidden(name) && self.plan.home.as_deref() == Some(folder) => None,
            Err(_) => Some(Entry::Absent(listing.creation)),
        }
    }

    fn known(&self, question: &Question) -> Option<Arc<Answer>> {
        self.known.lock().get(question).cloned()
    }

    /// Sends one request. Returns `None` if the leader has no answer yet.
    fn relay(
        &self,
        question: &[u8],
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Vec<u8>>, Unanswered> {
        let ask = RelayAsk { job_uuid: self.job.to_wire(), ..RelayAsk::default() };
        let mut pending = self.client.begin_relayed(&ask, &[question]);
        let reply = loop {
            match pending.wait_for(LOOK).map_err(ClientError::from)? {
                Some(reply) => break reply?,
                None if is_wanted() => {}
                None => return Err(Unanswered::Unwanted),
            }
        };
        let (reply, [answer]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let absent = Duration::from_micros(reply.absent_us);
        if !answer.is_empty() {
            Ok(Some(answer.to_vec()))
        } else if absent >= PATIENCE {
            Err(Unanswered::Away(absent))
        } else {
            Ok(None)
        }
    }
}
