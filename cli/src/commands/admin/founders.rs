//! `remuda cluster keys`: draws the keys of a cluster that the Helm chart founds.

use client::Code;
use master::founding::Founders;
use node::keys::{Credentials, KeyFile, KeyPair};
use proto::status::Role;
use serde_json::json;
use terminal::failure::{Context, Failure};
use terminal::output::{self, json};

/// The longest name of a release. The names of its pods must fit 63 characters.
const NAME_BYTES: usize = 30;

const MASTER_COUNT: u32 = 3;

/// Prints the Secret for the release `NAMESPACE/NAME`.
pub(crate) fn print_secret(release: &str) -> Result<(), Failure> {
    let is_label = |text: &str, most: usize| {
        let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
        (1..=most).contains(&text.len()) && text.chars().all(is_plain)
    };
    let parts =
        release.split_once('/').filter(|it| is_label(it.0, 63) && is_label(it.1, NAME_BYTES));
    let (namespace, name) = parts.ok_or_else(|| {
        Failure::usage("--kubernetes takes NAMESPACE/RELEASE, such as lab/remuda").hint(format!(
            "both have small letters, digits and dashes; a release at most {NAME_BYTES}"
        ))
    })?;
    let draw = || KeyPair::generate().context(|| "draw a key".into());
    // These are the names that the chart gives its masters.
    let address =
        |number| format!("tcp://{name}-master-{number}.{name}-master.{namespace}.svc:7101");
    let masters = (0..MASTER_COUNT).map(|number| Ok((address(number), draw()?)));
    let tiers = [Role::Storage, Role::Balancer, Role::Worker, Role::Gateway];
    let founders = Founders {
        admin: draw()?,
        pools: draw()?,
        invitations: tiers
            .into_iter()
            .map(|it| Ok((it, draw()?)))
            .collect::<Result<_, Failure>>()?,
        masters: masters.collect::<Result<_, Failure>>()?,
    };
    let masters = founders.addresses();
    let failed = || "write the keys".into();
    let mut entries = json!({"founders": toml::to_string(&founders).context(failed)?});
    for (person, key) in [("admin", &founders.admin), ("pools", &founders.pools)] {
        let file = KeyFile { addresses: masters.clone(), key: Some(key.clone()) };
        entries[person] = toml::to_string(&file).context(failed)?.into();
    }
    for (tier, key) in founders.invitations {
        entries[tier.name()] =
            Credentials { key, masters: masters.clone(), file: None }.invitation().into();
    }
    output::note(
        Code::Security,
        "this Secret is the cluster's only root of trust: keep it as long as the volumes",
    );
    // Kubernetes refuses to replace an immutable Secret, so a second run cannot lock the nodes out.
    json::print(&json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": format!("{name}-keys"), "namespace": namespace},
        "immutable": true,
        "stringData": entries,
    }))
}
