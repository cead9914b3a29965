//! The flags of `remuda bench`. Their comments are their help.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use proto::limits::TASKS_PER_JOB;
use terminal::quantity::{number, odd_masters};

/// The available benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Figure {
    /// All of them but pipeline, bytes, difficult, keys, gateway, workers, hot, python and script, one after the other
    All,
    /// Time to store, pack, sum, merge and fetch files, compared with xargs; needs zstd and 25 GiB
    Pipeline,
    /// Checkpoints under a dying worker, two sizes of memory, and the start of `remuda debug`; needs 10 GiB
    Difficult,
    /// Tasks per second of a job of tasks that do nothing
    Noop,
    /// Tasks per second with empty processes, compared with how many this machine can start
    Spawn,
    /// Time of one task on an idle cluster
    Latency,
    /// Time to accept a job, and the memory that it takes on the leading master
    Submit,
    /// Speed-up of a job of sleeping tasks with 2 to 5 workers
    Speedup,
    /// Storing and fetching files, compared with the local file system
    Files,
    /// CPU seconds for each GiB that a closed cluster stores or reads, in total and by thread; needs FUSE
    Bytes,
    /// Reading and writing registers
    Registers,
    /// Share of the inputs that tasks read from their own machine
    Locality,
    /// CPU and log usage of the masters for jobs that wait for jobs
    Dependencies,
    /// CPU and log usage of an idle cluster
    Idle,
    /// Recovery time after killing a process of each tier
    Recover,
    /// Cost per task for jobs of 1000 to 10^8 tasks, and with 1 to 64 workers
    Scale,
    /// Cost of encryption, compared with an open cluster, and the time to add a worker
    Keys,
    /// The pages of a job of 10^8 tasks and of 100,000 jobs, fifty open tabs, and a download
    Gateway,
    /// CPU usage, latency and recovery with thousands of workers
    Workers,
    /// Copies that storage serves of an input that 200 workers read
    Hot,
    /// First task and tasks per second in a container image; needs curl, docker-registry, skopeo and umoci
    Images,
    /// Imports from S3, and their memory; needs curl, minio, rclone and 60 GiB
    Transfer,
    /// Backups of 2 GiB of files, and `remuda check` of a million small ones; needs 10 GiB
    Backup,
    /// Calls per second, latency and memory of the Python package
    Python,
    /// How much faster a Python script that scores answers gets by 2 to 5 workers
    Script,
}

/// The parts of `remuda bench workers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Phase {
    Idle,
    Single,
    Steady,
    Skewed,
    Kills,
    Survey,
}

/// `remuda bench`.
#[derive(Debug, Args)]
pub struct Bench {
    /// Benchmark to run
    #[arg(value_enum, default_value_t = Figure::All)]
    pub(crate) figure: Figure,
    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
    /// Folder for the temporary cluster; must be on a real disk [default: /var/tmp]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Number of masters: 1, 3 or 5 [default: 3; noop, latency and submit run with 1, 5 and 3]
    #[arg(long, value_name = "N", value_parser = odd_masters)]
    pub(crate) masters: Option<u32>,
    /// Number of workers; speedup and scale ignore it [default: 2; 1000 for workers, 200 for hot]
    #[arg(long, value_name = "N", value_parser = number(1u32..=19_000, "default: 2"))]
    pub(crate) workers: Option<u32>,
    /// Run workers on a closed cluster
    #[arg(long)]
    pub(crate) closed: bool,
    /// Run only these parts of workers, separated by commas
    #[arg(long, value_name = "PHASE", value_delimiter = ',')]
    pub(crate) phases: Vec<Phase>,
    /// Be one of the processes that hold the workers, for the master at this address
    #[arg(long, value_name = "ADDRESS", hide = true)]
    pub(crate) stand_ins_of: Option<String>,
    /// End when this process ends, which must be the one that started this one
    #[arg(long, value_name = "PID", hide = true, requires = "stand_ins_of")]
    pub(crate) parent: Option<u32>,
    /// Slots per worker [default: CPU cores divided by the number of workers]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = number(1u32..=4096, "default: as many as cores, shared among the workers"))]
    pub(crate) slots: Option<u32>,
    /// Tasks per job for noop, python and spawn, and in the largest job of scale and gateway [default: 10^6, 10^6, 10000, 10^8]
    #[arg(long, value_name = "N", value_parser = number(1..=TASKS_PER_JOB, ""))]
    pub(crate) tasks: Option<u64>,
    /// Size of each file, if pipeline runs only the case with --tasks files
    #[arg(long, value_name = "N", default_value_t = 16, requires = "tasks")]
    #[arg(value_parser = number(1..=1u64 << 30, "default: 16"))]
    pub(crate) kib: u64,
    /// Another `remuda` program, which bytes measures in turns with this one
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) peer: Option<PathBuf>,
    /// Runs of pipeline, bytes, noop and spawn; the median is reported
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = number(1..=u32::MAX, "default: 3"))]
    pub(crate) repeat: u32,
    /// How often recover kills a process of each tier
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = number(1..=u32::MAX, "default: 20"))]
    pub(crate) kills: u32,
}
