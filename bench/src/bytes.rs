//! Measures the CPU that each GiB costs a closed cluster, in total and by thread.
//!
//! With few cores, a rate hides how a large machine would fare. One over the cost of a thread is the most
//! that it can pass. Each node names a machine of its own, so that all blocks travel over TCP.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use proto::status::Role;
use terminal::failure::{Context, Failure};

use super::cluster::{ClusterRunner, Shape, this_program};
use super::cpu::{self, Cost};
use super::locality::sent_bytes;
use super::native;
use super::report::{Line, Printer};
use super::site::{STORAGE_NODES, Site, SitePlan, output_of};
use crate::flags::Bench;

const FILE_BYTES: u64 = 256 << 20;

/// The size of the file of a first round, which is not counted.
const WARM_UP_BYTES: u64 = 64 << 20;

/// The threads of which a process has one, however many cores there are.
const SINGLE_THREADS: [&str; 3] = ["main", "remuda-client", "disk"];

const READ: &str =
    r#"dd if="$REMUDA_INPUTS/f" of=/dev/null bs=1M && stat -L -f -c %t "$REMUDA_INPUTS/f""#;

/// The types of FUSE and EROFS, one of which [`READ`] must print. A copy of the input would cost other threads.
const MOUNTS: [&str; 2] = ["65735546", "e0f5e1e2"];

/// Reads 4 KiB in each of 16 blocks.
const READ_SCATTERED: &str = r#"for n in $(seq 16); do
    dd if="$REMUDA_INPUTS/f" of=/dev/null bs=4k count=1 skip=$((n * 7 % 16 * 1024 + n * 50)) || exit; done"#;
const SCATTERED_READS: f64 = 16.0;

/// A way in which bytes travel, and the names of its figures.
struct Step {
    total: &'static str,
    busiest: &'static str,
    single: &'static str,
    rate: &'static str,
}

macro_rules! step {
    ($name:literal) => {
        Step {
            total: concat!($name, "_cpu"),
            busiest: concat!($name, "_busiest_thread"),
            single: concat!($name, "_single_thread"),
            rate: concat!($name, "_mib_per_s"),
        }
    };
}

const STEPS: [Step; 4] = [step!("put"), step!("get"), step!("first_read"), step!("outputs")];

/// The figures of one program on one cluster.
struct Round {
    /// The cost of each of [`STEPS`].
    costs: [Cost; 4],
    /// The CPU seconds of each without Remuda.
    plain_s: [f64; 4],
    scattered_kib: f64,
}

/// Runs the measurements.
pub(super) fn run(runner: &ClusterRunner, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    const PEER: &str = "the program of --peer";
    let peer = flags
        .peer
        .as_ref()
        .map(|path| path.canonicalize().context(|| format!("find {}", path.display())));
    let peer = peer.transpose()?;
    let mut own_rounds = Vec::new();
    let mut peer_rounds = Vec::new();
    for _ in 0..flags.repeat {
        own_rounds.push(on_new_cluster(runner, this_program()?.get_program().into())?);
        peer_rounds.extend(peer.clone().map(|it| on_new_cluster(runner, it)).transpose()?);
    }
    let print = |metric, unit, figure: &dyn Fn(&Round) -> f64| {
        let line = Line::new("bytes", metric, median(&own_rounds, figure), unit);
        printer.line(&match peer {
            Some(_) => line.beside(median(&peer_rounds, figure), PEER),
            None => line,
        })
    };
    let per_gib = f64::from(1 << 30) / FILE_BYTES as f64;
    for (at, step) in STEPS.iter().enumerate() {
        let total = |round: &Round| round.costs[at].total_s * per_gib;
        let plain = median(&own_rounds, &|round| round.plain_s[at] * per_gib);
        let line = Line::new("bytes", step.total, median(&own_rounds, &total), "s/GiB");
        printer.line(&line.beside(plain, "plain TCP, without cipher or digest"))?;
        if peer.is_some() {
            print(step.total, "s/GiB", &total)?;
        }
        let busiest = |round: &Round, counts: fn(&str) -> bool| {
            let threads = round.costs[at].threads.iter().filter(|(name, _)| counts(name));
            threads.map(|(_, seconds)| seconds * per_gib).fold(0.0, f64::max)
        };
        print(step.busiest, "s/GiB", &|round| busiest(round, |_| true))?;
        print(step.single, "s/GiB", &|round| busiest(round, |it| SINGLE_THREADS.contains(&it)))?;
        print(step.rate, "MiB/s", &|round| 1024.0 / per_gib / round.costs[at].wall_s)?;
    }
    print("scattered_read_kib", "KiB", &|round| round.scattered_kib)
}

