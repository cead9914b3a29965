//! Starts the servers of the private cluster when a run needs them, and ends them when they are idle.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use client::find::ClusterLookup;
use client::private_folder;
use node::clock::time_of_day;
use rustix::process::{Resource, Rlimit, Signal};
use terminal::failure::{Context, Failure};

use crate::dev;
use crate::flags::{DevFolder, DevStart};

/// The first argument that makes this program the supervisor.
pub const SERVERS_ENTRY: &str = "--private-servers";

/// The beginning of the names of the runs' own workers.
pub const WORKER_PREFIX: &str = "run-";

/// The argument that makes the supervisor keep the data.
const FOR_FLOWS: &str = "flows";

const IDLE_VARIABLE: &str = "REMUDA_RUN_IDLE";
/// Estimated: time for a look at a failed job, and for the next try.
const IDLE_TIME: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which the folder of another machine or boot is removed. Their locks may not reach here.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The files beside the cluster's folder. The first has the time of the last use.
const USERS: &str = "users";
const STARTER: &str = "starter";
const LOG: &str = "log";
/// It has the path of the cluster's folder at the last start.
const PLACE: &str = "place";

const STOP_SECONDS: u32 = 60;

/// Keeps the servers running.
#[derive(Debug)]
pub struct Servers {
    pub addresses: Vec<String>,
    pub folder: PathBuf,
    pub(super) is_for_flows: bool,
    _users: File,
}

impl Servers {
    /// Fails if the servers were stopped or killed.
    pub fn check(&self) -> Result<(), Failure> {
        let ended =
            || Failure::failed("the private servers have ended").hint("go on with --resume");
        dev::lock::is_held(&self.folder).then_some(()).ok_or_else(ended)
    }

    /// Finds the servers, or starts them.
    pub fn join() -> Result<Servers, Failure> {
        Servers::join_in(private_folder::of_cluster(), false)
    }

    /// Finds or starts the servers of a project's flows, whose data stays when they end.
    pub fn join_for_flows(folder: PathBuf) -> Result<Servers, Failure> {
        Servers::join_in(folder, true)
    }

    fn join_in(folder: PathBuf, is_for_flows: bool) -> Result<Servers, Failure> {
        let around = folder.with_file_name("");
        let lock = || -> io::Result<[File; 2]> {
            DirBuilder::new().recursive(true).mode(0o700).create(&around)?;
            let users = add_user(&folder)?;
            let starter = open(&around.join(STARTER))?;
            starter.lock()?;
            Ok([users, starter])
        };
        let [users, _starter] = lock().context(|| format!("use {}", around.display()))?;
        if is_for_flows {
            stop_if_moved(&folder)?;
        }
        if !dev::lock::is_held(&folder) {
            start(&folder, is_for_flows)?;
        }
        let lookup = ClusterLookup::of_process(Some(folder.display().to_string()));
        let found = lookup.find().context(|| "find the private cluster".into())?;
        Ok(Servers { addresses: found.addresses, folder, is_for_flows, _users: users })
    }
}

/// Keeps the servers of a folder from ending while the returned file is open.
pub(super) fn add_user(folder: &Path) -> io::Result<File> {
    let users = open(&folder.with_file_name(USERS))?;
    users.lock_shared()?;
    touch(&users)?;
    Ok(users)
}

/// Servers keep the paths of their start, which a renamed project no longer has.
fn stop_if_moved(folder: &Path) -> Result<(), Failure> {
    let Some(holder) = dev::lock::Holder::find(folder) else { return Ok(()) };
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let Ok(first) = fs::read(folder.with_file_name(PLACE)) else { return Ok(()) };
    if identity(Path::new(OsStr::from_bytes(&first))) != identity(folder) {
        holder.terminate()?;
        if !holder.wait(STOP_SECONDS) {
            return Err(Failure::failed(
                "the servers from before the project was moved do not end",
            ));
        }
    }
    Ok(())
}

