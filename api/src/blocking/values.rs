//! Locks, values and registers, through which programs coordinate.

use std::collections::BTreeSet;
use std::time::Duration;

use client::logic::jobs::{Compare, Write};
use proto::ids::{LogIndex, NodeId};
use uuid::Uuid;

use super::cluster::Cluster;
use crate::background::lock::{Lock, LockMode};
use crate::error::{Error, Result};
use crate::requests::transaction::Transaction;
use crate::view::{Register, Value};

/// The part of the keyspace that belongs to users.
const PREFIX: &str = "kv/";

/// The longest delay in noticing that another client has a lock.
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// # Locks, values and registers
impl Cluster {
    /// Waits until this process holds a lock.
    pub fn lock(&self, name: &str, mode: LockMode) -> Result<Lock> {
        let lock = Lock::claim(self.client(), name, mode)?;
        while lock.wait(Duration::from_secs(60))? != Some(true) {}
        Ok(lock)
    }

    /// Takes a lock if it is free.
    pub fn try_lock(&self, name: &str, mode: LockMode) -> Result<Option<Lock>> {
        let lock = Lock::claim(self.client(), name, mode)?;
        loop {
            match lock.wait(LOCK_INTERVAL)? {
                Some(true) => return Ok(Some(lock)),
                Some(false) => break lock.0.drop_here(),
                None => {}
            }
        }
        Ok(None)
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    pub fn value(&self, key: &str) -> Result<Option<Value>> {
        // A key sorts first among all keys that start with it.
        let first = self.client().keys(&stored(key), b"", 1)?.items.pop();
        Ok(first.filter(|it| it.key == stored(key)).map(|it| Value::of(it, PREFIX)))
    }

    /// Lists the keys that begin with `prefix`, in order.
    pub fn values(&self, prefix: &str) -> Result<Vec<Value>> {
        let mut all = Vec::new();
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let page = self.client().keys(&stored(prefix), &after, 0)?;
            all.extend(page.items.into_iter().map(|it| Value::of(it, PREFIX)));
            next = page.next;
        }
        Ok(all)
    }

    /// Sets the value of a key.
    pub fn set_value(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<()> {
        self.transact(Transaction::new().set(key, value)).map(drop)
    }

    /// Removes a key, if it exists.
    pub fn remove_value(&self, key: &str) -> Result<()> {
        self.transact(Transaction::new().remove(key)).map(drop)
    }

    /// Applies a transaction. Returns the new version, or `None` if a condition does not hold.
    pub fn transact(&self, transaction: &Transaction) -> Result<Option<u64>> {
        let mut writes = Vec::new();
        let mut written = BTreeSet::new();
        for (key, value) in &transaction.changes {
            if !written.insert(key) {
                return Err(Error::invalid(format!(
                    "the key {key:?} is changed twice: keep one change"
                )));
            } else if value.as_ref().is_some_and(|it| it.len() > Transaction::VALUE_BYTES) {
                let text = format!(
                    "the value is too long: a key holds at most {} bytes",
                    Transaction::VALUE_BYTES
                );
                return Err(Error::invalid(text).with_hint(
                    "store it as a file (remuda put) and write the file:UUID to the key",
                ));
            }
            writes.push(Write { key: stored(key), value: value.clone() });
        }
        let compare =
            |(key, at): &(String, u64)| Compare { key: stored(key), version: LogIndex(*at) };
        let compares = transaction.conditions.iter().map(compare).collect();
        Ok(self.client().transact(compares, writes)?.map(|version| version.0))
    }

    /// Reads a register.
    pub fn register(&self, address: u64) -> Result<Register> {
        Ok(Register::of(address, self.client().begin_register_read(address).wait()??))
    }

    /// Writes a register, and returns it as it is stored.
    pub fn set_register(&self, address: u64, value: impl Into<Vec<u8>>) -> Result<Register> {
        Ok(Register::of(address, self.client().begin_register_write(address, value).wait()??))
    }

    /// Returns one storage node's copy of a register, which may be stale.
    pub fn register_copy(&self, address: u64, node: Uuid) -> Result<Register> {
        let copy = self.client().register_local(address, NodeId(node.as_u128()))?;
        Ok(Register::of(address, copy.unwrap_or_default()))
    }
}

fn stored(key: &str) -> Vec<u8> {
    format!("{PREFIX}{key}").into_bytes()
}
