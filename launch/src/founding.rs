//! Creates the data folder of a cluster's first master.

use std::path::Path;

use client::Code;
use consensus::DiskError;
use master::MasterError;
use master::logic::replicated::people::access::LocalKeys;
use node::config::Loaded;
use proto::ids::ClusterId;
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::identity::identity_of;
use crate::serve::load;

/// The result of initializing the data folder of a cluster's first master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitResult {
    /// This call created the cluster.
    Now(ClusterId),
    /// The folder already belonged to a master and was left unchanged.
    Before(ClusterId),
}

/// Creates a cluster whose first master has this configuration, unless that master already has one.
/// With `keys`, the cluster is closed and starts with them.
pub(crate) fn found(config: &Path, keys: Option<&LocalKeys>) -> Result<InitResult, Failure> {
    let Some(keys) = keys else { return initialize(Some(config), false) };
    let config: Loaded<master::Config> = load(Some(config), &[])?;
    init_result(master::init_local(&config.settings, keys), &config.settings.node.data)
}

/// Works like `found`, but the configuration decides if the cluster is closed.
pub fn initialize(config: Option<&Path>, must_close: bool) -> Result<InitResult, Failure> {
    let config: Loaded<master::Config> = load(config, &[])?;
    let node = &config.settings.node;
    if must_close && node.insecure {
        return Err(Failure::usage("--closed contradicts `insecure = true`"));
    }
    loopback_warning(node).iter().for_each(|warning| output::note(Code::NextStep, warning));
    let made = if !must_close && node::exposure::check(node.exposure(), &node.listen).is_ok() {
        master::init(&config.settings)
    } else {
        init_closed(&config.settings)
    };
    init_result(made, &node.data)
}

/// Returns a warning if the host name in `listen` stands for a loopback address here.
pub fn loopback_warning(node: &node::config::NodeConfig) -> Option<String> {
    let bound = node::network::resolve(&node.listen).ok()?;
    node::exposure::surprise(&node.listen, &format!("tcp://{bound}"))
}

fn init_result(made: Result<ClusterId, MasterError>, data: &Path) -> Result<InitResult, Failure> {
    match made {
        Ok(cluster) => Ok(InitResult::Now(cluster)),
        Err(error) => {
            let cluster = identity_of(data).and_then(|identity| identity.cluster);
            match (&error, cluster) {
                (MasterError::Disk(DiskError::AlreadyInitialized(_)), Some(cluster)) => {
                    Ok(InitResult::Before(cluster))
                }
                _ => Err(error).context(|| "create the cluster".into()),
            }
        }
    }
}

/// Creates a closed cluster and shows the first admin's invitation.
fn init_closed(config: &master::Config) -> Result<ClusterId, MasterError> {
    let (cluster, invitation) = master::init_closed(config)?;
    output::essential_note(&format!(
        "the cluster is closed. Start this master, then become its admin within a day:\n  remuda \
         join '{}'",
        invitation.invitation()
    ));
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_closed_if_it_listens_beyond_loopback_without_insecure() {
        for (settings, is_closed) in [
            ("listen = 'tcp://192.0.2.1:7000'", true),
            ("listen = 'tcp://192.0.2.1:7000'\ninsecure = true", false),
            ("listen = 'tcp://127.0.0.1:7000'", false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let config = folder.path().join("master.toml");
            let data = folder.path().join("data");
            std::fs::write(&config, format!("[node]\ndata = {data:?}\n{settings}\n")).unwrap();
            found(&config, None).unwrap();
            assert_eq!(data.join(node::keys::NODE_FILE).exists(), is_closed, "{settings}");
        }
    }

    #[test]
    fn a_folder_is_initialized_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("master.toml");
        let data = folder.path().join("data");
        let text = format!("[node]\ndata = {data:?}\nlisten = \"tcp://127.0.0.1:7000\"\n");
        std::fs::write(&config, text).unwrap();
        let InitResult::Now(cluster) = found(&config, None).unwrap() else {
            panic!("there was no cluster before");
        };
        assert_eq!(found(&config, None).unwrap(), InitResult::Before(cluster));
    }
}