fn start(folder: &Path, is_for_flows: bool) -> Result<(), Failure> {
    let log = folder.with_file_name(LOG);
    let await_addresses = || -> io::Result<usize> {
        // Servers that were killed have left it. What a run must remember is in its journal.
        if !is_for_flows {
            _ = fs::remove_dir_all(folder);
        }
        fs::write(folder.with_file_name(PLACE), folder.as_os_str().as_bytes())?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg(SERVERS_ENTRY)
            .arg(folder)
            .args(is_for_flows.then_some(FOR_FLOWS))
            .current_dir("/")
            .env_clear();
        command.envs(std::env::var_os(IDLE_VARIABLE).map(|time| (IDLE_VARIABLE, time)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let stdout = command.spawn()?.stdout.expect("it is a pipe");
        BufReader::new(stdout).read_line(&mut String::new())
    };
    if await_addresses().context(|| "start the private cluster".into())? == 0 {
        let said = crate::child::last_lines(&fs::read_to_string(&log).unwrap_or_default());
        return Err(Failure::failed(format!("the private cluster does not start: {said}"))
            .hint(format!("{} chooses another folder for it", private_folder::VARIABLE)));
    }
    Ok(())
}

/// Supervises the servers until they are idle.
pub fn servers_main() -> Result<(), Failure> {
    leave_first_run().context(|| "leave the terminal's session".into())?;
    let Some(folder) = std::env::args_os().nth(2).map(PathBuf::from) else {
        return Err(Failure::usage("only `remuda run` starts these servers"));
    };
    let given = std::env::var(IDLE_VARIABLE)
        .ok()
        .map(|text| node::units::duration_or_zero(&text))
        .transpose();
    let given = given.map_err(|why| Failure::usage(format!("{IDLE_VARIABLE}: {why}")))?;
    let idle_time = given.map_or(IDLE_TIME, |time| time.to_std());
    let users =
        open(&folder.with_file_name(USERS)).context(|| "open the lock of the runs".into())?;
    let machines = folder.with_file_name("..");
    let of_workers = folder.clone();
    let is_for_flows = std::env::args_os().nth(3).is_some_and(|word| word == FOR_FLOWS);
    std::thread::spawn(move || {
        if !is_for_flows {
            remove_abandoned(&machines);
        }
        await_idle(&users, idle_time);
        remove_workers(&of_workers);
        // New runs wait until this process has ended.
        std::mem::forget(users);
        rustix::process::kill_process(rustix::process::getpid(), Signal::TERM)
    });
    dev::start(&DevStart {
        masters: Some(1),
        balancers: Some(1),
        storage: Some(1),
        // It merges results and finds unused files.
        workers: Some(1),
        slots: Some(1),
        inputs: Some("materialise".into()),
        folder: DevFolder { dir: folder.clone() },
        is_private: true,
        ..DevStart::default()
    })?;
    if is_for_flows {
        return Ok(());
    }
    fs::remove_dir_all(&folder).context(|| format!("remove {}", folder.display()))
}

/// The servers outlive the run that starts them. They must not keep its pipes and locks, or its limits.
fn leave_first_run() -> io::Result<()> {
    rustix::process::setsid()?;
    let inherited = fs::read_dir("/proc/self/fd")?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    for descriptor in Vec::from_iter(inherited.filter(|descriptor| *descriptor > 2)) {
        // SAFETY: this process has just begun, and owns no descriptor. That of the listing is closed already.
        unsafe { libc::close(descriptor) };
    }
    for resource in [Resource::Cpu, Resource::Fsize, Resource::As, Resource::Data] {
        let limit = rustix::process::getrlimit(resource);
        rustix::process::setrlimit(resource, Rlimit { current: limit.maximum, ..limit })?;
    }
    Ok(())
}

/// Returns with an exclusive lock on `users`.
fn await_idle(users: &File, idle_time: Duration) {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        if users.try_lock().is_err() {
            _ = touch(users);
        } else if unused_for(users) >= idle_time {
            return;
        } else {
            _ = users.unlock();
        }
    }
}

/// Removes the folders and mounts that killed workers have left. No run may be at work.
fn remove_workers(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().as_bytes().starts_with(WORKER_PREFIX.as_bytes()) {
            _ = worker::remove_data(&entry.path());
        }
    }
}

fn remove_abandoned(machines: &Path) {
    for machine in fs::read_dir(machines).into_iter().flatten().flatten() {
        if let Ok(users) = open(&machine.path().join(USERS))
            && unused_for(&users) > ABANDONED_AFTER
            && users.try_lock().is_ok()
        {
            _ = fs::remove_dir_all(machine.path());
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).append(true).create(true).open(path)
}

fn touch(users: &File) -> io::Result<()> {
    users.set_modified(UNIX_EPOCH + time_of_day().to_std())
}

fn unused_for(users: &File) -> Duration {
    let used = users.metadata().and_then(|found| found.modified()).ok();
    used.and_then(|used| (UNIX_EPOCH + time_of_day().to_std()).duration_since(used).ok())
        .unwrap_or_default()
}
