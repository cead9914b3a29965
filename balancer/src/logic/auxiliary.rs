//! The primary's side of the dispatch limits: sends them to the auxiliary and holds tasks back
//! until the auxiliary acknowledges.
//!
//! An auxiliary first receives all limits (*learning*) and is then *in sync*: the primary
//! dispatches only within limits that the auxiliary knows. An auxiliary that does not respond for
//! [`PATIENCE`] is *leaving*. The primary continues without it only after the masters have logged
//! it as absent. See `marks.rs` for how the limits are chosen.

use std::collections::{BTreeSet, VecDeque};

use node::logic::network::{Link, NetworkEffect, Peer, Sender};
use proto::ids::{Epoch, Incarnation, JobId, LogIndex, NodeId, RequestId};
use proto::messages::node::{DealBound, DealMark, DealMarkReply, LeaseReply};
use proto::record::encode;
use proto::status::AuxiliaryState;
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::marks::Bound;
use super::tasks::Tasks;

/// The link to the auxiliary.
pub(super) const AUXILIARY_LINK: Link = Link(1);

/// How long a dispatch limit may stay unacknowledged.
const PATIENCE: Duration = Duration::from_millis(500);

/// The interval between resends, which allows two before the timeout.
const REPEAT: Duration = Duration::from_millis(150);

/// The delay before reconnecting to an unresponsive auxiliary.
const PAUSE: Duration = Duration::from_millis(500);

/// The timeout for opening the link.
const OPENING: Duration = Duration::from_secs(2);

/// The maximum number of dispatch limits in one message (32 KiB).
const BOUNDS: usize = 1_000;

/// The identity and address of the auxiliary.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    node: NodeId,
    incarnation: Incarnation,
    address: String,
}

/// The auxiliary's synchronization state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The auxiliary receives nothing, and dispatching does not wait for it.
    #[default]
    Absent,
    /// The auxiliary is receiving all limits. Dispatching already waits for it.
    Learning,
    /// The auxiliary knows all limits. The primary reports this to the masters.
    InStep,
    /// The auxiliary is unresponsive. The primary reports this to the masters.
    Leaving,
}

/// The message that awaits acknowledgement.
#[derive(Clone, Debug)]
struct UnderWay {
    bounds: Vec<Bound>,
    record: Vec<u8>,
    sent_at: Instant,
    repeat_at: Instant,
}

/// The primary's state for its auxiliary during one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Auxiliary {
    place: Option<Place>,
    epoch: Epoch,
    phase: Phase,
    /// The last request sent before the auxiliary timed out. The masters' reply to this or an
    /// earlier request may predate the report that the auxiliary is in sync.
    left_after: RequestId,
    /// The auxiliary that the masters may have logged as in sync under `epoch`, until they report
    /// otherwise.
    claimed: Option<(NodeId, Incarnation)>,
    /// The auxiliary's state as the masters last reported it.
    shown: Option<AuxiliaryState>,
    is_connected: bool,
    /// When to open the link, or to reopen it if the other side has not answered.
    open_at: Instant,
    is_open: bool,
    /// The number of the last message under `epoch`. It keeps counting when synchronization
    /// restarts, so that the auxiliary does not mistake a new message for an old one.
    last_mark: u64,
    under_way: Option<UnderWay>,
    /// The limits that the initial synchronization has yet to send.
    rest: VecDeque<Bound>,
}

/// The primary's state that accompanies the dispatch limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Primary {
    pub(super) group: u64,
    /// The primary's position in the feed, or `None` while it rereads the feed. In that case the
    /// auxiliary must not assume that an unknown job has ended.
    pub(super) feed: Option<LogIndex>,
    /// The total number of slots of the primary's workers.
    pub(super) slot_count: u32,
    /// The primary's last request to the masters.
    pub(super) last_request: RequestId,
}

impl Auxiliary {
    /// Returns the auxiliary's state and incarnation, for the next lease renewal.
    pub(super) fn state(&self) -> (AuxiliaryState, Incarnation) {
        let state = match self.phase {
            Phase::InStep => AuxiliaryState::InStep,
            Phase::Leaving => AuxiliaryState::Absent,
            _ if self.is_claimed() => AuxiliaryState::Absent,
            Phase::Absent | Phase::Learning => AuxiliaryState::Unknown,
        };
        let incarnation = self.place.as_ref().map_or(Incarnation(0), |place| place.incarnation);
        (state, incarnation)
    }

    /// Returns true if the masters should learn the auxiliary's state immediately.
    pub(super) fn is_news(&self) -> bool {
        let (state, _) = self.state();
        state != AuxiliaryState::Unknown && self.shown != Some(state)
    }

