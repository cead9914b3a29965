//! Defines every command and flag, with its help text.
//!
//! This module covers only the syntax. The commands interpret and validate the values.

mod access;
mod change;
mod cluster;
mod coordination;
mod dashboard;
mod events;
mod live;
mod machines;
mod overview;
mod register;
mod ring;
mod secret;
mod why;

use std::ffi::OsString;
use std::path::PathBuf;

use bench::Bench;
use clap::{Args, Parser, Subcommand, ValueEnum};
use launch::flags::{Dev, Down, Pool, Serve, Up};
use proto::limits::REPLICAS;

pub(crate) use self::access::{
    Access, AccessCommand, HandOver, Invite, Join, NewToken, Revoke, SetPerson, Token,
};
pub(crate) use self::change::{ChangeJob, Forget, Priority, Retry, Update};
pub(crate) use self::cluster::{BackupPlace, Check, Cluster, Setting};
pub(crate) use self::coordination::{GetKey, Kv, ListKeys, Lock, Transaction};
pub(crate) use self::dashboard::{Dashboard, Report};
pub(crate) use self::events::Events;
pub(crate) use self::live::{Checkpoint, Logs, Progress};
pub(crate) use self::machines::{
    Doctor, DrainNodes, ForgetNodes, Health, NodeLog, Nodes, NodesCommand, Probe, Workers,
};
pub(crate) use self::overview::{command, parse};
pub(crate) use self::register::{GetRegister, Register, SetRegister, WatchRegister};
pub(crate) use self::ring::{Ring, Waiting};
pub(crate) use self::secret::{Secret, SecretName, TrustWorkers};
pub(crate) use self::why::{Accounting, DebugTask, Explain};
use remuda::flags::Submit;
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::number;

/// Runs many tasks on many machines and loses none of them.
#[derive(Debug, Parser)]
#[command(name = "remuda", version = VERSION, max_term_width = 100)]
#[command(after_help = "Exit codes: 0 success, 1 the job or the command failed, 2 wrong usage, \
                        3 the cluster cannot be reached, 130 interrupted while waiting.")]
