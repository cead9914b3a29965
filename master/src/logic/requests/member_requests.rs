//! Lists and removes the members of the Raft group at an admin's request.

use consensus::{MemberChange, MemberId};
use node::logic::network::{Peer, Sender};
use proto::ids::RequestId;
use proto::messages::recovery::{MemberEntry, MemberRemove};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::ErrorCode;

use super::queries::listing;
use super::routing::client_command;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::{ExpectedReply, ReplyTarget};
use crate::logic::replicated::applying::commands::ClientChange;
use crate::logic::replicated::applying::output::Output;

impl Master {
    pub(crate) fn list_members(&self, peer: Peer, request: RequestId, effects: &mut Vec<Effect>) {
        let entries = self.member.members().iter().map(|(id, info)| {
            let known = self.cluster().nodes.masters().find(|it| it.member == id.0);
            let entry = MemberEntry {
                member: id.0,
                is_voter: info.voter.into(),
                leads: (self.member.leader() == Some(*id)).into(),
                entry_uuid: known.map(|it| it.node).unwrap_or_default().to_wire(),
                ..MemberEntry::default()
            };
            encode(&entry, &[self.members.address_of(*id).unwrap_or_default().as_bytes()])
        });
        for record in listing(self.cluster(), entries.collect()) {
            send(peer, request, record, effects);
        }
    }

    /// Removes a member. If it votes and a learner waits, the learner takes its place in the same
    /// step, so that the cluster never has fewer voters.
    pub(crate) fn on_member_remove(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let member = MemberId(record.read::<MemberRemove>()?.member);
        if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), MemberRemove::TYPE, effects);
            return Ok(());
        }
        let members = self.member.members();
        let learner = members.iter().find(|(_, info)| !info.voter).map(|(id, _)| *id);
        let successor =
            if members.get(&member).is_some_and(|it| it.voter) { learner } else { None };
        let change = match successor {
            Some(learner) => MemberChange::Promote { voters: vec![learner], removed: vec![member] },
            None if members.len() == 1 && members.contains_key(&member) => {
                let text = "this is the last master: first start the one that replaces it";
                self.refuse(sender, record, &Output::refused(ErrorCode::Invalid, text), effects);
                return Ok(());
            }
            None => MemberChange::Remove { member },
        };
        tracing::info!(?change, "an admin removes a master");
        if members.contains_key(&member) {
            let command =
                client_command(sender, record, ClientChange::Message { record: record.to_keep()? });
            self.invoke(self.now, command, Some(sender), ReplyTarget::Discard, effects);
        }
        let who = ReplyTarget::peer(sender, record, ExpectedReply::Removal);
        self.change_members(self.now, change, who, effects);
        Ok(())
    }
}
