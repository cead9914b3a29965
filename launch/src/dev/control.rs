//! Lets other commands ask a folder's supervisor to start processes, by writing one name per line
//! to a FIFO.
//!
//! A FIFO allows a path of any length, and accepts writes only while it has a reader. There is no
//! reply; see `record` for the result.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use node::clock::Clock;
use proto::time::Duration;
use rustix::fs::{CWD, FileType, Mode, OFlags};
use terminal::failure::{Context, Failure};

use super::lock;
use super::lookup::plan_of;
use super::plan::Planned;
use super::record::{self, Process};

const FILE: &str = "control";

/// The timeout for the supervisor to start a process.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// The supervisor's end of the FIFO.
#[derive(Debug)]
pub(crate) struct Requests {
    lines: BufReader<File>,
}

impl Requests {
    /// Creates the FIFO and starts to accept requests. Discards requests that a previous supervisor
    /// left unread.
    pub(crate) fn open(folder: &Path) -> Result<Requests, Failure> {
        let path = folder.join(FILE);
        let failed = || format!("make {}", path.display());
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error).context(failed)?,
            _ => {}
        }
        let mode = Mode::RUSR | Mode::WUSR;
        rustix::fs::mknodat(CWD, &path, FileType::Fifo, mode, 0).context(failed)?;
        // Open it for writing too, so that it does not reach end of file between clients.
        let file = OpenOptions::new().read(true).write(true).open(&path).context(failed)?;
        Ok(Requests { lines: BufReader::new(file) })
    }

    /// Waits for the next request and returns the name of the process to start.
    pub(crate) fn next(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.lines.read_line(&mut line)?;
        Ok(line.trim().to_owned())
    }
}

/// Runs `remuda dev start`, which restarts a dead process of a running cluster.
pub fn start_again(folder: &Path, name: &str) -> Result<(), Failure> {
    let plan = plan_of(folder)?;
    if !plan.processes.iter().any(|planned| planned.name() == name) {
        let names: Vec<String> = plan.processes.iter().map(Planned::name).collect();
        let text = format!("{} has no process {name}", folder.display());
        return Err(Failure::usage(text).hint(format!("it has {}", names.join(", "))));
    }
    if !lock::is_held(folder) {
        let folder = folder.display();
        let text = format!("the cluster in {folder} does not run");
        return Err(Failure::unreachable(text).hint(format!("start it: remuda dev --dir {folder}")));
    }
    let find = || record::read(folder).into_iter().find(|process| process.name == name);
    let before = find();
    if let Some(Process { pid: Some(pid), .. }) = before {
        eprintln!("{name} runs already, as process {pid}");
        return Ok(());
    }
    let starts = before.map_or(0, |process| process.starts);
    ask(folder, name).context(|| "ask the cluster's supervisor".into())?;
    let clock = Clock::start();
    loop {
        if find().is_some_and(|process| process.starts > starts) {
            return Ok(());
        }
        if clock.now().0 > TIMEOUT.0 {
            let ended = find().and_then(|process| process.ended).unwrap_or_default();
            return Err(Failure::failed(format!(
                "{name} is not started within {TIMEOUT}: {ended}"
            )));
        }
        std::thread::sleep(PAUSE.to_std());
    }
}

fn ask(folder: &Path, name: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    // Without a reader, opening then fails and does not block.
    options.write(true).custom_flags(OFlags::NONBLOCK.bits() as i32);
    // A pipe write this short is atomic, so requests never interleave.
    options.open(folder.join(FILE))?.write_all(format!("{name}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_arrive_in_order_and_fail_without_a_reader() {
        let folder = tempfile::tempdir().unwrap();
        assert!(ask(folder.path(), "worker-1").is_err());
        let mut requests = Requests::open(folder.path()).unwrap();
        ask(folder.path(), "worker-1").unwrap();
        ask(folder.path(), "master-2").unwrap();
        assert_eq!(requests.next().unwrap(), "worker-1");
        assert_eq!(requests.next().unwrap(), "master-2");
        drop(requests);
        assert!(ask(folder.path(), "worker-1").is_err());
        Requests::open(folder.path()).unwrap();
    }
}
