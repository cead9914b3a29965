//! Fetches blocks and files from the storage nodes.
//!
//! A fetch tries one owner first, and the next after an error, a timeout or wrong bytes. Every
//! block is verified against its ID, and a manifest against its file. See [`super::nodes`] for the
//! requests in flight.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use proto::ids::{BlockId, FileId, NodeId};
use proto::limits;
use proto::manifest::Manifest;
use proto::messages::file::{BlockContent, BlockGet, BlockPlace};
use proto::record::encode;
use proto::status::{BlockKind, ErrorCode};
use proto::time::{Duration, Instant};

use super::checks::{Checked, RangeProof, Unchecked, Wanted};
use super::get_state::{Expected, Fetch, Get, HEAD, Referral, Target, Tried};
use super::ids::{FetchKey, GetId};
use super::nodes::{Node, NodeRequest};
use super::pace::LARGE_BYTES;
use super::{BlockFile, Output, RETRY_DELAY, Transfer, TransferError, UNREACHABLE};

/// The maximum number of requested but unconsumed bytes per file, for each link that a node may have.
/// Eight blocks is an estimate that lets several nodes send at once.
const FILE_WINDOW: u64 = 8 * limits::BLOCK_BYTES as u64;

/// The assumed size of a block of unknown length while it is in flight.
const UNKNOWN_LENGTH: u64 = 512 << 10;

/// The factor by which a fetch waits longer while its nodes reply `busy`. They are alive, and serve
/// other readers first.
const BUSY_FACTOR: u64 = 20;

/// The same while a large block is probably on its way over a slow link.
const SENDING_FACTOR: u64 = 4;

/// The pause after a node has refused a spare copy. Its load probably explains why the first copy is
/// late, and a node that is done a moment before the other would only send it twice.
const SPARE_PAUSE: Duration = Duration::from_secs(5);

/// The error text for a block that is missing but may come back.
const AWAY: &str = "the storage nodes that may have it stopped responding and left the ring: start them again, or give them up with `remuda ring remove`";

impl Transfer {
    pub(super) fn begin_block(
        &mut self,
        now: Instant,
        get: GetId,
        block: BlockId,
        kind: Option<BlockKind>,
        length: Option<u64>,
    ) {
        self.gets.gets.insert(get, Get::new(Target::Block));
        let length = length.unwrap_or(UNKNOWN_LENGTH);
        let expected = kind.map_or(Expected::Either, Expected::Kind);
        self.begin_fetch(now, FetchKey { get, index: HEAD }, block, expected, length);
    }

    pub(super) fn begin_file(
        &mut self,
        now: Instant,
        get: GetId,
        file: FileId,
        range: Range<u64>,
        length: Option<u64>,
    ) {
        self.gets.gets.insert(get, Get::new(Target::File { file, range }));
        let block_bytes = limits::BLOCK_BYTES as u64;
        let length = match length {
            None => UNKNOWN_LENGTH,
            Some(length) if length <= block_bytes => length,
            Some(length) => 32 * length.div_ceil(block_bytes),
        };
        let key = FetchKey { get, index: HEAD };
        self.begin_fetch(now, key, BlockId(file.0), Expected::Either, length);
    }

    pub(super) fn begin_fetch(
        &mut self,
        now: Instant,
        key: FetchKey,
        block: BlockId,
        expected: Expected,
        length: u64,
    ) {
        let target = self.gets.gets.get(&key.get).map(|it| &it.target);
        let is_block = matches!(target, Some(Target::Block));
        let is_shared = is_block && expected == Expected::Kind(BlockKind::Content);
        let range = target.and_then(Target::pieces);
        let fetch = Fetch {
            referral: if is_shared { Referral::Welcome } else { Referral::Unwanted },
            block,
            expected,
            length: range.as_ref().map_or(length, |range| range.len() as u64),
            range,
            places: Vec::new(),
            owner_count: 0,
            needed_count: 0,
            is_away: false,
            is_rechecking_owners: false,
            failing_since: None,
            busy_since: None,
            is_resting: false,
        };
        self.gets.fetches.insert(key, fetch);
        if let Some(get) = self.gets.gets.get_mut(&key.get) {
            get.fetches += 1;
        }
        self.place_fetch(now, key);
    }

