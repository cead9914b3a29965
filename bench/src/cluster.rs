//! Starts a temporary cluster for a benchmark, and removes it with its folder afterwards.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use client::Client;
use launch::dev;
use node::clock::Clock;
use node::stop::Stop;
use parking_lot::Mutex;
use proto::time::Duration;
use rustix::process::{Pid, Signal, kill_process};
use terminal::failure::{Context, Failure};

use super::disk;
use super::report::{Line, Printer, ms};
use crate::flags::Bench;

/// The default parent of the cluster's folder. Unlike /tmp, it is conventionally on a disk.
const SPACE: &str = "/var/tmp";

/// The `statfs` file system type of FUSE.
const FUSE: u64 = 0x6573_5546;

/// The timeout for a mount to appear.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The default number of masters.
pub(super) const MASTERS: u32 = 3;

/// The interval between checks for the mount.
const PAUSE: Duration = Duration::from_millis(20);

/// The restart policy for a cluster's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartPolicy {
    /// A dead process is restarted after a second.
    Restart,
    /// A dead process is restarted only on request.
    StayDead,
}

/// The size of a cluster: its masters, its workers and the slots per worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) masters: u32,
    pub(super) workers: u32,
    pub(super) slots: u32,
}

impl Shape {
    /// Reads the size from the flags. By default the workers share the cores, as in `remuda dev`.
    pub(super) fn of(flags: &Bench) -> Shape {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let cores = u32::try_from(cores).unwrap_or(u32::MAX);
        let workers = flags.workers.unwrap_or(2);
        let slots = flags.slots.unwrap_or_else(|| (cores / workers).max(1));
        Shape { masters: flags.masters.unwrap_or(MASTERS), workers, slots }
    }

    /// Returns the total number of slots.
    pub(super) fn slot_count(self) -> u32 {
        self.workers.saturating_mul(self.slots)
    }
}

/// A folder in which clusters run one at a time. A signal stops the running cluster.
pub(super) struct ClusterRunner {
    folder: PathBuf,
    running: Arc<Mutex<Option<Running>>>,
}

impl ClusterRunner {
    /// Opens the folder from the flags, which must be on a real disk.
    pub(super) fn open(flags: &Bench) -> Result<ClusterRunner, Failure> {
        let folder = flags.dir.clone().unwrap_or_else(|| PathBuf::from(SPACE));
        disk::refuse_memory(&folder)?;
        let stop = Stop::on_signals().context(|| "watch for signals".into())?;
        let running = Arc::new(Mutex::new(None));
        let interrupted = Arc::clone(&running);
        stop.on_request(move || {
            // Remove the folder before exiting. Shells report Ctrl-C as exit code 130.
            let _ = end(&interrupted);
            std::process::exit(130);
        });
        Ok(ClusterRunner { folder, running })
    }

    /// Starts a cluster in a new folder.
    pub(super) fn start(&self, shape: Shape, dead: RestartPolicy) -> Result<BenchCluster, Failure> {
        self.start_with(shape, dead, &[])
    }

    /// Starts a cluster in a new folder, with extra flags for `remuda dev`.
    pub(super) fn start_with(
        &self,
        shape: Shape,
        dead: RestartPolicy,
        flags: &[&str],
    ) -> Result<BenchCluster, Failure> {
        let folder = self.new_folder()?;
        let mut supervisor = match spawn(shape, dead, &folder, flags) {
            Ok(supervisor) => supervisor,
            Err(failure) => {
                let _ = std::fs::remove_dir_all(&folder);
                return Err(failure);
            }
        };
        let stdout = supervisor.stdout.take();
        let running = Arc::clone(&self.running);
        *running.lock() = Some(Running { children: vec![supervisor], folder: folder.clone() });
        let mut addresses = String::new();
        if let Some(stdout) = stdout {
            let mut stdout = BufReader::new(stdout);
            stdout.read_line(&mut addresses).context(|| "hear from the cluster".into())?;
        }
        if addresses.trim().is_empty() {
            let _ = end(&running);
            return Err(Failure::failed("the cluster for the figures does not come up"));
        }
        let addresses = addresses.trim().split(',').map(str::to_owned).collect();
        let client = Client::connect(addresses).context(|| "start a client".into())?;
        Ok(BenchCluster { client, running, folder })
    }

    fn new_folder(&self) -> Result<PathBuf, Failure> {
        let bits = node::random::bits().context(|| "draw a name".into())?;
        let folder = self.folder.join(format!("remuda-bench-{:016x}", bits as u64));
        std::fs::create_dir(&folder).context(|| format!("make {}", folder.display()))?;
        Ok(folder)
    }

    /// Creates a cluster without nodes in a new folder. `found` prepares the folder and returns a
    /// client. See [`BenchCluster::adopt`].
    pub(super) fn start_empty(
        &self,
        found: impl FnOnce(&Path) -> Result<Client, Failure>,
    ) -> Result<BenchCluster, Failure> {
        let folder = self.new_folder()?;
        let running = Arc::clone(&self.running);
        *running.lock() = Some(Running { children: Vec::new(), folder: folder.clone() });
        let client = found(&folder).inspect_err(|_| drop(end(&running)))?;
        Ok(BenchCluster { client, running, folder })
    }
}

