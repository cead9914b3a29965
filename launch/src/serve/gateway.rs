//! Runs a gateway. It is a client of its cluster, with the key of its invitation or of its user.

use gateway::Gateway;
use gateway::config::Config;
use node::keys::{KEY_ENTRY, NODE_FILE};
use node::stop::Stop;
use remuda::admin::keys::TIMEOUT;
use remuda::blocking::Cluster;
use remuda::flags::ClusterArgs;
use terminal::connect::find;
use terminal::failure::{Context, Failure};

/// `named` is the value of `--cluster`.
pub(super) fn run(config: &Config, named: Option<&str>, stop: &Stop) -> Result<(), Failure> {
    let node = &config.node;
    let own = node::daemon::credentials(node).context(|| "read the gateway's key".into())?;
    let addresses = match (named, own) {
        (None, Some(own)) => {
            [own.masters, vec![format!("{KEY_ENTRY}{}", node.data.join(NODE_FILE).display())]]
                .concat()
        }
        (None, None) if !node.masters.is_empty() => node.masters.clone(),
        _ => find(&ClusterArgs { cluster: named.map(str::to_owned) })?.addresses,
    };
    let cluster = Cluster::at(addresses)?.with_timeout(TIMEOUT.to_std());
    Gateway::listen(config, cluster)
        .map_err(Failure::usage)?
        .run(stop)
        .context(|| "run a gateway".into())
}