    /// Looks up the nodes that may have a block and queries the first.
    fn place_fetch(&mut self, now: Instant, key: FetchKey) {
        let Some(fetch) = self.gets.fetches.get_mut(&key) else {
            return;
        };
        fetch.is_resting = false;
        if let Referral::Followed(holder) = fetch.referral {
            fetch.referral = Referral::Left(holder);
        }
        self.gets.without_ring.remove(&key);
        fetch.is_rechecking_owners = false;
        let Some(places) = self.view.places(fetch.block) else {
            self.view.want_newer_than(self.view.version());
            fetch.places.clear();
            self.gets.without_ring.insert(key);
            return;
        };
        fetch.owner_count = places.owner_count;
        fetch.needed_count = places.needed_count;
        fetch.is_away = places.is_away;
        fetch.places = places.nodes.into_iter().map(|node| (node, Tried::No)).collect();
        if fetch.length >= LARGE_BYTES && (1..=fetch.places.len()).contains(&fetch.owner_count) {
            // The microsecond spreads many readers of one block over its owners.
            fetch.places[..fetch.owner_count].rotate_left(now.0 as usize % fetch.owner_count);
        }
        self.ask_next(now, key, "the ring has no storage nodes");
    }

    /// Queries the best node that was not tried yet.
    pub(super) fn ask_next(&mut self, now: Instant, key: FetchKey, why: &str) {
        let mut why = Cow::from(why);
        loop {
            let fetch = self.gets.fetches.get_mut(&key);
            let Some(fetch) = fetch.filter(|it| !matches!(it.referral, Referral::Followed(_)))
            else {
                return;
            };
            let rank = |(at, (node, _)): &(usize, &(NodeId, Tried))| {
                let state = self.nodes.get(*node);
                let (down, suspect, bytes) =
                    state.map_or((false, false, 0), |it| it.read_rank(now));
                let is_far = !self.view.is_on(*node, self.machine);
                let pause = state.and_then(|it| it.held_until);
                (down, suspect, *at >= fetch.owner_count, pause, is_far, bytes, *at)
            };
            let count = fetch.asked_count();
            let open = fetch.places.iter().take(count).enumerate();
            let open = open.filter(|(_, (_, tried))| *tried == Tried::No);
            let Some((at, &(node, _))) = open.min_by_key(rank) else {
                return self.retry_or_fail_get(now, key, &why);
            };
            let address = self.view.address(node).map(str::to_owned);
            let state = address.and_then(|address| self.nodes.reach(now, node, &address));
            let is_reached = state.is_some_and(|it| !it.may_be_sending(now, key));
            let tried = if is_reached { Tried::Asked } else { Tried::Failed };
            if let Some(place) = fetch.places.get_mut(at) {
                place.1 = tried;
            }
            if is_reached {
                self.nodes.queue_get(node, key);
                return;
            }
            why = self.describe(node, UNREACHABLE).into();
        }
    }

    /// Handles a fetch with no node left to try. Ends the get if the block is certainly missing or
    /// the timeout has passed, and otherwise schedules a retry on all nodes.
    ///
    /// A block is certainly missing only if its owners deny having it after all other nodes did. It
    /// may have moved from a node that was queried late to one that was queried early.
    fn retry_or_fail_get(&mut self, now: Instant, key: FetchKey, why: &str) {
        let Some(fetch) = self.gets.fetches.get_mut(&key) else {
            return;
        };
        if fetch.is_resting || fetch.places.iter().any(|(_, tried)| *tried == Tried::Asked) {
            return;
        }
        let block = fetch.block;
        let all_answered = fetch.needed().all(|tried| tried == Tried::NotFound);
        if all_answered && !fetch.is_rechecking_owners && fetch.owner_count > 0 {
            fetch.is_rechecking_owners = true;
            for place in fetch.places.iter_mut().take(fetch.owner_count) {
                place.1 = Tried::No;
            }
            self.ask_next(now, key, why);
        } else if all_answered && !fetch.places.is_empty() && !fetch.is_away {
            self.fail_get(key.get, TransferError::NotFound { block });
        } else if !self.gives_up_get(now, key, if all_answered { AWAY } else { why }) {
            self.rest(now + RETRY_DELAY, key);
            self.view.want_refresh(now);
        }
    }

