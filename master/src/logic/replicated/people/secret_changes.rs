//! Sets secrets, and decides who gets them. See `docs/internals/decisions/tasks/secrets.md` for the reasons.

use proto::access::{OwnerId, PublicKey};
use proto::description::Options;
use proto::ids::JobId;
use proto::messages::secret::SecretSet;
use proto::record::{Message, Record, RecordError};
use proto::secret::{SAME_USER, TASK_KEY, TRUST_SETTING};
use proto::status::{ErrorCode, KeyRole};

use super::access::{Actor, Key, not_allowed};
use super::access_changes::text;
use super::secrets::Secret;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};
use crate::logic::replicated::work::submissions::Submission;

/// Decodes a `secret_set` record into its change.
pub(crate) fn set(record: &Record<'_>) -> Result<Change, RecordError> {
    let (set, [name, value]) = record.open::<SecretSet, 2>()?;
    let key = Some(PublicKey(set.public_key)).filter(|it| *it != PublicKey::default());
    let name = text(name);
    let value = value.to_vec();
    if key.is_some() != (name == TASK_KEY) || key.is_some() && value.is_empty() {
        return Err(RecordError::Part { message_type: SecretSet::TYPE, part: "name" });
    }
    Ok(Box::new(move |cluster, entry| {
        let secret = Secret { name, value, since_us: entry.log_time_us, key };
        cluster.set_secret(secret, &entry).err().unwrap_or_else(|| Output::done(entry.index))
    }))
}

fn missing(name: &str) -> Output {
    let text = match name {
        TASK_KEY => "the owner's tasks have no valid key: submit a job with --access, using a \
                     person's own key and not a token"
            .to_owned(),
        _ => format!("there is no secret {name}: set it with `remuda secret set {name}`"),
    };
    Output::refused(ErrorCode::NotFound, text)
}

impl Cluster {
    fn set_secret(&mut self, secret: Secret, entry: &Entry) -> Result<(), Output> {
        let owner = entry.actor.as_ref().map_or("", |it| &it.name);
        let is_known = self.secret(owner, &secret.name).is_some();
        let mut all = self.secrets.0.get(owner).cloned().unwrap_or_default();
        all.retain(|it| it.name != secret.name);
        if entry.actor.is_some() && !self.access.people.contains_key(owner) {
            return Err(not_allowed("only a person has secrets: use your own key"));
        } else if let Some(key) = secret.key {
            if is_known || entry.actor.is_none() {
                return Ok(());
            }
            let deputy = Key::new(KeyRole::Deputy, owner, owner, entry.log_time_us);
            self.access.add((key, deputy), &self.nodes, entry.index)?;
        } else if secret.value.is_empty() && !is_known {
            let text = format!("there is no secret {}: see `remuda secret list`", secret.name);
            return Err(Output::refused(ErrorCode::NotFound, text));
        }
        all.extend(Some(secret).filter(|it| !it.value.is_empty()));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        self.secrets.0.insert(owner.to_owned(), all);
        Ok(())
    }

    /// Returns the valid secrets of an owner, by name.
    pub(crate) fn secrets_of(&self, owner: &str) -> impl Iterator<Item = &Secret> + use<'_> {
        let all = self.secrets.0.get(owner).into_iter().flatten();
        all.filter(|it| it.key.is_none_or(|key| self.access.actor(key).is_ok()))
    }

    pub(crate) fn secret(&self, owner: &str, name: &str) -> Option<&Secret> {
        self.secrets_of(owner).find(|it| it.name == name)
    }

    /// Returns the secrets with these names. `owner` is `None` in an open cluster, whose tasks need
    /// no key.
    fn named_secrets<'a>(
        &self,
        owner: Option<&str>,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<&Secret>, Output> {
        let names = names.filter(|name| owner.is_some() || *name != TASK_KEY);
        let owner = owner.unwrap_or_default();
        names.map(|name| self.secret(owner, name).ok_or_else(|| missing(name))).collect()
    }

    /// Refuses a job whose secrets are missing, or would go to the program of another person.
    pub(crate) fn check_secrets(
        &self,
        owner: Option<&str>,
        submission: &Submission<'_>,
        options: &Options,
    ) -> Result<(), Output> {
        if options.secret_names().next().is_none() {
            return Ok(());
        }
        if let (Some(owner), Some(origin)) = (owner, options.made_from.or(submission.retried())) {
            let other = &self.jobs.get(&origin).ok_or_else(|| self.no_job(origin))?.owner;
            if other != owner {
                return Err(not_allowed(format!(
                    "the retry would give your secrets to a program of {other}: ask them to retry it"
                )));
            }
        }
        self.named_secrets(owner, options.secret_names()).map(drop)
    }

    /// Returns the secrets of a job if this worker may have them, and true if the tasks must then run
    /// as their owner.
    pub(crate) fn secrets_of_job(
        &self,
        id: JobId,
        worker: Option<&Actor>,
    ) -> Result<(Vec<&Secret>, bool), Output> {
        let job = self.jobs.get(&id).filter(|job| !job.state.is_final());
        let job = job
            .ok_or_else(|| Output::refused(ErrorCode::Forgotten, format!("job {id} has ended")))?;
        let trust = self.keyspace.get(TRUST_SETTING.as_bytes());
        let needs_own_user = match worker.map(|it| (it.permit.role, it.permit.owner)) {
            None if self.access.keys.is_empty() => false,
            Some((KeyRole::PersonalWorker, owner)) if owner == OwnerId::of(&job.owner) => false,
            Some((KeyRole::Worker, _)) if self.access.people.len() <= 1 => false,
            Some((KeyRole::Worker, _)) if trust.is_some() => {
                trust.is_some_and(|it| *it.bytes != *SAME_USER)
            }
            _ => {
                return Err(not_allowed(
                    "this worker serves several people and gets no secrets: start a personal \
                     worker, or ask an admin for `remuda secret trust-workers`",
                ));
            }
        };
        let owner = worker.map(|_| job.owner.as_str());
        Ok((self.named_secrets(owner, job.options().secret_names())?, needs_own_user))
    }
}
