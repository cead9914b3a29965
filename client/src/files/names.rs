//! Sets, resolves, lists and removes the names of files and trees.
//!
//! See [`proto::name`] for the format of a name and its value.

use proto::ids::LogIndex;
use proto::messages::keyspace::KeyRange;
use proto::name::{self, Pointer, mode_key};
use proto::status::ErrorCode;

use crate::connection::blocking::{Client, Page};
use crate::error::ClientError;
use crate::logic::answers::KeyValue;
use crate::logic::jobs::{Compare, Write};
use crate::logic::session::CallFailure;

/// A name and its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    pub name: String,
    /// The target.
    pub pointer: Pointer,
    /// Log index of its last change.
    pub version: LogIndex,
    /// Empty in an open cluster.
    pub owner: String,
    /// True if all members may read it.
    pub is_shared: bool,
}

impl Client {
    /// Points a name at a file or tree, replacing any previous target.
    ///
    /// `stored_round` is the [`stamp`](crate::logic::transfer::PutReport::stamp) of the target's
    /// put, or 0 if something else already refers to the target.
    ///
    /// # Errors
    /// [`ClientError::Name`] for an invalid name, and the errors of [`Client::transact`].
    pub fn set_name(
        &self,
        name: &str,
        pointer: Pointer,
        stored_round: u64,
    ) -> Result<(), ClientError> {
        self.set_name_as(name, pointer, 0o644, stored_round)
    }

    /// Works like [`Client::set_name`], and also stores the permissions of an executable or private
    /// file.
    pub fn set_name_as(
        &self,
        name: &str,
        pointer: Pointer,
        mode: u16,
        stored_round: u64,
    ) -> Result<(), ClientError> {
        let write = Write { key: name::key(name)?, value: Some(pointer.encode()) };
        let is_special = !pointer.is_tree && mode & 0o155 != 0o044;
        let value =
            is_special.then(|| [pointer.encode(), (mode & 0o777).to_le_bytes().to_vec()].concat());
        match self.transact_stored(
            Vec::new(),
            vec![write, Write { key: mode_key(name), value }],
            stored_round,
        )? {
            Some(_) => Ok(()),
            // A transaction without conditions is always applied.
            None => Err(ClientError::OtherAnswer),
        }
    }

    /// Keeps the data that was just stored without a name for a period of garbage collection, also if space is short.
    pub fn spare_unnamed(&self, stored_round: u64) -> Result<(), ClientError> {
        let round = self.ring()?.sweep_round.to_string();
        let write =
            Write { key: name::UNNAMED_ROUND_KEY.to_vec(), value: Some(round.into_bytes()) };
        self.transact_stored(Vec::new(), vec![write], stored_round).map(drop)
    }

    /// Looks up the target of a name.
    ///
    /// # Errors
    /// [`ClientError::NoName`] if the name does not exist, or another [`ClientError`].
    pub fn name(&self, name: &str) -> Result<Named, ClientError> {
        let key = name::key(name)?;
        // A key sorts first among all keys that start with it.
        let first = self.keys(&key, &[], 1)?.items.into_iter().next();
        match first.filter(|it| it.key == key) {
            Some(found) => named(&found),
            None => {
                if self.credentials().is_some() {
                    // The masters refuse this if the name is another person's.
                    let lookup = KeyRange { limit: 1, is_lookup: 1, ..KeyRange::default() };
                    self.ask(&lookup, &[&key, b""])?;
                }
                Err(ClientError::NoName { name: name.to_owned() })
            }
        }
    }

    /// Lets all members read a name, whatever it points to, until it is removed.
    pub fn share_name(&self, name: &str) -> Result<(), ClientError> {
        let mark = Write { key: name::shared_key(name.as_bytes()), value: Some(Vec::new()) };
        self.transact(Vec::new(), vec![mark])?;
        // The masters drop the mark of a name that does not exist, and those of 0.5.0 take it for any key.
        if !self.name(name)?.is_shared {
            let text = "a shared name needs data format 6: upgrade the masters first".to_owned();
            return Err(CallFailure::Refused { code: ErrorCode::Invalid, text }.into());
        }
        Ok(())
    }

    /// Returns the file permissions that are stored with a name, if any.
    pub fn mode_of(&self, named: &Named) -> Result<Option<u16>, ClientError> {
        if named.pointer.is_tree {
            return Ok(None);
        }
        let key = mode_key(&named.name);
        let found = self.keys(&key, &[], 1)?.items.into_iter().find(|it| it.key == key);
        // The permissions count only for the file with which they were stored.
        let mode = |it: KeyValue| it.value.strip_prefix(&*named.pointer.encode())?.try_into().ok();
        Ok(found.and_then(mode).map(u16::from_le_bytes))
    }

    /// Lists the names that start with `prefix` and sort after `after`, in byte order. An empty
    /// `after` starts at the first name.
    pub fn names(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
    ) -> Result<Page<Named, String>, ClientError> {
        let key = |name: &str| [name::PREFIX, name.as_bytes()].concat();
        let after = if after.is_empty() { Vec::new() } else { key(after) };
        let page = self.keys(&key(prefix), &after, limit)?;
        let items: Vec<Named> = page.items.iter().map(named).collect::<Result<_, _>>()?;
        let next = if page.next.is_some() { items.last().map(|it| it.name.clone()) } else { None };
        Ok(Page { items, next })
    }

    /// Removes a name but not its target.
    ///
    /// # Errors
    /// [`ClientError::NoName`] if the name does not exist, or [`ClientError::NameChanged`] if
    /// another client set it meanwhile.
    pub fn remove_name(&self, name: &str) -> Result<(), ClientError> {
        self.remove_unchanged(&self.name(name)?)
    }

    /// Removes a name, unless it has changed since it was read.
    pub fn remove_unchanged(&self, found: &Named) -> Result<(), ClientError> {
        let name = &found.name;
        let key = name::key(name)?;
        let compare = Compare { key: key.clone(), version: found.version };
        match self.transact(
            vec![compare],
            [key, mode_key(name)].map(|key| Write { key, value: None }).into(),
        )? {
            Some(_) => Ok(()),
            None => Err(ClientError::NameChanged { name: name.to_owned() }),
        }
    }
}

fn named(found: &KeyValue) -> Result<Named, ClientError> {
    let name = name::of_key(&found.key).ok_or(ClientError::OtherAnswer)?.to_owned();
    let pointer = Pointer::decode(&found.value)?;
    let KeyValue { version, is_shared, .. } = *found;
    Ok(Named { name, pointer, version, owner: found.owner.clone(), is_shared })
}

#[cfg(test)]
mod tests {
    use proto::ids::FileId;

    use super::*;

    #[test]
    fn a_key_and_value_decode_to_a_name_or_an_error() {
        let pointer = Pointer { is_tree: false, file: FileId(3), length: 4 };
        let key = name::key("data").unwrap();
        let good = KeyValue {
            key,
            value: pointer.encode(),
            version: LogIndex(9),
            owner: String::new(),
            is_shared: false,
        };
        let wanted = Named {
            name: "data".to_owned(),
            pointer,
            version: LogIndex(9),
            owner: String::new(),
            is_shared: false,
        };
        assert_eq!(named(&good).unwrap(), wanted);
        let newer = KeyValue { value: b"\x02".to_vec(), ..good.clone() };
        assert!(matches!(named(&newer), Err(ClientError::Name(_))));
        let other = KeyValue { key: b"name/a/b".to_vec(), ..good };
        assert!(matches!(named(&other), Err(ClientError::OtherAnswer)));
    }
}
