//! Measures how many copies of one input the storage nodes serve to many workers that read it at once.

use client::logic::jobs::JobSelector;
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{ClusterRunner, Shape};
use super::locality::sent_bytes;
use super::native;
use super::report::{Line, Printer};
use super::site::{STORAGE_NODES, Site, node_command, output_of, yield_to_servers};
use crate::flags::Bench;

const WORKERS: u32 = 200;

const INPUT_BYTES: u64 = 64 << 20;

/// Each task reads the input, and then keeps its worker, so that no worker runs two.
const TASK: &str =
    r#"cmp "$1/input" "$REMUDA_INPUTS/input" && : >"$1/read/$REMUDA_TASK" && exec sleep 600"#;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the measurement.
pub(super) fn run(runner: &ClusterRunner, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let shape = Shape { workers: flags.workers.unwrap_or(WORKERS), slots: 1, ..Shape::of(flags) };
    let mut site = Site::start(runner, shape, false)?;
    site.has_machines_apart = true;
    yield_to_servers()?;
    (0..shape.workers).try_for_each(|number| site.add(Role::Worker, number, shape))?;
    site.await_nodes(shape.masters + 2 + STORAGE_NODES + shape.workers)?;
    let cluster = &site.cluster;
    let folder = cluster.folder();
    let failed = || "use the cluster's folder".into();
    native::make(&folder.join("input"), INPUT_BYTES, &mut fastrand::Rng::with_seed(1))?;
    cluster.client().put_file(&folder.join("input")).or_fail()?;
    std::fs::create_dir(folder.join("read")).context(failed)?;
    let before = sent_bytes(cluster.client())?;
    let clock = node::clock::Clock::start();
    let mut submit = node_command(folder, "")?;
    submit.args(["submit", "--cluster", &site.first_master, "--input", "input"]);
    submit.args(["--array", &format!("1-{}", shape.workers), "--", "sh", "-c", TASK, "sh"]);
    let job = output_of(submit.arg(folder))?;
    let job = job.trim().parse().map_err(|_| Failure::failed(job.clone()))?;
    while std::fs::read_dir(folder.join("read")).context(failed)?.count() < shape.workers as usize {
        if clock.now().0 > TIMEOUT.0 {
            return Err(Failure::failed("not all workers have read the input after ten minutes"));
        }
        if cluster.client().status(JobSelector::Id(job)).or_fail()?.failed_count > 0 {
            return Err(Failure::failed("a task could not read the input, or found it changed"));
        }
        super::idle::pause(clock, Duration::from_millis(500));
    }
    printer.line(&Line::new("hot", "all_read_s", Duration(clock.now().0).as_secs_f64(), "s"))?;
    let copies = (sent_bytes(cluster.client())? - before) as f64 / INPUT_BYTES as f64;
    printer.line(
        &Line::new("hot", "copies", copies, "copies")
            .beside(shape.workers.into(), "one for each worker"),
    )
}
