//! Starts a cluster of the right shape for each benchmark, and runs the benchmark on it.

use client::Code;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::cluster::{ClusterRunner, MASTERS, RestartPolicy, Shape, print_sync};
use super::report::Printer;
use super::{
    dependencies, files, idle, keys, latency, locality, noop, python, recover, registers, scale,
    spawn, speedup, submit, workers,
};
use crate::flags::{Bench, Figure};

/// The benchmarks of `remuda bench all`, in the order in which they run.
const ALL: [Figure; 11] = [
    Figure::Noop,
    Figure::Spawn,
    Figure::Latency,
    Figure::Submit,
    Figure::Speedup,
    Figure::Files,
    Figure::Registers,
    Figure::Locality,
    Figure::Idle,
    Figure::Recover,
    Figure::Scale,
];

/// The numbers of masters for benchmarks that show the cost of replication. The default comes last.
const REPLICATION: [u32; 3] = [1, 5, MASTERS];

/// The most workers that are processes of their own.
const PROCESS_WORKERS: u32 = 256;

/// Runs the selected benchmarks, each on a new cluster.
pub fn run(flags: &Bench) -> Result<(), Failure> {
    if flags.figure == Figure::Workers {
        node::descriptors::raise().context(|| "raise the limit of open files".into())?;
    } else if flags.closed || !flags.phases.is_empty() || flags.workers > Some(PROCESS_WORKERS) {
        let text = format!("--closed, --phases and more than {PROCESS_WORKERS} workers");
        return Err(Failure::usage(format!("{text} are only for `remuda bench workers`")));
    }
    if flags.peer.is_some() && flags.figure != Figure::Bytes {
        return Err(Failure::usage("--peer is only for `remuda bench bytes`"));
    }
    if let Some(master) = &flags.stand_ins_of {
        return workers::stand_ins::serve(master, flags);
    }
    if cfg!(debug_assertions) {
        eprintln!("warning: this is not a release build; measure with target/release/remuda");
    }
    let printer = Printer { json: flags.json, masters: None };
    let runner = ClusterRunner::open(flags)?;
    match flags.figure {
        Figure::All => ALL.iter().try_for_each(|figure| take(*figure, &runner, flags, printer)),
        figure => take(figure, &runner, flags, printer),
    }
}

fn take(
    figure: Figure,
    runner: &ClusterRunner,
    flags: &Bench,
    printer: Printer,
) -> Result<(), Failure> {
    let shape = Shape::of(flags);
    if let Some(work) = work_of_tasks(figure) {
        output::note(Code::Progress, work);
    }
    match figure {
        Figure::Difficult => super::difficult::run(runner, flags, printer),
        Figure::Pipeline => super::pipeline::run(runner, flags, printer),
        Figure::Speedup => speedup::run(runner, shape.masters, printer),
        Figure::Dependencies => dependencies::run(runner, shape, printer),
        Figure::Bytes => super::bytes::run(runner, flags, printer),
        Figure::Keys => keys::run(runner, shape, printer),
        Figure::Workers => workers::run(runner, flags, printer),
        Figure::Hot => super::hot::run(runner, flags, printer),
        Figure::Scale => scale::run(runner, shape, flags.tasks, printer),
        Figure::Python => python::run(runner, shape, flags.tasks, printer),
        Figure::Script => python::run_script(runner, shape.masters, printer),
        Figure::Locality => locality::run(runner, shape.masters, printer),
        Figure::Noop | Figure::Latency | Figure::Submit if flags.masters.is_none() => {
            REPLICATION.iter().try_for_each(|masters| {
                let printer = Printer { masters: Some(*masters), ..printer };
                run_on_new_cluster(
                    runner,
                    Shape { masters: *masters, ..shape },
                    figure,
                    flags,
                    printer,
                )
            })
        }
        Figure::Recover if shape.masters < MASTERS => {
            Err(Failure::usage("with one master there is no other to take over from it")
                .hint("leave --masters out"))
        }
        figure => run_on_new_cluster(runner, shape, figure, flags, printer),
    }
}

/// Says what the tasks of a benchmark do, because its figures mean little without that.
fn work_of_tasks(figure: Figure) -> Option<&'static str> {
    Some(match figure {
        Figure::Noop
        | Figure::Latency
        | Figure::Submit
        | Figure::Scale
        | Figure::Dependencies
        | Figure::Gateway => "these tasks start no process and have no output",
        Figure::Difficult => "the tasks sleep, or write random bytes",
        Figure::Pipeline => "each task runs zstd or md5sum on one file",
        Figure::Bytes => {
            "one task reads a file of 256 MiB with dd, and one moves such a file to its output"
        }
        Figure::Spawn => "each task runs /bin/true and has no output",
        Figure::Speedup => "each task sleeps for 50 ms, so the workers do not compete for CPUs",
        Figure::Script => "each call sleeps for 50 ms, so the workers do not compete for CPUs",
        Figure::Python => {
            "each call returns its argument; for array_mib it reads an array of 1 GiB"
        }
        Figure::Keys => "tasks start no process and have no output; for spawn they run /bin/true",
        Figure::Workers => "tasks are timers that print 100 bytes; those of one_task do nothing",
        Figure::Hot => "each task compares the same input of 64 MiB with its original",
        Figure::Locality => "each task reads one input with cat",
        Figure::Recover => "the tasks of the load log their start and sleep for 10 ms",
        Figure::Images => "the first task runs `sh -c :`, and the others /bin/true",
        Figure::Transfer
        | Figure::Backup
        | Figure::Files
        | Figure::Registers
        | Figure::Idle
        | Figure::All => {
            return None;
        }
    })
}

/// Runs one benchmark on a new cluster.
fn run_on_new_cluster(
    runner: &ClusterRunner,
    shape: Shape,
    figure: Figure,
    flags: &Bench,
    printer: Printer,
) -> Result<(), Failure> {
    let dead =
        if figure == Figure::Recover { RestartPolicy::StayDead } else { RestartPolicy::Restart };
    // Measure files through sockets, as between machines.
    let machines: &[&str] = if matches!(figure, Figure::Files | Figure::Images) {
        &["--machines", "apart"]
    } else {
        &[]
    };
    let cluster = runner.start_with(shape, dead, machines)?;
    let sync = print_sync(&cluster, printer)?;
    match figure {
        Figure::Noop => noop::run(&cluster, flags, printer)?,
        Figure::Spawn => spawn::run(&cluster, shape, flags, printer)?,
        Figure::Latency => latency::run(&cluster, sync, printer)?,
        Figure::Submit => submit::run(&cluster, printer)?,
        Figure::Files => files::run(&cluster, printer)?,
        Figure::Registers => registers::run(&cluster, sync, printer)?,
        Figure::Gateway => super::gateway::run(&cluster, flags, printer)?,
        Figure::Images => super::images::run(&cluster, printer)?,
        Figure::Transfer => super::transfer::run(&cluster, printer)?,
        Figure::Backup => super::backup::run(&cluster, printer)?,
        Figure::Idle => idle::run(&cluster, printer)?,
        Figure::Recover => recover::run(&cluster, flags, printer)?,
        Figure::Pipeline
        | Figure::Bytes
        | Figure::Speedup
        | Figure::Difficult
        | Figure::Dependencies
        | Figure::Keys
        | Figure::Scale
        | Figure::Locality
        | Figure::Python
        | Figure::Workers
        | Figure::Hot
        | Figure::Script
        | Figure::All => {
            unreachable!("they have no cluster of their own")
        }
    }
    cluster.end().context(|| "end the cluster".into())
}
