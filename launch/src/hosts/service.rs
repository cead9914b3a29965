//! Starts and stops `remuda serve machine` on a host.
//!
//! It is a systemd unit if that outlives a logout: for root, or for a user who lingers. Otherwise it is
//! a process in a session of its own.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use node::clock::Clock;
use node::stop::Stop;
use proto::time::Duration;
use terminal::failure::{Context, Failure};

use super::host_node::{DISKS, HostNode};
use crate::child;
use crate::dev::lock::{Holder, is_held};

/// The time for stopping four tiers in turn.
const STOP_SECONDS: u32 = 75;

const START_TIMEOUT: Duration = Duration::from_secs(20);

const PAUSE: Duration = Duration::from_millis(20);

/// A node that fails at each start has written to the log within this time.
const FRESH: Duration = Duration::from_secs(15);

const LOG: &str = "machine.log";

/// The file that says that systemd could not run the program, as under SELinux.
const NO_UNIT: &str = "no-unit";

/// Starts the supervisor.
pub(super) fn start(folder: &Path) -> Result<(), Failure> {
    let program = folder.join("remuda");
    let log = folder.join(LOG);
    let failed = || format!("start {}", program.display());
    let file = std::fs::File::create(&log).context(failed)?;
    let unit = Unit::of(folder).filter(Unit::outlives_logout);
    if !unit.as_ref().is_some_and(|it| it.install(folder) && it.control(&["start", &it.name])) {
        if let Some(unit) = unit {
            unit.remove();
            std::fs::write(folder.join(NO_UNIT), "").context(failed)?;
        }
        let mut command = Command::new(&program);
        command.args(["serve", "machine", "--config"]).arg(folder).current_dir(folder);
        command.stdin(Stdio::null()).stdout(file.try_clone().context(failed)?).stderr(file);
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
        command.spawn().context(failed)?;
    }
    // A probe of the lock could make the supervisor fail to take it. So this waits for a node.
    if awaits(START_TIMEOUT, || {
        HostNode::all(DISKS).any(|it| runs(folder, it)) || !errors(folder).is_empty()
    }) {
        return Ok(());
    }
    let said = child::last_lines(&std::fs::read_to_string(log).unwrap_or_default());
    Err(Failure::failed(format!("its nodes do not start: {said}")))
}

/// Gives a running supervisor a unit for the next boot, if that has become possible.
pub(super) fn enable(folder: &Path) {
    if let Some(unit) = Unit::of(folder).filter(|it| it.outlives_logout() && !it.path.exists())
        && is_held(folder)
        && !folder.join(NO_UNIT).exists()
        && !unit.install(folder)
    {
        unit.remove();
    }
}

pub(super) fn starts_at_boot(folder: &Path) -> bool {
    Unit::of(folder).is_some_and(|it| it.outlives_logout() && it.path.exists())
}

/// Returns the error of each node that has refused its configuration, or has failed three times.
pub(super) fn errors(folder: &Path) -> BTreeMap<HostNode, String> {
    let path = folder.join(LOG);
    let is_fresh = path.metadata().is_ok_and(|it| {
        Duration::from_secs(it.mtime().unsigned_abs()) + FRESH > node::clock::time_of_day()
    });
    let log = is_fresh.then(|| std::fs::read_to_string(path).ok()).flatten().unwrap_or_default();
    let of = |node: HostNode| {
        let mark = format!(" the {node} ended (exit code ");
        let (before, code) = log.rsplit_once(&mark)?;
        let error = before.lines().rev().find_map(|it| it.strip_prefix("error: "))?;
        (code.starts_with("2)") || log.matches(&mark).count() >= 3)
            .then(|| (node, error.to_owned()))
    };
    HostNode::all(DISKS).filter(|it| !runs(folder, *it)).filter_map(of).collect()
}

/// Stops the supervisor and its nodes, also for the next boot.
pub(super) fn stop(folder: &Path) -> Result<(), Failure> {
    Unit::of(folder).filter(|it| it.path.exists()).inspect(Unit::remove);
    if let Some(holder) = Holder::find(folder) {
        holder.terminate()?;
        holder.wait(STOP_SECONDS);
    }
    // The nodes of a killed supervisor stop by themselves.
    let is_over = || !is_held(folder) && HostNode::all(DISKS).all(|it| !is_held(&it.data(folder)));
    match awaits(START_TIMEOUT, is_over) {
        true => Ok(()),
        false => Err(Failure::failed(format!("the nodes in {} do not stop", folder.display()))),
    }
}

/// Returns true if a node's lock file names a running process.
fn runs(folder: &Path, node: HostNode) -> bool {
    let text = std::fs::read_to_string(node.data(folder).join("lock")).unwrap_or_default();
    text.trim()
        .parse::<u32>()
        .is_ok_and(|pid| pid != std::process::id() && Path::new(&format!("/proc/{pid}")).exists())
}

fn awaits(timeout: Duration, is_met: impl Fn() -> bool) -> bool {
    let clock = Clock::start();
    while !is_met() {
        if clock.now().0 > timeout.0 {
            return false;
        }
        std::thread::sleep(PAUSE.to_std());
    }
    true
}

/// The systemd unit of a host's folder.
struct Unit {
    name: String,
    path: PathBuf,
    is_of_root: bool,
}

impl Unit {
    fn of(folder: &Path) -> Option<Unit> {
        let is_of_root = rustix::process::geteuid().is_root();
        let units = match is_of_root {
            true => PathBuf::from("/etc/systemd/system"),
            false => client::credentials::config_folder()?.with_file_name("systemd/user"),
        };
        let name = format!("remuda-{}.service", folder.file_name()?.to_str()?);
        let unit = Unit { path: units.join(&name), name, is_of_root };
        Path::new("/run/systemd/system").is_dir().then_some(unit)
    }

    fn outlives_logout(&self) -> bool {
        let user = std::env::var_os("USER").unwrap_or_default();
        self.is_of_root || Path::new("/var/lib/systemd/linger").join(user).is_file()
    }

    /// Returns false if systemd does not take the unit.
    fn install(&self, folder: &Path) -> bool {
        let path = std::env::var("PATH").unwrap_or_default();
        let text = crate::units::of_machine(folder, &path, STOP_SECONDS, self.is_of_root);
        self.path.parent().is_some_and(|units| std::fs::create_dir_all(units).is_ok())
            && std::fs::write(&self.path, text).is_ok()
            && self.control(&["daemon-reload"])
            && self.control(&["enable", &self.name])
    }

    /// Stops the unit and deletes it. The caller checks that the nodes have stopped.
    fn remove(&self) {
        self.control(&["disable", "--now", &self.name]);
        let _ = std::fs::remove_file(&self.path);
        self.control(&["daemon-reload"]);
    }

    fn control(&self, arguments: &[&str]) -> bool {
        let mut command = Command::new("systemctl");
        command.args((!self.is_of_root).then_some("--user")).args(arguments);
        let timeout = Duration::from_secs(STOP_SECONDS.into()) + START_TIMEOUT;
        let ended = child::run(&mut command, b"", timeout, &Stop::new());
        ended.is_ok_and(|it| it.code == Some(0))
    }
}
