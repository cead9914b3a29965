//! Measures the cost of keys: a closed and an open cluster take turns, both on TCP over loopback.

use client::Client;
use node::bare;
use node::clock::Clock;
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{ClusterRunner, Shape};
use super::report::{Line, Printer, ms, quantile};
use super::site::{MASTER_KEY, STORAGE_NODES, Site, node_command, output_of};
use super::{latency, native, noop, processes};

const TURNS: usize = 3;
const NOOP_TASKS: u64 = 1_000_000;
const SPAWN_TASKS: u64 = 4_000;
const SINGLE_TASKS: usize = 300;
const FILE_BYTES: u64 = 1 << 30;

impl Site {
    /// Returns how long after the start of `remuda revoke` storage nodes still answer the person.
    fn revoke(&self) -> Result<Duration, Failure> {
        let folder = self.cluster.folder();
        let admin = |words: [&str; 2]| {
            output_of(node_command(folder, "")?.args(words).args(["--cluster", MASTER_KEY]))
        };
        let invitation = admin(["invite", "eve"])?;
        output_of(
            node_command(folder, "")?
                .env("XDG_CONFIG_HOME", folder)
                .args(invitation.split_whitespace().skip(1).map(|it| it.trim_matches('\''))),
        )?;
        let key = format!("key:{}", folder.join("remuda/default.toml").display());
        let person = Client::connect(vec![self.first_master.clone(), key]).or_fail()?;
        person.register_read(1).or_fail()?;
        let clock = Clock::start();
        let mut served = Duration::ZERO;
        std::thread::scope(|scope| {
            let revoking = scope.spawn(|| admin(["revoke", "eve"]));
            while served < Duration::from_secs(10) && person.register_read(1).is_ok() {
                served = Duration(clock.now().0);
            }
            revoking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|_| served)
        })
    }

    /// Returns the times for the first task, the noop job, the spawn job, one task, and two gets.
    fn measure(&mut self, shape: Shape) -> Result<[Duration; 6], Failure> {
        let clock = Clock::start();
        self.add(Role::Worker, 0, shape)?;
        processes::job(self.cluster.client(), "/bin/true", &[], 1)?;
        let first = Duration(clock.now().0);
        (1..shape.workers).try_for_each(|number| self.add(Role::Worker, number, shape))?;
        self.await_nodes(shape.masters + 2 + STORAGE_NODES + shape.workers)?;
        let cluster = &self.cluster;
        let client = self.cluster.client();
        noop::warm_up(cluster)?;
        let noop = noop::job(cluster, NOOP_TASKS)?;
        let spawn = processes::job(client, "/bin/true", &[], SPAWN_TASKS)?;
        let singles = (0..SINGLE_TASKS).map(|_| latency::one_task(cluster, clock));
        let single = median(singles.collect::<Result<_, _>>()?);
        let [source, got] = ["source", "got"].map(|name| cluster.folder().join(name));
        native::make(&source, FILE_BYTES, &mut fastrand::Rng::with_seed(1))?;
        let file = client.put_file(&source).or_fail()?;
        // A virtual machine may have to ask its host for each new page of the file. The second get
        // reuses the pages of the first.
        let get = || {
            let begin = clock.now();
            client.get_file(file, &got).or_fail()?;
            let time = clock.now().since(begin);
            native::compare(&source, &got)?;
            std::fs::remove_file(&got).context(|| format!("remove {}", got.display()))?;
            Ok::<_, Failure>(time)
        };
        Ok([first, noop, spawn, single, get()?, get()?])
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    quantile(&times, 0.5).unwrap_or_default()
}

/// Runs the measurements.
pub(super) fn run(runner: &ClusterRunner, shape: Shape, printer: Printer) -> Result<(), Failure> {
    const OPEN: &str = "the same cluster without keys";
    let mut open = Vec::new();
    let mut closed = Vec::new();
    let mut bare = Vec::new();
    let mut revocations = Vec::new();
    for _ in 0..TURNS {
        open.push(Site::start(runner, shape, false)?.measure(shape)?);
        let mut site = Site::start(runner, shape, true)?;
        closed.push(site.measure(shape)?);
        revocations.push(site.revoke()?);
        drop(site);
        let time = bare::encrypted_transfer(Clock::start(), FILE_BYTES, STORAGE_NODES.into());
        bare.push(time.context(|| "measure bare CURVE sockets".into())?);
    }
    let medians = |turns: &[[Duration; 6]]| {
        [0, 1, 2, 3, 4, 5].map(|at| median(turns.iter().map(|it| it[at]).collect()))
    };
    let ([first, noop, spawn, single, get, again], open) = (medians(&closed), medians(&open));
    let rate = |count: u64, time: Duration| count as f64 / time.as_secs_f64();
    let rated = |metric, count, time, unit| Line::new("keys", metric, rate(count, time), unit);
    let against_bare = {
        let bare = rate(FILE_BYTES >> 20, median(bare));
        move |line: Line| line.beside(bare, "bare CURVE sockets with as many threads")
    };
    let get_line = rated("get_mib_per_s", FILE_BYTES >> 20, get, "MiB/s");
    [
        rated("noop_per_s", NOOP_TASKS, noop, "tasks/s").beside(rate(NOOP_TASKS, open[1]), OPEN),
        rated("spawn_per_s", SPAWN_TASKS, spawn, "tasks/s")
            .beside(rate(SPAWN_TASKS, open[2]), OPEN),
        Line::new("keys", "task_p50_ms", ms(single), "ms").beside(ms(open[3]), OPEN),
        get_line.clone().beside(rate(FILE_BYTES >> 20, open[4]), OPEN),
        against_bare(get_line),
        against_bare(rated("second_get_mib_per_s", FILE_BYTES >> 20, again, "MiB/s")),
        Line::new("keys", "invite_to_task_ms", ms(first), "ms"),
        Line::new("keys", "revoke_ms", ms(median(revocations)), "ms"),
    ]
    .iter()
    .try_for_each(|line| printer.line(line))
}
