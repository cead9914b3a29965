//! Measures an everyday pipeline from the command line: store files, pack each, sum each, merge the sums,
//! and fetch the packed files. The same commands run with `xargs` on the local disk, in turns.

use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, RestartPolicy, Shape, print_sync};
use super::outside::Outside;
use super::report::{Line, Printer};
use crate::flags::Bench;

/// The number of files and the KiB of each, with the names of the figures beside `xargs` and the limit.
const CASES: [(u64, u64, [&str; 2]); 4] = [
    (2_000, 16, ["small_s", "small_limit_s"]),
    (20_000, 16, ["many_small_s", "many_small_limit_s"]),
    (1_000, 1 << 10, ["medium_s", "medium_limit_s"]),
    (8, 256 << 10, ["large_s", "large_limit_s"]),
];

/// Each step with `xargs`, and with Remuda.
const STEPS: [(&str, &str); 5] = [
    (":", r#""$REMUDA" put in in"#),
    (
        r#"xargs -P$SLOTS -I@ sh -c "zstd -q <in/@ >packed/@" <list"#,
        r#""$REMUDA" submit --wait --name pack --each-line list --input f=name:in/{line} --output z \
           -- sh -c 'zstd -q <$REMUDA_INPUTS/f >z'"#,
    ),
    (
        r#"xargs -P$SLOTS -I@ sh -c "md5sum <packed/@ >sums/@" <list"#,
        r#""$REMUDA" submit --wait --name sum --each-line list --input z=job:pack/{task}/z \
           -- sh -c 'md5sum <$REMUDA_INPUTS/z'"#,
    ),
    (
        "find sums -type f | xargs cat | sort | md5sum >wanted",
        r#""$REMUDA" submit --wait --name merge --input s=job:sum \
           -- sh -c 'find $REMUDA_INPUTS/s/ -name stdout | xargs cat | sort | md5sum'"#,
    ),
    (":", r#""$REMUDA" get job:pack fetched"#),
];

const COPIES: &str =
    "for replica in 1 2; do mkdir $replica; cp -r --reflink=never in packed sums $replica; done";

const XARGS: &str = "xargs on the local disk, with a sync after each step";
const LIMIT: &str = "xargs, and a synced copy of the inputs and outputs for each replica";

/// Runs each case several times, each time on a new cluster.
pub(super) fn run(runner: &ClusterRunner, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let shape = Shape::of(flags);
    let own = flags.tasks.map(|count| (count, flags.kib, ["time_s", "limit_s"]));
    let mut has_printed_sync = false;
    for (count, kib, metrics) in own.map_or(CASES.into(), |it| vec![it]) {
        let mut runs = Vec::new();
        for _ in 0..flags.repeat {
            let cluster = runner.start(shape, RestartPolicy::Restart)?;
            if !std::mem::replace(&mut has_printed_sync, true) {
                print_sync(&cluster, printer)?;
            }
            runs.push(measure(&cluster, shape, count, kib)?);
            cluster.end().context(|| "end the cluster".into())?;
        }
        runs.sort_by(|a, b| (a.own / a.xargs).total_cmp(&(b.own / b.xargs)));
        let Seconds { own, xargs, copies } = runs[runs.len() / 2];
        let line = |metric| Line::new("pipeline", metric, own, "s");
        printer.line(&line(metrics[0]).beside(xargs, XARGS))?;
        printer.line(&line(metrics[1]).beside(xargs + copies, LIMIT))?;
    }
    Ok(())
}

#[derive(Clone, Copy, Default)]
struct Seconds {
    own: f64,
    xargs: f64,
    copies: f64,
}

fn measure(cluster: &BenchCluster, shape: Shape, count: u64, kib: u64) -> Result<Seconds, Failure> {
    let outside = Outside::without_server(cluster);
    let run = |line: &str| outside.run(&format!("SLOTS={}; cd work; {line}", shape.slot_count()));
    let synced = |line: &str| run(&format!("{line}; sync -f .")).map(|it| it.1);
    // Base64 can be packed by a quarter.
    outside.run(&format!(
        "zstd --version; mkdir work; cd work; mkdir in packed sums
         head -c {} /dev/urandom | base64 -w0 | split -d -a 7 -b {kib}K - in/; ls in >list; sleep 2",
        count.saturating_mul(kib * 768)
    ))?;
    let mut seconds = Seconds::default();
    for (plain, own) in STEPS {
        seconds.xargs += synced(plain)?;
        seconds.own += run(own)?.1;
    }
    seconds.copies = synced(COPIES)?;
    run(r#""$REMUDA" logs merge --stdout | cmp - wanted >&2; cmp fetched/0/z packed/0000000 >&2"#)?;
    Ok(seconds)
}
