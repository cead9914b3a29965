//! Drives one master on a real disk, event by event, from a job's submission to its end and across
//! restarts.

#[path = "pipeline/requests.rs"]
mod requests;
#[path = "pipeline/ring.rs"]
mod ring;

use std::path::Path;
use std::sync::Arc;

use consensus::{Disk, Identity, Member, MemberId};
use master::logic::replicated::cluster::Cluster;
use master::logic::replicated::data::merges::{LISTED_KEY, MERGE_AT_KEY};
use master::logic::{Effect, Event, Master, MasterParams};
use node::files::{Files, RealFiles};
use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer, Sender};
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{ClusterId, Incarnation, JobId, NodeId, RequestId};
use proto::messages::job::{
    JobAccepted, JobCancel, JobDescribe, JobDescribed, JobQuery, JobStatus, JobSubmit,
    SegmentMerge, SegmentMerged,
};
use proto::messages::keyspace::{KeyResult, KeyTransaction, KeyWrite};
use proto::messages::node::{
    FeedBatch, FeedItem, FeedPull, LeaseRenew, LeaseReply, NodeForget, NodeForgotten, NodeRegister,
    NodeRegistered, RangesLost, RangesUnfinished, SilentWorker, WorkersSilent,
};
use proto::messages::session::ErrorReply;
use proto::messages::task::{AttemptRange, WorkerStatus, WorkerStatusReply};
use proto::record::{Message, Record, Records, encode, set_request_id, stamp};
use proto::status::{ErrorCode, FeedKind, JobState, ProgramKind, Role, TaskState};
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, bytes_of, items_of};

const CLUSTER: ClusterId = ClusterId(1 << 70);
const CLIENT: Link = Link(101);
const BALANCER: Link = Link(102);
const AUXILIARY: Link = Link(9);
const OTHER_GROUP: Link = Link(104);
const WORKER: Link = Link(103);
const STORAGE: Link = Link(105);
const OTHER_STORAGE: Link = Link(106);

/// A master and its disk, in virtual time.
struct TestMaster {
    master: Master,
    disk: Disk,
    now: Instant,
    /// True while disk operations are queued instead of performed.
    is_disk_slow: bool,
    jobs: Vec<consensus::Job<Cluster>>,
    /// The records that the master sent, each with its link.
    sent: Vec<(Link, Vec<u8>)>,
    last_request: u64,
}

impl TestMaster {
    fn bootstrap(folder: &Path) {
        let files: Arc<dyn Files> = Arc::new(RealFiles);
        let identity = Identity::new(CLUSTER, MemberId(7), 99);
        Disk::bootstrap(&files, folder, &identity, "tcp://127.0.0.1:1", &Cluster::default())
            .expect("an empty folder is made a member's");
    }

    fn start(folder: &Path, incarnation: u64) -> TestMaster {
        let mut driven = TestMaster::begin(folder, incarnation);
        driven.run(|driven| driven.master.leads());
        driven
    }

    /// Starts a master without waiting for it to become the leader.
    fn begin(folder: &Path, incarnation: u64) -> TestMaster {
        let files: Arc<dyn Files> = Arc::new(RealFiles);
        let (disk, recovered) = Disk::open(&files, folder).expect("the folder is a member's");
        let config = consensus::Config {
            incarnation: Incarnation(incarnation),
            // Snapshot after every entry, so that a restarted master has its state before a leader
            // is elected.
            snapshot_after_bytes: 1,
            ..consensus::Config::default()
        };
        let now = Instant(1);
        let random = fastrand::Rng::with_seed(5);
        let member = Member::new(config, recovered, Cluster::default(), random.clone(), now)
            .expect("a member starts from its disk");
        let setting = MasterParams {
            node: NodeId(1),
            incarnation: Incarnation(incarnation),
            member: MemberId(7),
            address: "tcp://127.0.0.1:1".into(),
            telemetry_address: String::new(),
            zone: String::new(),
            join: Vec::new(),
            repair_grace: Duration::from_secs(300),
            fewer_replicas_after: None,
            introduction: Default::default(),
        };
        let master = Master::new(setting, CLUSTER, member, random);
        TestMaster {
            master,
            disk,
            now,
            is_disk_slow: false,
            jobs: Vec::new(),
            sent: Vec::new(),
            last_request: 0,
        }
    }

