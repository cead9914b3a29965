//! Adds tokens to the access list, and revokes them when their time is over.
//!
//! A token ends by the time of day, because log time stands still while a cluster is down. That time may
//! be wrong, so from format 4 on a token returns if the date goes back before its end.

use proto::access::PublicKey;
use proto::ids::LogIndex;
use proto::messages::access::AccessToken;
use proto::record::{Message, Record, RecordError};
use proto::status::{ErrorCode, EventKind, KeyRole};

use super::access::{Key, Person, Tokens, checked_name, not_allowed};
use super::access_changes::{closed, restricted, text};
use crate::logic::replicated::applying::history::Event;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};
use crate::logic::replicated::rules::Rule;

/// The most valid tokens. Each gateway fetches all of them every two seconds.
const TOKENS: usize = 2_000;

/// Decodes an `access_token` record into its change.
pub(crate) fn add(record: &Record<'_>) -> Result<Change, RecordError> {
    let (token, [name]) = record.open::<AccessToken, 1>()?;
    let role =
        KeyRole::from_wire(token.role).filter(|it| matches!(it, KeyRole::Viewer | KeyRole::Deputy));
    let role = role.ok_or(RecordError::Value { message_type: AccessToken::TYPE, field: "role" })?;
    let key = PublicKey(token.public_key);
    let name = text(name);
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
        let is_kept = |key: &PublicKey| {
            cluster
                .access
                .keys
                .get(key)
                .is_some_and(|it| !it.is_revoked || cluster.follows(Rule::ReinstatesTokens))
        };
        cluster.tokens =
            Tokens(cluster.tokens.0.clone().into_iter().filter(|it| is_kept(&it.0)).collect());
        if cluster.valid_tokens().count() >= TOKENS {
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

    /// Makes the tokens valid again that only a wrong date has ended.
    pub(crate) fn reinstate_tokens(&mut self, (index, log_time_us): (LogIndex, u64)) {
        if !self.follows(Rule::ReinstatesTokens) {
            return;
        }
        let now_us = self.history.unix_us(log_time_us);
        for (key, end_us) in self.tokens.0.iter().filter(|it| now_us < *it.1) {
            let has_expired =
                |it: &&Key| it.is_revoked && *end_us <= self.history.unix_us(it.since_us);
            let Some(it) = self.access.keys.get(key).filter(has_expired).cloned() else { continue };
            let detail = format!("{}, key {key:.12}, valid again after a wrong date", it.role);
            self.history.add(Event::new(EventKind::KeyAdded, &it.name, detail), log_time_us);
            self.access.keys.insert(*key, Key { is_revoked: false, since_us: log_time_us, ..it });
            self.access.index = index;
        }
    }

    /// Returns the time until an invitation ends. From format 4 on, time without a leader counts.
    pub(crate) fn invitation_left_us(&self, it: &Key, log_time_us: u64) -> u64 {
        let now_us = match self.follows(Rule::AgesInvitations) {
            true => it.since_us.saturating_add(self.history.elapsed_us(it.since_us, log_time_us)),
            false => log_time_us,
        };
        it.invitation.map_or(0, |(_, until_us)| until_us.saturating_sub(now_us))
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

#[cfg(test)]
mod tests {
    use proto::ids::NodeId;
    use proto::messages::access::AccessRevoke;
    use proto::record::encode;

    use super::*;
    use crate::logic::replicated::applying::commands::{ClientChange, Command};
    use crate::logic::replicated::people::access::Access;
    use crate::logic::replicated::test_cluster::TestCluster;

    const DAY_US: u64 = 86_400_000_000;
    const INVITATION: PublicKey = PublicKey([9; 32]);

    fn set_day(driven: &mut TestCluster, day: u64) {
        driven.apply(&Command::Clock { unix_us: day * DAY_US, leader: NodeId(1), term: 1 });
    }

    fn founded(format: u32) -> TestCluster {
        let mut driven = TestCluster::default();
        driven.cluster.access = Access::founded((PublicKey([8; 32]), NodeId(1)), INVITATION);
        driven.cluster.format = format;
        set_day(&mut driven, 1);
        driven
    }

    #[test]
    fn a_wrong_date_ends_tokens_only_while_it_lasts() {
        let add = |number: u8| {
            let public_key = [number; 32];
            let role = KeyRole::Viewer.to_wire();
            let lifetime_us = 30 * DAY_US;
            let token = AccessToken { public_key, role, lifetime_us, ..AccessToken::default() };
            ClientChange::Message { record: encode(&token, &[format!("p{number}").as_bytes()]) }
        };
        let revoke = |name: &[u8]| ClientChange::Message {
            record: encode(&AccessRevoke::default(), &[name]),
        };
        let valid =
            |it: &TestCluster| Vec::from_iter(it.cluster.valid_tokens().map(|it| it.0.0[0]));
        for (format, wanted) in [(3, &[4][..]), (4, &[3, 4])] {
            let mut driven = founded(format);
            for change in [add(1), add(2), add(3), revoke(b"p1")] {
                driven.change(change);
            }
            set_day(&mut driven, 700);
            assert!(valid(&driven).is_empty());
            driven.change(revoke(b"p2"));
            driven.change(add(4));
            set_day(&mut driven, 2);
            assert_eq!(valid(&driven), wanted);
        }
    }

    #[test]
    fn an_invitation_expires_while_its_cluster_is_off() {
        for (format, day, is_valid) in [(3, 61, true), (4, 61, false), (4, 1, true)] {
            let mut driven = founded(format);
            set_day(&mut driven, 700);
            set_day(&mut driven, day);
            let it = &driven.cluster.access.keys[&INVITATION];
            assert_eq!(driven.cluster.invitation_left_us(it, driven.log_time_us) > 0, is_valid);
        }
    }
}