    /// Returns true if the auxiliary is in sync, as far as this primary knows.
    pub(super) fn is_in_step(&self) -> bool {
        self.phase == Phase::InStep
    }

    /// Returns true if the masters may wrongly consider the auxiliary in sync. If it were promoted,
    /// it would treat the tasks dispatched from now on as not dispatched.
    pub(super) fn forbids_dealing(&self) -> bool {
        self.phase == Phase::Absent && self.is_claimed()
    }

    fn is_claimed(&self) -> bool {
        self.claimed.is_some() && self.claimed == self.whom()
    }

    fn whom(&self) -> Option<(NodeId, Incarnation)> {
        self.place.as_ref().map(|place| (place.node, place.incarnation))
    }

    /// Drops the auxiliary, because this balancer is not the primary or the epoch changed.
    pub(super) fn dismiss(&mut self, tasks: &mut Tasks, effects: &mut Vec<NetworkEffect>) {
        self.let_go(tasks, effects);
        let (epoch, last_mark, claimed) = (self.epoch, self.last_mark, self.claimed);
        *self = Auxiliary { epoch, last_mark, claimed, ..Auxiliary::default() };
    }

    /// Stops waiting for the auxiliary.
    fn let_go(&mut self, tasks: &mut Tasks, effects: &mut Vec<NetworkEffect>) {
        self.phase = Phase::Absent;
        self.under_way = None;
        self.rest.clear();
        tasks.unbind();
        if std::mem::take(&mut self.is_open) {
            effects.push(NetworkEffect::Close { link: AUXILIARY_LINK });
        }
        self.is_connected = false;
    }

    /// Handles the auxiliary's identity and logged state from the reply to a lease renewal.
    pub(super) fn told(
        &mut self,
        now: Instant,
        (request, reply): (RequestId, &LeaseReply),
        address: &str,
        tasks: &mut Tasks,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let node = NodeId::from(reply.auxiliary_uuid);
        let place = (!node.is_nil() && !address.is_empty()).then(|| Place {
            node,
            incarnation: Incarnation(reply.auxiliary_incarnation),
            address: address.to_owned(),
        });
        let epoch = Epoch(reply.epoch);
        if (&place, epoch) != (&self.place, self.epoch) {
            // The log does not list any other auxiliary as in sync.
            self.dismiss(tasks, effects);
            if epoch != self.epoch {
                (self.epoch, self.last_mark, self.claimed) = (epoch, 0, None);
            }
            (self.place, self.open_at) = (place, now);
        }
        self.shown = AuxiliaryState::from_wire(reply.auxiliary);
        match (self.phase, self.shown) {
            (Phase::Leaving, Some(AuxiliaryState::Absent)) if request > self.left_after => {
                self.claimed = None;
                self.let_go(tasks, effects);
                self.open_at = now + PAUSE;
            }
            (Phase::Absent, Some(AuxiliaryState::Absent)) => self.claimed = None,
            (Phase::Absent, Some(AuxiliaryState::InStep)) => self.claimed = self.whom(),
            _ => {}
        }
    }

    /// Handles a link that the other side accepted, for the first time or again.
    pub(super) fn connected(
        &mut self,
        now: Instant,
        sender: &Sender,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let is_meant =
            |place: &Place| (place.node, place.incarnation) == (sender.node, sender.incarnation);
        self.is_connected = self.place.as_ref().is_some_and(is_meant);
        if !self.is_connected {
            return;
        }
        if let Some(under_way) = &mut self.under_way {
            under_way.repeat_at = now + REPEAT;
            send(under_way.record.clone(), effects);
        }
    }

    /// Handles a link that the other side refused.
    pub(super) fn refused(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        self.close(now, effects);
    }

    fn close(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        self.is_connected = false;
        self.open_at = now + PAUSE;
        if std::mem::take(&mut self.is_open) {
            effects.push(NetworkEffect::Close { link: AUXILIARY_LINK });
        }
    }

    /// Handles an acknowledgement of dispatch limits. Returns true if more tasks may be dispatched.
    pub(super) fn acknowledged(&mut self, reply: &DealMarkReply, tasks: &mut Tasks) -> bool {
        let of = (Epoch(reply.epoch), Incarnation(reply.auxiliary_incarnation));
        let is_meant = |place: &Place| (self.epoch, place.incarnation) == of;
        if !self.place.as_ref().is_some_and(is_meant) || { reply.mark } != self.last_mark {
            return false;
        }
        let is_waited_for = matches!(self.phase, Phase::Learning | Phase::InStep);
        let Some(under_way) = self.under_way.take_if(|_| is_waited_for) else {
            return false;
        };
        tasks.admit(&under_way.bounds)
    }