    fn handle(&mut self, event: Event<'_>) {
        let mut effects = Vec::new();
        self.master.handle(self.now, event, &mut effects);
        self.master.check_invariants();
        for effect in effects {
            match effect {
                Effect::Network(NetworkEffect::Send { to: Peer::Link(link), record }) => {
                    self.sent.push((link, record));
                }
                Effect::Disk(job) => self.jobs.push(*job),
                Effect::Halt(reason) => panic!("the master stopped itself: {reason}"),
                Effect::Network(_) | Effect::Greet(_) | Effect::Access(..) => {}
            }
        }
        if self.is_disk_slow {
            return;
        }
        let jobs = std::mem::take(&mut self.jobs);
        for done in self.disk.perform::<Cluster>(jobs) {
            self.handle(Event::Disk(done));
        }
    }

    /// Advances virtual time until the condition holds.
    fn run(&mut self, is_so: impl Fn(&TestMaster) -> bool) {
        for _ in 0..1_000 {
            if is_so(self) {
                return;
            }
            let next = self.master.next_deadline().unwrap_or(self.now);
            self.now = next.max(self.now + Duration::from_millis(1));
            self.handle(Event::Tick);
        }
        panic!("it did not come to that within a thousand deadlines");
    }

    /// Advances virtual time by exactly `span`.
    fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            let next = self.master.next_deadline().unwrap_or(until);
            self.now = next.max(self.now + Duration::from_millis(1)).min(until);
            self.handle(Event::Tick);
        }
    }

    /// Sends a record as one of the peers.
    fn say(&mut self, link: Link, mut record: Vec<u8>) {
        self.last_request += 1;
        let (node, role) = who(link);
        set_request_id(&mut record, RequestId(self.last_request));
        stamp(&mut record, node, 1, self.last_request);
        let incarnation = Incarnation(u64::from(role != Role::Client));
        let sender = Sender { peer: Peer::Link(link), node, role, incarnation, permit: None };
        let record = Records::of(&record).next().expect("one").expect("a record");
        self.handle(Event::Network(NetworkEvent::Record { sender, record }));
    }

    /// Registers the peers in order and returns their replies.
    fn register<const N: usize>(&mut self, links: [Link; N]) -> [NodeRegistered; N] {
        links.map(|link| {
            self.say(link, registration(who(link).1));
            self.heard(link, |_, registered: NodeRegistered| registered)
        })
    }

    /// Removes the last record of type `T` that was sent to a peer, and passes it to `read`.
    fn heard<T: Message, R>(&mut self, link: Link, read: impl FnOnce(&Record<'_>, T) -> R) -> R {
        let at = self.sent.iter().rposition(|(to, record)| *to == link && record[0] == T::TYPE);
        let Some(at) = at else { panic!("no {} in {:?}", T::NAME, self.names()) };
        let (_, bytes) = self.sent.remove(at);
        let record = Records::of(&bytes).next().expect("one").expect("a record");
        read(&record, record.read::<T>().expect("of that type"))
    }

    fn names(&self) -> Vec<&'static str> {
        self.sent.iter().map(|(_, record)| proto::catalogue::name(record[0])).collect()
    }
}

/// Returns the node at the other end of a link.
fn who(link: Link) -> (NodeId, Role) {
    match link {
        CLIENT => (NodeId(500), Role::Client),
        BALANCER => (NodeId(600), Role::Balancer),
        AUXILIARY => (NodeId(601), Role::Balancer),
        OTHER_GROUP => (NodeId(602), Role::Balancer),
        STORAGE => (NodeId(800), Role::Storage),
        OTHER_STORAGE => (NodeId(801), Role::Storage),
        _ => (NodeId(700), Role::Worker),
    }
}

fn submission(job: JobId, task_count: u64) -> Vec<u8> {
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let submit = JobSubmit {
        job_uuid: job.to_wire(),
        task_count,
        program_kind: ProgramKind::Described.to_wire(),
        ..JobSubmit::default()
    };
    encode(&submit, &[b"", b"", &description.encode().expect("short")])
}

fn registration(role: Role) -> Vec<u8> {
    let register =
        NodeRegister { role: role.to_wire(), incarnation: 1, slot_count: 2, ..Default::default() };
    encode(&register, &[b"tcp://127.0.0.1:2", b"", b""])
}