    /// Records a failure of a block. If it has been failing for too long, fails the get and returns
    /// true.
    fn gives_up_get(&mut self, now: Instant, key: FetchKey, why: &str) -> bool {
        let Some(fetch) = self.gets.fetches.get_mut(&key) else {
            return true;
        };
        let since = *fetch.failing_since.get_or_insert(now);
        let block = fetch.block;
        let (factor, why) = match self.nodes_of(key).any(|it| it.is_sending(now, key)) {
            true => (SENDING_FACTOR, "a storage node sends it slowly, or has stopped"),
            false => (1, why),
        };
        let is_over = self.is_hopeless(now, since, self.give_up_after.times(factor), why);
        if is_over {
            self.fail_get(key.get, TransferError::Unavailable { block, why: why.to_owned() });
        }
        is_over
    }

    /// Returns the nodes that may have the block of a fetch.
    fn nodes_of(&self, key: FetchKey) -> impl Iterator<Item = &Node> {
        let fetch = self.gets.fetches.get(&key);
        let holder = fetch.and_then(|fetch| match fetch.referral {
            Referral::Left(holder) => Some(holder),
            _ => None,
        });
        let places = fetch.into_iter().flat_map(|fetch| &fetch.places).map(|(node, _)| *node);
        places.chain(holder).filter_map(|node| self.nodes.get(node))
    }

    /// Records a failure for the fetches that wait for the ring, after the masters did not provide
    /// it.
    pub(super) fn record_ring_failure_for_gets(&mut self, now: Instant) {
        for key in self.gets.without_ring.clone() {
            self.gives_up_get(now, key, "the masters do not tell the ring");
        }
    }

    fn fail_get(&mut self, get: GetId, error: TransferError) {
        if self.gets.gets.contains_key(&get) {
            self.forget_get(get);
            self.outputs.push_back(Output::Fetched { get, result: Err(error) });
        }
    }

    pub(super) fn forget_get(&mut self, get: GetId) {
        let keys = FetchKey { get, index: 0 }..=FetchKey { get, index: HEAD };
        let keys: Vec<FetchKey> = self.gets.fetches.range(keys).map(|(key, _)| *key).collect();
        for key in keys {
            self.end_fetch(key);
        }
        self.gets.growing.remove(&get);
        self.gets.gets.remove(&get);
    }

    fn end_fetch(&mut self, key: FetchKey) -> Option<Fetch> {
        let fetch = self.gets.fetches.remove(&key)?;
        self.gets.without_ring.remove(&key);
        if fetch.is_resting {
            self.gets.resting.retain(|(_, resting)| *resting != key);
        }
        if let Some(get) = self.gets.gets.get_mut(&key.get) {
            get.fetches -= 1;
        }
        Some(fetch)
    }

    pub(super) fn replan_gets(&mut self) {
        let keys: Vec<FetchKey> = self.gets.fetches.keys().copied().collect();
        self.gets.resting.clear();
        keys.into_iter().for_each(|key| self.rest(Instant::default(), key));
    }

    pub(super) fn wake_gets(&mut self, now: Instant) {
        while let Some(&(due, key)) = self.gets.resting.first()
            && due <= now
        {
            self.gets.resting.pop_first();
            self.place_fetch(now, key);
        }
        if self.view.usable().is_some() {
            for key in std::mem::take(&mut self.gets.without_ring) {
                self.place_fetch(now, key);
            }
        }
    }

    pub(super) fn get_waits_for_ring(&mut self, key: FetchKey) {
        if let Some(fetch) = self.gets.fetches.get_mut(&key) {
            fetch.places.clear();
            if !fetch.is_resting {
                self.gets.without_ring.insert(key);
            }
        }
    }

    /// Requests more blocks of files that have room in their window.
    pub(super) fn start_gets(&mut self, now: Instant) {
        let growing: Vec<GetId> = self.gets.growing.iter().copied().collect();
        let window = FILE_WINDOW * u64::from(self.nodes.links_per_node);
        for id in growing {
            while let Some(get) = self.gets.gets.get_mut(&id)
                && get.unconsumed < window
                && let Some(index) = get.blocks.next()
            {
                let found = get.manifest.as_ref().and_then(|manifest| manifest.block(index));
                let Some((block, length)) = found else {
                    continue;
                };
                get.unconsumed += length as u64;
                let key = FetchKey { get: id, index };
                let expected = Expected::Kind(BlockKind::Content);
                self.begin_fetch(now, key, block, expected, length as u64);
            }
            if self.gets.gets.get(&id).is_none_or(|get| get.blocks.is_empty()) {
                self.gets.growing.remove(&id);
            }
        }
    }

