//! `remuda cluster`: creates a master's data folder, and runs the other subcommands.

use consensus::DiskError;
use launch::founding::{InitResult, initialize};
use launch::identity::identity_of;
use master::MasterError;
use node::config::Loaded;
use proto::ids::ClusterId;
use proto::status::Role;
use terminal::failure::Failure;
use terminal::output;
use transfer::backup::FileOptions;

use super::{backup, founders, masters, read_backup, secure};
use crate::flags::Cluster;

/// Runs `remuda cluster`. `run_command` runs any other command.
pub(crate) fn run(flags: &Cluster, run_command: read_backup::RunCommand) -> Result<(), Failure> {
    match flags {
        Cluster::Init { config, closed } => match initialize(config.as_deref(), *closed)? {
            InitResult::Now(cluster) => output::print(&format!("{cluster}\n")),
            InitResult::Before(cluster) => Err(is_made(cluster)),
        },
        Cluster::Join { config } => {
            let config: Loaded<master::Config> = launch::serve::load(config.as_deref(), &[])?;
            launch::serve::admit(&config.settings.node, Role::Master)?;
            output::print(&format!("{}\n", join(&config.settings)?))
        }
        Cluster::Keys { kubernetes } => founders::print_secret(kubernetes),
        Cluster::Secure { yes, cluster_args } => secure::run(*yes, cluster_args),
        Cluster::Masters(cluster_args) => masters::list(cluster_args),
        Cluster::Remove { master, cluster_args } => masters::remove(master, cluster_args),
        Cluster::Backup { place, files: false, cluster_args, .. } => {
            backup::save(place, cluster_args)
        }
        Cluster::Backup { place, verify, keep, cluster_args, .. } => {
            let options = FileOptions { verifies: *verify, kept_count: *keep };
            backup::save_with_files(place, options, cluster_args)
        }
        Cluster::Read { place, choice, command } => {
            read_backup::run(place, choice.at.as_ref(), command, run_command)
        }
        Cluster::Restore { place, choice, new_machines, copy, config } => {
            let kind = if *copy {
                master::RestoreKind::Copy
            } else if *new_machines {
                master::RestoreKind::NewMachines
            } else {
                master::RestoreKind::NewMasters
            };
            let config = launch::serve::load(config.as_deref(), &[])?;
            backup::restore(place, choice.at.as_ref(), kind, &config.settings)
        }
        Cluster::Refill { place, cluster_args } => backup::refill(place, cluster_args),
        Cluster::Setting { setting, value, cluster_args } => {
            super::setting::run(*setting, *value, cluster_args)
        }
        Cluster::ResumeDeletion(cluster_args) => backup::resume_deletion(cluster_args),
    }
}

fn is_made(cluster: ClusterId) -> Failure {
    Failure::usage(format!("the data folder already belongs to a master of cluster {cluster}"))
        .hint("start it: remuda serve master --config FILE")
}

/// Creates the data folder of a master that joins an existing cluster.
fn join(config: &master::Config) -> Result<ClusterId, Failure> {
    master::join(config).map_err(|error| {
        let cluster = identity_of(&config.node.data).and_then(|identity| identity.cluster);
        let text = format!("join a cluster: {}", node::log::chain(&error));
        match (&error, cluster) {
            (MasterError::Disk(DiskError::AlreadyInitialized(_)), Some(cluster)) => {
                is_made(cluster)
            }
            (MasterError::NoAnswer(_), _) => Failure::unreachable(text)
                .hint("check that the masters in the configuration are running"),
            (MasterError::NoCluster(_), _) => {
                Failure::usage("the configuration names no cluster to join")
                    .hint("name its masters in table [node]: masters = [\"tcp://HOST:PORT\"]")
            }
            (MasterError::NoFixedPort, _) => Failure::usage(text),
            _ => Failure::failed(text),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_initialization_names_the_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("master.toml");
        let data = folder.path().join("data");
        let text = format!("[node]\ndata = {data:?}\nlisten = \"tcp://127.0.0.1:7000\"\n");
        std::fs::write(&config, text).unwrap();
        let InitResult::Now(cluster) = initialize(Some(&config), false).unwrap() else {
            panic!("there was no cluster before");
        };
        let refused =
            run(&Cluster::Init { config: Some(config), closed: false }, |_| Ok(())).unwrap_err();
        assert!(refused.text().contains(&cluster.to_string()), "{refused:?}");
    }
}
