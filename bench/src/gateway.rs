//! Measures a gateway: the requests of its pages, their cost to running work, and a download.
//!
//! No browser runs, so a page's time is that of the requests that it needs before it can draw.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use client::logic::jobs::{Request, Submission};
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, this_program};
use super::files::timed;
use super::noop;
use super::report::{Line, Printer, mib, ms};
use crate::flags::Bench;

const LARGE_TASKS: u64 = 100_000_000;
const JOBS: u64 = 100_000;
const TABS: usize = 50;
const FILE_BYTES: u64 = 1 << 30;

/// The requests of the overview and of a job's page, each with the seconds between two.
const PAGES: [&[(&str, u64)]; 2] = [
    &[
        ("health", 3),
        ("nodes", 2),
        ("df", 5),
        ("totals", 2),
        ("jobs?unfinished=true&limit=200", 1),
        ("jobs?unfinished=false&limit=8", 2),
    ],
    &[
        ("jobs/last", 1),
        ("jobs/last/map", 1),
        ("jobs/last/report", 1),
        ("jobs/last/running", 1),
        ("jobs/last/explain", 2),
    ],
];

struct Gateway {
    pid: u32,
    address: String,
    token: String,
}

pub(super) fn run(cluster: &BenchCluster, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let gateway = Gateway::start(cluster)?;
    let task_count = flags.tasks.unwrap_or(LARGE_TASKS);
    noop::warm_up(cluster)?;
    let mut alone = 0.0;
    let mut watched = 0.0;
    for _ in 0..flags.repeat {
        alone += noop::job(cluster, task_count.div_ceil(10))?.as_secs_f64();
        watched += gateway.with_tabs(|| noop::job(cluster, task_count.div_ceil(10)))?.as_secs_f64();
    }
    let [alone, watched] =
        [alone, watched].map(|it| task_count.div_ceil(10) as f64 * f64::from(flags.repeat) / it);
    printer.line(
        &Line::new("gateway", "noop_with_tabs", watched, "tasks/s").beside(alone, "without tabs"),
    )?;
    noop::job(cluster, task_count)?;
    printer.line(&Line::new(
        "gateway",
        "job_page",
        ms(gateway.time(&["jobs/last", "jobs/last/map"])?),
        "ms",
    ))?;
    printer.line(&Line::new(
        "gateway",
        "report",
        ms(gateway.time(&["jobs/last/report"])?),
        "ms",
    ))?;
    submit_held(cluster, JOBS.min(task_count.div_ceil(1_000)))?;
    printer.line(&Line::new("gateway", "jobs_page", ms(gateway.time(&["jobs"])?), "ms"))?;
    printer.line(&Line::new(
        "gateway",
        "jobs_search",
        ms(gateway.time(&["jobs?name=missing"])?),
        "ms",
    ))?;
    printer.line(&Line::new("gateway", "memory_of_pages", gateway.peak_mib()?, "MiB"))?;
    download(cluster, &gateway, printer)
}

fn submit_held(cluster: &BenchCluster, count: u64) -> Result<(), Failure> {
    let description =
        JobDescription { is_held: true, ..JobDescription::new(Runtime::Noop(Noop::default())) };
    let begin = |_| {
        let submission = Submission::new(noop::new_job()?, &description, 1, Vec::new())
            .context(|| "submit".into())?;
        Ok(cluster.client().begin(Request::Submit(submission)))
    };
    for first in (0..count).step_by(50) {
        for begun in
            (first..count.min(first + 50)).map(begin).collect::<Result<Vec<_>, Failure>>()?
        {
            begun.wait().map_err(Into::into).flatten().or_fail()?;
        }
    }
    Ok(())
}

