//! Admits requests to the relay. A job's files are on its owner's machine, so no setting opens them to others.

use node::logic::network::{Peer, Sender};
use proto::ids::{JobId, RequestId};
use proto::messages::relay::{RelayAnswer, RelayAsk, RelayPoll, RelayQuestion, RelayReply};
use proto::messages::session::Done;
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{ErrorCode, KeyRole};
use proto::wire::{WireUuid, items_of};

use super::queries::listing;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::relay::{Reply, Waiter};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::people::access::not_allowed;

impl Master {
    pub(crate) fn on_relay_request(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let from = Waiter { peer: sender.peer, request: record.request_id() };
        let now = self.now;
        let replies = match record.message_type() {
            RelayAsk::TYPE => {
                let (ask, [question]) = record.open::<RelayAsk, 1>()?;
                let job = ask.job_uuid.into();
                self.admit_to_relay(sender, job)
                    .map(|()| self.relay.ask(now, from, (job, question.to_vec())))
            }
            RelayPoll::TYPE => {
                let (_, [jobs]) = record.open::<RelayPoll, 1>()?;
                let jobs = items_of::<WireUuid>(jobs).unwrap_or_default().iter();
                let mut jobs = Vec::from_iter(jobs.map(|&job| JobId::from(job)));
                jobs.retain(|job| self.admit_to_relay(sender, *job).is_ok());
                if jobs.is_empty() {
                    Err(not_allowed("none of these jobs is yours and runs"))
                } else {
                    Ok(self.relay.poll(now, from, &jobs))
                }
            }
            _ => {
                let (message, [question, answer]) = record.open::<RelayAnswer, 2>()?;
                let job = message.job_uuid.into();
                self.admit_to_relay(sender, job).map(|()| {
                    let done = Done { index: self.cluster().applied.0, ..Done::default() };
                    send(from.peer, from.request, encode(&done, &[]), effects);
                    self.relay.answer(now, (job, question.to_vec()), answer)
                })
            }
        };
        match replies {
            Ok(replies) => self.send_relayed(replies, effects),
            Err(refusal) => self.refuse(sender, record, &refusal, effects),
        }
        Ok(())
    }

    pub(crate) fn sweep_relay(&mut self, effects: &mut Vec<Effect>) {
        if !self.leads() {
            self.relay.forget_clients();
        }
        let replies = self.relay.tick(self.now);
        self.send_relayed(replies, effects);
    }

    /// Admits the job's owner, their own workers, and the shared ones.
    fn admit_to_relay(&self, sender: &Sender, id: JobId) -> Result<(), Output> {
        let cluster = self.cluster();
        let job = cluster.jobs.get(&id).filter(|job| !job.state.is_final());
        let job = job.ok_or_else(|| {
            Output::refused(ErrorCode::NotFound, format!("job {id} does not run"))
        })?;
        let Some(permit) = sender.permit else { return Ok(()) };
        if permit.role == KeyRole::Worker || cluster.access.actor(permit.key)?.name == *job.owner {
            return Ok(());
        }
        Err(not_allowed(format!("the files of job {id} are its owner's")))
    }

    fn send_relayed(&self, replies: Vec<Reply<Peer, RequestId>>, effects: &mut Vec<Effect>) {
        for reply in replies {
            match reply {
                Reply::ToWorker { to, answer, absent } => {
                    let reply = RelayReply {
                        absent_us: absent.as_micros(),
                        index: self.cluster().applied.0,
                        ..RelayReply::default()
                    };
                    send(to.peer, to.request, encode(&reply, &[&answer]), effects);
                }
                Reply::ToClient { to, questions } => {
                    let records = questions.iter().map(|(job, question)| {
                        let message =
                            RelayQuestion { job_uuid: job.to_wire(), ..RelayQuestion::default() };
                        encode(&message, &[question])
                    });
                    for record in listing(self.cluster(), records.collect()) {
                        send(to.peer, to.request, record, effects);
                    }
                }
                Reply::Busy(to) => {
                    let refusal = Output::refused(ErrorCode::Busy, "too many questions wait");
                    self.send_refusal(to.peer, to.request, RelayAsk::TYPE, &refusal, effects);
                }
            }
        }
    }
}
