//! Lists every note, notice and reason of reuse by its code. `docs/reference/notes.md` is made from this list.
//!
//! Users name the codes in `REMUDA_SILENCE`, and stored notices have them. So a code is never renamed.

use super::kind::NoteKind;

/// The variable with the codes that are not printed, separated by commas.
const SILENCE_VARIABLE: &str = "REMUDA_SILENCE";

/// One line of the catalogue.
#[derive(Debug)]
pub struct CatalogueEntry {
    pub code: Code,
    pub name: &'static str,
    pub meaning: &'static str,
    pub section: &'static str,
    pub kind: NoteKind,
}

macro_rules! catalogue {
    ($($kind:ident $section:literal { $(#[doc = $meaning:literal] $code:ident = $name:literal,)+ })+) => {
        /// What a note is about. Its sentence may change between releases.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($(#[doc = $meaning] $code,)+)+
        }

        /// All codes, in the order of [`Code`].
        pub const CATALOGUE: &[CatalogueEntry] = &[$($(CatalogueEntry {
            code: Code::$code,
            name: $name,
            meaning: $meaning.trim_ascii(),
            section: $section,
            kind: NoteKind::$kind,
        },)+)+];
    };
}

catalogue! {
    Program "The program" {
        /// A script has line ends, a first line or characters that are probably not meant.
        ScriptText = "script_text",
        /// A `#REMUDA` line is not read, or a line is meant for another scheduler.
        Directives = "directives",
        /// A command of `submit` is written as for `remuda run` or GNU parallel.
        HabitOfRun = "habit_of_run",
        /// Tasks find another program of that name than you do.
        OtherProgram = "other_program",
        /// A conda environment for GPUs is built on a machine without one.
        Cuda = "cuda",
    }
    Tasks "The tasks" {
        /// `--array` has one number, or leading zeros.
        ArrayText = "array_text",
        /// A placeholder stands where it is not replaced.
        UnfilledPlaceholder = "unfilled_placeholder",
        /// A list or a table has lines, cells or columns that are probably not meant.
        ListText = "list_text",
        /// The lists of `:::+` differ in length.
        UnequalLists = "unequal_lists",
    }
    Files "Inputs and outputs" {
        /// The command names a local file that tasks do not see there.
        UnseenFile = "unseen_file",
        /// A folder lacks the input of a task.
        MissingEntry = "missing_entry",
        /// A pattern of `--each-file` misses a file.
        FilePattern = "file_pattern",
        /// The folder of `--workdir` is large.
        LargeWorkdir = "large_workdir",
        /// A pattern of `--output` matches files from before the job.
        OldOutputs = "old_outputs",
        /// An upload has left entries out or followed links, or its files have changed or were stored already.
        Upload = "upload",
        /// Nothing keeps an upload from garbage collection.
        UnnamedUpload = "unnamed_upload",
        /// The files of `--get` are yet to be fetched.
        NotFetched = "not_fetched",
        /// Tasks have kept only what they printed.
        NoFiles = "no_files",
        /// Hidden or ignored files of `remuda run` have gone to a cluster. With `--dry-run`: what may go.
        Sending = "sending",
        /// A task of `remuda run` has changed the owner or group of a file, which does not come home.
        ChangedOwners = "changed_owners",
        /// A task of `remuda run` needs a file that may not leave this machine, or a copy lacks one.
        MissedFiles = "missed_files",
    }
    Limits "Limits and options" {
        /// A memory limit probably lacks its unit.
        TinyMemory = "tiny_memory",
        /// An option or a setting has no effect.
        IgnoredOption = "ignored_option",
        /// A limit of this machine allows fewer tasks at once than were asked for.
        FewerSlots = "fewer_slots",
    }
    Reuse "Earlier results" {
        /// How many tasks take earlier results, and why the others run.
        Reused = "reused",
        /// An earlier job is not taken, and why.
        NotReused = "not_reused",
        /// Tasks may read something that reuse cannot compare.
        NotCompared = "not_compared",
        /// Rows run again because their numbers have changed.
        MovedRows = "moved_rows",
        /// The earlier job of this name has not ended.
        EarlierJobRuns = "earlier_job_runs",
        /// A reused job keeps its own limits, replicas, name or names of columns.
        KeptSettings = "kept_settings",
        /// A new job does not go on from the checkpoints of an earlier one.
        UnusedCheckpoints = "unused_checkpoints",
        /// Results are older than a secret that their tasks had.
        NewerSecret = "newer_secret",
        /// A resumed map keeps results from before a change.
        OlderCode = "older_code",
        /// A value has another pickle in each run, so the next run will not recognise it.
        UnstablePickle = "unstable_pickle",
        /// The copy of `--workdir` lacks the list of tasks.
        ListLeftOut = "list_left_out",
        /// The oldest jobs of this name were not compared.
        ManyEarlierJobs = "many_earlier_jobs",
    }
    Dependency "Other jobs" {
        /// A name means the job of another person or project.
        OtherOwner = "other_owner",
        /// A job file names a job that is not one of its own.
        OutsideJob = "outside_job",
        /// A sheet of a job file names the tasks of another step by their numbers.
        TaskByNumber = "task_by_number",
        /// A step of a flow has skipped some rows, or Python's `successes` some calls.
        Skipped = "skipped",
        /// A UUID means only a retry, or a job whose other parts stay.
        PartOfJob = "part_of_job",
        /// The tasks of two jobs may not belong together as their numbers say.
        Pairing = "pairing",
    }
    Stuck "Waiting" {
        /// The job cannot start, and why.
        Stuck = "stuck",
        /// The command waits for masters, storage, a worker or a lock.
        Waiting = "waiting",
        /// Attempts were lost, and their tasks run again.
        LostAttempts = "lost_attempts",
        /// The command has ended, and work goes on or can be resumed.
        Continues = "continues",
    }
    Retry "Retries" {
        /// A retry has another version, name, checkpoint or set of tasks than one may expect.
        Retry = "retry",
        /// The results of a job are from several versions of its program or environment.
        MixedResults = "mixed_results",
    }
    Tasks "Results" {
        /// How many files a fetch has written.
        Fetched = "fetched",
        /// Results or figures lack some tasks, or a part of an output.
        Incomplete = "incomplete",
        /// Local files are from an earlier fetch, and belong to no done task now.
        StaleFiles = "stale_files",
        /// Tasks have failed or were cancelled.
        FailedTasks = "failed_tasks",
        /// Which attempt an output is from.
        Attempts = "attempts",
        /// Where a task is, or which row it has.
        TaskState = "task_state",
        /// How long the cluster keeps a job.
        Retention = "retention",
        /// A list has more entries than are shown.
        MoreEntries = "more_entries",
        /// A task that runs here differs from one on a worker.
        Debugging = "debugging",
    }
    Files "Notices of workers" {
        /// A task of a job with secrets has left files in its folder, and has kept none.
        DroppedFiles = "dropped_files",
        /// A pattern of `--output` matches nothing.
        UnmatchedOutput = "unmatched_output",
        /// An output is left out, renamed or replaced.
        OddOutput = "odd_output",
        /// A task has read another job's results, of which some were missing or cut.
        IncompleteInput = "incomplete_input",
        /// The program of `--in-place` changed before a task started.
        ChangedProgram = "changed_program",
        /// Two attempts may have worked in one folder at the same time.
        Overlap = "overlap",
        /// Processes that a task had left running were killed.
        KilledProcesses = "killed_processes",
        /// On a worker before 0.6.0, a task has ended with 0 after it wrote to a full disk. Reuse passes over it.
        FullDisk = "full_disk",
        /// A task has printed a secret.
        MaskedSecret = "masked_secret",
        /// A checkpoint was not saved, or not used.
        Checkpoint = "checkpoint",
        /// A worker before 0.4.0 may have got results wrong.
        OldWorker = "old_worker",
    }
    Transfer "Imports, exports and downloads" {
        /// What a transfer does, or where its files are.
        TransferProgress = "transfer_progress",
        /// A transfer has left out links, devices or empty folders.
        TransferLeftOut = "transfer_left_out",
        /// The server of a URL, or its answer, is not as expected.
        RemoteServer = "remote_server",
        /// Something of an unfinished command remains, or was removed.
        Leftovers = "leftovers",
    }
    Program "Python" {
        /// Calls change or draw from a copy of the script's value.
        CopiedValue = "copied_value",
        /// Calls lack a value or a variable of the script, or see another one.
        OtherValue = "other_value",
        /// A result has a class from an earlier run.
        OlderClass = "older_class",
        /// Many bytes of local modules travel with the job.
        LargeCode = "large_code",
        /// The items of a map are probably not read as it is meant.
        MapItems = "map_items",
    }
    Cluster "The cluster" {
        /// Which cluster is used, or that one runs already.
        ChosenCluster = "chosen_cluster",
        /// The cluster has too few storage nodes or hosts, or an even number of masters.
        TooFewNodes = "too_few_nodes",
        /// No worker is large enough for the tasks.
        TooLarge = "too_large",
        /// A node or a host does not answer, or has a fault.
        NodeTrouble = "node_trouble",
        /// Stored data is lost, may be lost, or has too few replicas.
        DataAtRisk = "data_at_risk",
        /// Who can read or do what, and what must stay secret.
        Security = "security",
        /// What to do next, or how to use what a command has made.
        NextStep = "next_step",
        /// What a command of an admin does, or has done.
        Progress = "progress",
        /// A note of another program, or a notice of a worker before 0.5.0.
        Other = "other",
    }
}

impl Code {
    #[must_use]
    pub fn name(self) -> &'static str {
        CATALOGUE[self as usize].name
    }

    #[must_use]
    pub fn kind(self) -> NoteKind {
        CATALOGUE[self as usize].kind
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Code> {
        CATALOGUE.iter().find(|entry| entry.name == name).map(|entry| entry.code)
    }

    /// Returns true if the user does not want to see such notes. Unknown codes may be of a later release.
    #[must_use]
    pub fn is_silenced(self) -> bool {
        let silenced = std::env::var(SILENCE_VARIABLE).unwrap_or_default();
        silenced.replace('-', "_").split([',', ' ']).any(|name| name == self.name())
    }
}

/// The reason for which a task runs, in the order in which the user reads them.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum RunReason {
    New,
    Failed,
    Unfinished,
    OtherVersion,
    Changed,
    InputToCome,
    InputUnknown,
    StartedBeforeDependency,
    Lost,
    Scattered,
    Unobserved,
    NotCompared,
}

impl RunReason {
    /// The code of each, and the words that follow a number of such tasks. `EXAMPLE` is filled in.
    pub const ALL: [(&str, &str); 12] = [
        ("new", "new"),
        ("failed", "failed before"),
        ("unfinished", "not finished before"),
        ("other_version", "again because EXAMPLE"),
        ("changed", "changed (EXAMPLE)"),
        ("input_to_come", "with an input that is yet to be computed (EXAMPLE)"),
        ("input_unknown", "whose old input is no longer known (EXAMPLE)"),
        ("started_before_dependency", "that started before a job that they wait for was done"),
        ("lost", "whose old results are lost or cut"),
        ("scattered", "too scattered to be reused"),
        ("unobserved", "whose reads were not recorded (--accept keeps such results)"),
        ("not_compared", "that may run, unless a worker finds their reads unchanged"),
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        let (name, _) = RunReason::ALL[self as usize];
        name
    }

    #[must_use]
    pub fn words(self, example: &str) -> String {
        let (_, words) = RunReason::ALL[self as usize];
        words.replace("EXAMPLE", example)
    }
}
