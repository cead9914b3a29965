//! `remuda serve machine`: runs a node for each configuration in a folder, and restarts those that die.
//!
//! The nodes are processes of their own, so that a worker that runs out of memory does not end a master.

use node::stop::Stop;
use proto::status::Role;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::host_node::{DISKS, HostNode};
use crate::dev::lock::Lock;
use crate::dev::supervisor::{Change, Program, Restart, STOP_TIMEOUT, Supervisor};
use crate::flags::Serve;
use crate::serve::{end_with, end_with_folder};

/// The tiers in the order of their stages: the last stops first.
const STAGES: [Role; 5] =
    [Role::Master, Role::Storage, Role::Balancer, Role::Worker, Role::Gateway];

/// Runs `remuda serve machine`.
pub fn run(flags: &Serve) -> Result<(), Failure> {
    let usage = |text: &str| {
        Failure::usage(text).hint(
            "give --config a folder with any of master.toml, storage.toml, balancer.toml, \
             worker.toml and gateway.toml, and put the settings into these files",
        )
    };
    let texts = [&flags.cluster, &flags.until, &flags.idle_timeout, &flags.token_file];
    let switches = [flags.show_config, flags.install, flags.insecure, flags.wait];
    if switches.contains(&true) || texts.iter().any(|it| it.is_some()) || flags.allocation.is_some()
    {
        return Err(usage("a machine takes only --config"));
    }
    let folder = flags.config.as_deref().ok_or_else(|| usage("a machine needs --config"))?;
    flags.parent.map(end_with).transpose()?;
    let executable = std::env::current_exe().context(|| "find this program".into())?;
    let program = |node: HostNode| {
        let config = Some(node.config(folder)).filter(|it| it.exists())?;
        let stage = STAGES.iter().position(|tier| *tier == node.tier())?;
        let parent = format!("--parent={}", std::process::id());
        let words = ["serve", node.tier().name(), &parent, "--config"].map(Into::into);
        let arguments = [&words[..], &[config.into()]].concat();
        let name = node.to_string();
        let executable = executable.clone();
        Some(Program { name, executable, arguments, log: None, stage })
    };
    let nodes = STAGES.map(HostNode::Tier).into_iter().chain((0..DISKS).map(HostNode::Disk));
    let programs: Vec<Program> = nodes.filter_map(program).collect();
    if programs.is_empty() {
        return Err(usage(&format!("{} has no configuration of a tier", folder.display())));
    }
    let is_taken = || Failure::usage(format!("the machine of {} runs already", folder.display()));
    let _lock = Lock::take(folder)?.ok_or_else(is_taken)?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    end_with_folder(folder, stop.clone());
    worker::cgroup::make_room_for_cgroups();
    let names: Vec<String> = programs.iter().map(|it| it.name.clone()).collect();
    let report = move |position: usize, change: &Change| {
        if let Change::Ended { how, wanted: false } = change {
            output::essential_note(&format!(
                "the {} ended ({how}), and starts again",
                names[position]
            ));
        }
    };
    Supervisor::new(programs, Restart::AfterASecond, STOP_TIMEOUT, Box::new(report)).run(&stop);
    Ok(())
}