pub(crate) struct Flags {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a command for each item, here or on a cluster
    Run(Box<runner::Run>),
    /// Submit a job and print its UUID
    Submit(Box<Submit>),
    /// Wait for a job to finish; exit code 1 if it failed or was cancelled
    Wait(OneJob),
    /// Show the state of a job
    Status(Status),
    /// List the jobs, newest first
    Jobs(Jobs),
    /// List the tasks of a job and their outcomes
    Tasks(Tasks),
    /// Show the output (stdout and stderr) of tasks
    Logs(Logs),
    /// Explain why a job or task is not progressing, and what to do about it
    Explain(Explain),
    /// Rebuild a task on this machine, and open a shell there or run it
    Debug(DebugTask),
    /// List the time, CPU and memory that each task used, its worker and its attempts
    Accounting(Accounting),
    /// Group the failures of a job, show its use of time and memory, and give advice
    Report(Report),
    /// Show jobs and machines in a browser
    Dashboard(Dashboard),
    /// Show the jobs and the cluster's health in the terminal; in a pipe, print them once
    Top(ClusterArgs),
    /// List or follow the events: who submitted, cancelled or changed what
    Events(Events),
    /// Report the progress of a task, from inside the task
    Progress(Progress),
    /// Save the files of a task for its next attempt, from inside the task
    Checkpoint(Checkpoint),
    /// Cancel a job, or some of its tasks
    Cancel(Cancel),
    /// Start no more tasks of a job until it is released; running tasks continue
    Hold(ChangeJob),
    /// Resume a job that is on hold
    Release(ChangeJob),
    /// Change the priority of a job
    Priority(Priority),
    /// Change the time limit of a job, or queue its running tasks again
    Update(Update),
    /// Run the failed or cancelled tasks of a job again, also with a repaired program
    Retry(Retry),
    /// Remove a finished job and its results from all listings
    Forget(Forget),
    /// Store a file or folder in the cluster and print its address (file:UUID)
    Put(Put),
    /// Fetch a file or folder
    Get(Get),
    /// Print each task's row, state, time, memory and result, as CSV or JSON lines
    Results(Results),
    /// Print a file
    Cat(Cat),
    /// List named files and folders, or the contents of a stored folder
    Ls(Ls),
    /// Remove a name; its data is deleted later unless something else refers to it
    Rm(Rm),
    /// Bring back a removed or replaced name, or a forgotten job
    Undo(Undo),
    /// Mount files, names and job inputs as a read-only folder until interrupted
    Mount(Mount),
    /// Read and write registers: small values that all tasks and clients share
    #[command(subcommand)]
    Register(Register),
    /// Read and change keys; several keys can change in one commit
    #[command(subcommand)]
    Kv(Kv),
    /// Run a command while holding a lock of the whole cluster
    Lock(Lock),
    /// List the nodes of the cluster and whether they respond, or drain workers
    Nodes(Nodes),
    /// Check the health of every node; exit code 1 if anything is degraded or down
    #[command(after_help = "Exit codes: 0 all is well, 1 something is degraded or down, 2 wrong \
                            usage, 3 no master answers.")]
    Health(Health),
    /// Try tasks, disks and connections on every machine, and say what to repair
    Doctor(Doctor),
    /// List the names and jobs whose data is lost, away or short of replicas
    #[command(
        after_help = "Exit codes: 0 all is there or given up, 1 something is listed, 2 wrong \
                            usage, 3 no master answers."
    )]
    Check(Check),
    /// Show the space on the storage nodes, and the shares and use of owners
    Df(Df),
    /// Add, drain or remove storage nodes, and watch their data move
    #[command(subcommand)]
    Ring(Ring),
    /// Run a whole cluster on this machine
    Dev(Dev),
    /// Run benchmarks on a temporary cluster on this machine
    Bench(Bench),
    /// Make, grow, repair or upgrade a cluster on hosts that you reach with ssh
    Up(Up),
    /// Stop the cluster of remuda up
    Down(Down),
    /// Carry out a request of remuda up on this host
    #[command(hide = true)]
    Host,
    /// Start workers in Slurm, PBS or Kubernetes while tasks wait
    Pool(Box<Pool>),
    /// Run one node of a tier in the foreground
    Serve(Serve),
    /// Invite a person or nodes to a closed cluster
    Invite(Invite),
    /// Accept an invitation to a closed cluster
    Join(Join),
    /// List the keys of a closed cluster, or change a person's weight and limits
    Access(Access),
    /// Make tokens, with which people and programs use a gateway
    #[command(subcommand)]
    Token(Token),
    /// Keep passwords and tokens that only your tasks get
    #[command(subcommand)]
    Secret(Secret),
    /// Take away the access of a person, a node or a key
    Revoke(Revoke),
    /// Create, secure, back up or restore a cluster, and change its masters
    #[command(subcommand)]
    Cluster(Cluster),
    /// Check configuration files
    #[command(subcommand)]
    Config(Config),
    /// Print the JSON Schema of a flow's file, for editors
    Schema,
    /// Print a shell completion script
    Completion(Completion),
    /// Write the manual pages
    Man(Man),
}

