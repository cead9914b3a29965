//! The message catalogue: the one table of all messages.
//!
//! Message numbers, names and layouts, the C header and `docs/reference/protocol.md` are derived from it. A
//! message number is never reused. [`Audience`] defines the words for who may get a message's content,
//! and [`crate::access`] those for senders.

pub use crate::layout::{Audience, Numbered, Rule};
use crate::layout::{Layout, Message};
use crate::messages::access::{
    AccessEntry, AccessInvite, AccessJoin, AccessJoined, AccessPull, AccessQuery, AccessRevoke,
    AccessToken, AccessUpdate, AccessVouch, ClusterSecure, KeyOffer, KeyRequest, TokenQuery,
};
use crate::messages::checkpoint::{CheckpointList, CheckpointQuery, CheckpointSave};
use crate::messages::demand::{DemandEntry, DemandList, DemandQuery};
use crate::messages::file::{
    BlockContent, BlockGet, BlockOffer, BlockOffered, BlockPlace, BlockPresence, BlockPut,
    BlockQuery, BlockRange, BlockReceipt, BlockReferral, BlockStored, FileRequest, FileResponse,
    LackingList, LackingQuery, StorageQuery, StorageSpace,
};
use crate::messages::history::{
    EventEntry, EventList, EventQuery, LogLines, LogQuery, Totals, TotalsQuery,
};
use crate::messages::job::{
    AttemptList, AttemptQuery, AwaitedList, AwaitedQuery, ExplainQuery, ExplainReply, JobAccepted,
    JobCancel, JobChange, JobDescribe, JobDescribed, JobList, JobNews, JobQuery, JobStatus,
    JobSubmit, JobWatch, JobsRead, ListEnd, SegmentList, SegmentMerge, SegmentMerged, SegmentQuery,
    TaskOutcomes, TaskQuery,
};
use crate::messages::keyspace::{KeyEntry, KeyRange, KeyResult, KeyTransaction};
use crate::messages::lock::{LockRelease, LockRenew, LockState, LockTake};
use crate::messages::loss::{
    KeeperPiece, KeeperQuery, LossGiveUp, LossQuery, LossReport, LossState,
};
use crate::messages::node::{
    DrainNotice, FeedBatch, FeedPull, HeardList, HeardQuery, LeaseRenew, LeaseReply, NodeDrain,
    NodeEntry, NodeForget, NodeForgotten, NodeList, NodeRegister, NodeRegistered, RangesLost,
    RangesUnfinished, RegisterActivate, RegisterActivated, RingChange, RingChanged, RingQuery,
    RingReply, RingStatus, RingStatusQuery, StorageReport, StorageTold, WorkerStopped,
    WorkersSilent,
};
use crate::messages::open::{PageList, PageQuery, TaskAppend};
use crate::messages::owner::{JobRank, OwnerBytes, OwnerEntry, OwnerQuery, OwnerSet, OwnerShares};
use crate::messages::part::{
    DetailQuery, JobDetails, JobLabel, JobReuse, JobTrouble, PartList, PartQuery, RetryTasks,
    ReuseSubmit, TaskCancel,
};
use crate::messages::raft::{MemberJoin, MemberJoined, RaftMessage, RunningCounts};
use crate::messages::recovery::{
    BackupHold, BackupPiece, BackupQuery, MemberEntry, MemberQuery, MemberRemove,
};
use crate::messages::register::{
    RegisterCopied, RegisterCopy, RegisterRead, RegisterSeal, RegisterSealed, RegisterValue,
    RegisterWrite, RegisterWritten,
};
use crate::messages::relay::{RelayAnswer, RelayAsk, RelayPoll, RelayQuestion, RelayReply};
use crate::messages::running::{FilesChunk, FilesPull, JobLimit, RightQuery, TaskRequeue};
use crate::messages::secret::{SecretEntry, SecretList, SecretQuery, SecretSet};
use crate::messages::session::{
    Done, ErrorReply, Hello, HelloReply, NodeCheck, NodeChecked, Ping, Pong,
};
use crate::messages::space::{
    CompactOrder, CompactState, OwnerTransfer, TrashList, TrashQuery, TrashRestore,
};
use crate::messages::summary::{
    FailureList, FailureQuery, JobSearch, JobsFound, TaskMap, TaskMapQuery,
};
use crate::messages::sweep::{
    RoomClaim, RoomClaimed, SweepMark, SweepMarked, UploadHeld, UploadHold,
};
use crate::messages::task::{
    ActivityList, ActivityQuery, LocalityQuery, LocalityReply, OutputChunk, OutputPull,
    SegmentCopy, TaskFree, TaskRecall, TaskReturned, TaskSettled, WorkerHeartbeat,
    WorkerHeartbeatReply, WorkerRequest, WorkerResources, WorkerSegment, WorkerStatus,
    WorkerStatusReply,
};
use crate::messages::telemetry::{
    TelemetryAlert, TelemetrySnapshot, TelemetrySnapshotRequest, TelemetryStatus,
};

