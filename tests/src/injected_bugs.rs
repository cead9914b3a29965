//! Bugs that are injected into a run to prove that the checkers detect them.
//!
//! The bugs are injected at the I/O boundary of the simulated processes, in disks and frames. Every
//! run therefore uses the unchanged production logic, and no other program can contain the bugs.

use crate::kind::World;

macro_rules! mistakes {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal $world:ident $broken:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum InjectedBug {
            $($(#[doc = $doc])+ $name,)+
        }

        impl InjectedBug {
            pub const ALL: &'static [InjectedBug] = &[$(InjectedBug::$name,)+];

            /// Returns the bug's name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(InjectedBug::$name => $text,)+
                }
            }

            /// Returns the kind of cluster that the bug is injected into.
            #[must_use]
            pub const fn world(self) -> World {
                match self {
                    $(InjectedBug::$name => World::$world,)+
                }
            }

            /// Returns part of the text of the guarantee that the bug breaks, or "" if it breaks
            /// several.
            #[must_use]
            pub const fn broken(self) -> &'static str {
                match self {
                    $(InjectedBug::$name => $broken,)+
                }
            }
        }
    };
}

mistakes! {
    /// The bank's members report syncs as done without syncing.
    LyingSync = "lying-sync" Bank "",
    /// A member that restarts after a failed sync does not rewrite its last record.
    TrustedTail = "trusted-tail" Bank "",
    /// The masters report syncs of their log as done without syncing.
    LyingLog = "lying-log" Pipeline "",
    /// A storage node acknowledges a block as durable before writing it.
    EarlyAcknowledgement = "early-acknowledgement" Pipeline "invariant 5",
    /// A storage node treats every reply to an offer as a confirmation.
    HastyDeletion = "hasty-deletion" Pipeline "a block is deleted only after",
    /// A reader of a range asks for the first piece of the block, wherever the range lies.
    FirstPiece = "first-piece" Pipeline "invariant 4",
    /// The walk of garbage collection takes a folder that it cannot read for an empty one.
    EmptyFolder = "empty-folder" Folders "invariant 16",
    /// A master acknowledges a job before its entry is committed.
    EarlyAcceptance = "early-acceptance" Pipeline "invariants 1 and 11",
    /// A master acknowledges outcomes before their entry is committed.
    EarlySettlement = "early-settlement" Pipeline "",
    /// A worker treats each of its completions as the first, regardless of the masters' reply.
    DuplicateCompletion = "duplicate-completion" Pipeline "invariant 2",
    /// A worker treats a block as durable as soon as it is sent.
    EarlyOutcome = "early-outcome" Pipeline "invariant 7",
    /// A worker obeys a balancer whose epoch has ended.
    OldEpoch = "old-epoch" Pipeline "invariant 6",
    /// A worker gives every task its first GPU.
    SharedDevice = "shared-device" Pipeline "no device has two tasks",
    /// A submission loses its dependency on another job.
    LostDependency = "lost-dependency" Pipeline "no task begins before",
    /// A retry that begins with task 1 reaches the masters as one that begins with task 0.
    ShiftedRetry = "shifted-retry" Pipeline "only when each task is done in some part",
    /// A follower reaches the masters as one that takes failed tasks too.
    PassedFailure = "passed-failure" Pipeline "before its own task",
    /// A submission loses the last run of its reused tasks.
    LostReuse = "lost-reuse" Pipeline "a reused task never runs",
    /// A follower reaches the masters as a job that waits for the whole, which keeps its grants.
    KeptGrants = "kept-grants" Pipeline "keeps only open grants",
    /// A job with temporary outputs is released before the masters know its reader.
    EarlyRelease = "early-release" Pipeline "temporary outputs go only",
    /// A client reuses a stored output without stamping it.
    NoStamp = "no-stamp" Folders "invariant 16",
    /// An attempt puts a file of an earlier checkpoint into its own without stamping it.
    UnstampedCheckpoint = "unstamped-checkpoint" Folders "nothing of a listed checkpoint",
    /// An attempt in a retry asks for its checkpoint by its position, and not by its origin.
    CheckpointByPosition = "checkpoint-by-position" Folders "invariant 18",
    /// An attempt of a planner whose round is refused sends the same rows under the next number.
    StaleRound = "stale-round" Folders "invariant 24",
    /// A balancer gives the second size of memory to tasks whose attempts were lost.
    LossEnlarges = "loss-enlarges" Pipeline "only a task that has exceeded the first size",
    /// The masters take every attempt that exceeds its memory for one of the second size.
    FinalFirstSize = "final-first-size" Pipeline "final only at the second size",
    /// A worker takes the uploads that go on behind its slots for finished.
    EarlyUpload = "early-upload" Pipeline "before its large outputs are stored",
    /// A worker takes an outage of storage for its own, and gives finished outputs up.
    ImpatientUpload = "impatient-upload" Pipeline "because storage was away or full",
    /// A submission loses its delay before retries.
    LostDelay = "lost-delay" Pipeline "a retry waits for its delay",
    /// The masters do not learn that cancelled tasks still run.
    UnreportedStop = "unreported-stop" Pipeline "after the cancelled tasks in place",
    /// An urgent task reaches the balancer with twice its CPUs.
    GreedyPreemption = "greedy-preemption" Pipeline "no more tasks are preempted than needed",
    /// A worker reports a preempted attempt as lost.
    CostlyPreemption = "costly-preemption" Pipeline "a preemption costs no attempt",
    /// A concurrency limit reaches the balancer one too high.
    LooseLimit = "loose-limit" Pipeline "no more tasks run than a limit allows",
    /// An auxiliary treats the group's epoch as its own.
    TwoPrimaries = "two-primaries" Pipeline "invariant 6",
    /// A new primary dispatches at once, without the workers' task lists.
    HastyTakeover = "hasty-takeover" Pipeline "",
    /// A group treats a run that moved from another group as never dispatched.
    ForgottenMove = "forgotten-move" Pipeline "a later attempt is always the higher one",
    /// A balancer treats tasks as finished although the masters report them as unfinished.
    LostRequeue = "lost-requeue" Pipeline "everything finishes",
    /// A master replies from its own state even if the client has seen a newer one.
    StaleRead = "stale-read" Pipeline "invariant 3",
    /// A master overestimates how many segments a watching client knows.
    SkippedSegments = "skipped-segments" Pipeline "a watch tells of every result",
    /// A master begins a page of events one too late.
    SkippedEvent = "skipped-event" Pipeline "invariant 14",
    /// A master takes another key for the one that lists secrets.
    ForeignSecrets = "foreign-secrets" Pipeline "invariant 15",
    /// A master takes an admin's key for the one that asks for a job's segments.
    ForeignSegments = "foreign-segments" Pipeline "a job is private to its owner",
    /// A worker does not learn whose tasks it gets.
    MixedSegment = "mixed-segment" Pipeline "no segment has the tasks of two owners",
    /// The leader's relay looks an answer up under the question before it.
    CrossedAnswer = "crossed-answer" Pipeline "the answer to its own question",
    /// The leader's relay cuts the question off an answer.
    LostAnswer = "lost-answer" Pipeline "a question is answered while",
    /// The masters treat every request as new.
    ForgottenWindow = "forgotten-window" Pipeline "invariant 11",
    /// The masters treat an exclusive claim on a lock as shared.
    SharedLock = "shared-lock" Pipeline "invariant 12",
    /// The masters apply a cancellation without the key that sent it.
    IgnoredOwner = "ignored-owner" Pipeline "",
    /// The masters cancel the task before each one that was named.
    ShiftedCancellation = "shifted-cancellation" Pipeline "a cancellation of tasks",
    /// A balancer takes the running attempts of a worker for queued ones.
    KilledElder = "killed-elder" Pipeline "is killed for a younger one",
    /// A worker does not learn that its stop came with a signal to its tasks.
    UnheardSignal = "unheard-signal" Pipeline "an interrupted attempt is never done",
    /// A balancer does not learn on which worker a task has failed.
    BlindRetry = "blind-retry" Pipeline "a sick worker beside healthy ones",
    /// A node's `hello` loses its introduction.
    NoIntroduction = "no-introduction" Pipeline "rolled-back folder is dismissed",
    /// The masters' sessions keep their first access list, and writes lose their key.
    IgnoredRevocation = "ignored-revocation" Pipeline "invariant 13",
    /// The masters' sessions keep their first access list, and status frames lose their key.
    TrustedWorker = "trusted-worker" Pipeline "invariant 13",
}

impl InjectedBug {
    /// Returns the bug with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<InjectedBug> {
        InjectedBug::ALL.iter().copied().find(|mistake| mistake.name() == name)
    }
}
