//! Random faults: per-run swarm options drawn from the seed, and single faults drawn from those
//! options.
//!
//! Each run has its own set of fault kinds, fault rate and network conditions, so that rare
//! combinations occur. A run with only pauses finds different bugs than a run with every kind. Only
//! faults that Remuda is meant to survive are drawn.

use fastrand::Rng;
use node::logic::network::NetworkLimits;
use proto::time::Duration;
use storage::logic::{Bounds, MaintenanceRates, StorageLimits};

use crate::network::NetworkConditions;
use crate::plans::Tuning;
use crate::process::ProcessId;
use crate::random::{chance, interval, span};

/// The grace period for an unresponsive ring member. It is longer than most faults, but short
/// compared with the fault-free end of a run.
const GRACE: Duration = Duration::from_secs(8);

/// The place of the worker that runs in the allocation of a batch system.
pub(crate) const ALLOCATED_PLACE: usize = 2;

/// A kind of fault that a run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Kill,
    KillThenPowerLoss,
    FailedSyncThenPowerLoss,
    PowerLoss,
    Blackout,
    Pause,
    Partition,
    OneWay,
    Cut,
    SlowLink,
    SlowDisk,
    FullDisk,
    EmptyDisk,
    /// Pipeline only: a bit flips on a storage node's disk.
    BitRot,
    /// Pipeline only: a balancer's dispatches reach the workers after its epoch has ended.
    LateDispatches,
    /// A process dies and is never restarted. At most one per tier.
    StaysDead,
    /// All masters are down for a while, and the other nodes keep running.
    NoMasters,
    /// All processes are killed at once.
    KillAll,
    /// A process is cut off from one tier.
    CutOff,
    /// A process is paused for longer than any timeout.
    Freeze,
    /// Frames between two processes are lost on the wire and retransmitted.
    Lossy,
    /// A master loses its data folder, joins as a new member and replaces its old self.
    EmptyMaster,
    /// All balancers of a group die, pause or are partitioned, for long or permanently.
    WholeGroup,
    /// A batch system ends the allocation of a worker.
    AllocationEnds,
    /// A worker or a balancer gets a clone.
    Clone,
    /// A node that is not a master returns to a snapshot from before its last start.
    RollBack,
    /// Some processes cannot connect to a node, although it can connect to them.
    Firewall,
    /// Two faults of the other kinds begin at the same moment.
    TwoAtOnce,
}

/// The fault kinds that apply only to a cluster of all tiers.
const OF_PIPELINES: [Kind; 14] = [
    Kind::BitRot,
    Kind::LateDispatches,
    Kind::StaysDead,
    Kind::NoMasters,
    Kind::KillAll,
    Kind::CutOff,
    Kind::Freeze,
    Kind::Lossy,
    Kind::WholeGroup,
    Kind::AllocationEnds,
    Kind::TwoAtOnce,
    Kind::Clone,
    Kind::RollBack,
    Kind::Firewall,
];

/// The fault kinds that apply to the bank.
const KINDS: [Kind; 13] = [
    Kind::FailedSyncThenPowerLoss,
    Kind::Kill,
    Kind::KillThenPowerLoss,
    Kind::PowerLoss,
    Kind::Blackout,
    Kind::Pause,
    Kind::Partition,
    Kind::OneWay,
    Kind::Cut,
    Kind::SlowLink,
    Kind::SlowDisk,
    Kind::FullDisk,
    Kind::EmptyDisk,
];

/// How a process dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Death {
    /// `kill -9`. The machine keeps all written data.
    Killed,
    /// The machine loses power, and with it unsynced data.
    PowerLoss,
    /// The disk is lost, and the process restarts with an empty one.
    DiskLoss,
    /// The machine is lost permanently.
    Gone,
    /// `kill -9` without a restart.
    ForGood,
    /// A sync fails, which makes the process restart.
    FailedSync,
}