/// The protocol version of this program. A peer with another version is refused at `hello`.
pub const PROTOCOL_VERSION: u32 = 1;

/// A request to the masters. Only the catalogue table implements this trait.
pub trait Question: Message {
    /// The type of the reply. For a listing, the type of the records before `list_end`.
    type Reply: Message;
}

macro_rules! catalogue {
    (@answer) => { None };
    (@answer $rule:ident $reply:ident) => { Some((Rule::$rule, <$reply as Numbered>::NUMBER)) };
    ($(
        $number:literal $name:ident $type:ident $audience:ident $from:ident -> $to:ident
        $(: $rule:ident => $reply:ident)?;
    )*) => {
        $($(impl Question for $type {
            type Reply = $reply;
        })?)*
        $(impl Numbered for $type {
            const NUMBER: u8 = $number;
            const NAME: &'static str = stringify!($name);
        })*

        /// All messages, ordered by number.
        pub const MESSAGES: &[Layout] = &[$(Layout {
            message_type: $number,
            name: stringify!($name),
            meaning: <$type as Message>::MEANING,
            audience: Audience::$audience,
            from: stringify!($from),
            to: stringify!($to),
            answer: catalogue!(@answer $($rule $reply)?),
            length: size_of::<$type>(),
            first_length: <$type as Message>::FIRST_LENGTH,
            given_length: <$type as Message>::GIVEN_LENGTH,
            envelope_offset: <$type as Message>::ENVELOPE_OFFSET,
            fields: <$type as Message>::FIELDS,
            parts: <$type as Message>::PARTS,
        },)*];
    };
}