fn query(job: JobId, until_final: bool) -> Vec<u8> {
    let query = JobQuery {
        job_uuid: job.to_wire(),
        until_final: u8::from(until_final),
        ..JobQuery::default()
    };
    encode(&query, &[b""])
}

#[test]
fn a_job_goes_from_submission_to_its_end_and_survives_a_restart() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let job = JobId(77);
    {
        let mut driven = TestMaster::start(&path, 1);
        driven.say(BALANCER, registration(Role::Balancer));
        let group = driven.heard(BALANCER, |record, registered: NodeRegistered| {
            let [balancers] = record.parts().expect("addresses");
            assert_eq!(balancers, b"tcp://127.0.0.1:2");
            assert_eq!((registered.is_primary, { registered.epoch }), (1, 1));
            registered.group
        });
        let [worker] = driven.register([WORKER]);
        assert_eq!({ worker.group }, group);

        driven.say(BALANCER, encode(&FeedPull { group, ..FeedPull::default() }, &[]));
        let after = driven.heard(BALANCER, |_, batch: FeedBatch| {
            assert_eq!((batch.is_complete, { batch.item_count }), (1, 0));
            batch.up_to_index
        });
        let pull = FeedPull { group, after_index: after, ..FeedPull::default() };
        driven.say(BALANCER, encode(&pull, &[]));
        assert!(!driven.names().contains(&"feed_batch"), "nothing new: the pull is parked");

        driven.say(CLIENT, submission(job, 100));
        driven.heard(CLIENT, |_, accepted: JobAccepted| assert!({ accepted.index } > 0));
        driven.heard(BALANCER, |record, batch: FeedBatch| {
            let [items, jobs] = record.parts().expect("items and jobs");
            let items = items_of::<FeedItem>(items).expect("items");
            assert_eq!(items.len(), 1);
            assert_eq!(items[0].kind, FeedKind::Grant.to_wire());
            assert_eq!(({ items[0].first_task }, { items[0].task_count }), (0, 100));
            assert!(!jobs.is_empty() && batch.is_complete == 0);
        });
        driven.say(CLIENT, query(job, true));
        assert!(!driven.names().contains(&"job_status"), "the job is not final: parked");

        let status = |position, first_task, task_count, state: TaskState| {
            let status = WorkerStatus {
                job_uuid: job.to_wire(),
                state: state.to_wire(),
                first_task,
                task_count,
                attempt: (1 << 32) | 1,
                exit_code: i32::from(state == TaskState::Failed),
                worker_incarnation: 1,
                frame: 1,
                frame_position: position,
                frame_count: 2,
                ..WorkerStatus::default()
            };
            encode(&status, &[])
        };
        driven.say(WORKER, status(0, 0, 60, TaskState::Done));
        driven.say(WORKER, status(1, 60, 1, TaskState::Failed));
        driven.heard(WORKER, |_, reply: WorkerStatusReply| {
            assert_eq!(({ reply.frame }, { reply.range_count }), (1, 0));
        });
    }
    // Restart the master. Everything that it acknowledged is on disk.
    let mut driven = TestMaster::start(&path, 2);
    driven.say(CLIENT, query(job, false));
    driven.run(|driven| driven.names().contains(&"job_status"));
    driven.heard(CLIENT, |_, status: JobStatus| {
        assert_eq!(JobState::from_wire(status.state), Some(JobState::Running));
        assert_eq!(({ status.done_count }, { status.failed_count }), (60, 1));
    });
    driven.say(CLIENT, encode(&JobDescribe::default(), &[b"last"]));
    driven.run(|driven| driven.names().contains(&"job_described"));
    driven.heard(CLIENT, |record, described: JobDescribed| {
        assert_eq!((JobId::from(described.job_uuid), { described.task_count }), (job, 100));
        let [_, _, description] = record.parts().expect("program, files, description");
        let noop = JobDescription::new(Runtime::Noop(Noop::default()));
        assert_eq!(JobDescription::decode(description), Ok(noop));
    });
    driven.say(CLIENT, encode(&JobDescribe::default(), &[b"first"]));
    driven.run(|driven| driven.names().contains(&"error_reply"));
    driven.heard(CLIENT, |_, error: ErrorReply| assert_eq!({ error.code }, 105));
    driven.say(BALANCER, encode(&LeaseRenew { group: 1, epoch: 1, ..Default::default() }, &[b""]));
    driven.run(|driven| driven.names().contains(&"lease_reply"));
    driven.heard(BALANCER, |_, lease: LeaseReply| assert_eq!(lease.is_primary, 1));
    // The balancer reports the tasks of an unresponsive worker, and the leader replies with those
    // to dispatch again.
    let lost = AttemptRange {
        job_uuid: job.to_wire(),
        first_task: 50,
        task_count: 50,
        attempt: (1 << 32) | 2,
        state: TaskState::Lost.to_wire(),
    };
    let message = RangesLost { group: 1, epoch: 1, ..RangesLost::default() };
    driven.say(BALANCER, encode(&message, &[bytes_of(&[lost])]));
    driven.heard(BALANCER, |record, _: RangesUnfinished| {
        let [ranges] = record.parts().expect("runs");
        let ranges = items_of::<AttemptRange>(ranges).expect("runs");
        let listed: Vec<_> =
            ranges.iter().map(|range| ({ range.first_task }, { range.task_count })).collect();
        assert_eq!(listed, [(61, 39)]);
    });
    let old = RangesLost { group: 1, epoch: 0, ..RangesLost::default() };
    driven.say(BALANCER, encode(&old, &[bytes_of(&[lost])]));
    driven.heard(BALANCER, |_, error: ErrorReply| assert_eq!({ error.code }, 108));
}

