//! Benchmarks of the Python package. `python.py` runs each one in a new interpreter.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, RestartPolicy, Shape, print_sync};
use super::report::{Line, Printer};
use super::speedup;

const MEASUREMENTS: &str = include_str!("python.py");

const QUERY_JOB: &str = include_str!("../../python/examples/query.py");

const CALLS: u64 = 1_000_000;

const POOL: &str = "ProcessPoolExecutor, which stores nothing";

const CHUNKED_POOL: &str = "ProcessPoolExecutor with chunksize=1000, which stores nothing";

const SMALL: &str = "after 10,000 calls";

/// Runs `remuda bench python`. The largest map makes ten times `calls` calls.
pub(super) fn run(
    runner: &ClusterRunner,
    shape: Shape,
    calls: Option<u64>,
    printer: Printer,
) -> Result<(), Failure> {
    let calls = calls.unwrap_or(CALLS);
    let line = |metric, value, unit| Line::new("python", metric, value, unit);
    let cluster = runner.start(shape, RestartPolicy::Restart)?;
    print_sync(&cluster, printer)?;
    let [rate, pool_rate, chunked_pool_rate, p50, p95, max, pool_p50] = measure(
        &cluster,
        &["speed", &calls.to_string()],
        ["rate", "pool_rate", "chunked_pool_rate", "p50", "p95", "max", "pool_p50"],
    )?;
    printer.line(&line("calls_per_s", rate, "calls/s").beside(pool_rate, POOL))?;
    let against_chunks = line("against_chunks_per_s", rate, "calls/s");
    printer.line(&against_chunks.beside(chunked_pool_rate, CHUNKED_POOL))?;
    printer.line(&line("p50_ms", p50, "ms").beside(pool_p50, POOL).up_to(p95, max))?;
    end(cluster)?;

    let cluster = runner.start(shape, RestartPolicy::Restart)?;
    let arguments =
        ["memory", &calls.saturating_mul(10).to_string(), &cluster.leader()?.to_string()];
    let [client, client_small, master, master_small] = measure(
        &cluster,
        &arguments,
        ["client_large", "client_small", "master_large", "master_small"],
    )?;
    printer.line(&line("client_peak_mib", client, "MiB").beside(client_small, SMALL))?;
    printer.line(&line("master_peak_mib", master, "MiB").beside(master_small, SMALL))?;
    end(cluster)?;

    let cluster = runner.start(Shape { workers: 1, slots: 4, ..shape }, RestartPolicy::Restart)?;
    let [mib] = measure(&cluster, &["array"], ["mib"])?;
    printer.line(&line("array_mib", mib, "MiB").beside(1024.0, "one copy for 4 slots"))?;
    end(cluster)
}

/// Runs `remuda bench script`.
pub(super) fn run_script(
    runner: &ClusterRunner,
    masters: u32,
    printer: Printer,
) -> Result<(), Failure> {
    speedup::compare(runner, masters, printer, "script", |cluster| {
        measure(cluster, &["script", QUERY_JOB], ["seconds"]).map(|[seconds]| seconds)
    })
}

fn end(cluster: BenchCluster) -> Result<(), Failure> {
    cluster.end().context(|| "end the cluster".into())
}

/// Runs one measurement, and returns the named figures.
fn measure<const N: usize>(
    cluster: &BenchCluster,
    arguments: &[&str],
    names: [&str; N],
) -> Result<[f64; N], Failure> {
    // pip installs this program next to its interpreter.
    let beside = std::env::current_exe().map(|it| it.with_file_name("python3"));
    let python = beside.ok().filter(|it| it.exists()).unwrap_or_else(|| "python3".into());
    let output = Command::new(&python)
        .args(["-I", "-c", MEASUREMENTS])
        .args(arguments)
        .env(client::find::VARIABLE, cluster.folder())
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .context(|| format!("run {}", python.display()))?;
    let figures: BTreeMap<String, f64> = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let found: Vec<f64> = names.iter().filter_map(|name| figures.get(*name).copied()).collect();
    found.try_into().map_err(|_| {
        Failure::failed(format!("the measurement in {} failed", python.display()))
            .hint("it needs the package: make wheel && pip install target/dist/remuda-*.whl")
    })
}