/// One fault. Temporary faults include their duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A process dies and restarts after `down`.
    Crash { process: ProcessId, death: Death, down: Duration },
    /// A process is paused (SIGSTOP) while its clock keeps running.
    Pause { process: ProcessId, lasts: Duration },
    /// A worker and its tasks get a stop signal. The worker starts again after `lasts`.
    Signal { process: ProcessId, lasts: Duration },
    /// A new machine runs on a copy of a node's folder.
    Clone { process: ProcessId, lasts: Duration },
    /// A process restarts. Later its machine returns to the state before that start.
    RollBack { process: ProcessId, after: Duration },
    /// The processes `against` cannot connect to a process.
    Firewall { process: ProcessId, against: Vec<ProcessId>, lasts: Duration },
    /// No bytes flow in these directions.
    Block { ways: Vec<(ProcessId, ProcessId)>, lasts: Duration },
    /// All connections between two processes break.
    Cut { between: (ProcessId, ProcessId) },
    /// The latency in one direction increases.
    SlowLink { way: (ProcessId, ProcessId), by: Duration, lasts: Duration },
    /// A share of the frames in one direction is lost on the wire and retransmitted with backoff.
    Lossy { way: (ProcessId, ProcessId), per_mille: u32, lasts: Duration },
    /// The latency of a disk increases.
    SlowDisk { process: ProcessId, by: Duration, lasts: Duration },
    /// A bit flips in the first file whose name contains `file`.
    BitRot { process: ProcessId, file: &'static str, offset: u64 },
    /// A random bit flips in a file under `folder`.
    Rot { process: ProcessId, folder: &'static str },
    /// A disk has only `space` bytes free.
    FullDisk { process: ProcessId, space: u64, lasts: Duration },
}

/// The options of a run: its possible faults and its conditions without faults.
#[derive(Clone, Debug)]
pub(crate) struct Swarm {
    kinds: Vec<Kind>,
    mean: Duration,
    /// True if connections between diskless processes can also break.
    is_anywhere: bool,
    pub(crate) weather: NetworkConditions,
    /// The limits of each process's connections.
    pub(crate) limits: NetworkLimits,
    /// The consensus settings of the members.
    pub(crate) tuning: Tuning,
    /// The limits of each storage node.
    pub(crate) storage: StorageLimits,
    /// How long masters wait for an unresponsive ring member.
    pub(crate) grace: Duration,
    /// How long writes wait for a missing replica, or `None` for ever.
    pub(crate) fewer_after: Option<Duration>,
    /// The minimum and maximum time that a disk takes for one batch.
    pub(crate) disk: (Duration, Duration),
    /// The probability, per mille, that an unsynced write survives a power loss.
    pub(crate) survival: u32,
    /// The maximum clock drift, in parts per million.
    pub(crate) drift: u64,
    /// The probability, per mille, that a starting process crashes again during recovery.
    pub(crate) recovery_crashes: u32,
}

/// The processes that faults can target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Targets<'a> {
    /// The processes whose guarantees depend on their disks.
    pub(crate) members: &'a [ProcessId],
    /// All other processes.
    pub(crate) others: &'a [ProcessId],
    /// Masters, or members of the bank.
    pub(crate) masters: &'a [ProcessId],
    pub(crate) balancers: &'a [ProcessId],
    /// The balancers of each group.
    pub(crate) groups: &'a [Vec<ProcessId>],
    pub(crate) workers: &'a [ProcessId],
    /// The storage nodes, if only their disks may fill up, get lost or rot. With `None`, these
    /// faults target the members' disks.
    pub(crate) storage: Option<&'a [ProcessId]>,
    /// The only storage node whose disk may get lost or rot.
    pub(crate) weak: Option<ProcessId>,
}

impl Swarm {
    /// Draws the options of a run.
    pub(crate) fn draw(rng: &mut Rng) -> Swarm {
        let mut kinds: Vec<Kind> = KINDS.into_iter().filter(|_kind| chance(rng, 600)).collect();
        if kinds.is_empty() {
            kinds.push(KINDS[rng.usize(0..KINDS.len())]);
        }
        let latency = Duration([60, 200, 1_000, 5_000][rng.usize(0..4)]);
        let disk = Duration([100, 200, 1_000, 5_000][rng.usize(0..4)]);
        Swarm {
            kinds,
            is_anywhere: false,
            mean: span(rng, Duration::from_millis(800), Duration::from_millis(5_000)),
            weather: NetworkConditions {
                latency,
                jitter: latency.times([0, 1, 10][rng.usize(0..3)]),
                high_water_mark: [4, 64, 1_000][rng.usize(0..3)],
            },
            limits: NetworkLimits {
                queued_bytes: [2_000, 64 << 10, 64 << 20][rng.usize(0..3)],
                ..NetworkLimits::NODE
            },
            tuning: Tuning {
                log_file_bytes: [4 << 10, 32 << 10, 1 << 20][rng.usize(0..3)],
                snapshot_after: [2_000, 20_000, 200_000][rng.usize(0..3)],
                trailing: [0, 1_000, 20_000][rng.usize(0..3)],
            },
            storage: frequent_maintenance(),
            grace: GRACE,
            fewer_after: None,
            disk: (disk, disk.times([1, 4, 30][rng.usize(0..3)])),
            survival: [0, 300, 500, 900][rng.usize(0..4)],
            drift: [0, 100, 20_000][rng.usize(0..3)],
            recovery_crashes: [0, 100, 400][rng.usize(0..3)],
        }
    }

