//! The commands for a flow: `run`, `submit`, `wait`, `status`, `get`, `cancel` and `forget` with `--file`.

mod last_run;
mod report;

use std::path::Path;

use client::private_folder::RUN_PREFIX;
use launch::dev::core_count;
use launch::private::{OwnWorker, Servers};
use proto::description::LOCAL_RUN_LABEL;
use remuda::blocking::Cluster;
use remuda::flags::{ClusterArgs, FlowArgs, Submit};
use remuda::flows::{CheckedFlow, Project};
use remuda::{FlowFile, Limits};
use terminal::connect;
use terminal::failure::{Context, Failure};
use terminal::output::progress::RemoteBar;
use terminal::output::{self, json};

pub use self::last_run::LastRun;
use crate::flags::Run;
use crate::site::cluster_name;

fn check(path: &Path, flags: &FlowArgs, limits: &Limits) -> Result<CheckedFlow, Failure> {
    let mut file = FlowFile::new(path);
    for (name, value) in &flags.set {
        file.set(name, value);
    }
    for text in &flags.fresh {
        file.fresh(text);
    }
    flags.vars.iter().fold(&mut file, FlowFile::vars);
    flags.accept.iter().fold(&mut file, FlowFile::accept);
    flags.until.iter().fold(&mut file, FlowFile::until);
    Ok(CheckedFlow::of(file.limits(limits))?)
}

fn print_plan(flow: &CheckedFlow, cluster: &Cluster, as_json: bool) -> Result<(), Failure> {
    let steps = flow.plan(cluster, &mut RemoteBar::default())?;
    if as_json {
        return json::print(&steps);
    }
    steps.iter().try_for_each(|step| output::print(&format!("{}\n", report::planned(step))))
}

/// Runs `remuda submit --file` for a flow.
pub fn submit(path: &Path, limits: &Limits, flags: &Submit) -> Result<(), Failure> {
    let flow = check(path, &flags.flow, limits)?;
    if flags.flow.graph {
        return output::print(&flow.dot());
    }
    let cluster = connect::cluster(&flags.listing.cluster_args)?;
    if flags.dry_run {
        return print_plan(&flow, &cluster, flags.listing.json);
    }
    let mut last = LastRun::submit(flow, path, cluster, None)?;
    if flags.listing.json {
        last.print_status(true)?;
    }
    if flags.wait { last.finish(false) } else { Ok(()) }
}

/// Runs `remuda run --file`.
pub(crate) fn run(path: &Path, flags: &Run) -> Result<(), Failure> {
    let named = cluster_name(flags.cluster.clone());
    let mut limits = flags.limits.clone();
    let random = node::random::bits().context(|| "draw a name".into())?;
    let name = format!("{RUN_PREFIX}{:012x}", random as u64 >> 16);
    match (&named, flags.jobs) {
        // The worker of another run has the variables of another shell, and ends with that run.
        (None, _) => _ = limits.resource(format!("{LOCAL_RUN_LABEL}{name}"), 1),
        (Some(_), Some(most)) => {
            _ = limits.at_most_named(Project::of_file(path)?.limit_name(), most.into())
        }
        (Some(_), None) => {}
    }
    let flow = check(path, &flags.flow, &limits)?;
    if flags.flow.graph {
        return output::print(&flow.dot());
    }
    let servers = named
        .is_none()
        .then(|| Servers::join_for_flows(flow.project.local_cluster()))
        .transpose()?;
    let cluster = match &servers {
        Some(servers) => Cluster::at(servers.addresses.clone())?,
        None => connect::cluster(&ClusterArgs { cluster: named })?,
    };
    if flags.dry_run {
        return print_plan(&flow, &cluster, false);
    }
    let most_tasks = flags.jobs.unwrap_or(core_count());
    // A step that asks for more CPUs than there are runs alone.
    let cpu_milli = (most_tasks * 1_000).max(flow.most_cpu_milli());
    let mut last = LastRun::submit(flow, path, cluster, servers)?;
    // Before the submission, it would begin tasks of an earlier run that are about to be cancelled.
    if let Some(servers) = &last.servers {
        let kept = last.labels()?;
        let slot_count = OwnWorker::fitting_slot_count(most_tasks);
        last.worker =
            Some(OwnWorker::start(servers, &name, kept, slot_count, cpu_milli, Vec::new())?);
    }
    last.finish(true)
}
