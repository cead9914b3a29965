//! Keeps garbage collection from deleting the blocks of an upload in progress.
//!
//! A protection lists the blocks that its puts have stored. In each new round, a renewal searches for
//! them, which stamps them again.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::NetworkEffect;
use proto::ids::BlockId;
use proto::status::BlockKind;
use proto::time::Instant;

use super::ids::{ProtectionId, PutId};
use super::protection_state::{Group, Renewal};
use super::put_state::{ACTIVE_BLOCKS, PutTerms, SourceBlock};
use super::{Transfer, TransferError};

impl Transfer {
    /// Adds the blocks of a put that has just begun to a protection, as they become durable.
    pub(crate) fn protect(&mut self, put: PutId, protection: ProtectionId) {
        if let Some(put) = self.puts.puts.get_mut(&put) {
            put.protection = Some(protection);
        }
    }

    pub(crate) fn begin_protection(&mut self, protection: ProtectionId) {
        self.protections.blocks.insert(protection, BTreeMap::new());
    }

    /// Leaves the blocks of a protection to garbage collection.
    pub(crate) fn end_protection(&mut self, protection: ProtectionId) {
        self.protections.blocks.remove(&protection);
    }

    /// Returns the lowest stamp of a protection's blocks, or `None` if one of them is gone.
    pub(crate) fn protected_stamp(&self, protection: ProtectionId) -> Option<u64> {
        let oldest = self.protections.blocks.get(&protection)?.keys().next();
        Some(oldest.map_or(self.sweep_round, |group| group.stamp))
    }

    /// Begins to stamp all protected blocks with the newest known round.
    pub(crate) fn renew_protections<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        effects: &mut Vec<E>,
    ) {
        self.protections.is_renewal_due = true;
        self.advance(now, effects);
    }

    /// Starts a renewal for each protection that needs one, as far as the limit of blocks allows.
    pub(super) fn start_renewals(&mut self) {
        if !std::mem::take(&mut self.protections.is_renewal_due) {
            return;
        }
        let running = self.protections.renewals.values();
        let busy: BTreeSet<ProtectionId> =
            running.clone().map(|renewal| renewal.protection).collect();
        let mut room = ACTIVE_BLOCKS - running.map(|renewal| renewal.blocks.len()).sum::<usize>();
        let mut renewals = Vec::new();
        for (&protection, groups) in &self.protections.blocks {
            let Some((&group, blocks)) = groups.first_key_value() else { continue };
            if room > 0 && group.stamp < self.sweep_round && !busy.contains(&protection) {
                let blocks: Vec<BlockId> = blocks.iter().copied().take(room).collect();
                room -= blocks.len();
                renewals.push(Renewal { protection, group, blocks });
            }
        }
        for renewal in renewals {
            self.last_id += 1;
            let put = PutId(self.last_id);
            let searched = |&block| SourceBlock { block, kind: BlockKind::Content, length: 0 };
            let terms =
                PutTerms { replica_count: renewal.group.replica_count, is_only_found: true };
            self.begin_put(put, renewal.blocks.iter().map(searched).collect(), terms);
            // A renewal must not wait behind the upload that it protects.
            self.puts.unstarted.rotate_right(1);
            self.protections.renewals.insert(put, renewal);
        }
    }

    /// Handles the end of a renewal. `result` has the new stamp of its blocks.
    pub(super) fn end_renewal(&mut self, renewal: Renewal, result: &Result<u64, TransferError>) {
        match *result {
            Ok(stamp) => {
                for block in renewal.blocks {
                    self.protections.remove(renewal.protection, renewal.group, block);
                    self.protections.add(
                        renewal.protection,
                        Group { stamp, ..renewal.group },
                        block,
                    );
                }
                self.protections.is_renewal_due = true;
            }
            // The writer keeps its old stamp, which the masters will refuse.
            Err(TransferError::NotFound { .. }) => self.end_protection(renewal.protection),
            // The next call of `renew_protections` tries again.
            Err(_) => {}
        }
    }
}
