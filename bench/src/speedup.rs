//! Measures how a job of sleeping tasks speeds up with more workers. This shows the overhead of
//! dispatching, starting and reporting tasks.

use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, RestartPolicy, Shape, print_sync};
use super::processes;
use super::report::{Line, Printer};

/// The number of tasks per job.
const TASKS: u64 = 500;

/// The argument of `sleep` for each task, in seconds.
const SECONDS: &str = "0.05";

/// The metric names for one to five workers.
const METRICS: [&str; 5] = ["at_1", "at_2", "at_3", "at_4", "at_5"];

/// The size of the warm-up job, after which every worker is connected and the rate is known.
const WARM_UP_TASKS: u64 = 50;

const LIMIT: &str = "as many times as there are workers";

/// Runs the measurements, each on a new cluster with one slot per worker.
pub(super) fn run(runner: &ClusterRunner, masters: u32, printer: Printer) -> Result<(), Failure> {
    compare(runner, masters, printer, "speedup", |cluster| {
        processes::job(cluster.client(), "/bin/sleep", &[SECONDS], WARM_UP_TASKS)?;
        Ok(processes::job(cluster.client(), "/bin/sleep", &[SECONDS], TASKS)?.as_secs_f64())
    })
}

/// Prints the speedup of `seconds` on 1 to 5 workers.
pub(super) fn compare(
    runner: &ClusterRunner,
    masters: u32,
    printer: Printer,
    bench: &'static str,
    seconds: impl Fn(&BenchCluster) -> Result<f64, Failure>,
) -> Result<(), Failure> {
    let mut alone = None;
    for (workers, metric) in (1..).zip(METRICS) {
        let cluster = runner.start(Shape { masters, workers, slots: 1 }, RestartPolicy::Restart)?;
        if alone.is_none() {
            print_sync(&cluster, printer)?;
        }
        let time = seconds(&cluster)?;
        cluster.end().context(|| "end the cluster".into())?;
        let alone = *alone.get_or_insert(time);
        let line = Line::new(bench, metric, alone / time, "x");
        printer.line(&line.beside(f64::from(workers), LIMIT))?;
    }
    Ok(())
}