    /// Draws the options for a cluster of all tiers. Only storage nodes get full disks and bit rot.
    pub(crate) fn draw_pipeline(rng: &mut Rng) -> Swarm {
        let mut swarm = Swarm::draw(rng);
        swarm.kinds.retain(|kind| !matches!(kind, Kind::FullDisk | Kind::EmptyDisk));
        let own = [Kind::FullDisk, Kind::EmptyDisk, Kind::EmptyMaster].into_iter();
        swarm.kinds.extend(own.chain(OF_PIPELINES).filter(|_kind| chance(rng, 300)));
        if swarm.kinds.is_empty() {
            swarm.kinds.push(Kind::Kill);
        }
        swarm.is_anywhere = true;
        // Frames with results and snapshots must fit. Only the bank uses the smallest limits.
        swarm.limits.queued_bytes = swarm.limits.queued_bytes.max(1 << 20);
        swarm.tuning.log_file_bytes = swarm.tuning.log_file_bytes.max(256 << 10);
        if chance(rng, 500) {
            // Limits so low that ordinary work overloads the node.
            let few = |count| Bounds { peer_count: 1, count, ..StorageLimits::default().puts };
            let files = Bounds { count: 1, ..StorageLimits::default().files };
            swarm.storage = StorageLimits { puts: few(2), reads: few(2), files, ..swarm.storage };
        }
        // At the lowest rate a 4 MiB block takes ten seconds. Remaining moves must finish soon.
        swarm.storage.upkeep.move_bytes_per_s = [0, 400_000, 10_000_000][rng.usize(0..3)];
        swarm
    }

    /// Returns options without random faults, for scenarios that inject their own.
    pub(crate) fn calm() -> Swarm {
        Swarm {
            kinds: Vec::new(),
            is_anywhere: false,
            mean: Duration::from_secs(1),
            weather: NetworkConditions {
                latency: Duration(200),
                jitter: Duration(200),
                high_water_mark: 1_000,
            },
            limits: NetworkLimits::NODE,
            tuning: Tuning { log_file_bytes: 32 << 10, snapshot_after: 20_000, trailing: 1_000 },
            storage: frequent_maintenance(),
            grace: GRACE,
            fewer_after: None,
            disk: (Duration(200), Duration(400)),
            survival: 500,
            drift: 0,
            recovery_crashes: 0,
        }
    }

