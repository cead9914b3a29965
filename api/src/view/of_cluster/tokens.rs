//! Tokens: the keys with which people and programs use a gateway.

use std::time::Duration;

use node::keys::KeyPair;
use proto::access::PublicKey;
use proto::messages::access::{AccessEntry, AccessToken, TokenQuery};
use proto::status as wire;
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::view::numbers::whole_seconds;
use crate::view::words::KeyRole;

/// A token that is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Token {
    /// The secret. Only the maker of the token gets it.
    pub token: Option<String>,
    /// The public key, which `remuda access` lists and `remuda revoke` takes.
    pub key: String,
    /// Its holder.
    pub name: String,
    /// `viewer` or `deputy`.
    pub role: KeyRole,
    /// The time until it ends.
    #[serde(rename = "left_s", serialize_with = "whole_seconds")]
    #[schemars(with = "u64")]
    pub left: Duration,
}

/// # Tokens
impl Cluster {
    /// Makes a token for a name, or for yourself if that is empty. Only a deputy can write.
    pub fn new_token(&self, name: &str, may_write: bool, lifetime: Duration) -> Result<Token> {
        if may_write {
            // The holder of such a token becomes a person.
            crate::admin::privacy::refuse_idling_by_newcomer(self.client(), name)?;
        }
        let key = KeyPair::generate().map_err(|error| Error::cannot("draw a key", &error))?;
        let role = if may_write { wire::KeyRole::Deputy } else { wire::KeyRole::Viewer };
        let token = AccessToken {
            public_key: key.public().0,
            role: role.to_wire(),
            lifetime_us: proto::time::Duration::from_std(lifetime).as_micros(),
            ..AccessToken::default()
        };
        self.client().ask(&token, &[name.as_bytes()])?;
        let listed = self.tokens()?.into_iter().find(|it| it.key == key.public().to_string());
        let listed =
            listed.ok_or_else(|| Error::new(ErrorKind::Other, "the token has already ended"))?;
        Ok(Token { token: Some(key.token()), left: lifetime, ..listed })
    }

    /// Lists the tokens that are valid, without their secrets.
    pub fn tokens(&self) -> Result<Vec<Token>> {
        let token = |(entry, [name, _]): (AccessEntry, [&[u8]; 2])| Token {
            token: None,
            key: PublicKey(entry.public_key).to_string(),
            name: String::from_utf8_lossy(name).into_owned(),
            role: KeyRole::of(entry.role),
            left: Duration::from_micros(entry.left_us),
        };
        Ok(self
            .client()
            .ask(&TokenQuery::default(), &[])?
            .open()
            .map(|it| it.map(token))
            .collect::<Result<_, _>>()?)
    }

    /// Returns the owner of a job that claims to belong to `claimed`. A closed cluster goes by the key.
    #[doc(hidden)]
    pub fn owner_of(&self, claimed: &str) -> Result<String> {
        Ok(self.client().caller(claimed)?.name)
    }

    /// Returns the name under which this connection's jobs are listed.
    pub fn own_name(&self) -> Result<String> {
        self.owner_of(&client::owner::of_this_process())
    }
}