    pub(super) fn take_consumed(&mut self, _now: Instant, get: GetId, bytes: u64) {
        if let Some(get) = self.gets.gets.get_mut(&get) {
            get.unconsumed = get.unconsumed.saturating_sub(bytes);
        }
    }

    /// Returns true if an owner of the block is on this machine, and its files may be readable.
    #[must_use]
    pub fn is_beside(&self, block: BlockId) -> bool {
        let Some(places) = self.view.places(block) else { return false };
        places.nodes.iter().take(places.owner_count).any(|node| {
            self.view.is_on(*node, self.machine)
                && self.nodes.get(*node).is_none_or(|it| !it.is_closed)
        })
    }

    pub(super) fn send_gets(&mut self, now: Instant, node: NodeId) {
        loop {
            let Some(&key) = self.nodes.get(node).and_then(|state| state.to_get.front()) else {
                return;
            };
            let is_spare = self.nodes_of(key).any(|other| other.may_be_sending(now, key));
            let is_newly_late = self.nodes_of(key).any(|other| other.is_newly_late(now, key));
            let Some(state) = self.nodes.get_mut(node) else {
                return;
            };
            let is_asked = |it: &&Fetch| {
                it.places.contains(&(node, Tried::Asked)) || it.referral == Referral::Followed(node)
            };
            let Some(fetch) = self.gets.fetches.get(&key).filter(is_asked) else {
                state.to_get.pop_front();
                continue;
            };
            if !state.has_capacity_for_get(now, fetch.length) || state.link.is_none() {
                return;
            }
            state.to_get.pop_front();
            let is_beside = self.view.is_on(node, self.machine) && !state.is_closed;
            // A worker that a storage node already serves is a holder. It must not wait for another.
            let is_welcome = fetch.referral == Referral::Welcome && !is_beside && !is_spare;
            let sharing = self.sharing.as_ref().filter(|it| is_welcome && now >= it.paused_until);
            let address = sharing.map_or("", |it| &it.address);
            let awaits_holder = match fetch.referral {
                Referral::Left(_) => is_spare,
                // The late reply of a crowded node is probably a referral.
                Referral::Welcome => is_newly_late && self.sharing.is_some(),
                _ => false,
            };
            let get = BlockGet {
                block_uuid: fetch.block.to_wire(),
                holder_uuid: sharing.map(|it| it.worker).unwrap_or_default().to_wire(),
                ring_version: self.view.version().0,
                is_beside: u8::from(is_beside),
                sends_receipt: 1,
                is_spare: is_spare.into(),
                awaits_holder: awaits_holder.into(),
                offset: fetch.range.as_ref().map_or(0, |range| range.start as u64),
                length: fetch.range.as_ref().map_or(0, |range| range.len() as u64),
                wants_proof: fetch.range.is_some().into(),
                ..Default::default()
            };
            if let Some(request) = self.nodes.book(now, node, NodeRequest::Get(key), fetch.length) {
                self.nodes.send(now, node, request, encode(&get, &[address.as_bytes()]));
            }
        }
    }

    pub(super) fn get_again(&mut self, now: Instant, node: NodeId, key: FetchKey) {
        let is_asked = |it: &Fetch| it.places.contains(&(node, Tried::Asked));
        if !self.leave_holder(now, node, key, "the request was lost")
            && self.gets.fetches.get(&key).is_some_and(is_asked)
            && !self.gives_up_get(now, key, "its requests keep getting lost")
        {
            self.nodes.queue_get(node, key);
        }
    }

    /// Handles a `busy` reply. The fetch then asks the owner whose pause ends first.
    pub(super) fn get_busy(&mut self, now: Instant, node: NodeId, key: FetchKey) {
        let Some(fetch) = self.gets.fetches.get_mut(&key) else { return };
        let Some(place) = fetch.places.iter_mut().find(|it| **it == (node, Tried::Asked)) else {
            return;
        };
        (place.1, fetch.failing_since) = (Tried::No, None);
        let since = *fetch.busy_since.get_or_insert(now);
        let block = fetch.block;
        let why = "its storage nodes are busy";
        if self.is_hopeless(now, since, self.give_up_after.times(BUSY_FACTOR), why) {
            self.fail_get(key.get, TransferError::Unavailable { block, why: why.to_owned() });
        } else if self.nodes_of(key).any(|it| it.is_sending(now, key)) {
            self.rest(now + SPARE_PAUSE, key);
        } else {
            self.ask_next(now, key, why);
        }
    }

