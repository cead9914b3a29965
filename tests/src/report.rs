//! Named event counters for a run, and their sums and medians over many runs.
//!
//! A simulation without failures proves nothing. Every kind of failure is therefore counted, and a
//! test fails if a kind that the faults can cause never occurred.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! happenings {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)+) => {
        /// A kind of event that is counted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Counter {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Counter {
            /// All kinds, in the order in which they are printed.
            pub const ALL: &'static [Counter] = &[$(Counter::$name,)+];

            /// Returns the name used in reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Counter::$name => $text,)+
                }
            }
        }
    };
}

happenings! {
    /// A member became leader.
    Elections = "elections",
    /// The leader died or was cut off, and another member became leader.
    FailOvers = "fail-overs",
    /// An auxiliary became the primary of its group.
    TakeOvers = "take-overs",
    /// Requests for which a client received a reply.
    Acknowledged = "acknowledged requests",
    /// Audits for which a client received a reply.
    Audits = "answered reads",
    /// Requests that a client resent because no reply came.
    Retries = "requests sent again",
    /// Duplicate requests that the state machine answered with the stored reply.
    Duplicates = "duplicate requests",
    /// Submissions that were acknowledged to a client.
    Jobs = "jobs accepted",
    /// Jobs that were held, released or given another priority.
    Changes = "changes of jobs",
    /// Jobs that were forgotten.
    Forgotten = "jobs forgotten",
    /// Master states that were compared.
    States = "states compared",
    /// Processes that crashed.
    Crashes = "crashes",
    /// Crashes that came while a process was starting from its disk.
    CrashesInRecovery = "crashes in recovery",
    /// Machines that lost power, and with it unsynced data.
    PowerLosses = "power losses",
    /// Times that all members lost power together.
    Blackouts = "blackouts",
    /// Unsynced writes that a power loss destroyed entirely.
    LostWrites = "lost writes",
    /// Unsynced writes that survived a power loss in part.
    TornWrites = "torn tails",
    /// Syncs that failed and lost their bytes.
    FailedSyncs = "failed syncs",
    /// Unsynced creations, renames and removals that were undone.
    LostNames = "lost names",
    /// Members that caught up with a snapshot instead of log entries.
    Snapshots = "snapshot catch-ups",
    /// Connections that ended, with or without the death of one side.
    Disconnects = "disconnects",
    /// Connections that were re-established with the same generation.
    Reconnects = "reconnects",
    /// Frames lost to a disconnect, a crash or a full queue.
    FramesLost = "frames lost",
    /// Records of an earlier connection that a receiver dropped.
    StaleRecords = "stale records dropped",
    /// Sequence gaps that a receiver noticed.
    Gaps = "sequence gaps",
    /// Records dropped because the sender's queue was full.
    Overflows = "records overflowed",
    /// Sessions that were reopened because the receiver had restarted.
    SecondHellos = "hellos repeated",
    /// Processes that were paused.
    Pauses = "pauses",
    /// Processes that were paused for longer than the other processes' timeouts.
    Freezes = "freezes",
    /// Processes that died and were never restarted.
    StayedDead = "stayed dead",
    /// Times that all masters were killed together.
    MastersDown = "all masters killed",
    /// Times that all processes were killed together.
    AllKilled = "everything killed",
    /// Temporary network partitions.
    Partitions = "partitions",
    /// Nodes to which some others could not connect for a while.
    Firewalls = "firewalls",
    /// Machines that started on a copy of a running node's folder.
    Clones = "clones",
    /// Machines that returned to a snapshot.
    Rollbacks = "rollbacks",
    /// Processes that the cluster ordered to stop using their folder.
    Dismissals = "dismissals",
    /// Links that were slow for a while.
    SlowLinks = "slow links",
    /// Links on which frames were lost for a while.
    LossyLinks = "lossy links",
    /// Disks that were slow for a while.
    SlowDisks = "slow disks",
    /// Files that were acknowledged to a client as stored.
    FilesStored = "files stored",
    /// File reads that completed, with every byte verified.
    FilesRead = "files read",
    /// Whole files returned by a single storage node, with every byte verified.
    WholeFiles = "whole files read",
    /// File reads that returned an error.
    ReadsFailed = "reads failed",
    /// File uploads that were refused because disks were full.
    FilesRefused = "files refused",
    /// Blocks that a full disk refused.
    PutsRefused = "blocks refused",
    /// Requests that a storage node refused because it was overloaded.
    Busy = "busy refusals",
    /// Segments named in a committed entry, each verified as durable on every replica.
    Segments = "segments committed",
    /// Revocations that the masters acknowledged.
    Revocations = "keys revoked",
    /// Requests that were refused because of their key.
    Denials = "requests denied",
    /// Claims that held the lock.
    LocksHeld = "locks held",
    /// Merges whose segment replaced the old ones.
    Merges = "segments merged",
    /// Tasks whose accounting and outputs were read back and compared.
    Results = "results read back",
    /// Tasks that went back to a balancer's queue.
    Requeues = "tasks re-queued",
    /// Lost balancer groups, whose grants and workers moved to other groups.
    GroupsLost = "groups lost",
    /// Grants that moved from a lost group to another.
    RangesMoved = "ranges moved",
    /// Workers that moved to another group.
    WorkersMoved = "workers moved",
    /// Dispatched tasks that another group had dispatched before.
    DispatchedAfterMove = "tasks dispatched after a move",
    /// Running tasks that made room for others.
    Preempted = "tasks preempted",
    /// Tasks that a restarted worker reported as running when it died.
    CrashedTasks = "tasks crashed",
    /// Tasks that two attempts finished, with the later completion discarded by the masters.
    SecondCompletions = "duplicate completions",
    /// Dispatches that reached a worker after their epoch had ended.
    RefusedEpochs = "refused epochs",
    /// Bits that flipped on a disk.
    BitRot = "flipped bits",
    /// Blocks in which a storage node found a digest mismatch.
    DamagedBlocks = "damaged blocks",
    /// Ring versions that were announced.
    RingVersions = "ring versions",
    /// Times that all older ring versions were dropped.
    RingsDrained = "rings drained",
    /// Ring changes by an administrator that the masters accepted.
    RingChanges = "ring changes ordered",
    /// Ring members that were removed as unresponsive.
    NodesRemoved = "silent nodes removed",
    /// Blocks that a storage node transferred to another.
    BlocksMoved = "blocks moved",
    /// Misplaced blocks that a storage node deleted.
    BlocksDeleted = "moved blocks deleted",
    /// Blocks that garbage collection deleted.
    BlocksCollected = "unused blocks deleted",
    /// Offers of blocks that another sender was about to send.
    OffersExpected = "offers expected",
    /// Offers of blocks that were refused.
    OffersRefused = "offers refused",
    /// Requests refused because their ring version was too old.
    StaleRings = "stale ring refusals",
    /// Damaged blocks that were repaired from another node.
    BlocksRepaired = "blocks repaired",
    /// Disks that were full for a while.
    FullDisks = "full disks",
    /// Members and storage nodes whose disk was lost.
    EmptyDisks = "empty disks",
    /// Members that replaced one with a lost disk and became voters.
    Replacements = "members replaced",
    /// Processes that exited because of a disk error.
    DiskFailures = "stopped by a disk",
    /// Seconds from the end of the faults until all work was done.
    Recovery = "seconds until done",
}

