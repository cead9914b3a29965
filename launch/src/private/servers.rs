//! Finds private servers. Starts those of a project's flows when a run needs them, and ends them when they are idle.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::find::ClusterLookup;
use client::private_folder;
use node::files::open_lock;
use rustix::process::{Resource, Rlimit, Signal};
use terminal::failure::{Context, Failure};

use super::users::{self, USERS};
use crate::dev;
use crate::flags::{DevFolder, DevStart};

/// The first argument that makes this program the supervisor.
pub const SERVERS_ENTRY: &str = "--private-servers";

const IDLE_VARIABLE: &str = "REMUDA_RUN_IDLE";
/// Estimated: time for a look at a failed job, and for the next try.
const IDLE_TIME: Duration = Duration::from_secs(120);

/// The files beside the cluster's folder.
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

    /// Finds or starts the servers of a project's flows, whose data stays when they end.
    pub fn join_for_flows(folder: PathBuf) -> Result<Servers, Failure> {
        let around = folder.with_file_name("");
        let lock = || -> io::Result<[File; 2]> {
            DirBuilder::new().recursive(true).mode(0o700).create(&around)?;
            let users = users::add(&folder)?;
            let starter = open_lock(&around.join(STARTER))?;
            starter.lock()?;
            Ok([users, starter])
        };
        let [users, _starter] = lock().context(|| format!("use {}", around.display()))?;
        stop_if_moved(&folder)?;
        if !dev::lock::is_held(&folder) {
            fs::write(around.join(PLACE), folder.as_os_str().as_bytes())
                .context(|| format!("use {}", around.display()))?;
            drop(spawn(&folder, SERVERS_ENTRY)?);
        }
        Servers::find(folder, true, users)
    }

    pub(super) fn find(
        folder: PathBuf,
        is_for_flows: bool,
        users: File,
    ) -> Result<Servers, Failure> {
        let lookup = ClusterLookup::of_process(Some(folder.display().to_string()));
        let found = lookup.find().context(|| "find the private cluster".into())?;
        Ok(Servers { addresses: found.addresses, folder, is_for_flows, _users: users })
    }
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

/// Starts this program with the argument `entry`, and waits until it says that it serves the folder.
pub(super) fn spawn(folder: &Path, entry: &str) -> Result<Child, Failure> {
    let log = folder.with_file_name(LOG);
    let start = || -> io::Result<Option<Child>> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(entry).arg(folder).current_dir("/").env_clear();
        command.envs(std::env::var_os(IDLE_VARIABLE).map(|time| (IDLE_VARIABLE, time)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let mut process = command.spawn()?;
        let stdout = process.stdout.take().expect("it is a pipe");
        let is_ready = BufReader::new(stdout).read_line(&mut String::new())? > 0;
        Ok(is_ready.then_some(process))
    };
    start().context(|| "start the private cluster".into())?.ok_or_else(|| {
        let said = crate::child::last_lines(&fs::read_to_string(&log).unwrap_or_default());
        Failure::failed(format!("the private cluster does not start: {said}"))
            .hint(format!("{} chooses another folder for it", private_folder::VARIABLE))
    })
}

/// Supervises the servers of flows until they are idle.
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
        open_lock(&folder.with_file_name(USERS)).context(|| "open the lock of the runs".into())?;
    let of_workers = folder.clone();
    std::thread::spawn(move || {
        users::await_idle(&users, idle_time);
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
        folder: DevFolder { dir: folder },
        is_private: true,
        ..DevStart::default()
    })
}

/// The servers may outlive the run that starts them. They must not keep its pipes and locks, or its limits.
pub(super) fn leave_first_run() -> io::Result<()> {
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

/// Removes the folders and mounts that killed workers have left. No run may be at work.
pub(super) fn remove_workers(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().as_bytes().starts_with(private_folder::RUN_PREFIX.as_bytes()) {
            _ = worker::remove_data(&entry.path());
        }
    }
}