/// A command about one job.
#[derive(Debug, Args)]
pub(crate) struct OneJob {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Wait for the last run of this flow
    #[arg(long, value_name = "FILE", conflicts_with_all = ["job"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda cancel`.
#[derive(Debug, Args)]
pub(crate) struct Cancel {
    /// Jobs: UUID or unique UUID prefix, name, or `last` for each. JOB/7 or JOB/1,5-9 cancels only
    /// these tasks, counted from 0 as in `remuda tasks`
    #[arg(required_unless_present = "file", value_name = "JOB")]
    pub(crate) jobs: Vec<String>,
    /// Cancel the last run of this flow
    #[arg(long, value_name = "FILE", conflicts_with_all = ["jobs"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Show the last run of this flow
    #[arg(long, value_name = "FILE", conflicts_with_all = ["job"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda jobs`.
#[derive(Debug, Args)]
pub(crate) struct Jobs {
    /// Maximum number of jobs to list [default: 100; all with --unfinished]
    #[arg(long, value_name = "N", value_parser = number(1..=u32::MAX, "default: 100"))]
    pub(crate) limit: Option<u32>,
    /// List only the jobs that are not done, failed or cancelled
    #[arg(long)]
    pub(crate) unfinished: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda tasks`.
#[derive(Debug, Args)]
pub(crate) struct Tasks {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Only tasks in this state
    #[arg(long, value_parser = ["queued", "running", "done", "failed", "cancelled"])]
    pub(crate) state: Option<String>,
    /// List only running tasks, with run time, worker and reported progress
    #[arg(long, conflicts_with = "state")]
    pub(crate) running: bool,
    /// List only failed tasks; same as --state failed
    #[arg(long, conflicts_with_all = ["state", "running"])]
    pub(crate) failed: bool,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda put`.
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// The file, folder, s3:// or https:// URL; or job:JOB[/TASK[/PATH]] to keep the results of a job and its retries;
    /// or name:NAME[/PATH] or file:UUID, which get the name without a transfer
    pub(crate) path: PathBuf,
    /// Name for it in the cluster
    pub(crate) name: Option<String>,
    /// Let all members of a closed cluster read the name, until `remuda rm` or `undo`
    #[arg(long)]
    pub(crate) shared: bool,
    /// With name:OLD, remove that name afterwards
    #[arg(long = "move", requires = "name", conflicts_with_all = ["image", "conda"])]
    pub(crate) moves: bool,
    /// Store a container image: docker://NAME, an archive, a .sif or a root folder
    #[arg(long)]
    pub(crate) image: bool,
    /// Build the conda environment of this file, and store it
    #[arg(long, conflicts_with = "image")]
    pub(crate) conda: bool,
    /// Keep modification times; folders that differ only in times are then stored separately
    #[arg(long)]
    pub(crate) times: bool,
    /// Keep links that lead out of the folder, instead of storing their targets
    #[arg(long)]
    pub(crate) keep_links: bool,
    /// Number of replicas, at most one per storage node [default: the cluster's, see remuda df]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = number(1..=REPLICAS as u8, "default: the cluster's"))]
    pub(crate) replicas: Option<u8>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda get`.
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// Data to fetch: name:NAME[/PATH], file:UUID[/PATH], job:JOB (outputs of all tasks, one folder
    /// per task) or job:JOB/TASK[/PATH] (tasks count from 0)
    #[arg(required_unless_present = "file")]
    pub(crate) source: Option<OsString>,
    /// Fetch what the last run of this flow names with `get`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["source", "layouts"])]
    pub(crate) file: Option<PathBuf>,
    /// Destination: a file to make or replace, a new or existing folder, or s3://BUCKET/PREFIX/ [default: current folder]
    pub(crate) to: Option<PathBuf>,
    /// Fetch an output of each done task to a path such as results/{sample}.bam, if that lacks it.
    /// OUTPUT is a file or folder of the task, or stdout [default: its file with that name or ending; all its
    /// files if PATH ends with /] [repeatable]
    #[arg(long = "as", value_name = "[OUTPUT=]PATH", conflicts_with = "to")]
    pub(crate) layouts: Vec<OsString>,
    /// Write to S3 although objects exist there; those with other keys stay. With --as or --file, also replace
    /// your own files, and those of another project or a newer run
    #[arg(long)]
    pub(crate) overwrite: bool,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda results`.
#[derive(Debug, Args)]
#[command(
    after_help = "The columns are those of the job's table, and task, state, exit_code, reused, \
                        seconds, cpu_seconds, peak_memory_bytes and result, which is the standard output."
)]
pub(crate) struct Results {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Print one JSON object a line, with exact values [default: CSV]
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda cat`.
#[derive(Debug, Args)]
pub(crate) struct Cat {
    /// The file: name:NAME[/PATH], file:UUID[/PATH], or job:JOB/TASK/stdout and the like
    pub(crate) source: OsString,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda ls`.
#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Name prefix, stored folder (name:NAME[/PATH] or file:UUID[/PATH]) or task outputs
    /// (job:JOB[/TASK[/PATH]]) [default: all names]
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) source: OsString,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda df`.
#[derive(Debug, Args)]
pub(crate) struct Df {
    /// Show which owners, names and jobs use the space, and what removing each would free
    #[arg(long)]
    pub(crate) usage: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda undo`.
#[derive(Debug, Args)]
#[command(after_help = "That works for three days, unless storage is short or an admin sweeps.")]
pub(crate) struct Undo {
    /// name:NAME, or job: with a name or UUID [default: list all that can be brought back]
    pub(crate) source: Option<String>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda rm`.
#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Name to remove; the prefix name: is optional
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda mount`.
#[derive(Debug, Args)]
pub(crate) struct Mount {
    /// Empty folder to mount on. It will contain files/UUID, names/NAME, jobs/JOB/inputs, and
    /// trees/, the same content as kernel mounts
    pub(crate) dir: PathBuf,
    /// How trees/ works: erofs (kernel mounts; needs root and Linux 6.12) or plain (links to the
    /// other folders)
    #[arg(long, value_name = "WAY", default_value = "auto")]
    #[arg(value_parser = ["auto", "erofs", "plain"])]
    pub(crate) way: String,
    /// Cache folder, reused by later mounts [default: one in the user's cache directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) cache: Option<PathBuf>,
    /// Maximum size of the cache, such as 512M or 20G
    #[arg(long, value_name = "BYTES", default_value = "4G", value_parser = terminal::quantity::bytes)]
    pub(crate) cache_size: u64,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda config`.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Report all errors in a configuration file with their lines; exit code 2 if there are any
    ///
    /// Checks only the file, not the environment, folders or addresses. To see the effective
    /// values: `remuda serve TIER --config FILE --show-config`.
    Check {
        /// The file: of a node, or of a client (~/.config/remuda/NAME.toml)
        file: PathBuf,
        /// Kind of node that the file is for [default: detected from its tables]
        #[arg(long = "for", value_name = "KIND")]
        kind: Option<ConfigKind>,
    },
}

/// For whom a configuration file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConfigKind {
    /// A master
    Master,
    /// A balancer
    Balancer,
    /// A worker
    Worker,
    /// A storage node
    Storage,
    /// A gateway
    Gateway,
    /// A client
    Client,
}

impl ConfigKind {
    /// The table or top-level key that identifies each kind of file.
    pub(crate) const TABLES: [(&str, ConfigKind); 6] = [
        ("master", ConfigKind::Master),
        ("balancer", ConfigKind::Balancer),
        ("worker", ConfigKind::Worker),
        ("storage", ConfigKind::Storage),
        ("gateway", ConfigKind::Gateway),
        ("addresses", ConfigKind::Client),
    ];

    /// Returns the name used in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ConfigKind::Master => "master",
            ConfigKind::Balancer => "balancer",
            ConfigKind::Worker => "worker",
            ConfigKind::Storage => "storage node",
            ConfigKind::Gateway => "gateway",
            ConfigKind::Client => "client",
        }
    }
}

/// `remuda completion`.
#[derive(Debug, Args)]
#[command(after_help = "For bash: remuda completion bash > \
                        ~/.local/share/bash-completion/completions/remuda\n\
                        For zsh: the same with zsh, into _remuda in a folder of $fpath\n\
                        For fish: remuda completion fish > \
                        ~/.config/fish/completions/remuda.fish")]
pub(crate) struct Completion {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

/// `remuda man`.
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Folder to write the pages to; created if missing
    pub(crate) dir: PathBuf,
}

/// The version and the commit that it was built from.
pub(crate) const VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (", env!("REMUDA_BUILT_FROM"), ")");

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Flags::command().debug_assert();
    }

    #[test]
    fn every_numeric_flag_parses_into_the_type_of_its_field() {
        for line in [
            "jobs --limit 5",
            "priority last -5",
            "explain last 5",
            "mount dir --cache-size 5G",
            "dev --masters 3 --balancers 2 --storage 5 --workers 5 --slots 5",
            "bench noop --masters 1 --workers 5 --slots 5 --tasks 5 --repeat 5 --kills 5",
            "submit --cpus 5 --mem 5G --time-limit 5s --retries 5 --max-crashes 5 --max-fails 5 \
             --priority 5 --noop 5 --noop-shortest 5 --noop-longest 5 --noop-failed 5 \
             --noop-printed 5",
        ] {
            let words = ["remuda"].into_iter().chain(line.split_whitespace());
            let parsed = Flags::try_parse_from(words);
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }

    #[test]
    fn the_number_of_masters_is_1_3_or_5() {
        let parse = |count| Flags::try_parse_from(["remuda", "dev", "--masters", count]);
        assert!(parse("3").is_ok());
        let error = parse("2").unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("1, 3 or 5 masters"), "{error}");
    }
}
