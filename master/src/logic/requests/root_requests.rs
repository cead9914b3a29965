//! Answers `root_query`, which programs of earlier releases send. See `keeper_requests.rs` for today's.

use node::logic::network::Peer;
use proto::access::OwnerId;
use proto::ids::{LogIndex, RequestId};
use proto::limits;
use proto::messages::sweep::{RootList, RootQuery};
use proto::record::encode;
use proto::status::ErrorCode;
use proto::wire::bytes_of;

use super::roots::Roots;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::replicated::applying::output::Output;

impl Master {
    /// Sends one page of the roots. The request for the first page fixes the log index of the list.
    pub(crate) fn list_roots(
        &mut self,
        peer: Peer,
        request: RequestId,
        query: &RootQuery,
        effects: &mut Vec<Effect>,
    ) {
        let round = self.cluster().collections.round();
        if query.sweep_round > round {
            let text =
                format!("this master is behind: it knows round {round} of garbage collection");
            let refusal = Output::refused(ErrorCode::Busy, text);
            return self.send_refusal(peer, request, 0, &refusal, effects);
        }
        let owner = OwnerId(query.owner_uuid.value());
        if query.index == 0 {
            self.roots = Some(Roots::of(self.cluster(), owner));
        }
        let is_asked = |roots: &&Roots| {
            query.index == 0 || (roots.index, roots.owner) == (LogIndex(query.index), owner)
        };
        let Some(roots) = self.roots.as_ref().filter(is_asked) else {
            let text = "the list that was begun is no longer kept: read it from its beginning";
            let refusal = Output::refused(ErrorCode::Lapsed, text);
            return self.send_refusal(peer, request, 0, &refusal, effects);
        };
        let after = usize::try_from(query.after).unwrap_or(usize::MAX).min(roots.roots.len());
        let end = (after + limits::ROOTS_PER_LIST).min(roots.roots.len());
        let list = RootList {
            index: roots.index.0,
            root_total: roots.roots.len() as u64,
            ..RootList::default()
        };
        send(peer, request, encode(&list, &[bytes_of(&roots.roots[after..end])]), effects);
    }

    /// Drops the list once its round has a live set or has ended.
    pub(crate) fn drop_roots(&mut self) {
        let collections = &self.member.state().collections;
        let is_needed =
            |roots: &Roots| roots.round == collections.round() && collections.live_set().is_empty();
        if self.roots.as_ref().is_some_and(|roots| !is_needed(roots)) {
            self.roots = None;
        }
    }
}
