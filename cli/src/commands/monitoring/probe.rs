//! `remuda health --node`: checks the one node that the variables of this process describe.

use launch::identity::identity_of;
use launch::serve::AnyTier;
use proto::access::with_key;
use proto::status::Role;
use remuda::admin::keys::connect_as;
use remuda::view::Published;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use crate::flags::Probe;

/// Fails unless the node is alive or ready. Only the second needs a master.
pub(crate) fn run(probe: Probe) -> Result<(), Failure> {
    let AnyTier { node: settings } = launch::serve::load(None, &[])?.settings;
    let credentials =
        node::daemon::credentials(&settings).context(|| "read the node's key".into())?;
    let (Some(credentials), Some(identity)) = (credentials, identity_of(&settings.data)) else {
        return Err(Failure::failed("the node has not joined a closed cluster yet"));
    };
    let client = connect_as(&credentials)?;
    let address = with_key(&settings.listen, credentials.key.public());
    if client.cluster_at(std::slice::from_ref(&address)).or_fail()?.is_none() {
        return Err(Failure::failed(format!("the node does not answer at {}", settings.listen)));
    } else if probe == Probe::Alive {
        return Ok(());
    }
    let mut nodes = client.nodes().or_fail()?;
    nodes.retain(|it| (it.node, it.incarnation) == (identity.node, identity.incarnation));
    let Some(mut own) = nodes.pop() else {
        return Err(Failure::failed("the masters have not registered this start of the node"));
    };
    own.address = address;
    let status = client.statuses(std::slice::from_ref(&own)).or_fail()?.pop().flatten();
    match own.role != Role::Master
        || Published::read(own.role, status.as_deref()).votes() == Some(true)
    {
        true => Ok(()),
        false => Err(Failure::failed("the master does not vote yet")),
    }
}
