//! Runs the servers of a local cluster as threads of this process, for a cluster that nobody starts again.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;

use node::stop::Stop;
use proto::status::Role;
use terminal::failure::{Context, Failure};

use super::listeners::SocketFolder;
use super::lookup::client_of;
use super::plan::Plan;
use super::roster;
use super::start::{PreparedCluster, QUESTION_TIMEOUT, config_of, prepare};
use crate::flags::{DevFolder, DevStart};
use crate::serve::load_file;

/// The interval of the looks at a starting node. A peer that comes too early would wait much longer for its retry.
const PAUSE: std::time::Duration = std::time::Duration::from_micros(500);

/// Makes a cluster of a master, a storage node and a balancer in `folder`, and serves it until `stop`.
/// Calls `announce` when it is ready. If one fails, all stop.
pub(crate) fn serve(
    folder: &Path,
    stop: &Stop,
    announce: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (made, _listeners) = prepare(&DevStart {
        masters: Some(1),
        balancers: Some(1),
        storage: Some(1),
        workers: Some(0),
        folder: DevFolder { dir: folder.to_owned() },
        ..DevStart::default()
    })?;
    std::thread::scope(|scope| {
        let mut nodes = Vec::new();
        for planned in &made.plan.processes {
            let config = config_of(&made.folder, planned);
            nodes.push(scope.spawn(move || {
                let ended =
                    catch_unwind(AssertUnwindSafe(|| run_node(planned.tier, &config, stop)));
                stop.request();
                ended.unwrap_or_else(|panic| resume_unwind(panic))
            }));
            // The master is the first, and the others connect to it.
            let socket = Path::new(planned.listen.trim_start_matches("ipc://"));
            while planned.tier == Role::Master && !socket.exists() && !stop.is_requested() {
                std::thread::sleep(PAUSE);
            }
        }
        let announced = announce_when_ready(&made, stop, announce);
        if announced.is_err() {
            stop.request();
        }
        nodes.into_iter().try_for_each(|node| node.join().expect("no node panics"))?;
        announced
    })
}

/// Removes the sockets that the killed servers of a folder have left.
pub(crate) fn remove_sockets(folder: &Path) {
    let plan = Plan::read(folder).ok().flatten();
    drop(plan.as_ref().and_then(Plan::first_address).and_then(SocketFolder::of));
}

fn run_node(tier: Role, config: &Path, stop: &Stop) -> Result<(), Failure> {
    let failed = || format!("run a {tier}");
    match tier {
        Role::Master => master::run(load_file(config)?.settings, stop.clone()).context(failed),
        Role::Storage => storage::run(load_file(config)?.settings, stop.clone()).context(failed),
        Role::Balancer => balancer::run(load_file(config)?.settings, stop.clone()).context(failed),
        Role::Worker | Role::Gateway | Role::Client => unreachable!("the plan has only servers"),
    }
}

fn announce_when_ready(
    made: &PreparedCluster,
    stop: &Stop,
    announce: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let client = client_of(&made.plan, &made.folder, QUESTION_TIMEOUT)?;
    while !stop.is_requested() {
        if client
            .nodes()
            .is_ok_and(|nodes| roster::lacks(&made.plan, &made.folder, &nodes).is_empty())
        {
            return announce();
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