    /// Does the work that is due: opens the link, resends unacknowledged limits and sends the next
    /// ones.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        primary: &Primary,
        tasks: &mut Tasks,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if let Some(under_way) = &mut self.under_way {
            if now >= under_way.sent_at + PATIENCE {
                match self.phase {
                    // The primary has not yet reported the auxiliary as in sync.
                    Phase::Learning => self.let_go(tasks, effects),
                    _ => {
                        (self.phase, self.left_after) = (Phase::Leaving, primary.last_request);
                    }
                }
                self.under_way = None;
                self.close(now, effects);
            } else if now >= under_way.repeat_at && self.is_connected {
                under_way.repeat_at = now + REPEAT;
                send(under_way.record.clone(), effects);
            }
        }
        if let Some(place) = &self.place
            && !self.is_connected
            && now >= self.open_at
        {
            let address = place.address.clone();
            effects.push(NetworkEffect::Open { link: AUXILIARY_LINK, address });
            (self.is_open, self.open_at) = (true, now + OPENING);
        }
        if self.is_connected && self.under_way.is_none() {
            self.tell(now, primary, tasks, effects);
        }
    }

    fn tell(
        &mut self,
        now: Instant,
        primary: &Primary,
        tasks: &mut Tasks,
        effects: &mut Vec<NetworkEffect>,
    ) {
        match self.phase {
            // Tasks in doubt would make the auxiliary treat far too many tasks as dispatched.
            Phase::Absent => {
                let is_settled = tasks.doubt.is_none() && !tasks.has_questions();
                if is_settled && self.shown == Some(AuxiliaryState::Absent) {
                    self.phase = Phase::Learning;
                    self.rest = tasks.bind(primary.slot_count).into();
                    let bounds = self.next_rest();
                    self.send(now, primary, bounds, 1, effects);
                }
            }
            Phase::Learning if !self.rest.is_empty() => {
                let bounds = self.next_rest();
                self.send(now, primary, bounds, 0, effects);
            }
            Phase::Learning | Phase::InStep => {
                (self.phase, self.claimed) = (Phase::InStep, self.whom());
                let bounds = tasks.next_bounds(primary.slot_count, BOUNDS);
                if !bounds.is_empty() {
                    self.send(now, primary, bounds, 0, effects);
                }
            }
            Phase::Leaving => {}
        }
    }

    fn next_rest(&mut self) -> Vec<Bound> {
        self.rest.drain(..self.rest.len().min(BOUNDS)).collect()
    }

    fn send(
        &mut self,
        now: Instant,
        primary: &Primary,
        bounds: Vec<Bound>,
        is_complete: u8,
        effects: &mut Vec<NetworkEffect>,
    ) {
        self.last_mark += 1;
        let message = DealMark {
            group: primary.group,
            epoch: self.epoch.0,
            auxiliary_incarnation: self.state().1.0,
            mark: self.last_mark,
            feed_index: primary.feed.map_or(u64::MAX, |feed| feed.0),
            is_complete,
            ..DealMark::default()
        };
        let items: Vec<DealBound> = bounds
            .iter()
            .map(|bound| DealBound {
                job_uuid: bound.job.to_wire(),
                first_task: bound.first,
                dealt_below: bound.below,
            })
            .collect();
        let record = encode(&message, &[bytes_of(&items)]);
        send(record.clone(), effects);
        let repeat_at = now + REPEAT;
        self.under_way = Some(UnderWay { bounds, record, sent_at: now, repeat_at });
    }

    /// Panics if tasks wait for the auxiliary although no message for them is pending.
    pub(super) fn check_invariants(&self, tasks: &Tasks) {
        assert_eq!(tasks.is_bound, self.phase != Phase::Absent, "bound by nobody");
        if matches!(self.phase, Phase::Learning | Phase::InStep) {
            let under_way = self.under_way.iter().flat_map(|under_way| &under_way.bounds);
            let told: BTreeSet<JobId> = under_way.chain(&self.rest).map(|it| it.job).collect();
            tasks.check_marks(|id| told.contains(&id));
        }
    }

    /// Returns when [`Auxiliary::tick`] next has work to do.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let under_way = self.under_way.as_ref().map(|under_way| {
            let patience = under_way.sent_at + PATIENCE;
            if self.is_connected { patience.min(under_way.repeat_at) } else { patience }
        });
        let open = (self.place.is_some() && !self.is_connected).then_some(self.open_at);
        [under_way, open].into_iter().flatten().min()
    }
}

fn send(record: Vec<u8>, effects: &mut Vec<NetworkEffect>) {
    effects.push(NetworkEffect::Send { to: Peer::Link(AUXILIARY_LINK), record });
}
