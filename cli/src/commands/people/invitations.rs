//! `remuda invite` and `remuda join`.

use std::io::{BufRead, IsTerminal, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use client::Code;
use launch::hosts::tasks_can_read_a_master;
use node::display::span;
use node::keys::Credentials;
use proto::access::check_name;
use proto::messages::access::AccessJoin;
use proto::status::{KeyRole, Role};
use proto::time::Duration;
use remuda::admin::keys::{self, DAY, accept, connect_as};
use remuda::admin::masters;
use remuda::flags::ClusterArgs;
use terminal::connect::{OrFail, connect};
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::flags::{Invite, Join};

const HOUR: Duration = Duration::from_secs(3_600);

/// Runs `remuda invite`.
pub(crate) fn invite(flags: &Invite) -> Result<(), Failure> {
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
    let key = keys::invite(&client, role, &flags.name, uses, lifetime)?;
    let masters = masters::voters(&client)?;
    if client.credentials().is_none() {
        return Err(Failure::failed("the masters still run without keys")
            .hint("remove `insecure` from their configuration and restart them"));
    }
    let text = Credentials { key, masters, file: None }.invitation();
    output::note(
        Code::Security,
        &format!("this command is a secret, and works for {}", span(lifetime)),
    );
    let file = client.credentials().and_then(|it| it.file.clone());
    let is_private = client.is_private().or_fail()?;
    if role == KeyRole::Person && !is_private && file.is_some_and(|it| tasks_can_read_a_master(&it))
    {
        output::note(
            Code::Security,
            "this person can become an admin: tasks run as the user of the masters, and can read \
             their keys",
        );
    }
    if tier.is_none() && client.secrets().is_ok_and(|it| !it.is_empty()) {
        output::note(
            Code::Security,
            "among several people, jobs with secrets start only on personal workers, until you run \
             `remuda secret trust-workers`",
        );
    }
    if tier == Some(Role::Worker) && client.mixing_workers().or_fail()?.are_idle {
        output::note(
            Code::Security,
            "run it as root: another user cannot keep people apart, and gets no tasks",
        );
    }
    if tier.is_some() {
        output::note(
            Code::NextStep,
            "for a service that starts at boot, add --install and run it as root",
        );
    }
    output::print(&match tier {
        Some(tier) => format!("REMUDA_NODE_JOIN='{text}' remuda serve {tier}\n"),
        None => format!("remuda join '{text}'\n"),
    })
}

/// Runs `remuda join`.
pub(crate) fn join(flags: &Join) -> Result<(), Failure> {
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
        output::note(Code::Security, &format!("your earlier key is now in {}", kept.display()));
    }
    output::print(&format!("joined as {name} ({role}); your key is in {}\n", path.display()))
}

fn read_invitation(flags: &Join) -> Result<String, Failure> {
    if let Some(text) = &flags.invitation {
        return Ok(text.clone());
    }
    let mut input = std::io::stdin().lock().take(1 << 16);
    let mut bytes = Vec::new();
    let read = if std::io::stdin().is_terminal() {
        output::essential_note("paste the invitation");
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
    keys::revoke(&connect_as(new.as_ref().unwrap_or(old))?, old.key.public())?;
    output::print(&format!("your new key is in {}, and the old one is revoked\n", path.display()))
}