    /// Returns true if the run has no random faults.
    pub(crate) fn is_calm(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Draws the time until the next fault.
    pub(crate) fn pause(&self, rng: &mut Rng) -> Duration {
        interval(rng, self.mean)
    }

    /// Draws a set of related faults, each with its delay from now.
    pub(crate) fn faults(&self, rng: &mut Rng, targets: Targets<'_>) -> Vec<(Duration, Fault)> {
        let Some(&kind) = self.kinds.get(rng.usize(0..self.kinds.len().max(1))) else {
            return Vec::new();
        };
        let Targets { members, others, masters, balancers, groups, workers, storage, weak } =
            targets;
        let all: Vec<ProcessId> = members.iter().chain(others).copied().collect();
        let member = members[rng.usize(0..members.len())];
        let end = if self.is_anywhere { all[rng.usize(0..all.len())] } else { member };
        // Short faults only interrupt. Long ones outlast lease, heartbeat and election timeouts.
        let longest = if chance(rng, 700) { 1_500 } else { 12_000 };
        let lasts = span(rng, Duration::from_millis(20), Duration::from_millis(longest));
        let crash = |&process, death| Fault::Crash { process, death, down: lasts };
        let fault = match kind {
            Kind::Kill => crash(&all[rng.usize(0..all.len())], Death::Killed),
            Kind::KillThenPowerLoss => {
                // The restarted process must not treat data from the page cache as durable.
                let after = lasts + span(rng, Duration::ZERO, Duration::from_millis(400));
                let power = crash(&member, Death::PowerLoss);
                return vec![(Duration::ZERO, crash(&member, Death::Killed)), (after, power)];
            }
            Kind::FailedSyncThenPowerLoss => {
                let after = lasts + span(rng, Duration::ZERO, Duration::from_secs(3));
                let power = crash(&member, Death::PowerLoss);
                return vec![(Duration::ZERO, crash(&member, Death::FailedSync)), (after, power)];
            }
            Kind::PowerLoss => crash(&member, Death::PowerLoss),
            Kind::Blackout => {
                let crash = |process| (Duration::ZERO, crash(process, Death::PowerLoss));
                return members.iter().map(crash).collect();
            }
            Kind::Pause => Fault::Pause { process: all[rng.usize(0..all.len())], lasts },
            Kind::Partition => {
                let (here, there): (Vec<ProcessId>, Vec<ProcessId>) =
                    all.iter().partition(|_| rng.bool());
                let pairs = here.iter().flat_map(|&a| there.iter().map(move |&b| [(a, b), (b, a)]));
                Fault::Block { ways: pairs.flatten().collect(), lasts }
            }
            Kind::OneWay => Fault::Block { ways: vec![way(rng, end, &all)], lasts },
            Kind::Cut => Fault::Cut { between: way(rng, end, &all) },
            Kind::SlowLink => {
                let by = span(rng, Duration::from_millis(1), Duration::from_millis(400));
                Fault::SlowLink { way: way(rng, end, &all), by, lasts }
            }
            Kind::SlowDisk => {
                let by = span(rng, Duration::from_millis(1), Duration::from_millis(600));
                Fault::SlowDisk { process: member, by, lasts }
            }
            Kind::TwoAtOnce => {
                let mut others = self.clone();
                others.kinds.retain(|it| *it != kind);
                return [others.faults(rng, targets), others.faults(rng, targets)].concat();
            }
            Kind::AllocationEnds => match workers.get(ALLOCATED_PLACE) {
                Some(&process) => Fault::Signal { process, lasts },
                None => return Vec::new(),
            },
            Kind::Clone | Kind::RollBack | Kind::Firewall => {
                let others = match kind {
                    Kind::Clone => &[],
                    Kind::RollBack => weak.as_slice(),
                    _ => members,
                };
                let Some(process) = rng.choice([workers, balancers, others].concat()) else {
                    return Vec::new();
                };
                match kind {
                    Kind::Clone => Fault::Clone { process, lasts: lasts.times(2) },
                    Kind::RollBack => Fault::RollBack { process, after: lasts },
                    _ => {
                        let against = all.into_iter().filter(|_one| chance(rng, 700)).collect();
                        Fault::Firewall { process, against, lasts }
                    }
                }
            }
            Kind::LateDispatches => return late_dispatches(masters, balancers, workers),
            Kind::WholeGroup => return whole_group(rng, groups, masters, workers),
            Kind::StaysDead => {
                let tiers = [masters, balancers, workers, storage.unwrap_or_default()];
                let tier: Vec<ProcessId> = tiers[rng.usize(0..tiers.len())].to_vec();
                let Some(process) = rng.choice(&tier) else { return Vec::new() };
                crash(process, Death::ForGood)
            }
            Kind::NoMasters => return killed_together(rng, masters, lasts),
            Kind::KillAll => return killed_together(rng, &all, Duration::ZERO),
            Kind::CutOff => {
                let tiers = [masters, balancers, workers, storage.unwrap_or_default()];
                let tier: Vec<ProcessId> = tiers[rng.usize(0..tiers.len())].to_vec();
                let pairs = tier.into_iter().filter(|&other| other != end);
                let ways = pairs.flat_map(|other| [(end, other), (other, end)]).collect();
                Fault::Block { ways, lasts }
            }
            Kind::Freeze => {
                let lasts = span(rng, Duration::from_secs(3), Duration::from_secs(12));
                Fault::Pause { process: end, lasts }
            }
            Kind::Lossy => {
                let per_mille = [50, 300, 700][rng.usize(0..3)];
                Fault::Lossy { way: way(rng, end, &all), per_mille, lasts }
            }
            Kind::EmptyMaster => crash(&masters[rng.usize(0..masters.len())], Death::DiskLoss),
            Kind::EmptyDisk | Kind::FullDisk | Kind::BitRot => {
                let process = match storage {
                    None => Some(member),
                    Some(storage) if kind == Kind::FullDisk => rng.choice(storage).copied(),
                    Some(_) => weak,
                };
                let Some(process) = process else { return Vec::new() };
                match kind {
                    // With two storage nodes, the remaining one could not keep two replicas.
                    Kind::EmptyDisk if storage.is_some_and(|all| all.len() > 2) && rng.bool() => {
                        crash(&process, Death::Gone)
                    }
                    Kind::EmptyDisk => crash(&process, Death::DiskLoss),
                    Kind::FullDisk => {
                        Fault::FullDisk { process, space: rng.u64(0..200_000), lasts }
                    }
                    _ => Fault::Rot { process, folder: "/data/storage" },
                }
            }
        };
        vec![(Duration::ZERO, fault)]
    }
}

/// Returns storage limits with replica checks and scrubs frequent enough to occur in a run.
fn frequent_maintenance() -> StorageLimits {
    let upkeep = MaintenanceRates {
        pass_period: Duration::from_secs(10),
        scrub_period: Duration::from_secs(30),
        ..MaintenanceRates::default()
    };
    StorageLimits { upkeep, ..StorageLimits::default() }
}

/// Kills `processes` at once. Each restarts after a random time of at least `least`.
fn killed_together(
    rng: &mut Rng,
    processes: &[ProcessId],
    least: Duration,
) -> Vec<(Duration, Fault)> {
    let low = Duration::from_millis(20);
    let high = Duration::from_secs(2);
    let mut crash = |&process| {
        let down = least + span(rng, low, high);
        (Duration::ZERO, Fault::Crash { process, death: Death::Killed, down })
    };
    processes.iter().map(&mut crash).collect()
}

/// Makes all balancers of one group dead or unreachable for longer than the group's timeout.
fn whole_group(
    rng: &mut Rng,
    groups: &[Vec<ProcessId>],
    masters: &[ProcessId],
    workers: &[ProcessId],
) -> Vec<(Duration, Fault)> {
    let Some(group) = rng.choice(groups) else { return Vec::new() };
    let long = span(rng, Duration::from_secs(6), Duration::from_secs(15));
    let all = |fault: &dyn Fn(ProcessId) -> Fault| {
        group.iter().map(|&process| (Duration::ZERO, fault(process))).collect()
    };
    let crash = |process, death| Fault::Crash { process, death, down: long };
    let parted = |others: &[ProcessId]| {
        let pairs = group.iter().flat_map(|&a| others.iter().map(move |&b| [(a, b), (b, a)]));
        vec![(Duration::ZERO, Fault::Block { ways: pairs.flatten().collect(), lasts: long })]
    };
    match rng.usize(0..5) {
        0 => all(&|process| crash(process, Death::ForGood)),
        1 => all(&|process| crash(process, Death::Killed)),
        2 => all(&|process| Fault::Pause { process, lasts: long }),
        3 => parted(masters),
        _ => parted(workers),
    }
}

/// Delays dispatches until their epoch has ended.
///
/// While the dispatches are in flight, the balancers restart and get a higher epoch. The masters
/// also restart, and the workers learn the new epoch from them.
fn late_dispatches(
    masters: &[ProcessId],
    balancers: &[ProcessId],
    workers: &[ProcessId],
) -> Vec<(Duration, Fault)> {
    let by = Duration::from_millis(2_500);
    let lasts = Duration::from_millis(320);
    let ways = balancers.iter().flat_map(|&from| workers.iter().map(move |&to| (from, to)));
    let mut faults: Vec<(Duration, Fault)> =
        ways.map(|way| (Duration::ZERO, Fault::SlowLink { way, by, lasts })).collect();
    for (processes, after) in [(balancers, 300), (masters, 700)] {
        let death = Death::Killed;
        let down = Duration::from_millis(20);
        let crash = |&process| Fault::Crash { process, death, down };
        let after = Duration::from_millis(after);
        faults.extend(processes.iter().map(|process| (after, crash(process))));
    }
    faults
}

/// Picks a random direction between `end` and another process.
fn way(rng: &mut Rng, end: ProcessId, all: &[ProcessId]) -> (ProcessId, ProcessId) {
    let others: Vec<ProcessId> = all.iter().copied().filter(|&other| other != end).collect();
    let other = others[rng.usize(0..others.len())];
    if rng.bool() { (end, other) } else { (other, end) }
}