catalogue! {
    // The given structs; see `record.rs`.
    0x01 worker_request             WorkerRequest            Owner    balancer -> worker;
    0x02 worker_status              WorkerStatus             Owner    worker   -> master;
    0x03 file_request               FileRequest              Address  any      -> storage;
    0x04 file_response              FileResponse             Address  storage  -> any;
    // Any connection.
    0x08 hello                      Hello                    Members  guest    -> any;
    0x09 hello_reply                HelloReply               Members  any      -> any;
    0x0a error_reply                ErrorReply               Members  guest    -> any;
    0x0b ping                       Ping                     Members  guest    -> any;
    0x0c pong                       Pong                     Members  any      -> any;
    // Client and masters.
    0x10 job_submit                 JobSubmit                Owner    client   -> master: Again => JobAccepted;
    0x11 job_accepted               JobAccepted              Members  master   -> client;
    0x12 job_query                  JobQuery                 Filtered reader   -> master: Read => JobStatus;
    0x13 job_status                 JobStatus                Filtered master   -> client;
    0x14 job_list                   JobList                  Filtered reader   -> master: List => JobStatus;
    0x15 list_end                   ListEnd                  Members  master   -> any;
    0x16 job_cancel                 JobCancel                Members  client   -> master: Again => JobStatus;
    0x17 task_query                 TaskQuery                Members  reader   -> master: Read => TaskOutcomes;
    0x18 task_outcomes              TaskOutcomes             Members  master   -> client;
    0x19 segment_query              SegmentQuery             Owner    reader   -> master: Read => SegmentList;
    0x1a segment_list               SegmentList              Owner    master   -> client;
    0x1b job_describe               JobDescribe              Filtered reader   -> master: Read => JobDescribed;
    0x1c job_described              JobDescribed             Filtered master   -> client;
    0x1d job_change                 JobChange                Members  client   -> master: Again => JobStatus;
    0x1e explain_query              ExplainQuery             Filtered any      -> any: Read => ExplainReply;
    0x1f explain_reply              ExplainReply             Filtered any      -> any;
    0x20 key_transaction            KeyTransaction           Owner    client   -> master: Once => KeyResult;
    0x21 key_result                 KeyResult                Members  master   -> client;
    0x22 key_range                  KeyRange                 Filtered reader   -> master: List => KeyEntry;
    0x23 key_entry                  KeyEntry                 Filtered master   -> client;
    0x24 segment_merge              SegmentMerge             Admins   upkeep   -> master: Again => SegmentMerged;
    0x25 segment_merged             SegmentMerged            Members  master   -> client;
    0x26 node_forget                NodeForget               Members  leaver   -> master: Again => NodeForgotten;
    0x27 node_forgotten             NodeForgotten            Members  master   -> client;
    0x28 ring_change                RingChange               Members  admin    -> master: Once => RingChanged;
    0x29 ring_changed               RingChanged              Members  master   -> client;
    0x2a ring_status_query          RingStatusQuery          Members  reader   -> master: Read => RingStatus;
    0x2b ring_status                RingStatus               Members  master   -> client;
    // 0x2c and 0x2d are retired.
    0x2e sweep_mark                 SweepMark                Admins   upkeep   -> master: Again => SweepMarked;
    0x2f sweep_marked               SweepMarked              Members  master   -> client;
    // Membership, leases and grants.
    0x30 node_register              NodeRegister             Members  any      -> master;
    0x31 node_registered            NodeRegistered           Members  master   -> any;
    0x32 node_list                  NodeList                 Members  any      -> master: List => NodeEntry;
    0x33 node_entry                 NodeEntry                Members  master   -> any;
    0x34 ring_query                 RingQuery                Members  any      -> master: Read => RingReply;
    0x35 ring_reply                 RingReply                Members  master   -> any;
    0x36 workers_silent             WorkersSilent            Members  balancer -> master;
    0x38 lease_renew                LeaseRenew               Members  balancer -> master;
    0x39 lease_reply                LeaseReply               Members  master   -> balancer;
    0x3a feed_pull                  FeedPull                 Admins   balancer -> master;
    0x3b feed_batch                 FeedBatch                Admins   master   -> balancer;
    0x3c ranges_lost                RangesLost               Members  balancer -> master;
    0x3d ranges_unfinished          RangesUnfinished         Members  master   -> balancer;
    // 0x3e and 0x3f are retired.
    // Workers.
    0x40 worker_status_reply        WorkerStatusReply        Members  master   -> worker;
    0x41 worker_heartbeat           WorkerHeartbeat          Members  worker   -> balancer;
    0x42 worker_heartbeat_reply     WorkerHeartbeatReply     Members  balancer -> worker;
    0x43 task_free                  TaskFree                 Members  worker   -> balancer;
    0x44 task_settled               TaskSettled              Members  worker   -> balancer;
    0x45 task_recall                TaskRecall               Members  balancer -> worker;
    0x46 task_returned              TaskReturned             Members  worker   -> balancer;
    0x47 worker_segment             WorkerSegment            Owner    worker   -> master;
    0x48 activity_query             ActivityQuery            Filtered any      -> worker;
    0x49 activity_list              ActivityList             Filtered worker   -> any;
    0x4a output_pull                OutputPull               Owner    any      -> worker;
    0x4b output_chunk               OutputChunk              Owner    worker   -> any;
    0x4c locality_query             LocalityQuery            Owner    balancer -> worker;
    0x4d locality_reply             LocalityReply            Owner    worker   -> balancer;
    0x4e worker_resources           WorkerResources          Members  worker   -> balancer;
    0x4f segment_copy               SegmentCopy              Owner    any      -> any;
    // Storage nodes and the leader.
    0x50 storage_report             StorageReport            Admins   storage  -> master;
    0x51 storage_told               StorageTold              Admins   master   -> storage;
    0x52 register_activate          RegisterActivate         Members  storage  -> master;
    0x53 register_activated         RegisterActivated        Members  master   -> storage;
    // Client and masters, continued.
    0x54 done                       Done                     Members  master   -> client;
    0x55 job_watch                  JobWatch                 Filtered reader   -> master: List => JobNews;
    0x56 job_news                   JobNews                  Filtered master   -> client;
    0x57 jobs_read                  JobsRead                 Members  client   -> master: Again => Done;
    0x58 awaited_query              AwaitedQuery             Members  reader   -> master: Read => AwaitedList;
    0x59 awaited_list               AwaitedList              Members  master   -> client;
    0x5a attempt_query              AttemptQuery             Owner    reader   -> master: Read => AttemptList;
    0x5b attempt_list               AttemptList              Owner    master   -> client;
    0x5c lock_take                  LockTake                 Members  client   -> master: Again => Done;
    0x5d lock_release               LockRelease              Members  client   -> master: Again => Done;
    0x5e lock_renew                 LockRenew                Members  client   -> master: Read => LockState;
    0x5f lock_state                 LockState                Members  master   -> client;
    // Storage.
    0x60 block_put                  BlockPut                 Address  any      -> storage;
    0x61 block_stored               BlockStored              Address  storage  -> any;
    0x62 block_get                  BlockGet                 Address  any      -> storage;
    0x63 block_content              BlockContent             Address  holder   -> any;
    0x64 block_query                BlockQuery               Address  any      -> storage;
    0x65 block_presence             BlockPresence            Address  storage  -> any;
    0x66 storage_query              StorageQuery             Members  any      -> storage;
    0x67 storage_space              StorageSpace             Members  storage  -> any;
    0x68 block_offer                BlockOffer               Admins   storage  -> storage;
    0x69 block_offered              BlockOffered             Admins   storage  -> storage;
    0x6a block_place                BlockPlace               Address  storage  -> any;
    0x6b lacking_query              LackingQuery             Admins   any      -> storage;
    0x6c lacking_list               LackingList              Admins   storage  -> any;
    0x6d block_receipt              BlockReceipt             Address  any      -> storage;
    0x6e block_referral             BlockReferral            Address  storage  -> any;
    0x6f block_range                BlockRange               Address  storage  -> any;
    // Registers.
    0x70 register_read              RegisterRead             Members  any      -> storage;
    0x71 register_value             RegisterValue            Members  storage  -> any;
    0x72 register_write             RegisterWrite            Members  any      -> storage;
    0x73 register_written           RegisterWritten          Members  storage  -> any;
    0x74 register_seal              RegisterSeal             Members  storage  -> storage;
    0x75 register_sealed            RegisterSealed           Members  storage  -> storage;
    0x76 register_copy              RegisterCopy             Members  storage  -> storage;
    0x77 register_copied            RegisterCopied           Members  storage  -> storage;
    // Open jobs.
    0x78 task_append                TaskAppend               Owner    runner   -> master: Again => Done;
    0x79 page_query                 PageQuery                Owner    reader   -> master: Read => PageList;
    0x7a page_list                  PageList                 Owner    master   -> client;
    // Between masters.
    0x80 raft_message               RaftMessage              Admins   master   -> master;
    0x81 member_join                MemberJoin               Members  master   -> master;
    0x82 member_joined              MemberJoined             Members  master   -> master;
    0x83 running_counts             RunningCounts            Members  master   -> master;
    // Running tasks and their owners.
    0x88 files_pull                 FilesPull                Owner    client   -> worker;
    0x89 files_chunk                FilesChunk               Owner    worker   -> client;
    0x8a task_requeue               TaskRequeue              Members  client   -> worker;
    0x8b right_query                RightQuery               Members  runner   -> master: Read => Done;
    0x8c job_limit                  JobLimit                 Members  client   -> master: Again => Done;
    // Telemetry.
    0x90 telemetry_status           TelemetryStatus          Members  any      -> subscriber;
    0x91 telemetry_alert            TelemetryAlert           Members  any      -> subscriber;
    0x92 telemetry_snapshot_request TelemetrySnapshotRequest Members  any      -> any;
    0x93 telemetry_snapshot         TelemetrySnapshot        Members  any      -> any;
    // Undo and space.
    0x98 trash_query                TrashQuery               Filtered client   -> master: Read => TrashList;
    0x99 trash_list                 TrashList                Filtered master   -> client;
    0x9a trash_restore              TrashRestore             Owner    client   -> master: Again => Done;
    0x9b owner_transfer             OwnerTransfer            Members  admin    -> master: Again => Done;
    0x9c compact_order              CompactOrder             Members  admin    -> storage;
    0x9d compact_state              CompactState             Members  storage  -> client;
    // Keys.
    0xa0 access_join                AccessJoin               Members  joiner   -> master: Again => AccessJoined;
    0xa1 access_joined              AccessJoined             Members  master   -> client;
    0xa2 access_invite              AccessInvite             Members  person   -> master: Again => Done;
    0xa3 access_revoke              AccessRevoke             Members  person   -> master: Again => Done;
    0xa4 access_query               AccessQuery              Members  client   -> master: List => AccessEntry;
    0xa5 access_entry               AccessEntry              Members  master   -> client;
    0xa6 access_pull                AccessPull               Members  any      -> master;
    0xa7 access_update              AccessUpdate             Members  master   -> any;
    0xa8 key_request                KeyRequest               Members  admin    -> any;
    0xa9 key_offer                  KeyOffer                 Members  any      -> client;
    0xaa cluster_secure             ClusterSecure            Members  admin    -> master: Again => Done;
    0xab access_token               AccessToken              Members  person   -> master: Again => Done;
    0xac token_query                TokenQuery               Members  client   -> master: List => AccessEntry;
    0xad access_vouch               AccessVouch              Members  master   -> any;
    // Owners.
    0xb0 owner_set                  OwnerSet                 Members  admin    -> master: Again => Done;
    0xb1 owner_query                OwnerQuery               Members  reader   -> master: List => OwnerEntry;
    0xb2 owner_entry                OwnerEntry               Members  master   -> client;
    0xb3 owner_bytes                OwnerBytes               Members  upkeep   -> master: Again => Done;
    0xb4 job_rank                   JobRank                  Members  admin    -> master: Again => Done;
    0xb5 owner_shares               OwnerShares              Members  master   -> balancer;
    // Backups and members.
    0xb8 backup_query               BackupQuery              Admins   admin    -> master: Read => BackupPiece;
    0xb9 backup_piece               BackupPiece              Admins   master   -> client;
    0xba member_query               MemberQuery              Members  client   -> master: List => MemberEntry;
    0xbb member_entry               MemberEntry              Members  master   -> client;
    0xbc member_remove              MemberRemove             Members  admin    -> master: Again => Done;
    0xbd backup_hold                BackupHold               Members  admin    -> master: Again => Done;
    // Machines.
    0xc0 node_drain                 NodeDrain                Members  admin    -> master: Again => Done;
    0xc1 heard_query                HeardQuery               Members  client   -> balancer;
    0xc2 heard_list                 HeardList                Members  balancer -> client;
    0xc3 node_check                 NodeCheck                Admins   admin    -> any;
    0xc4 node_checked               NodeChecked              Admins   any      -> client;
    0xc5 drain_notice               DrainNotice              Members  admin    -> worker;
    // Summaries.
    0xc8 job_search                 JobSearch                Filtered reader   -> master: Read => JobsFound;
    0xc9 jobs_found                 JobsFound                Filtered master   -> client;
    0xca task_map_query             TaskMapQuery             Members  reader   -> master: Read => TaskMap;
    0xcb task_map                   TaskMap                  Members  master   -> client;
    0xcc failure_query              FailureQuery             Members  reader   -> master: Read => FailureList;
    0xcd failure_list               FailureList              Members  master   -> client;
    // History.
    0xd0 event_query                EventQuery               Filtered client   -> master: Read => EventList;
    0xd1 event_list                 EventList                Filtered master   -> client;
    0xd2 event_entry                EventEntry               Filtered master   -> client;
    0xd3 totals_query               TotalsQuery              Members  client   -> master: Read => Totals;
    0xd4 totals                     Totals                   Members  master   -> client;
    0xd5 log_query                  LogQuery                 Admins   client   -> any;
    0xd6 log_lines                  LogLines                 Admins   any      -> client;
    // Pools.
    0xd8 demand_query               DemandQuery              Members  client   -> master: Read => DemandList;
    0xd9 demand_list                DemandList               Members  master   -> client;
    0xda demand_entry               DemandEntry              Members  master   -> client;
    // The files of a run, which stay on its machine until a task opens them.
    0xdb relay_ask                  RelayAsk                 Owner    runner   -> master: Read => RelayReply;
    0xdc relay_reply                RelayReply               Owner    master   -> client;
    0xdd relay_poll                 RelayPoll                Owner    client   -> master: List => RelayQuestion;
    0xde relay_question             RelayQuestion            Owner    master   -> client;
    0xdf relay_answer               RelayAnswer              Owner    client   -> master: Read => Done;
    // Secrets.
    0xe0 secret_set                 SecretSet                Owner    person   -> master: Again => Done;
    0xe1 secret_list                SecretList               Owner    client   -> master: List => SecretEntry;
    0xe2 secret_query               SecretQuery              Owner    runner   -> master: List => SecretEntry;
    0xe3 secret_entry               SecretEntry              Owner    master   -> any;
    // What workers tell the leader, outside the log.
    0xe5 worker_stopped             WorkerStopped            Members  runner   -> master: Read => Done;
    0xe6 room_claim                 RoomClaim                Members  runner   -> master: Read => RoomClaimed;
    0xe7 room_claimed               RoomClaimed              Members  master   -> client;
    // Checks and losses.
    0xe8 keeper_query               KeeperQuery              Filtered reader   -> master: Read => KeeperPiece;
    0xe9 keeper_piece               KeeperPiece              Filtered master   -> client;
    0xea loss_report                LossReport               Admins   checker  -> master: Again => Done;
    0xeb loss_give_up               LossGiveUp               Admins   admin    -> master: Again => Done;
    0xec loss_query                 LossQuery                Filtered client   -> master: Read => LossState;
    0xed loss_state                 LossState                Filtered master   -> client;
    // Uploads in progress.
    0xee upload_hold                UploadHold               Address  reader   -> master: Read => UploadHeld;
    0xef upload_held                UploadHeld               Members  master   -> client;
    // Whole jobs and their parts.
    0xf0 part_query                 PartQuery                Filtered reader   -> master: Read => PartList;
    0xf1 part_list                  PartList                 Filtered master   -> client;
    0xf2 detail_query               DetailQuery              Filtered reader   -> master: Read => JobDetails;
    0xf3 job_details                JobDetails               Filtered master   -> client;
    0xf4 job_label                  JobLabel                 Owner    client   -> master: Again => Done;
    0xf5 job_reuse                  JobReuse                 Owner    client   -> master: Again => Done;
    0xf6 retry_tasks                RetryTasks               Members  client   -> master: Again => Done;
    0xf7 task_cancel                TaskCancel               Members  client   -> master: Again => Done;
    0xf8 job_trouble                JobTrouble               Owner    runner   -> master: Again => Done;
    0xf9 reuse_submit               ReuseSubmit              Owner    client   -> master: Again => JobAccepted;
    0xfa checkpoint_save            CheckpointSave           Owner    runner   -> master: Again => Done;
    0xfb checkpoint_query           CheckpointQuery          Owner    reader   -> master: Read => CheckpointList;
    0xfc checkpoint_list            CheckpointList           Owner    master   -> client;
}

/// The position of each message number in [`MESSAGES`], for constant-time lookup.
const POSITIONS: [u8; 256] = {
    let mut positions = [u8::MAX; 256];
    let mut at = 0;
    while at < MESSAGES.len() {
        let number = MESSAGES[at].message_type as usize;
        assert!(positions[number] == u8::MAX, "a message number is used twice");
        positions[number] = at as u8;
        at += 1;
    }
    positions
};

const _: () = assert!(MESSAGES.len() < u8::MAX as usize);

/// Returns the layout of a message type, or `None` if the type is unknown.
#[must_use]
pub fn layout(message_type: u8) -> Option<&'static Layout> {
    MESSAGES.get(POSITIONS[message_type as usize] as usize)
}

/// Returns the name of a message type, for display.
#[must_use]
pub fn name(message_type: u8) -> &'static str {
    layout(message_type).map_or("unknown message", |layout| layout.name)
}