fn median(rounds: &[Round], figure: &dyn Fn(&Round) -> f64) -> f64 {
    let mut values = Vec::from_iter(rounds.iter().map(figure));
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn on_new_cluster(runner: &ClusterRunner, program: PathBuf) -> Result<Round, Failure> {
    let shape = Shape { masters: 1, workers: 1, slots: 2 };
    let plan = SitePlan { program, is_closed: true, has_machines_apart: true };
    let mut site = Site::start_with(runner, shape, plan)?;
    site.add(Role::Worker, 0, shape)?;
    site.await_nodes(shape.masters + 2 + STORAGE_NODES + shape.workers)?;
    let mut random = fastrand::Rng::with_seed(1);
    round(&site, WARM_UP_BYTES, &mut random)?;
    round(&site, FILE_BYTES, &mut random)
}

fn round(site: &Site, length: u64, random: &mut fastrand::Rng) -> Result<Round, Failure> {
    let folder = site.cluster.folder();
    let servers = Vec::from_iter(site.pids_of(Role::Storage).chain(site.pids_of(Role::Worker)));
    let measure = |words: &[&str]| cpu::measure(site.client_command().args(words), &servers);
    let submit = ["submit", "--wait", "--input", "f=name:f", "--", "sh", "-c"];
    let [source, got] = ["source", "got"].map(|name| folder.join(name));
    let remove =
        |path: &Path| std::fs::remove_file(path).context(|| format!("remove {}", path.display()));
    native::make(&source, length, random)?;
    let plain = |file_count| {
        let before = cpu::cpu_time(std::process::id())?;
        // Freeing their pages is no part of the transfer.
        let _files = plain_tcp(&source, file_count).context(|| "copy over plain TCP".into())?;
        Ok::<_, Failure>(cpu::cpu_time(std::process::id())?.as_secs_f64() - before.as_secs_f64())
    };
    let stored = plain(2)?;
    let plain_s = [stored, plain(1)?, plain(0)?, stored];

    let put = measure(&["put", "source", "f"])?;
    let get = measure(&["get", "name:f", "got"])?;
    native::compare(&source, &got)?;
    remove(&got)?;
    remove(&source)?;
    let first_read = measure(&[&submit[..], &[READ]].concat())?;
    let job = first_read.output.trim();
    let file_system = output_of(site.client_command().args(["logs", job, "--stdout"]))?;
    if !MOUNTS.contains(&file_system.trim()) {
        return Err(Failure::failed("the worker cannot mount its inputs here"));
    }

    native::make(&source, WARM_UP_BYTES, random)?;
    measure(&["put", "source", "f"])?;
    remove(&source)?;
    let sent_before = sent_bytes(site.cluster.client())?;
    measure(&[&submit[..], &[READ_SCATTERED]].concat())?;
    let sent = sent_bytes(site.cluster.client())? - sent_before;

    native::make(&source, length, random)?;
    let path = std::path::absolute(&source).context(|| "find the cluster's folder".into())?;
    let outputs =
        measure(&["submit", "--wait", "--output", "o", "--", "mv", &path.to_string_lossy(), "o"])?;
    let scattered_kib = sent as f64 / 1024.0 / SCATTERED_READS;
    Ok(Round { costs: [put, get, first_read, outputs], plain_s, scattered_kib })
}

/// Sends a file over TCP into memory, into one file, or into several that are synced. Returns those.
fn plain_tcp(source: &Path, file_count: usize) -> io::Result<Vec<File>> {
    let mut targets = Vec::new();
    for _ in 0..file_count.max(1) {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let sender = TcpStream::connect(listener.local_addr()?)?;
        let (receiver, _) = listener.accept()?;
        let target = match file_count {
            0 => File::create("/dev/null")?,
            _ => tempfile::tempfile_in(source.parent().unwrap_or(source))?,
        };
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| copy(File::open(source)?, sender));
            copy(receiver, &target)?;
            sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        if file_count > 1 {
            target.sync_data()?;
        }
        targets.push(target);
    }
    Ok(targets)
}

/// Unlike `io::copy`, this moves the bytes through the process, as a program that looks at them must.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 20];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => to.write_all(&buffer[..count])?,
        }
    }
}