    /// Makes a fetch begin again with all nodes at `until`.
    fn rest(&mut self, until: Instant, key: FetchKey) {
        if let Some(fetch) = self.gets.fetches.get_mut(&key) {
            fetch.is_resting = true;
            self.gets.resting.insert((until, key));
        }
    }

    pub(super) fn get_failed(&mut self, now: Instant, node: NodeId, key: FetchKey, why: &str) {
        self.tried(now, node, key, Tried::Failed, why);
    }

    pub(super) fn get_refused(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        code: ErrorCode,
        text: &str,
    ) {
        let is_absent = code == ErrorCode::NotFound;
        let tried = if is_absent { Tried::NotFound } else { Tried::Failed };
        self.tried(now, node, key, tried, text);
    }

    fn tried(&mut self, now: Instant, node: NodeId, key: FetchKey, how: Tried, why: &str) {
        if self.leave_holder(now, node, key, why) {
            return;
        }
        let Some(fetch) = self.gets.fetches.get_mut(&key) else {
            return;
        };
        let Some(place) = fetch.places.iter_mut().find(|(at, _)| *at == node) else {
            return;
        };
        // A node that was skipped as late may still deny having the block.
        let was_asked = std::mem::replace(&mut place.1, how) == Tried::Asked;
        if was_asked || how == Tried::NotFound {
            self.ask_next(now, key, &self.describe(node, why));
        }
    }

    pub(super) fn take_content(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        head: &BlockContent,
        content: Bytes,
    ) {
        let Some(fetch) = self.gets.fetches.get(&key) else {
            return;
        };
        let is_whole = head.offset == 0
            && head.block_length == content.len() as u64
            && BlockId::from(head.block_uuid) == fetch.block;
        if is_whole {
            self.take_bytes(now, node, key, content, None);
        } else {
            self.get_failed(now, node, key, "it sent another block, or a piece of one");
        }
    }

    /// Handles the reply of a node on this machine with the path of a block's file.
    pub(super) fn take_place(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        place: &BlockPlace,
        path: &[u8],
    ) {
        let Some(fetch) = self.gets.fetches.get(&key) else {
            return;
        };
        let is_it = BlockId::from(place.block_uuid) == fetch.block;
        let length = place.block_length;
        if !is_it || length > limits::WHOLE_FILE_BYTES as u64 {
            return self.get_failed(now, node, key, "it says where another block lies");
        }
        let path = path.to_vec();
        let wanted = Wanted { node, key, block: fetch.block, expected: fetch.expected };
        self.outputs.push_back(Output::ReadFile(BlockFile { path, length, wanted }));
    }

    pub(super) fn file_unreadable(&mut self, now: Instant, node: NodeId, key: FetchKey) {
        if let Some(state) = self.nodes.get_mut(node) {
            state.is_closed = true;
        }
        self.get_again(now, node, key);
    }

    /// Has the bytes compared with the requested block. The node counts as asked until that is done.
    pub(super) fn take_bytes(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        content: Bytes,
        range: Option<RangeProof>,
    ) {
        let Some(fetch) = self.gets.fetches.get(&key) else {
            return;
        };
        let wanted = Wanted { node, key, block: fetch.block, expected: fetch.expected };
        if let Some(checked) = self.outputs.check(Unchecked { wanted, content, range }) {
            self.take_checked(now, checked);
        }
    }

    pub(super) fn take_checked(&mut self, now: Instant, checked: Checked) {
        let Checked { bytes, verdict } = checked;
        let Wanted { node, key, block, .. } = bytes.wanted;
        // Another node may have delivered the block meanwhile.
        if !self.gets.fetches.contains_key(&key) {
            return;
        }
        match verdict {
            Ok(kind) if self.nodes.is_holder(node) => {
                self.holder_reached();
                self.take_verified(kind, bytes);
            }
            Err(_) if self.nodes.is_holder(node) => {
                _ = self.leave_holder(now, node, key, "it sent wrong bytes")
            }
            Ok(kind) => self.take_verified(kind, bytes),
            Err(wrong) => {
                self.request_verification(node, block);
                self.get_failed(now, node, key, &format!("it sent wrong bytes: {wrong}"));
            }
        }
    }