#[test]
fn due_jobs_are_forgotten_with_at_most_one_entry_per_minute() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    for (job, pause) in [(JobId(1), 5), (JobId(2), 5), (JobId(3), 0)] {
        driven.say(CLIENT, submission(job, 10));
        driven.heard(CLIENT, |_, _: JobAccepted| ());
        if pause > 0 {
            driven.now += Duration::from_secs(pause);
            driven.say(
                CLIENT,
                encode(&JobCancel { job_uuid: job.to_wire(), ..Default::default() }, &[]),
            );
            driven.heard(CLIENT, |_, status: JobStatus| {
                assert_eq!(JobState::from_wire(status.state), Some(JobState::Cancelled));
                assert_eq!({ status.age_us }, pause * 1_000_000);
            });
        }
    }
    let second = Duration::from_secs(1);
    let retention = Duration::from_micros(master::logic::replicated::work::retention::RETENTION_US);
    let listed = |driven: &TestMaster| driven.master.cluster().jobs.len();
    driven.now += retention - Duration::from_secs(10);
    driven.handle(Event::Tick);
    let before = driven.master.cluster().applied;
    let mut passed = 0;
    while listed(&driven) == 3 {
        driven.now += second;
        driven.handle(Event::Tick);
        passed += 1;
        assert!(passed < 30, "the first job is due");
    }
    while listed(&driven) == 2 {
        driven.now += second;
        driven.handle(Event::Tick);
        passed += 1;
        assert!(passed < 100, "the second job is due");
    }
    // Occasional digest checks are entries too.
    let entries = driven.master.cluster().applied.0 - before.0;
    assert!((2..=6).contains(&entries), "{entries} entries in little more than a minute");
    assert!(passed >= 60, "the second entry waits for its minute");
    driven.say(CLIENT, query(JobId(1), false));
    driven.run(|driven| driven.names().contains(&"error_reply"));
    driven.heard(CLIENT, |_, error: ErrorReply| assert_eq!({ error.code }, 107));
}