/// The counters of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    counts: BTreeMap<Counter, u64>,
    /// The peak length of each kind of queue, and its bound.
    fills: BTreeMap<&'static str, (usize, usize)>,
}

impl Report {
    pub(crate) fn add(&mut self, happening: Counter, count: u64) {
        if count > 0 {
            *self.counts.entry(happening).or_default() += count;
        }
    }

    /// Records a queue's length. Keeps the observation that is closest to its bound.
    pub(crate) fn fill(&mut self, queue: &'static str, length: usize, bound: usize) {
        let most = self.fills.entry(queue).or_insert((0, bound));
        if length * most.1 >= most.0 * bound {
            *most = (length, bound);
        }
    }

    /// Returns how often the event occurred.
    #[must_use]
    pub fn count(&self, happening: Counter) -> u64 {
        self.counts.get(&happening).copied().unwrap_or(0)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for happening in Counter::ALL {
            writeln!(f, "{:>24} {:>9}", happening.name(), self.count(*happening))?;
        }
        Ok(())
    }
}

/// The reports of many runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    reports: Vec<Report>,
}

impl Summary {
    /// Adds a run.
    pub fn add(&mut self, report: Report) {
        self.reports.push(report);
    }

    /// Returns the number of runs.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.reports.len()
    }

    /// Returns how often the event occurred in all runs together.
    #[must_use]
    pub fn total(&self, happening: Counter) -> u64 {
        self.reports.iter().map(|report| report.count(happening)).sum()
    }

    /// Returns the names of the events that occurred in no run.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let all = Counter::ALL.iter();
        all.filter(|happening| self.total(**happening) == 0).map(|h| h.name()).collect()
    }

    fn median(&self, happening: Counter) -> u64 {
        let mut counts: Vec<u64> = self.reports.iter().map(|r| r.count(happening)).collect();
        counts.sort_unstable();
        counts.get(counts.len() / 2).copied().unwrap_or(0)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>24} {:>9} {:>9} {:>9}", "in each run", "median", "most", "total")?;
        for &happening in Counter::ALL {
            let most = self.reports.iter().map(|report| report.count(happening)).max();
            let median = self.median(happening);
            let total = self.total(happening);
            let most = most.unwrap_or(0);
            writeln!(f, "{:>24} {median:>9} {most:>9} {total:>9}", happening.name())?;
        }
        if self.total(Counter::States) > 0 {
            writeln!(
                f,
                "the state of each master is compared every 200 ms of virtual time and at each new \
                 job, of one of them looked through as often; all tasks of a balancer every 20 ms; \
                 everything else after each step"
            )?;
        }
        let mut fullest = Report::default();
        for (queue, (length, bound)) in self.reports.iter().flat_map(|report| &report.fills) {
            fullest.fill(queue, *length, *bound);
        }
        for (queue, (length, bound)) in fullest.fills {
            writeln!(f, "fullest queue: {length} of {bound} {queue}")?;
        }
        Ok(())
    }
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The hash of the trace. Equal seeds give equal hashes.
    pub trace: u64,
    /// The number of events in the trace.
    pub events: u64,
    /// The event counters.
    pub report: Report,
    /// A description of the first violation, if any.
    pub failure: Option<String>,
}