fn download(cluster: &BenchCluster, gateway: &Gateway, printer: Printer) -> Result<(), Failure> {
    let [original, fetched, sent] =
        ["original", "fetched", "sent"].map(|it| cluster.folder().join(it));
    let write = || {
        let mut file = File::create(&original)?;
        let mut random = node::random::generator()?;
        let mut block = vec![0; 1 << 20];
        (0..FILE_BYTES >> 20).try_for_each(|_| (random.fill(&mut block), file.write_all(&block)).1)
    };
    write().context(|| "write a file".into())?;
    let put = |path| {
        cluster.client().put_file_with(path, &mut |_| {}).map(|it| it.pointer.file).or_fail()
    };
    let file = put(&original)?;
    let mut get = this_program()?;
    get.args(["get", &format!("file:{file}")]).arg(&fetched).arg("--cluster").arg(cluster.folder());
    rustix::fs::sync();
    let clock = Clock::start();
    let (status, by_command) = timed(clock, || get.status().context(|| "run remuda get".into()))?;
    rustix::fs::sync();
    let (_, by_gateway) = timed(clock, || {
        File::create(&sent)
            .and_then(|mut to| gateway.get(&format!("files/{file}"), &mut to))
            .context(|| "download".into())
    })?;
    if !status.success() || put(&sent)? != file {
        return Err(Failure::failed("a download differs from its file"));
    }
    let [by_command, by_gateway] =
        [by_command, by_gateway].map(|it| mib(FILE_BYTES) / it.as_secs_f64());
    printer.line(
        &Line::new("gateway", "download", by_gateway, "MiB/s").beside(by_command, "remuda get"),
    )?;
    printer.line(&Line::new("gateway", "memory_of_all", gateway.peak_mib()?, "MiB"))
}

impl Gateway {
    fn start(cluster: &BenchCluster) -> Result<Gateway, Failure> {
        let (failed, [log, token]) = (
            || "start a gateway".to_owned(),
            ["gateway.log", "token"].map(|it| cluster.folder().join(it)),
        );
        let mut command = this_program()?;
        command
            .args(["serve", "gateway", "--cluster"])
            .arg(cluster.folder())
            .arg("--token-file")
            .arg(&token);
        command
            .env("REMUDA_NODE_LISTEN", "tcp://127.0.0.1:0")
            .env("REMUDA_LOG", "info")
            .env("REMUDA_NODE_DATA", cluster.folder().join("gateway"));
        let child = command.stderr(File::create(&log).context(failed)?).spawn().context(failed)?;
        let pid = child.id();
        cluster.adopt(child);
        for _ in 0..1_000 {
            let text = fs::read_to_string(&log).context(failed)?;
            if let Some((address, _)) =
                text.split_once("http://").and_then(|it| it.1.split_once('\n'))
            {
                let token = fs::read_to_string(&token).context(failed)?.trim().to_owned();
                return Ok(Gateway { pid, address: address.to_owned(), token });
            }
            std::thread::sleep(Duration::from_millis(10).to_std());
        }
        Err(Failure::failed("the gateway does not listen"))
    }

    fn get(&self, path: &str, to: &mut impl Write) -> io::Result<()> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(Duration::from_secs(120).to_std()))?;
        let head = format!(
            "GET /api/v1/{path} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n",
            self.token
        );
        stream.write_all(head.as_bytes())?;
        let mut answer = BufReader::with_capacity(1 << 20, stream);
        let head: Vec<String> =
            (&mut answer).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        if !head.first().is_some_and(|it| it.contains(" 200 ")) {
            return Err(io::Error::other(format!("{path}: {}", io::read_to_string(answer)?)));
        }
        io::copy(&mut answer, to).map(drop)
    }

    /// Times requests one after the other, once the gateway's cache has lost their earlier answers.
    fn time(&self, paths: &[&str]) -> Result<Duration, Failure> {
        std::thread::sleep(Duration::from_secs(6).to_std());
        let clock = Clock::start();
        paths
            .iter()
            .try_for_each(|it| self.get(it, &mut io::sink()))
            .context(|| "ask the gateway".into())?;
        Ok(clock.now().since(proto::time::Instant(0)))
    }

    fn with_tabs<T>(&self, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        let is_over = &AtomicBool::new(false);
        let poll = move |tab: usize, path: &str, seconds: u64| {
            std::thread::sleep(Duration::from_millis(20 * tab as u64).to_std());
            while !is_over.load(Ordering::Relaxed) {
                self.get(path, &mut io::sink())?;
                std::thread::sleep(Duration::from_secs(seconds).to_std());
            }
            io::Result::Ok(())
        };
        std::thread::scope(|scope| {
            let requests =
                (0..TABS).flat_map(|tab| PAGES[tab % 2].iter().map(move |it| (tab, *it)));
            let polls: Vec<_> = requests
                .map(|(tab, (path, seconds))| scope.spawn(move || poll(tab, path, seconds)))
                .collect();
            let result = work();
            is_over.store(true, Ordering::Relaxed);
            polls
                .into_iter()
                .try_for_each(|it| it.join().expect("a tab does not panic"))
                .context(|| "poll a page".into())?;
            result
        })
    }

    fn peak_mib(&self) -> Result<f64, Failure> {
        super::cluster::memory(self.pid, "VmHWM:").map(mib)
    }
}
