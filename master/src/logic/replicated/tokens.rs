//! Adds tokens to the access list, and revokes them when their time is over.
//!
//! A token ends by the time of day, because log time stands still while a cluster is down.

use proto::access::PublicKey;
use proto::ids::LogIndex;
use proto::messages::access::AccessToken;
use proto::record::{Message, Record, RecordError};
use proto::status::{ErrorCode, EventKind, KeyRole};

use super::access::{Key, Person, Tokens, checked_name, not_allowed};
use super::access_changes::{closed, restricted, text};
use super::cluster::{Change, Cluster};
use super::history::Event;
use super::output::Output;

/// The most valid tokens. Each gateway fetches all of them every two seconds.
const TOKENS: usize = 2_000;

/// Decodes an `access_token` record into its change.
pub(crate) fn add(record: &Record<'_>) -> Result<Change, RecordError> {
    let (token, [name]) = record.open::<AccessToken, 1>()?;
    let role =
        KeyRole::from_wire(token.role).filter(|it| matches!(it, KeyRole::Viewer | KeyRole::Deputy));
    let role = role.ok_or(RecordError::Value { message_type: AccessToken::TYPE, field: "role" })?;
    let (key, name) = (PublicKey(token.public_key), text(name));
    Ok(closed(move |cluster, entry| {
        let maker = entry.actor.as_ref().map_or("", |it| &it.name);
        let name = if name.is_empty() { maker } else { &name };
        if restricted(entry).is_some() && name != maker {
            return Err(not_allowed("only an admin may make a token for another name"));
        } else if !cluster.history.has_begun() {
            return Err(Output::refused(
                ErrorCode::Busy,
                "the masters do not know the time of day yet",
            ));
        }
        checked_name(name)?;
        cluster.tokens =
            Tokens(cluster.valid_tokens().map(|(key, _, end_us)| (key, end_us)).collect());
        if cluster.tokens.0.len() >= TOKENS {
            return Err(not_allowed(format!("the cluster has {TOKENS} tokens: revoke some")));
        }
        cluster.access.add(
            (key, Key::new(role, name, maker, entry.log_time_us)),
            &cluster.nodes,
            entry.index,
        )?;
        let end_us = cluster.history.unix_us(entry.log_time_us).saturating_add(token.lifetime_us);
        cluster.tokens.0.insert(key, end_us);
        if role == KeyRole::Deputy {
            cluster
                .access
                .people
                .entry(name.to_owned())
                .or_insert(Person { weight: 1, ..Person::default() });
        }
        Ok(())
    }))
}

impl Cluster {
    /// Returns the tokens that are not revoked, each with its end.
    pub(crate) fn valid_tokens(&self) -> impl Iterator<Item = (PublicKey, &Key, u64)> {
        let tokens = self
            .tokens
            .0
            .iter()
            .filter_map(|(key, end_us)| Some((*key, self.access.keys.get(key)?, *end_us)));
        tokens.filter(|(_, it, _)| !it.is_revoked)
    }

    pub(crate) fn expired_tokens(
        &self,
        log_time_us: u64,
    ) -> impl Iterator<Item = (PublicKey, &Key)> {
        let now_us = self.history.unix_us(log_time_us);
        self.valid_tokens().filter(move |it| it.2 <= now_us).map(|(key, entry, _)| (key, entry))
    }

    pub(crate) fn revoke_expired_tokens(&mut self, at: (LogIndex, u64)) {
        let expired: Vec<_> =
            self.expired_tokens(at.1).map(|(key, it)| (key, it.clone())).collect();
        self.access.revoke(|key, _| expired.binary_search_by_key(&key, |it| it.0).is_ok(), at);
        for (key, Key { name, role, .. }) in expired {
            self.history.add(
                Event::new(EventKind::KeyRevoked, name, format!("{role}, key {key:.12}, expired")),
                at.1,
            );
        }
    }
}
