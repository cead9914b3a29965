//! Handles requests about the ring: storage reports, users' changes, and activations of register
//! shards.
//!
//! The rules are in `ring`, and `apply` enforces them. This module adds the parts that need the
//! leader's soft state: a node that reports keeps its lease, and a responsive node is removed only
//! with force.

use node::logic::network::{Peer, Sender};
use proto::ids::{LogIndex, NodeId, RequestId, RingVersion};
use proto::limits;
use proto::messages::node::{
    RegisterActivate, RegisterActivated, RegisterMove, RingChange, RingChanged, StorageProgress,
    StorageReport, StorageTold,
};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{ErrorCode, RingAction, Role};
use proto::time::Instant;
use proto::wire::{WireUuid, bytes_of, items_of};

use super::vetting::Hindrance;
use super::zones;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::{ExpectedReply, PendingStorageReport, ReplyTarget};
use crate::logic::replicated::applying::commands;
use crate::logic::replicated::applying::commands::{ClientChange, Command};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::data::ring::ShardMove;

impl Master {
    /// Handles a storage node's progress report.
    pub(crate) fn on_storage_report(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (report, [progress]) = record.open::<StorageReport, 1>()?;
        if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), StorageReport::TYPE, effects);
            return Ok(());
        }
        let message_type = StorageReport::TYPE;
        let [progress] = items_of::<StorageProgress>(progress).unwrap_or_default() else {
            return Err(RecordError::Value { message_type, field: "progress_count" });
        };
        if report.incarnation != sender.incarnation.0 {
            let text = "a storage node reports of itself, as what its hello said it is";
            let refusal = Output::refused(ErrorCode::NotAllowed, text);
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let store = report.store_uuid.into();
        let hindrance = self.hindrance_of_report(sender, effects);
        // A node that cannot take blocks counts as unresponsive, so that others take its place.
        let is_of_use = !matches!(hindrance, Some(Hindrance::Untried | Hindrance::Unreachable(_)))
            && report.cannot_write == 0;
        self.storage.note_writes(sender.node, store, report.write_count);
        if is_of_use {
            self.storage.reported(now, (sender.node, store), *progress, &self.member.state().rings);
            self.storage.note_unreadable(sender.node, report.unreadable_round);
        }
        self.storage.note_room(sender.node, report.is_short_of_space == 1);
        let wanted = PendingStorageReport {
            node: sender.node,
            incarnation: sender.incarnation,
            store,
            term: self.member.term(),
            is_of_use,
            hindrance: hindrance.map(Hindrance::into_text).unwrap_or_default(),
        };
        self.read_at_next_heartbeat(
            now,
            ReplyTarget::peer(sender, record, ExpectedReply::StorageReport(wanted)),
            effects,
        );
        Ok(())
    }

    /// Sends a storage node its instructions and its lease, after a read has confirmed that this
    /// master is still the leader.
    pub(crate) fn reply_to_storage_report(
        &self,
        peer: Peer,
        request: RequestId,
        wanted: &PendingStorageReport,
        effects: &mut Vec<Effect>,
    ) {
        let refused = StorageReport::TYPE;
        if !self.leads() || self.member.term() != wanted.term {
            return self.refuse_follower(peer, request, refused, effects);
        }
        let cluster = self.cluster();
        let known = cluster.nodes.nodes.get(&wanted.node).map(|node| &node.registration);
        if !known.is_some_and(|it| {
            (it.role, it.incarnation, it.store) == (Role::Storage, wanted.incarnation, wanted.store)
        }) {
            let text = "it has not registered, or was forgotten: it must register again";
            let refusal = Output::refused(ErrorCode::OldEpoch, text);
            return self.send_refusal(peer, request, refused, &refusal, effects);
        }
        let (pass_round, scrub_round) = cluster.rings.rounds();
        let lease = self.storage.lease_of(wanted.node, wanted.store, &cluster.rings);
        let reported = StorageTold {
            ring_version: cluster.rings.newest().0,
            lease_ms: if wanted.is_of_use { lease.as_millis() } else { 0 },
            fewer_after_ms: self.setting.fewer_replicas_after.map_or(0, |after| {
                let has_waited = self.storage.longest_silence() >= after;
                if has_waited { 1 } else { after.as_millis() }
            }),
            pass_round,
            scrub_round,
            sweep_round: cluster.collections.round(),
            is_proven: 1,
            ..StorageTold::default()
        };
        let has_collected =
            self.storage.has_collected(wanted.node, wanted.store, cluster.collections.round());
        let is_withheld =
            has_collected || cluster.has_unproven_live_set() || cluster.is_deletion_paused();
        let live_set = if is_withheld { &[] } else { cluster.collections.live_set() };
        // A removed node that still answers hands its registers over.
        let is_gone = |&(node, store): &_| self.storage.is_gone(node, store);
        let given_up = cluster.rings.given_up_stores().into_iter().filter(is_gone);
        let given_up: Vec<WireUuid> = given_up.map(|(_, store)| store.to_wire()).collect();
        let live_set: Vec<WireUuid> = live_set.iter().map(|page| page.to_wire()).collect();
        send(
            peer,
            request,
            encode(
                &reported,
                &[bytes_of(&live_set), wanted.hindrance.as_bytes(), bytes_of(&given_up)],
            ),
            effects,
        );
    }

    /// Handles a user's change to the ring.
    pub(crate) fn on_ring_change(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (asked, [zone]) = record.open::<RingChange, 1>()?;
        if !self.leads() {
            // Only the leader knows which nodes are responsive.
            self.refuse_follower(sender.peer, record.request_id(), RingChange::TYPE, effects);
            return Ok(());
        }
        let message_type = RingChange::TYPE;
        let action = RingAction::from_wire(asked.action)
            .ok_or(RecordError::Value { message_type, field: "action" })?;
        let node = asked.node_uuid.into();
        let zone = (asked.sets_zone == 1).then(|| String::from_utf8_lossy(zone).into_owned());
        let change = match action {
            RingAction::Add => commands::RingChange::Add { node, weight: asked.weight, zone },
            RingAction::Drain => commands::RingChange::Drain { node },
            RingAction::Remove => commands::RingChange::Remove { node },
            RingAction::Rebalance => commands::RingChange::Rebalance,
            RingAction::Scrub => commands::RingChange::Scrub,
            RingAction::Sweep => commands::RingChange::Collection,
            RingAction::Spread => match zones::spread(self.cluster()) {
                Ok(zones) => commands::RingChange::Zones(zones),
                Err(refusal) => {
                    self.refuse(sender, record, &refusal, effects);
                    return Ok(());
                }
            },
        };
        let is_forced = asked.is_forced == 1;
        if action == RingAction::Remove
            && !is_forced
            && let Some(refusal) = self.removal_refusal(node)
        {
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        self.propose(sender, record, ClientChange::Ring { change, is_forced }, effects);
        Ok(())
    }

    /// Returns the refusal for an unforced removal of a member that is or may be responsive.
    ///
    /// A non-member is not refused here, because an earlier copy of this request may have removed
    /// it.
    fn removal_refusal(&self, node: NodeId) -> Option<Output> {
        self.cluster().rings.place(node)?;
        if self.storage.has_lease(node) {
            let text = format!(
                "storage node {node} answers: have it hand over what it has, `remuda ring drain \
                 {node}`, or stop it, and try again ten seconds later, when it takes nothing on any \
                 more; with --force it is removed as it is, and what only it has is lost"
            );
            return Some(Output::refused(ErrorCode::NotAllowed, text));
        }
        (!self.storage.knows_all_leases()).then(|| {
            let text = "this master has just begun to lead, and does not know yet who answers";
            Output::refused(ErrorCode::Busy, text)
        })
    }

    /// Replies that the ring change was applied.
    pub(crate) fn reply_ring_changed(
        peer: Peer,
        request: RequestId,
        version: RingVersion,
        index: LogIndex,
        effects: &mut Vec<Effect>,
    ) {
        let changed =
            RingChanged { ring_version: version.0, index: index.0, ..RingChanged::default() };
        send(peer, request, encode(&changed, &[]), effects);
    }

    /// Handles a storage node's request to activate moved register shards.
    pub(crate) fn on_activate(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (_, [moves]) = record.open::<RegisterActivate, 1>()?;
        let moves = items_of::<RegisterMove>(moves).unwrap_or_default();
        let most = limits::REGISTER_PARTITIONS as usize;
        let refusal = if moves.len() > most {
            let text = format!("{} parts are moved, and there are {most}", moves.len());
            Output::refused(ErrorCode::TooLarge, text)
        } else {
            let moves = moves.iter().map(ShardMove::from).collect();
            let who = ReplyTarget::peer(sender, record, ExpectedReply::Activation);
            self.invoke(now, Command::RegistersActivated { moves }, Some(sender), who, effects);
            return Ok(());
        };
        self.refuse(sender, record, &refusal, effects);
        Ok(())
    }

    /// Replies that the activation was applied.
    pub(crate) fn reply_activated(
        peer: Peer,
        request: RequestId,
        index: LogIndex,
        effects: &mut Vec<Effect>,
    ) {
        let activated = RegisterActivated { index: index.0, ..RegisterActivated::default() };
        send(peer, request, encode(&activated, &[]), effects);
    }
}
