//! Serves the replicated state to `remuda cluster backup`, piece by piece.

use consensus::StateMachine;
use node::logic::network::{Peer, Sender};
use proto::ids::{LogIndex, RequestId};
use proto::messages::recovery::{BackupPiece, BackupQuery};
use proto::record::{Record, RecordError, encode};
use proto::status::ErrorCode;
use proto::time::Duration;

use crate::logic::effects::{Effect, send};
use crate::logic::master::{Backup, Master};
use crate::logic::memory::reply_target::{ExpectedReply, ReplyTarget};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;

const PIECE_BYTES: usize = 1 << 20;

/// How long a master keeps an encoded state after the last request for it.
pub(super) const KEPT: Duration = Duration::from_secs(30);

impl Master {
    pub(crate) fn on_backup_query(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let query = record.read::<BackupQuery>()?;
        if query.index == 0 {
            self.read(self.now, ReplyTarget::peer(sender, record, ExpectedReply::Backup), effects);
        } else if self.backup.as_ref().is_some_and(|backup| backup.index == LogIndex(query.index)) {
            self.send_piece(sender.peer, record.request_id(), query.offset, effects);
        } else {
            let text = "the state that was begun is no longer kept: start the backup again";
            self.refuse(sender, record, &Output::refused(ErrorCode::Lapsed, text), effects);
        }
        Ok(())
    }

    /// Encodes the state after a read round, so that it has every acknowledged change.
    pub(crate) fn begin_backup(
        &mut self,
        peer: Peer,
        request: RequestId,
        effects: &mut Vec<Effect>,
    ) {
        let index = self.member.applied_index();
        let state = Cluster::encode(self.cluster());
        self.backup =
            Some(Backup { index, log_time_us: self.log_time_us(), state, until: self.now });
        self.send_piece(peer, request, 0, effects);
    }

    fn send_piece(
        &mut self,
        peer: Peer,
        request: RequestId,
        offset: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(backup) = &mut self.backup else { return };
        backup.until = self.now + KEPT;
        let piece = BackupPiece {
            index: backup.index.0,
            cluster_uuid: self.cluster_uuid.to_wire(),
            log_time_us: backup.log_time_us,
            total_bytes: backup.state.len() as u64,
            ..BackupPiece::default()
        };
        send(peer, request, encode(&piece, &[piece_of(&backup.state, offset)]), effects);
    }
}

/// Returns the piece that begins at `offset`.
pub(super) fn piece_of(bytes: &[u8], offset: u64) -> &[u8] {
    let rest = bytes.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
    &rest[..rest.len().min(PIECE_BYTES)]
}