#[test]
fn an_auxiliary_learns_of_its_promotion_with_its_next_renewal() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    driven.register([BALANCER, AUXILIARY]);
    let renewal = |epoch: u64| {
        let renew = LeaseRenew { group: 1, epoch, reachable_count: 1, ..LeaseRenew::default() };
        encode(&renew, &[b""])
    };
    let renew = |driven: &mut TestMaster, link, epoch| -> LeaseReply {
        driven.say(link, renewal(epoch));
        driven.run(|driven| driven.names().contains(&"lease_reply"));
        driven.heard(link, |_, reply: LeaseReply| reply)
    };
    let reply = renew(&mut driven, BALANCER, 1);
    assert_eq!(reply.is_primary, 1);
    assert_eq!(NodeId::from(reply.auxiliary_uuid), NodeId(601));
    // The primary stops renewing.
    let mut replies = Vec::new();
    for _ in 0..5 {
        replies.push(renew(&mut driven, AUXILIARY, 0));
        driven.pass(Duration::from_millis(250));
    }
    let promoted = replies.iter().position(|reply| reply.is_primary == 1).expect("a promotion");
    assert!(promoted >= 3, "the lease lasts for 900 ms");
    assert_eq!({ replies[promoted].epoch }, 2);
    assert_eq!(NodeId::from(replies[promoted].auxiliary_uuid), NodeId(600));
    // The old primary was only frozen. Its epoch has ended, and it is now the auxiliary.
    let thawed = renew(&mut driven, BALANCER, 1);
    assert_eq!((thawed.is_primary, { thawed.epoch }), (0, 2));
    let reply = renew(&mut driven, AUXILIARY, 2);
    assert_eq!(reply.is_primary, 1);
}

#[test]
fn a_renewal_that_was_refused_on_arrival_is_not_granted_later() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    {
        let mut driven = TestMaster::start(&path, 1);
        driven.register([BALANCER, AUXILIARY]);
    }
    let mut driven = TestMaster::begin(&path, 2);
    driven.run(|driven| driven.master.leads());
    // Reads cannot complete until the disk makes progress.
    driven.is_disk_slow = true;
    let say = |driven: &mut TestMaster, link, epoch, reachable_count| {
        let renew = LeaseRenew { group: 1, epoch, reachable_count, ..LeaseRenew::default() };
        driven.say(link, encode(&renew, &[b""]));
    };
    // The primary reaches no worker while its auxiliary reaches some, so its lease is no longer
    // renewed.
    for _ in 0..10 {
        say(&mut driven, AUXILIARY, 0, 2);
        say(&mut driven, BALANCER, 1, 0);
        driven.pass(Duration::from_millis(250));
    }
    // The primary reaches a worker again, and the leader learns this before it replies.
    say(&mut driven, BALANCER, 1, 1);
    assert!(!driven.names().contains(&"lease_reply"), "nothing was read yet");
    driven.is_disk_slow = false;
    driven.run(|driven| driven.names().contains(&"lease_reply"));
    driven.heard(BALANCER, |_, reply: LeaseReply| assert_eq!(reply.is_primary, 0));
    say(&mut driven, BALANCER, 1, 1);
    driven.run(|driven| driven.names().contains(&"lease_reply"));
    driven.heard(BALANCER, |_, reply: LeaseReply| assert_eq!(reply.is_primary, 1));
}

#[test]
fn a_master_that_may_lag_reads_before_it_answers_a_registration() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    {
        let mut driven = TestMaster::start(&path, 1);
        driven.register([BALANCER]);
    }
    let mut driven = TestMaster::begin(&path, 2);
    driven.is_disk_slow = true;
    assert_eq!(driven.master.cluster().nodes.groups[&1].primary, Some(NodeId(600)));
    driven.say(BALANCER, registration(Role::Balancer));
    assert!(!driven.names().contains(&"node_registered"), "its log may say otherwise");
    driven.is_disk_slow = false;
    driven.run(|driven| driven.names().contains(&"node_registered"));
    driven.heard(BALANCER, |_, registered: NodeRegistered| assert_eq!({ registered.epoch }, 1));
}

#[test]
fn only_registered_balancers_renew_and_only_the_primarys_counts_apply() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    let job = JobId(77);
    let renew = |driven: &mut TestMaster, link, group, epoch, count| {
        let range =
            AttemptRange { job_uuid: job.to_wire(), task_count: count, ..AttemptRange::default() };
        let renew = LeaseRenew { group, epoch, ..LeaseRenew::default() };
        driven.say(link, encode(&renew, &[bytes_of(&[range])]));
        driven.run(|driven| !driven.sent.is_empty());
    };
    let code =
        |driven: &mut TestMaster, link| driven.heard(link, |_, error: ErrorReply| error.code);
    renew(&mut driven, WORKER, 1, 1, 7);
    assert_eq!(code(&mut driven, WORKER), ErrorCode::NotAllowed.to_wire());
    renew(&mut driven, BALANCER, 1, 1, 7);
    assert_eq!(code(&mut driven, BALANCER), ErrorCode::OldEpoch.to_wire(), "it never registered");
    driven.register([BALANCER, AUXILIARY]);
    driven.say(CLIENT, submission(job, 100));
    driven.heard(CLIENT, |_, _: JobAccepted| ());
    let said =
        [(AUXILIARY, 1, 1, 7), (AUXILIARY, 9, 1, 7), (BALANCER, 1, 2, 7), (BALANCER, 9, 1, 5)];
    for (link, group, epoch, count) in said {
        renew(&mut driven, link, group, epoch, count);
        driven.heard(link, |_, _: LeaseReply| ());
    }
    driven.say(CLIENT, query(job, false));
    driven.run(|driven| driven.names().contains(&"job_status"));
    driven.heard(CLIENT, |_, status: JobStatus| assert_eq!({ status.running_count }, 5));
}