    /// Makes a node that sent wrong bytes check its replica. A node does not verify a large block
    /// that is requested whole, but a request for a piece makes it verify and repair the block. The
    /// reply is ignored.
    fn request_verification(&mut self, node: NodeId, block: BlockId) {
        let piece = BlockGet {
            block_uuid: block.to_wire(),
            ring_version: self.view.version().0,
            length: 1,
            ..Default::default()
        };
        if let Some(link) = self.nodes.get(node).and_then(|state| state.link) {
            self.nodes.tell(link, encode(&piece, &[]));
        }
    }

    fn take_verified(&mut self, kind: BlockKind, bytes: Unchecked) {
        let Unchecked { wanted: Wanted { key, block, .. }, content, range: proven } = bytes;
        let id = key.get;
        self.end_fetch(key);
        let Some(get) = self.gets.gets.get_mut(&id) else {
            return;
        };
        match &get.target {
            Target::Block => self.deliver(id, 0, content),
            Target::Range { length, range } => {
                if let Some(RangeProof { offset: begin, .. }) = proven {
                    let piece = content.slice(range.start - begin..range.end - begin);
                    let offset = range.start as u64;
                    self.deliver(id, offset, piece);
                } else if content.len() == *length {
                    self.deliver(id, 0, content);
                } else {
                    let why = format!("it has {} bytes, and not {length}", content.len());
                    let error = TransferError::NotAFile { file: FileId(block.0), why };
                    return self.fail_get(id, error);
                }
            }
            Target::File { file, range } if key.index == HEAD && kind == BlockKind::Manifest => {
                let manifest = match Manifest::open(*file, &content) {
                    Ok(manifest) => manifest,
                    Err(error) => {
                        let error = TransferError::NotAFile { file: *file, why: error.to_string() };
                        return self.fail_get(id, error);
                    }
                };
                let length = manifest.length();
                let wanted = range.end.saturating_sub(range.start);
                get.blocks = manifest.blocks_of(range.start, wanted);
                get.manifest = Some(Arc::new(manifest));
                self.gets.growing.insert(id);
                self.outputs.push_back(Output::Opened { get: id, length });
            }
            Target::File { file, range } => {
                let index = if key.index == HEAD { 0 } else { key.index };
                // The digest verifies the block, but not the length that the manifest claims for
                // it.
                let said = get.manifest.as_ref().and_then(|manifest| manifest.block(index));
                if let Some((block, length)) = said
                    && length != content.len()
                {
                    let why = format!(
                        "its manifest says that block {block} has {length} bytes, and it has {}",
                        content.len()
                    );
                    let error = TransferError::NotAFile { file: *file, why };
                    return self.fail_get(id, error);
                }
                if key.index == HEAD {
                    let length = content.len() as u64;
                    self.outputs.push_back(Output::Opened { get: id, length });
                }
                let begin = index as u64 * limits::BLOCK_BYTES as u64;
                let length = content.len() as u64;
                let from = range.start.saturating_sub(begin).min(length);
                let to = range.end.saturating_sub(begin).min(length).max(from);
                // Only the delivered bytes wait to be consumed.
                get.unconsumed = get.unconsumed.saturating_sub(length - (to - from));
                let piece = match to - from == length {
                    true => content,
                    // A slice would hold the whole block in memory.
                    false => Bytes::copy_from_slice(&content[from as usize..to as usize]),
                };
                if !piece.is_empty() {
                    self.deliver(id, begin + from, piece);
                }
            }
        }
        let has_ended = |get: &Get| get.fetches == 0 && get.blocks.is_empty();
        if let Some(get) = self.gets.gets.get(&id).filter(|get| has_ended(get)) {
            let result = Ok(get.delivered);
            self.gets.gets.remove(&id);
            self.gets.growing.remove(&id);
            self.outputs.push_back(Output::Fetched { get: id, result });
        }
    }

    fn deliver(&mut self, id: GetId, offset: u64, content: Bytes) {
        if let Some(get) = self.gets.gets.get_mut(&id) {
            get.delivered += content.len() as u64;
            self.outputs.push_piece(id, offset, content);
        }
    }
}
