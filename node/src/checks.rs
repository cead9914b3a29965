//! Checks the machine of a node for `remuda doctor`: its kernel, its disk and whom it reaches.
//!
//! A check runs on a thread of its own, because it waits for disks and connections.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use proto::access::without_key;
use proto::ids::FileId;
use proto::messages::session::{NodeCheck, NodeChecked};
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::ErrorCode;
use proto::time::Duration;
use serde::{Deserialize, Serialize};

use crate::clock::{Clock, time_of_day};
use crate::logic::refusal::Refusal;
use crate::network::connect_once;

/// The most addresses that one check tries.
pub const ADDRESSES: usize = 128;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The oldest supported kernel, that of RHEL 8.
const OLDEST_KERNEL: (u32, u32) = (4, 18);

/// A sync that takes longer delays elections and every acknowledgement.
const SLOW_SYNC: Duration = Duration::from_millis(500);

/// The free space below which a disk counts as nearly full, as in `remuda health`.
const LITTLE_SPACE: u64 = 1 << 30;

/// The `statfs` types of file systems that are unfit for a data folder: tmpfs, NFS and Lustre.
const UNFIT: [(u64, &str); 3] =
    [(0x0102_1994, "in memory"), (0x6969, "on NFS"), (0x0bd0_0bd0, "on Lustre")];

/// The weight of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// The check has passed.
    Ok,
    /// Work goes on, but something is slow, limited or at risk.
    Warning,
    /// Something does not work.
    Fault,
}

impl Grade {
    /// Returns the word for this grade.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Grade::Ok => "ok",
            Grade::Warning => "warning",
            Grade::Fault => "fault",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the check, such as `disk`.
    pub check: String,
    /// Its weight.
    pub state: Grade,
    /// The facts.
    pub text: String,
    /// The remedy; empty if the check has passed.
    pub advice: String,
}

impl Finding {
    /// Creates the finding of a check that has passed.
    pub fn ok(check: &str, text: impl Into<String>) -> Finding {
        Finding { check: check.into(), state: Grade::Ok, text: text.into(), advice: String::new() }
    }

    pub fn warning(check: &str, text: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { state: Grade::Warning, advice: advice.into(), ..Finding::ok(check, text) }
    }

    pub fn fault(check: &str, text: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { state: Grade::Fault, ..Finding::warning(check, text, advice) }
    }
}

/// The findings of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The version of the node's program.
    pub version: String,
    /// The ID of the machine's running kernel, which all its nodes share.
    pub machine: String,
    pub findings: Vec<Finding>,
}

/// The checks of one tier. The argument is a stored file and its length, for a trial task.
pub type TierChecks = Arc<dyn Fn(FileId, u64) -> Vec<Finding> + Send + Sync>;

/// The check that runs, or that ran last.
pub struct Checks {
    folder: PathBuf,
    /// The further checks of this node's tier.
    pub of_tier: Option<TierChecks>,
    /// The ID of the last check, and its report once it has ended.
    last: Option<(u128, Arc<OnceLock<String>>)>,
}

impl std::fmt::Debug for Checks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checks").finish_non_exhaustive()
    }
}

impl Checks {
    pub(crate) fn new(folder: &Path) -> Checks {
        Checks { folder: folder.to_owned(), of_tier: None, last: None }
    }

    /// Answers a `node_check`. Starts the check unless one is running.
    pub(crate) fn answer(&mut self, record: &Record<'_>) -> Vec<u8> {
        let (asked, [addresses]) = match record.open::<NodeCheck, 1>() {
            Ok(opened) => opened,
            Err(error) => {
                let refusal =
                    Refusal::new(ErrorCode::Malformed, NodeCheck::TYPE, error.to_string());
                return refusal.to_record(record.request_id());
            }
        };
        let id = asked.check_uuid.value();
        if self.last.as_ref().is_none_or(|(last, report)| *last != id && report.get().is_some()) {
            self.last = self.start(&asked, addresses).ok().map(|report| (id, report));
        }
        let own = self.last.as_ref().filter(|(last, _)| *last == id);
        let report = own.and_then(|(_, report)| report.get()).map_or("", String::as_str);
        let checked = NodeChecked { time_us: time_of_day().as_micros(), ..NodeChecked::default() };
        let mut reply = encode(&checked, &[report.as_bytes()]);
        set_request_id(&mut reply, record.request_id());
        reply
    }