#[test]
fn a_lost_group_is_taken_over_and_its_nodes_are_notified() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    let groups = driven.register([BALANCER, AUXILIARY, OTHER_GROUP]).map(|it| it.group);
    assert_eq!(groups, [1, 1, 2]);
    let sender = Sender {
        peer: Peer::Link(WORKER),
        node: NodeId(700),
        role: Role::Worker,
        incarnation: Incarnation(1),
        permit: None,
    };
    driven.handle(Event::Network(NetworkEvent::Joined {
        sender,
        address: String::new(),
        format: proto::FORMAT,
        introduction: Default::default(),
    }));
    let [before] = driven.register([WORKER]);
    assert_eq!({ before.group }, 1);
    driven.say(CLIENT, submission(JobId(77), 100));
    // Only the other group's balancer is alive.
    let renew = |group, epoch| {
        let renew = LeaseRenew { group, epoch, ..LeaseRenew::default() };
        encode(&renew, &[b""])
    };
    for _ in 0..28 {
        driven.say(OTHER_GROUP, renew(2, 2));
        driven.pass(Duration::from_millis(250));
    }
    driven.heard(WORKER, |record, it: NodeRegistered| {
        assert_eq!((record.request_id(), { it.group }), (RequestId(0), 2), "unasked");
        assert!(it.index > before.index);
    });
    driven.heard(OTHER_GROUP, |_, it: LeaseReply| assert_eq!(it.is_primary, 1));
    driven.say(OTHER_GROUP, encode(&FeedPull { group: 2, ..FeedPull::default() }, &[]));
    driven.heard(OTHER_GROUP, |record, _: FeedBatch| {
        let [items, _] = record.parts().expect("items and jobs");
        let items = items_of::<FeedItem>(items).expect("items");
        assert_eq!((items.len(), { items[0].task_count }), (1, 100));
        assert!(items[0].move_number > 2, "attempts are numbered behind those of the lost group");
    });
    // The old primary returns, but its group and epoch have ended.
    driven.sent.clear();
    driven.say(BALANCER, renew(1, 1));
    driven.run(|driven| !driven.sent.is_empty());
    let code = |driven: &mut TestMaster| driven.heard(BALANCER, |_, error: ErrorReply| error.code);
    assert_eq!(code(&mut driven), ErrorCode::OldEpoch.to_wire());
    let lost = RangesLost { group: 1, epoch: 1, ..RangesLost::default() };
    driven.say(BALANCER, encode(&lost, &[b""]));
    assert_eq!(code(&mut driven), ErrorCode::OldEpoch.to_wire());
    let newer = RangesLost { group: 1, epoch: 99, ..RangesLost::default() };
    driven.say(BALANCER, encode(&newer, &[b""]));
    assert_eq!(code(&mut driven), ErrorCode::NotLeader.to_wire(), "this master would lag");
    // It registers in the same incarnation and fills the vacancy in the other group.
    let [seat] = driven.register([BALANCER]);
    assert_eq!((seat.group, seat.is_primary), (2, 0));
    assert!(seat.index > before.index, "each balancer has its own number");
}

