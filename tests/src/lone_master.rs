//! One master of a closed cluster on a simulated disk, without a network. The caller plays all
//! other processes and moves the clock.

use std::path::Path;
use std::sync::Arc;

use consensus::{Config, Disk, Identity, LogParams, Member, MemberId};
use fake_disk::FakeDisk;
use fastrand::Rng;
use master::logic::replicated::cluster::Cluster;
use master::logic::{Effect, Event, Master, MasterParams};
use node::files::Files;
use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer, Sender};
use proto::access::{Permit, PublicKey};
use proto::ids::{ClusterId, Incarnation, NodeId};
use proto::record::Record;
use proto::status::{KeyRole, Role};
use proto::time::{Duration, Instant};

use crate::access;
use crate::process::node_id;

/// The folder of the log and the snapshots.
pub(crate) const FOLDER: &str = "/consensus";

const CLUSTER: ClusterId = ClusterId(1);

/// Returns the sender of a record that arrives with this key.
pub(crate) fn sender(node: NodeId, role: Role, key: PublicKey) -> Sender {
    let permit = Some(Permit::new(key, KeyRole::of(role)));
    Sender { peer: Peer::Link(Link(u32::MAX)), node, role, incarnation: Incarnation(1), permit }
}

/// A master that leads.
pub(crate) struct LoneMaster {
    logic: Master,
    disk: Disk,
    pub(crate) now: Instant,
}

impl LoneMaster {
    /// Returns a disk with a new cluster that has the keys of [`access::founded`].
    pub(crate) fn found(shape: LogParams) -> FakeDisk {
        let files = FakeDisk::default();
        let identity = Identity { cluster: CLUSTER, member: MemberId(1), shape };
        let shared: Arc<dyn Files> = Arc::new(files.clone());
        Disk::bootstrap(&shared, Path::new(FOLDER), &identity, "sim://m1", &access::founded())
            .expect("an empty disk has room");
        files
    }

    /// Starts the master and replays its log. The error is the reason to refuse the disk.
    pub(crate) fn start(files: &FakeDisk, config: Config) -> Result<LoneMaster, String> {
        let shared: Arc<dyn Files> = Arc::new(files.clone());
        let (disk, recovered) =
            Disk::open(&shared, Path::new(FOLDER)).map_err(|it| it.to_string())?;
        let now = Instant(0);
        let mut rng = Rng::with_seed(1);
        let params = MasterParams {
            fewer_replicas_after: None,
            introduction: Default::default(),
            node: node_id(b'm', 0, 0),
            incarnation: config.incarnation,
            member: MemberId(1),
            address: "sim://m1".to_owned(),
            telemetry_address: String::new(),
            zone: String::new(),
            join: Vec::new(),
            repair_grace: Duration::from_secs(600),
        };
        let member = Member::new(config, recovered, Cluster::default(), rng.fork(), now)
            .map_err(|it| it.to_string())?;
        let mut master = LoneMaster { logic: Master::new(params, CLUSTER, member, rng), disk, now };
        for _ in 0..100 {
            master.pass(Duration::from_millis(50));
            if master.logic.leads() {
                return Ok(master);
            }
        }
        Err("the master does not become the leader".to_owned())
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        self.logic.cluster()
    }

    /// Moves the clock in one step.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.now += time;
        self.handle(Event::Tick);
    }

    /// Delivers a record, and returns the records that the master sends.
    pub(crate) fn deliver(&mut self, sender: Sender, record: Record<'_>) -> Vec<Vec<u8>> {
        let mut sent = self.handle(Event::Network(NetworkEvent::Record { sender, record }));
        sent.extend(self.handle(Event::Tick));
        sent
    }

    /// Handles an event and all disk work that follows from it.
    fn handle(&mut self, event: Event<'_>) -> Vec<Vec<u8>> {
        let mut effects = Vec::new();
        let mut sent = Vec::new();
        self.logic.handle(self.now, event, &mut effects);
        while !effects.is_empty() {
            let mut jobs = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Network(NetworkEffect::Send { record, .. }) => sent.push(record),
                    Effect::Disk(job) => jobs.push(*job),
                    _ => {}
                }
            }
            for done in self.disk.perform::<Cluster>(jobs) {
                self.logic.handle(self.now, Event::Disk(done), &mut effects);
            }
        }
        sent
    }
}