/// A temporary cluster that stops when it is dropped.
pub(super) struct BenchCluster {
    client: Client,
    running: Arc<Mutex<Option<Running>>>,
    folder: PathBuf,
}

struct Running {
    /// The processes, in the order of their start.
    children: Vec<Child>,
    folder: PathBuf,
}

impl BenchCluster {
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the process ID of the leading master.
    pub(super) fn leader(&self) -> Result<u32, Failure> {
        dev::leader_pid(&self.folder)
    }

    /// Mounts the cluster's files and returns the mount point. The mount process stops with the
    /// cluster. Returns `None` if mounting fails; standard error has the reason.
    pub(super) fn mount(&self) -> Result<Option<PathBuf>, Failure> {
        let at = self.folder.join("mount");
        let cache = self.folder.join("mount-cache");
        for folder in [&at, &cache] {
            std::fs::create_dir(folder).context(|| format!("make {}", folder.display()))?;
        }
        let mut daemon = this_program()?
            .arg("mount")
            .arg(&at)
            .arg("--cluster")
            .arg(&self.folder)
            .arg("--cache")
            .arg(&cache)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()
            .context(|| "start a mount".into())?;
        let clock = Clock::start();
        let is_there = loop {
            let reported =
                rustix::fs::statfs(&at).context(|| format!("look at {}", at.display()))?;
            if reported.f_type as u64 & 0xffff_ffff == FUSE {
                break true;
            }
            if daemon.try_wait().context(|| "wait for a mount".into())?.is_some()
                || clock.now().0 > TIMEOUT.0
            {
                break false;
            }
            std::thread::sleep(PAUSE.to_std());
        };
        if !is_there {
            eprintln!("nothing can be mounted here: the figures of a mount are left out");
        }
        self.adopt(daemon);
        Ok(is_there.then_some(at))
    }

    /// Makes a process stop with the cluster.
    pub(super) fn adopt(&self, child: Child) {
        if let Some(running) = &mut *self.running.lock() {
            running.children.push(child);
        }
    }

    /// Stops the cluster and removes its folder.
    pub(super) fn end(self) -> io::Result<()> {
        end(&self.running)
    }
}

impl Drop for BenchCluster {
    fn drop(&mut self) {
        // An error here either repeats an earlier one or follows one that was already reported.
        let _ = end(&self.running);
    }
}

/// Stops the running cluster, if any. A second caller blocks until that is done, so that a late
/// signal cannot leave a partly removed folder.
fn end(running: &Mutex<Option<Running>>) -> io::Result<()> {
    let mut running = running.lock();
    running.take().map_or(Ok(()), Running::end)
}

impl Running {
    fn end(mut self) -> io::Result<()> {
        // Stop the mount before removing the folder that contains it.
        for child in self.children.iter_mut().rev() {
            // The child has not been reaped, so its PID cannot have been reused.
            if child.try_wait()?.is_none() {
                kill_process(Pid::from_child(child), Signal::TERM)?;
                child.wait()?;
            }
        }
        match std::fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// Returns a command that runs this program.
pub(super) fn this_program() -> Result<Command, Failure> {
    Ok(Command::new(std::env::current_exe().context(|| "find this program".into())?))
}

fn spawn(
    shape: Shape,
    dead: RestartPolicy,
    folder: &Path,
    flags: &[&str],
) -> Result<Child, Failure> {
    let mut command = this_program()?;
    command.args(["dev", "--dir"]).arg(folder);
    command
        .args(["--masters", &shape.masters.to_string()])
        .args(["--workers", &shape.workers.to_string()])
        .args(["--slots", &shape.slots.to_string()])
        .args(["--parent", &std::process::id().to_string()])
        .args((dead == RestartPolicy::StayDead).then_some("--no-restart"))
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // Only this process should receive Ctrl-C. It then stops the cluster cleanly.
        .process_group(0)
        .spawn()
        .context(|| "start a cluster".into())
}

/// Returns the resident memory of a process, in bytes.
pub(super) fn resident_memory(pid: u32) -> Result<u64, Failure> {
    memory(pid, "VmRSS:")
}

/// Returns a size in the status of a process, in bytes.
pub(super) fn memory(pid: u32, field: &str) -> Result<u64, Failure> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).context(|| format!("read {path}"))?;
    let resident = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = resident.and_then(|rest| rest.trim().trim_end_matches("kB").trim().parse().ok());
    let kib: u64 = kib.ok_or_else(|| Failure::failed(format!("{path} has no {field}")))?;
    Ok(kib << 10)
}

/// Prints the disk's median sync time, which affects every result.
pub(super) fn print_sync(cluster: &BenchCluster, printer: Printer) -> Result<Duration, Failure> {
    let sync = disk::sync_p50(cluster.folder())?;
    printer.line(&Line::new("disk", "fdatasync_p50_ms", ms(sync), "ms"))?;
    Ok(sync)
}