#[test]
fn a_worker_is_refused_as_busy_until_segments_are_merged() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    driven.register([BALANCER, WORKER]);
    let job = JobId(77);
    driven.say(CLIENT, submission(job, 100));
    driven.heard(CLIENT, |_, _: JobAccepted| ());
    for (key, value) in [(MERGE_AT_KEY, b"2"), (LISTED_KEY, b"4")] {
        let writes = [KeyWrite { key_length: key.len() as u64, value_length: 1, is_delete: 0 }];
        let bytes = [key, &value[..]].concat();
        let parts: [&[u8]; 3] = [b"", bytes_of(&writes), &bytes];
        driven.say(CLIENT, encode(&KeyTransaction::default(), &parts));
        driven.heard(CLIENT, |_, result: KeyResult| assert_eq!(result.is_applied, 1));
    }
    // Reports ten tasks with their output in one segment.
    let report = |driven: &mut TestMaster, frame: u64| {
        let status = WorkerStatus {
            job_uuid: job.to_wire(),
            state: TaskState::Done.to_wire(),
            first_task: frame * 10,
            task_count: 10,
            attempt: (1 << 32) | 1,
            worker_incarnation: 1,
            frame,
            frame_count: 1,
            segment_uuid: WireUuid::new(u128::from(frame)),
            ..WorkerStatus::default()
        };
        driven.say(WORKER, encode(&status, &[]));
    };
    for frame in 1..=4 {
        report(&mut driven, frame);
        driven.heard(WORKER, |_, reply: WorkerStatusReply| assert_eq!({ reply.frame }, frame));
    }
    for _ in 0..2 {
        report(&mut driven, 5);
        driven.heard(WORKER, |_, error: ErrorReply| {
            assert_eq!({ error.code }, ErrorCode::Busy.to_wire());
            assert!(error.retry_after_ms >= 1_000, "a merge takes its time");
        });
    }
    // The first merge covers the first two segments. Its result is accepted only on behalf of a
    // worker.
    let merge = SegmentMerge {
        job_uuid: job.to_wire(),
        merge: 1,
        segment_uuid: WireUuid::new(99),
        segment_count: 2,
        ..SegmentMerge::default()
    };
    driven.say(CLIENT, encode(&merge, &[]));
    driven.heard(CLIENT, |_, error: ErrorReply| {
        assert_eq!({ error.code }, ErrorCode::NotAllowed.to_wire());
    });
    let worker = NodeId(700).to_wire();
    let merge = SegmentMerge { worker_uuid: worker, worker_incarnation: 1, ..merge };
    driven.say(CLIENT, encode(&merge, &[]));
    driven.heard(CLIENT, |_, merged: SegmentMerged| assert_eq!(merged.is_listed, 1));
    report(&mut driven, 5);
    driven.heard(WORKER, |_, reply: WorkerStatusReply| assert_eq!({ reply.frame }, 5));
}

#[test]
fn an_unresponsive_or_forgotten_worker_counts_again_when_it_registers() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("consensus");
    TestMaster::bootstrap(&path);
    let mut driven = TestMaster::start(&path, 1);
    driven.register([BALANCER, WORKER]);
    let slots = |driven: &TestMaster| driven.master.cluster().nodes.groups[&1].slot_count;
    assert_eq!(slots(&driven), 2);
    let worker_uuid = who(WORKER).0.to_wire();
    let unresponsive = |epoch| {
        let worker = SilentWorker { worker_uuid, incarnation: 1 };
        let unresponsive = WorkersSilent { group: 1, epoch, ..WorkersSilent::default() };
        encode(&unresponsive, &[bytes_of(&[worker])])
    };
    driven.say(CLIENT, unresponsive(1));
    driven.heard(CLIENT, |_, error: ErrorReply| {
        assert_eq!({ error.code }, ErrorCode::NotAllowed.to_wire());
    });
    driven.say(BALANCER, unresponsive(2));
    assert_eq!(slots(&driven), 2, "of another epoch");
    driven.say(BALANCER, unresponsive(1));
    assert_eq!(slots(&driven), 0);
    driven.register([WORKER]);
    assert_eq!(slots(&driven), 2);
    driven.say(BALANCER, unresponsive(1));
    assert_eq!(slots(&driven), 2, "it said otherwise just now");
    let forget = NodeForget { entry_uuid: worker_uuid, incarnation: 1, ..NodeForget::default() };
    driven.say(CLIENT, encode(&forget, &[]));
    driven.heard(CLIENT, |_, forgotten: NodeForgotten| assert!({ forgotten.index } > 0));
    assert_eq!(slots(&driven), 0);
    driven.register([WORKER]);
    assert_eq!(slots(&driven), 2);
}
