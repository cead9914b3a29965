//! Handles the requests about secrets. Their answers depend on the sender's key.

use node::logic::network::{Peer, Sender};
use proto::access::PublicKey;
use proto::ids::{JobId, RequestId};
use proto::messages::secret::{SecretEntry, SecretList, SecretQuery, SecretSet};
use proto::record::{Message, Record, RecordError, encode};
use proto::secret::{PER_PERSON, TASK_KEY, check_name, check_value};
use proto::status::ErrorCode;

use super::queries::listing;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::{ExpectedReply, ReplyTarget};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::people::access::not_allowed;
use crate::logic::replicated::people::access_changes::text;
use crate::logic::replicated::people::secrets::Secret;

const OPEN: &str = "this cluster is open, so everybody who reaches it could read a secret: close it \
                    with `remuda cluster secure`, or use `remuda dev --closed`";

impl Master {
    pub(crate) fn on_secret_request(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let key = sender.permit.map(|it| it.key);
        let job = match record.message_type() {
            SecretSet::TYPE => {
                let (_, [name, value]) = record.open::<SecretSet, 2>()?;
                let Err(refusal) = self.check_secret(key, &text(name), value) else {
                    return self.on_change(sender, record, effects);
                };
                self.refuse(sender, record, &refusal, effects);
                return Ok(());
            }
            SecretList::TYPE => None,
            _ => Some(record.read::<SecretQuery>()?.job_uuid.into()),
        };
        // The read makes a removal or a revocation count from its acknowledgement on.
        let target = ReplyTarget::peer(sender, record, ExpectedReply::Secrets(job, key));
        self.read(self.now, target, effects);
        Ok(())
    }

    /// Checks the limits of a new value. A removal has none.
    fn check_secret(&self, key: Option<PublicKey>, name: &str, value: &[u8]) -> Result<(), Output> {
        if value.is_empty() {
            return Ok(());
        }
        self.refuse_open(key)?;
        let invalid = |rule| Output::refused(ErrorCode::Invalid, rule);
        check_value(value).map_err(invalid)?;
        if name == TASK_KEY {
            return Ok(());
        }
        check_name(name).map_err(invalid)?;
        let actor = key.and_then(|key| self.cluster().access.actor(key).ok());
        let own = self.cluster().secrets_of(actor.as_ref().map_or("", |it| &it.name));
        if own.filter(|it| it.key.is_none() && it.name != name).count() >= PER_PERSON {
            let text = format!("you have {PER_PERSON} secrets: remove one with `remuda secret rm`");
            return Err(Output::refused(ErrorCode::TooLarge, text));
        }
        Ok(())
    }

    /// Refuses a sender without a key, except on the Unix sockets that only their user reaches.
    fn refuse_open(&self, key: Option<PublicKey>) -> Result<(), Output> {
        let address = self.members.address_of(self.setting.member);
        let is_local = address.is_some_and(|it| it.starts_with("ipc://"));
        if key.is_some() || is_local { Ok(()) } else { Err(not_allowed(OPEN)) }
    }

    /// Sends the secrets of a job, or without a job the names of the sender's own.
    pub(crate) fn send_secrets(
        &mut self,
        peer: Peer,
        request: RequestId,
        job: Option<JobId>,
        key: Option<PublicKey>,
        effects: &mut Vec<Effect>,
    ) {
        match self.secret_entries(job, key) {
            Ok(records) => records.into_iter().for_each(|it| send(peer, request, it, effects)),
            Err(refusal) => self.send_refusal(peer, request, 0, &refusal, effects),
        }
    }

    fn secret_entries(
        &self,
        job: Option<JobId>,
        key: Option<PublicKey>,
    ) -> Result<Vec<Vec<u8>>, Output> {
        let cluster = self.cluster();
        let actor = key.map(|key| cluster.access.actor(key)).transpose()?;
        let own = || cluster.secrets_of(actor.as_ref().map_or("", |it| &it.name)).collect();
        let (secrets, needs_own_user) = match job {
            Some(job) => cluster.secrets_of_job(job, actor.as_ref())?,
            None => (own(), false),
        };
        if job.is_some() && !secrets.is_empty() {
            self.refuse_open(key)?;
        }
        let entry = |it: &Secret| {
            let age_us = cluster.history.elapsed_us(it.since_us, self.log_time_us());
            let value = if job.is_some() { &it.value[..] } else { &[] };
            let needs_own_user = needs_own_user.into();
            let entry = SecretEntry {
                age_us,
                since_us: it.since_us,
                needs_own_user,
                ..SecretEntry::default()
            };
            encode(&entry, &[it.name.as_bytes(), value])
        };
        Ok(listing(cluster, secrets.into_iter().map(entry).collect()))
    }
}
