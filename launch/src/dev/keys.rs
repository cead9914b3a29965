//! The keys of a closed local cluster.
//!
//! Its folder has the key of its user, who is its admin, and an invitation for each tier. The
//! processes join with these invitations like the nodes of any closed cluster.

use std::path::{Path, PathBuf};

use master::logic::replicated::people::access::LocalKeys;
use node::keys::{Credentials, KeyFile, KeyPair, NODE_FILE};
use proto::access::{check_name, with_key};
use proto::status::{KeyRole, Role};
use terminal::failure::{Context, Failure};

use super::plan::Plan;

const TIERS: [Role; 4] = [Role::Master, Role::Storage, Role::Balancer, Role::Worker];

/// Returns the path of the user's key file.
pub(super) fn user_file(folder: &Path) -> PathBuf {
    folder.join(NODE_FILE)
}

fn key_in(path: &Path) -> Result<KeyPair, Failure> {
    KeyFile::key_or_new(path).context(|| format!("keep a key in {}", path.display()))
}

fn invitation_key(folder: &Path, tier: Role) -> Result<KeyPair, Failure> {
    key_in(&folder.join(format!("{tier}-invitation.toml")))
}

/// Returns the name under which this user becomes the admin of a new cluster.
pub(crate) fn admin_name() -> String {
    let owner = client::owner::of_this_process();
    owner.split('@').next().filter(|name| check_name(name).is_ok()).unwrap_or("owner").to_owned()
}

/// Returns the first keys of the access list, and draws those that the folder lacks.
pub(super) fn first_keys(folder: &Path) -> Result<LocalKeys, Failure> {
    let invitation = |tier| Ok((KeyRole::of(tier), invitation_key(folder, tier)?.public()));
    Ok(LocalKeys {
        admin: key_in(&user_file(folder))?.public(),
        admin_name: admin_name(),
        invitations: TIERS.into_iter().map(invitation).collect::<Result<_, Failure>>()?,
    })
}

/// Returns the addresses and keys of the masters that have joined.
pub(super) fn masters(folder: &Path, plan: &Plan) -> Vec<String> {
    let keyed = plan.of(Role::Master).filter_map(|planned| {
        let file = KeyFile::read(&Plan::folder_of(folder, planned).join(NODE_FILE)).ok()?;
        Some(with_key(&planned.listen, file.key?.public()))
    });
    keyed.collect()
}

/// Returns the invitation for a tier, or `None` before the first master has its key.
pub(super) fn invitation(
    folder: &Path,
    plan: &Plan,
    tier: Role,
) -> Result<Option<String>, Failure> {
    let key = invitation_key(folder, tier)?;
    let masters = masters(folder, plan);
    Ok((!masters.is_empty()).then(|| Credentials { key, masters, file: None }.invitation()))
}

/// Writes today's addresses of the masters into the user's key file.
pub(super) fn update_user_file(folder: &Path, plan: &Plan) -> Result<(), Failure> {
    let path = user_file(folder);
    let file = KeyFile { addresses: masters(folder, plan), key: Some(key_in(&path)?) };
    file.write(&path).context(|| format!("write {}", path.display()))
}
