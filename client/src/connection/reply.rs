//! Sends any request of the catalogue as its wire record.

use std::marker::PhantomData;

use proto::catalogue::Question;
use proto::limits::RELAY_HOLD;
use proto::messages::job::AwaitedQuery;
use proto::record::{Message, RecordError, Records, encode};
use proto::time::Duration;

use crate::connection::blocking::{Client, PendingResult};
use crate::connection::completion::completion;
use crate::connection::service::Caller;
use crate::error::ClientError;
use crate::logic::session::{CallFailure, Exchange};

/// The reply to a request: one record of type `M`, or any number of them for a listing.
#[derive(Clone, Debug)]
pub struct Reply<M> {
    pub(crate) records: Vec<u8>,
    message: PhantomData<fn() -> M>,
}

impl<M: Message> Reply<M> {
    /// Returns the fixed part and the `N` variable parts of each record.
    pub fn open<const N: usize>(
        &self,
    ) -> impl Iterator<Item = Result<(M, [&[u8]; N]), ClientError>> {
        Records::of(&self.records).map(|record| record.and_then(|it| it.open()).map_err(unreadable))
    }
}

pub(crate) fn unreadable(error: RecordError) -> ClientError {
    CallFailure::BadAnswer(error.into()).into()
}

impl Client {
    /// Sends a request to the masters and waits for the reply. The client fills in `session_index`
    /// and `seen_index`, and retries as the request's rule in the catalogue allows.
    ///
    /// # Errors
    /// [`ClientError`]. A master that is too old for the request refuses it with `unknown_type`.
    ///
    /// # Panics
    /// If `parts` do not match the message.
    pub fn ask<Q: Question>(
        &self,
        question: &Q,
        parts: &[&[u8]],
    ) -> Result<Reply<Q::Reply>, ClientError> {
        self.begin_ask(question, parts).wait()?
    }

    /// Starts [`Client::ask`] without waiting for the reply.
    pub fn begin_ask<Q: Question>(
        &self,
        question: &Q,
        parts: &[&[u8]],
    ) -> PendingResult<Reply<Q::Reply>> {
        self.begin_exchange(encode(question, parts), None)
    }

    /// Internal. Starts a request that the leader's relay may hold. It is repeated without a time limit.
    pub fn begin_relayed<Q: Question>(
        &self,
        question: &Q,
        parts: &[&[u8]],
    ) -> PendingResult<Reply<Q::Reply>> {
        self.begin_exchange(encode(question, parts), Some(RELAY_HOLD.times(2)))
    }

    /// Makes later answers at least as new as the leader's state is now. Otherwise they may come from a
    /// master that lags.
    pub fn catch_up(&self) -> Result<(), ClientError> {
        let (reply, pending) = completion();
        let exchange = Exchange::new(encode(&AwaitedQuery::default(), &[&[]]), None)?;
        self.call(exchange.fresh(), Caller::Records(Box::new(|result| reply.complete(result))));
        pending.wait()?.map(drop)
    }

    /// See [`Exchange::new`].
    pub(crate) fn begin_exchange<M: Message>(
        &self,
        record: Vec<u8>,
        long_poll_timeout: Option<Duration>,
    ) -> PendingResult<Reply<M>> {
        let (reply, pending) = completion();
        let complete = move |result: Result<_, _>| {
            reply.complete(result.map(|records| Reply { records, message: PhantomData }));
        };
        match Exchange::new(record, long_poll_timeout) {
            Ok(exchange) => self.call(exchange, Caller::Records(Box::new(complete))),
            Err(error) => complete(Err(error.into())),
        }
        pending
    }
}
