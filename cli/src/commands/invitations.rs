//! `remuda invite` and `remuda join`, and the joining of nodes.

use std::io::{BufRead, IsTerminal, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use client::Client;
use node::keys::{Credentials, KeyFile, KeyPair};
use proto::access::{PublicKey, check_name};
use proto::ids::MachineId;
use proto::messages::access::{AccessInvite, AccessJoin, AccessRevoke};
use proto::status::{KeyRole, Role};
use proto::time::Duration;

use super::connect::{OrFail, TIMEOUT, connect};
use crate::failure::{Context, Failure};
use crate::flags::{ClusterArgs, Invite, Join};
use crate::hosts::record::tasks_can_read_a_master;
use crate::output;
use node::display::span;

const HOUR: Duration = Duration::from_secs(3_600);

/// The lifetime of a person's invitation.
pub(super) const DAY: Duration = Duration::from_secs(86_400);

/// Runs `remuda invite`.
pub(super) fn invite(flags: &Invite) -> Result<(), Failure> {
    let tiers = [Role::Worker, Role::Storage, Role::Balancer, Role::Master, Role::Gateway];
    let tier = tiers.into_iter().find(|tier| tier.name() == flags.name);
    let role = match (tier, flags.admin) {
        (Some(_), true) => return Err(Failure::usage("--admin is for people, not for nodes")),
        (Some(tier), false) => KeyRole::of(tier),
        (None, is_admin) => {
            check_name(&flags.name)
                .map_err(|rule| Failure::usage(format!("{:?}: {rule}", flags.name)))?;
            if is_admin { KeyRole::Admin } else { KeyRole::Person }
        }
    };
    let master = flags.master.as_ref().map(|it| it.display().to_string());
    let client = connect(&ClusterArgs { cluster: master.or(flags.cluster_args.cluster.clone()) })?;
    let lifetime = flags.lifetime.unwrap_or(if tier.is_some() { HOUR } else { DAY });
    let is_single = tier.is_none_or(|tier| tier == Role::Master);
    let uses = flags.uses.unwrap_or(if is_single { 1 } else { u64::MAX });
    let key = add_invitation(&client, role, &flags.name, uses, lifetime)?;
    let voters = super::masters::members(&client)?.into_iter().filter(|it| it.is_voter);
    let masters = voters.map(|it| it.summary.address).collect();
    if client.credentials().is_none() {
        return Err(Failure::failed("the masters still run without keys")
            .hint("remove `insecure` from their configuration and restart them"));
    }
    let text = Credentials { key, masters, file: None }.invitation();
    output::note(&format!("this command is a secret, and works for {}", span(lifetime)));
    let file = client.credentials().and_then(|it| it.file.clone());
    if role == KeyRole::Person && file.is_some_and(|it| tasks_can_read_a_master(&it)) {
        output::note(
            "this person can become an admin: tasks run as the user of the masters, and can read \
             their keys",
        );
    }
    if tier.is_none() && client.secrets().is_ok_and(|it| !it.is_empty()) {
        output::note(
            "among several people, jobs with secrets start only on personal workers, and on those with \
             user = \"owner\"",
        );
    }
    if tier.is_some() {
        output::note("for a service that starts at boot, add --install and run it as root");
    }
    output::print(&match tier {
        Some(tier) => format!("REMUDA_NODE_JOIN='{text}' remuda serve {tier}\n"),
        None => format!("remuda join '{text}'\n"),
    })
}

/// Draws the key of an invitation and enters it into the access list.
pub(crate) fn add_invitation(
    client: &Client,
    role: KeyRole,
    name: &str,
    use_count: u64,
    lifetime: Duration,
) -> Result<KeyPair, Failure> {
    let key = KeyPair::generate().context(|| "draw a key".into())?;
    let invite = AccessInvite {
        public_key: key.public().0,
        role: role.to_wire(),
        use_count,
        lifetime_us: lifetime.as_micros(),
        ..AccessInvite::default()
    };
    client.ask(&invite, &[name.as_bytes()]).or_fail()?;
    Ok(key)
}

pub(crate) fn connect_as(credentials: &Credentials) -> Result<Client, Failure> {
    let (masters, own) = (credentials.masters.clone(), Some(credentials.clone()));
    let mut client = Client::connect_as(masters, own, MachineId(0)).or_fail()?;
    client.set_timeout(TIMEOUT);
    Ok(client)
}

/// Enters a new key into the access list and stores it at `path`. Returns its role and the name of
/// its person.
///
/// The key is on disk before the masters hear of it, so that an attempt that was cut off can be
/// repeated with an invitation that works only once.
pub(super) fn accept(
    invitation: &Credentials,
    path: &Path,
    join: AccessJoin,
    name: &str,
) -> Result<(KeyRole, String), Failure> {
    let pending = path.with_extension("pending.toml");
    let failed = || format!("store the key in {}", path.display());
    let key = KeyFile::key_or_new(&pending).context(failed)?;
    let join = AccessJoin { public_key: key.public().0, ..join };
    let reply = connect_as(invitation)?.ask(&join, &[name.as_bytes()]).or_fail()?;
    let (joined, [name]) =
        reply.open().next().ok_or(client::ClientError::OtherAnswer).flatten().or_fail()?;
    let file = KeyFile { addresses: invitation.masters.clone(), key: Some(key) };
    file.write(path).and_then(|()| std::fs::remove_file(&pending)).context(failed)?;
    let role = KeyRole::from_wire(joined.role).unwrap_or(KeyRole::Unknown);
    Ok((role, String::from_utf8_lossy(name).into_owned()))
}

/// Runs `remuda join`.
pub(super) fn join(flags: &Join) -> Result<(), Failure> {
    if flags.cluster.is_empty() || flags.cluster.contains('/') || flags.cluster.starts_with('.') {
        return Err(Failure::usage("--cluster takes a short name here, such as lab"));
    }
    let folder = client::credentials::config_folder();
    let folder = folder.ok_or_else(|| Failure::usage("set HOME, so that your key has a place"))?;
    let path = folder.join(format!("{}.toml", flags.cluster));
    let known = Credentials::read(&path).context(|| "read your key".into())?;
    if flags.renew {
        let missing = || Failure::usage(format!("{} has no key to renew", path.display()));
        return renew(&known.ok_or_else(missing)?, &path);
    }
    let invitation =
        Credentials::of_invitation(&read_invitation(flags)?).map_err(Failure::usage)?;
    let is_same = |it: &Credentials| it.masters.iter().any(|it| invitation.masters.contains(it));
    if known.as_ref().is_some_and(|known| !is_same(known)) {
        return Err(Failure::usage(format!("{} has the key of another cluster", path.display()))
            .hint("give this cluster another name: --cluster NAME"));
    }
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    made.context(|| format!("create {}", folder.display()))?;
    let user = client::owner::of_this_process();
    let name = flags.name.as_deref().unwrap_or_else(|| user.split('@').next().unwrap_or_default());
    let before = known.map(|it| (it.key.public(), std::fs::read(&path)));
    let (role, name) = accept(&invitation, &path, AccessJoin::default(), name)?;
    if let Some((key, bytes)) = before {
        // It may be the only key of an admin.
        let kept = path.with_extension(format!("toml.{}", &key.to_string()[..8]));
        bytes
            .and_then(|it| node::keys::write_private(&kept, &it))
            .context(|| "keep your earlier key".into())?;
        output::note(&format!("your earlier key is now in {}", kept.display()));
    }
    output::print(&format!("joined as {name} ({role}); your key is in {}\n", path.display()))
}

fn read_invitation(flags: &Join) -> Result<String, Failure> {
    if let Some(text) = &flags.invitation {
        return Ok(text.clone());
    }
    let (mut input, mut bytes) = (std::io::stdin().lock().take(1 << 16), Vec::new());
    let read = if std::io::stdin().is_terminal() {
        output::note("paste the invitation");
        input.read_until(b'\n', &mut bytes)
    } else {
        input.read_to_end(&mut bytes)
    };
    read.context(|| "read the invitation".into())?;
    node::text::decode(&bytes).map_err(|error| Failure::usage(error.sentence("the invitation")))
}

/// Adds a new key with the old one, and then revokes the old one with the new one.
fn renew(old: &Credentials, path: &Path) -> Result<(), Failure> {
    accept(old, path, AccessJoin::default(), "")?;
    let new = Credentials::read(path).context(|| "read your key".into())?;
    let PublicKey(public_key) = old.key.public();
    let revoke = AccessRevoke { public_key, ..AccessRevoke::default() };
    connect_as(new.as_ref().unwrap_or(old))?.ask(&revoke, &[b""]).or_fail()?;
    output::print(&format!("your new key is in {}, and the old one is revoked\n", path.display()))
}
