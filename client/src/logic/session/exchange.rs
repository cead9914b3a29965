//! A request as a wire record, and its reply as records.
//!
//! The catalogue defines how a request is repeated and when its reply is complete, so a new request
//! needs no code here. [`Request`] and [`Answer`] are a typed layer over the same records; do not
//! add variants to them.

use proto::catalogue::Rule;
use proto::ids::LogIndex;
use proto::limits;
use proto::messages::job::{JobNews, ListEnd};
use proto::messages::open::TaskAppend;
use proto::messages::part::ReuseSubmit;
use proto::messages::task::SegmentCopy;
use proto::record::{Message, Record, RecordError, set_number};
use proto::time::Duration;

use super::timeouts::FOR_EVER;
use crate::logic::answers::{Answer, AnswerReader, BadAnswer};
use crate::logic::jobs::{NotSendable, Request};

/// One request to the masters and the part of its reply received so far.
#[derive(Clone, Debug)]
pub struct Exchange {
    record: Vec<u8>,
    pub(super) message_type: u8,
    pub(super) rule: Rule,
    reply_type: u8,
    /// How long a master may hold a long poll before it replies.
    pub(super) long_poll_timeout: Option<Duration>,
    /// True if the reply must follow a read round, regardless of the index that this client has
    /// seen.
    is_fresh: bool,
    /// The decoder for the reply to a [`Request`].
    pub(super) face: Option<AnswerReader>,
    records: Vec<u8>,
    count: u64,
}

#[derive(Debug)]
pub(super) enum CompleteReply {
    Answer(Answer),
    /// The concatenated records, without `list_end`.
    Records(Vec<u8>),
}

impl Exchange {
    /// Creates an exchange from an encoded request. With `long_poll_timeout`, the request is a long
    /// poll that a master may hold for that long, and it is retried without a time limit.
    ///
    /// # Errors
    /// [`NotSendable`] if the record is not a request of the catalogue or is too large.
    pub fn new(
        record: Vec<u8>,
        long_poll_timeout: Option<Duration>,
    ) -> Result<Exchange, NotSendable> {
        let wrong = NotSendable { what: "the request" };
        let layout = Record::first(&record).map_err(|_| wrong)?.layout();
        let is_large = [ReuseSubmit::TYPE, TaskAppend::TYPE].contains(&layout.message_type);
        let limit = if is_large { ReuseSubmit::BYTES } else { limits::QUESTION_BYTES };
        let (rule, reply_type) = match layout.answer {
            Some(answer) if record.len() <= limit => answer,
            _ => return Err(wrong),
        };
        Ok(Exchange {
            record,
            message_type: layout.message_type,
            rule,
            reply_type,
            long_poll_timeout,
            is_fresh: false,
            face: None,
            records: Vec::new(),
            count: 0,
        })
    }

    /// Creates an exchange from a [`Request`]. It ends with an [`Answer`].
    pub(crate) fn of(request: &Request) -> Result<Exchange, NotSendable> {
        let record = request.encode(LogIndex(0), LogIndex(1))?;
        let is_fresh = Record::first(&record).is_ok_and(|it| it.number("seen_index") == 0);
        let exchange = Exchange::new(record, request.is_parked().then_some(FOR_EVER))?;
        Ok(Exchange { is_fresh, face: Some(AnswerReader::of(request)), ..exchange })
    }

    /// Has the master learn from the leader what is committed, before it answers.
    pub(crate) fn fresh(self) -> Exchange {
        Exchange { is_fresh: true, ..self }
    }

    pub(super) fn is_parked(&self) -> bool {
        self.long_poll_timeout.is_some()
    }

    pub(super) fn is_repeatable(&self) -> bool {
        self.rule != Rule::Once
    }

    /// Returns the record to send, with the session's opening index and the highest index seen.
    pub(super) fn stamped(&self, session: LogIndex, seen: LogIndex) -> Vec<u8> {
        let mut record = self.record.clone();
        set_number(&mut record, "session_index", session.0);
        set_number(&mut record, "seen_index", if self.is_fresh { 0 } else { seen.0 });
        record
    }

    /// Discards the records received so far, before the request is sent again.
    pub(super) fn restart(&mut self) {
        self.face.iter_mut().for_each(AnswerReader::restart);
        (self.records, self.count) = (Vec::new(), 0);
    }

    /// Processes the next record. After the last record, returns the reply and its log index.
    pub(super) fn take(
        &mut self,
        record: &Record<'_>,
    ) -> Result<Option<(CompleteReply, LogIndex)>, BadAnswer> {
        if let Some(face) = &mut self.face {
            return Ok(face
                .take(record)?
                .map(|(answer, index)| (CompleteReply::Answer(answer), index)));
        }
        let message_type = record.message_type();
        let is_copy = (self.reply_type, message_type) == (JobNews::TYPE, SegmentCopy::TYPE);
        if self.rule == Rule::List && message_type == ListEnd::TYPE {
            if record.number("count") != self.count {
                self.restart();
                return Err(BadAnswer::Incomplete);
            }
        } else if message_type != self.reply_type && !is_copy {
            return Err(RecordError::OtherType { wanted: self.reply_type, message_type }.into());
        } else if self.records.len() > limits::FRAME_BYTES {
            return Err(
                RecordError::TooLong { message_type, length: self.records.len() as u64 }.into()
            );
        } else {
            self.records.extend(record.to_vec());
            self.count += u64::from(!is_copy);
            if self.rule == Rule::List {
                return Ok(None);
            }
        }
        Ok(Some((
            CompleteReply::Records(std::mem::take(&mut self.records)),
            LogIndex(record.number("index")),
        )))
    }
}
