//! Matches each reply of a storage node with its request, and passes it to the put, get or register.

use node::logic::network::Link;
use node::logic::refusal::Refusal;
use proto::ids::{NodeId, RequestId};
use proto::messages::file::{
    BlockContent, BlockPlace, BlockPresence, BlockRange, BlockReceipt, BlockReferral, BlockStored,
};
use proto::messages::register::{RegisterValue, RegisterWritten};
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record, RecordError};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::Transfer;
use super::ids::FetchKey;
use super::nodes::NodeRequest;

impl Transfer {
    fn learn_fewer_after(&mut self, fewer_after_ms: u64) {
        self.fewer_after =
            fewer_after_ms.checked_sub(1).map(|ms| Duration(ms.saturating_mul(1_000)));
    }

    pub(super) fn take_record(
        &mut self,
        now: Instant,
        node: NodeId,
        link: Link,
        record: &Record<'_>,
    ) -> Result<(), RecordError> {
        let request = record.request_id();
        match record.message_type() {
            BlockPresence::TYPE => {
                let (head, [present]) = record.open::<BlockPresence, 1>()?;
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Query(keys)) => {
                        self.nodes.clear_unavailable(node);
                        self.learn_fewer_after(head.fewer_after_ms);
                        self.take_presence(now, node, &keys, present, head.stamp);
                    }
                    other => self.unexpected(now, node, other),
                }
            }
            BlockStored::TYPE => {
                let stored: BlockStored = record.read()?;
                self.nodes.count_put(now, node, request);
                self.nodes.time_block(now, node, request);
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Put(key)) => {
                        self.nodes.clear_unavailable(node);
                        self.learn_fewer_after(stored.fewer_after_ms);
                        self.take_stored(now, node, key, request, &stored);
                    }
                    other => self.unexpected(now, node, other),
                }
            }
            BlockContent::TYPE => {
                let (head, [content]) = record.open::<BlockContent, 1>()?;
                if let Some(key) = self.content_arrived(now, node, link, request, content) {
                    self.take_content(now, node, key, &head, record.share(content));
                }
            }
            BlockRange::TYPE => {
                let (head, [proof, content]) = record.open::<BlockRange, 2>()?;
                if let Some(key) = self.content_arrived(now, node, link, request, content) {
                    self.take_range(now, node, key, &head, proof, record.share(content));
                }
            }
            BlockPlace::TYPE => {
                let (place, [path]) = record.open::<BlockPlace, 1>()?;
                self.nodes.time_block(now, node, request);
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Get(key)) => self.take_place(now, node, key, &place, path),
                    other => self.unexpected(now, node, other),
                }
            }
            BlockReferral::TYPE => {
                let (referral, [address]) = record.open::<BlockReferral, 1>()?;
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Get(key))
                        if self.leave_holder(now, node, key, "it names another") => {}
                    Some(NodeRequest::Get(key)) => {
                        self.take_referral(now, (node, key), &referral, address)
                    }
                    other => self.unexpected(now, node, other),
                }
            }
            RegisterValue::TYPE => {
                let (answer, [value]) = record.open::<RegisterValue, 1>()?;
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Register(key)) => {
                        let view = &mut self.view;
                        self.registers.take_value(now, view, (node, key), &answer, value);
                    }
                    other => self.unexpected(now, node, other),
                }
            }
            RegisterWritten::TYPE => {
                let answer: RegisterWritten = record.read()?;
                match self.nodes.answered(now, node, request) {
                    Some(NodeRequest::Register(key)) => {
                        self.registers.take_written(now, &mut self.view, (node, key), &answer);
                    }
                    other => self.unexpected(now, node, other),
                }
            }
            ErrorReply::TYPE => {
                let refusal = Refusal::from_record(record)?;
                self.take_refusal(now, node, request, refusal);
            }
            _ => self.unexpected_records += 1,
        }
        Ok(())
    }

    /// Ends the request that `content` answers, and returns its fetch.
    fn content_arrived(
        &mut self,
        now: Instant,
        node: NodeId,
        link: Link,
        request: RequestId,
        content: &[u8],
    ) -> Option<FetchKey> {
        if content.len() as u64 >= proto::limits::RECEIPTED_BYTES {
            let mut receipt = proto::record::encode(&BlockReceipt::default(), &[]);
            proto::record::set_request_id(&mut receipt, request);
            self.nodes.tell(link, receipt);
        }
        self.nodes.count_content(now, node, content.len() as u64);
        self.nodes.time_block(now, node, request);
        match self.nodes.answered(now, node, request) {
            Some(NodeRequest::Get(key)) => Some(key),
            other => {
                self.unexpected(now, node, other);
                None
            }
        }
    }

    /// Handles a record that does not match the request with its number. Usually it is a late reply
    /// to an abandoned request.
    fn unexpected(&mut self, now: Instant, node: NodeId, asked: Option<NodeRequest>) {
        self.unexpected_records += 1;
        if let Some(asked) = asked {
            self.request_failed(now, node, asked, "it answered something else");
        }
    }

    pub(super) fn answer_failed(
        &mut self,
        now: Instant,
        node: NodeId,
        request: RequestId,
        why: &str,
    ) {
        if let Some(asked) = self.nodes.answered(now, node, request) {
            self.request_failed(now, node, asked, why);
        }
    }

    fn take_refusal(&mut self, now: Instant, node: NodeId, request: RequestId, refusal: Refusal) {
        let is_outdated = self.nodes.is_outdated(node, request);
        let Some(asked) = self.nodes.answered(now, node, request) else {
            self.unexpected_records += 1;
            return;
        };
        match (refusal.code, asked) {
            (_, NodeRequest::Get(key)) if self.nodes.is_holder(node) => {
                self.leave_holder(now, node, key, &refusal.text);
            }
            (_, NodeRequest::Register(key)) => {
                self.registers.refused(now, &mut self.view, (node, key), &refusal);
            }
            (ErrorCode::Busy, asked) => {
                let wait = refusal.retry_after;
                let wait = wait.clamp(Duration::from_millis(1), Duration::from_secs(5));
                self.nodes.hold(now, node, &asked, now + wait);
                match asked {
                    NodeRequest::Get(key) => self.get_busy(now, node, key),
                    other => self.ask_again(now, node, other),
                }
            }
            // The node may just not know the newest ring yet.
            (ErrorCode::Unavailable, asked @ (NodeRequest::Put(_) | NodeRequest::Query(_)))
                if self.nodes.should_retry_unavailable(now, node) =>
            {
                let wait = refusal.retry_after;
                let wait = wait.clamp(Duration::from_millis(10), Duration::from_millis(250));
                self.nodes.pause(node, now + wait);
                self.view.want_refresh(now);
                self.ask_again(now, node, asked);
            }
            // The block was already placed and requested again with a newer ring.
            (ErrorCode::StaleRing, _) if is_outdated => {}
            (ErrorCode::StaleRing, asked) => self.ring_refused(asked),
            (code, NodeRequest::Get(key)) => self.get_refused(now, node, key, code, &refusal.text),
            (code, NodeRequest::Put(key)) => self.put_refused(now, node, key, code, refusal.text),
            (code, NodeRequest::Query(keys)) => {
                for key in keys {
                    self.put_refused(now, node, key, code, refusal.text.clone());
                }
            }
        }
    }

    /// Makes the blocks of a refused request wait for a newer ring. The node does not count as
    /// dead.
    fn ring_refused(&mut self, asked: NodeRequest) {
        self.view.want_newer_than(self.view.version());
        match asked {
            NodeRequest::Get(key) => self.get_waits_for_ring(key),
            NodeRequest::Put(key) => self.put_waits_for_ring(key),
            NodeRequest::Query(keys) => {
                keys.into_iter().for_each(|key| self.put_waits_for_ring(key))
            }
            // Registers track their ring versions themselves.
            NodeRequest::Register(_) => {}
        }
    }
}
