//! Serves the list of keepers, piece by piece.

use node::logic::network::{Peer, Sender};
use proto::access::{Reader, may_send};
use proto::ids::{LogIndex, RequestId};
use proto::messages::loss::{KeeperPiece, KeeperQuery, LossReport};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::ErrorCode;

use super::backups::{KEPT, piece_of};
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::{ExpectedReply, ReplyTarget};
use crate::logic::replicated::applying::output::Output;

/// The most lists that a master keeps for their readers at once.
const LISTS: usize = 4;

impl Master {
    pub(crate) fn on_keeper_query(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let KeeperQuery { index, offset, .. } = record.read()?;
        let may_report =
            sender.permit.is_none_or(|it| may_send(it.role, sender.role, LossReport::TYPE));
        let reader = match self.cluster().asker(sender.permit.map(|permit| permit.key)) {
            Ok(asker) => asker.reader,
            Err(refusal) => {
                self.refuse(sender, record, &refusal, effects);
                return Ok(());
            }
        };
        if index == 0 {
            let wanted = ExpectedReply::Keepers { reader, may_report };
            self.read(self.now, ReplyTarget::peer(sender, record, wanted), effects);
        } else {
            let asker = (sender.peer, record.request_id());
            self.send_keepers(asker, (LogIndex(index), reader), offset, may_report, effects);
        }
        Ok(())
    }

    /// Encodes the list after a read round, so that it has every acknowledged change.
    pub(crate) fn begin_keepers(
        &mut self,
        asker: (Peer, RequestId),
        reader: Reader,
        may_report: bool,
        effects: &mut Vec<Effect>,
    ) {
        let cluster = self.member.state();
        let list = (cluster.applied.max(LogIndex(1)), reader);
        if !self.keeper_lists.contains_key(&list) {
            if self.keeper_lists.len() >= LISTS {
                self.keeper_lists.pop_first();
            }
            self.keeper_lists.insert(list, (cluster.keepers_for(reader).encode(), self.now));
        }
        self.send_keepers(asker, list, 0, may_report, effects);
    }

    fn send_keepers(
        &mut self,
        (peer, request): (Peer, RequestId),
        (index, reader): (LogIndex, Reader),
        offset: u64,
        may_report: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Some((list, until)) = self.keeper_lists.get_mut(&(index, reader)) else {
            let text = "the list that was begun is no longer kept: read it from its beginning";
            let refusal = Output::refused(ErrorCode::Lapsed, text);
            return self.send_refusal(peer, request, KeeperQuery::TYPE, &refusal, effects);
        };
        *until = self.now + KEPT;
        let piece = KeeperPiece {
            index: index.0,
            total_bytes: list.len() as u64,
            may_report: may_report.into(),
            ..KeeperPiece::default()
        };
        send(peer, request, encode(&piece, &[piece_of(list, offset)]), effects);
    }
}