    fn start(&self, asked: &NodeCheck, addresses: &[u8]) -> io::Result<Arc<OnceLock<String>>> {
        let addresses = String::from_utf8_lossy(addresses);
        let addresses = addresses.split(',').filter(|it| !it.is_empty()).take(ADDRESSES);
        let addresses: Vec<String> = addresses.map(str::to_owned).collect();
        let folder = self.folder.clone();
        let of_tier = self.of_tier.clone();
        let input = asked.input_uuid.into();
        let length = asked.input_length;
        let report = Arc::new(OnceLock::new());
        let done = report.clone();
        std::thread::Builder::new().name("check".into()).spawn(move || {
            let mut findings = vec![kernel(), disk(&folder)];
            findings.extend(reach(&addresses));
            findings.extend(of_tier.iter().flat_map(|checks| checks(input, length)));
            let version = env!("CARGO_PKG_VERSION").into();
            let machine = crate::machine::id("");
            let report = Report { version, machine: machine.to_string(), findings };
            done.get_or_init(|| toml::to_string(&report).unwrap_or_else(|error| error.to_string()));
        })?;
        Ok(report)
    }
}

/// Checks the version of the kernel.
#[must_use]
pub fn kernel() -> Finding {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(['.', '-']).map(|part| part.parse().unwrap_or(0));
    if (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= OLDEST_KERNEL {
        return Finding::ok("kernel", format!("Linux {release}"));
    }
    let (major, minor) = OLDEST_KERNEL;
    Finding::warning("kernel", format!("Linux {release}"), format!("use {major}.{minor} or later"))
}

/// Writes and syncs a file in `folder`, and checks the file system's kind and free space.
#[must_use]
pub fn disk(folder: &Path) -> Finding {
    let clock = Clock::start();
    let shown = folder.display();
    let path = folder.join(format!(".remuda-check-{}", std::process::id()));
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&[1; 4096])?;
        file.sync_data()
    });
    let took = Duration(clock.now().0);
    // If this fails, the write has failed too.
    let _ = fs::remove_file(&path);
    let found = match written.and_then(|()| Ok(rustix::fs::statfs(folder)?)) {
        Ok(found) => found,
        Err(error) => {
            let advice = "free space, repair the disk, or set `data` to another folder";
            return Finding::fault("disk", format!("cannot write to {shown}: {error}"), advice);
        }
    };
    let free = found.f_bavail.saturating_mul(found.f_bsize.unsigned_abs());
    let text = format!("{shown} has {} MiB free, and a sync took {took}", free >> 20);
    match UNFIT.iter().find(|(kind, _)| i128::from(*kind) == i128::from(found.f_type)) {
        Some((_, place)) => {
            Finding::warning("disk", format!("{shown} is {place}"), "set `data` to a local disk")
        }
        None if free < LITTLE_SPACE => Finding::warning("disk", text, "free space on that disk"),
        None if took > SLOW_SYNC => Finding::warning("disk", text, "use a faster or quieter disk"),
        None => Finding::ok("disk", text),
    }
}

/// Connects to all addresses at once.
#[must_use]
pub fn reach(addresses: &[String]) -> Vec<Finding> {
    let attempt = |address: &str| {
        let error = connect_once(address, CONNECT_TIMEOUT).err()?;
        let advice = "open that port in the firewalls, or set `reachable` on the node that has it";
        Some(Finding::fault("reach", format!("cannot reach {address}: {error}"), advice))
    };
    let faults: Vec<Finding> = std::thread::scope(|scope| {
        let plain = addresses.iter().map(|address| without_key(address));
        let threads: Vec<_> = plain.map(|it| scope.spawn(move || attempt(it))).collect();
        threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
    });
    match (faults.is_empty(), addresses.len()) {
        (true, count @ 1..) => vec![Finding::ok("reach", format!("reaches all {count} addresses"))],
        _ => faults,
    }
}
