//! Applies the registrations that have an introduction, and drains of workers.
//!
//! See `vetting.rs` for the checks that a master makes before it proposes a registration.

use node::logic::network::Introduction;
use proto::ids::{Incarnation, LogIndex, NodeId};
use proto::limits::NAME_BYTES;
use proto::messages::node::NodeDrain;
use proto::record::{Message, Record, RecordError};
use proto::status::{ErrorCode, Role};

use super::registration::Registration;
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};

impl Cluster {
    /// Returns the command that registers a node.
    pub(crate) fn registering(new: Registration, by: Option<&Introduction>) -> Command {
        match by.filter(|it| it.start != 0) {
            Some(introduction) => Command::Introduce(new, introduction.clone()),
            None => Command::Register(new),
        }
    }

    /// Returns true if the state lacks this process's introduction.
    pub(crate) fn awaits_introduction(&self, node: NodeId, by: &Introduction) -> bool {
        by.start != 0 && self.profiles.introduction(node) != Some(by)
    }

    /// Refuses a process whose data folder has missed a start of its node. It was copied, or rolled
    /// back.
    pub(crate) fn refuse_outdated(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        by: &Introduction,
    ) -> Result<(), Output> {
        let Some(known) = self.nodes.nodes.get(&node) else { return Ok(()) };
        let known = known.registration.incarnation;
        let is_other = self.profiles.introduction(node).is_some_and(|it| it.start != by.start);
        if incarnation > known || incarnation == known && !is_other {
            return Ok(());
        }
        let text = format!("this is start {incarnation} of node {node}, but start {known} is over");
        Err(Output::refused(ErrorCode::Outdated, text))
    }

    /// Applies [`Command::Introduce`].
    pub(crate) fn introduce(
        &mut self,
        registration: Registration,
        introduction: Introduction,
        index: LogIndex,
    ) -> Output {
        let node = registration.node;
        let weight = registration.weight;
        if let Err(refusal) = self.refuse_outdated(node, registration.incarnation, &introduction) {
            return refusal;
        }
        let output = self.register(registration, index);
        if let (Output::Registered { .. }, Some(known)) = (&output, self.nodes.nodes.get_mut(&node))
        {
            // A storage node that had to wait gets its weight within one incarnation.
            known.registration.weight = weight;
            self.profiles.introduce(node, introduction);
        }
        output
    }
}

/// Decodes a `node_drain` record into its change.
pub(crate) fn drain(record: &Record<'_>) -> Result<Change, RecordError> {
    let (drain, [reason]) = record.open::<NodeDrain, 1>()?;
    let reason = str::from_utf8(reason).ok().filter(|it| it.len() <= NAME_BYTES).map(str::to_owned);
    let reason =
        reason.ok_or(RecordError::Part { message_type: NodeDrain::TYPE, part: "reason" })?;
    let node = NodeId::from(drain.entry_uuid);
    Ok(Box::new(move |cluster, entry| {
        if cluster.nodes.nodes.get(&node).is_none_or(|it| it.registration.role != Role::Worker) {
            return Output::refused(ErrorCode::NotFound, format!("there is no worker {node}"));
        }
        cluster.profiles.set_drain(node, (drain.is_drained == 1).then_some(reason), entry.index);
        Output::done(entry.index)
    }))
}
