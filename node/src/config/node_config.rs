//! The `[node]` table, which the daemons of all tiers share.

use std::path::PathBuf;

use proto::ids::ClusterId;
use proto::limits::NAME_BYTES;
use serde::de::{Error as _, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::exposure::Exposure;
use crate::keys::Credentials;

/// Settings that every tier has.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The folder for all of this node's data. It is created if missing.
    pub data: PathBuf,
    /// The address to listen on, `tcp://HOST:PORT` or `ipc:///PATH`. Port 0 picks a free port.
    #[serde(default = "any_port_of_loopback", deserialize_with = "own_address")]
    pub listen: String,
    /// The address that other nodes use for this node, if it differs from `listen` (a wildcard or a
    /// translated address).
    #[serde(default, deserialize_with = "address_or_none")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reachable: Option<String>,
    /// The address to publish telemetry on, `tcp://HOST:PORT`. Port 0 picks a free port.
    #[serde(default = "any_port_of_loopback", deserialize_with = "address")]
    pub telemetry: String,
    /// The addresses of masters. One reachable master is enough, because it knows the others.
    #[serde(default, deserialize_with = "addresses")]
    pub masters: Vec<String>,
    /// An invitation to a closed cluster. A node that has joined that cluster ignores it.
    #[serde(default, deserialize_with = "invitation", serialize_with = "hidden")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<Credentials>,
    /// The cluster that this node belongs to. If set, the node refuses to join another.
    #[serde(default, deserialize_with = "cluster_or_none", serialize_with = "id_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    /// The name under which people see this node. If it is empty, the host name is used.
    #[serde(default, deserialize_with = "name")]
    pub name: String,
    /// The name of this node's machine, used to place tasks near their inputs. If it is empty,
    /// nodes that share a running kernel count as one machine.
    #[serde(default)]
    pub machine: String,
    /// True if the node may listen without keys on an address that other machines can reach.
    #[serde(default)]
    pub insecure: bool,
    /// The log filter: one level, or levels by module. `REMUDA_LOG` overrides it.
    #[serde(default = "info")]
    pub log: String,
    /// The file to append the log to. The default is standard error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_file: Option<PathBuf>,
    /// The size at which `log_file` rotates. The default is 64 MiB; 0 means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_rotate_bytes: Option<u64>,
}

impl NodeConfig {
    /// Creates the default settings for the data folder `data`.
    #[must_use]
    pub fn new(data: impl Into<PathBuf>) -> NodeConfig {
        NodeConfig {
            data: data.into(),
            listen: any_port_of_loopback(),
            reachable: None,
            telemetry: any_port_of_loopback(),
            masters: Vec::new(),
            join: None,
            cluster: None,
            name: String::new(),
            machine: String::new(),
            insecure: false,
            log: info(),
            log_file: None,
            log_rotate_bytes: None,
        }
    }

    /// Returns which addresses the node may listen on without keys.
    #[must_use]
    pub fn exposure(&self) -> Exposure {
        if self.insecure { Exposure::Insecure } else { Exposure::Loopback }
    }
}

fn any_port_of_loopback() -> String {
    "tcp://127.0.0.1:0".into()
}

fn info() -> String {
    "info".into()
}

/// Checks that `text` is `tcp://HOST:PORT` or `ipc:///PATH`, with or without `#KEY`.
///
/// # Errors
/// A description of the expected form.
pub fn check_address(text: &str) -> Result<(), String> {
    let text = proto::access::without_key(text);
    if is_address(text) || crate::exposure::is_socket_path(text) {
        return Ok(());
    }
    Err(format!(
        "an address such as {}",
        with_brackets(text).as_deref().unwrap_or("tcp://10.0.0.1:7000")
    ))
}

fn with_brackets(text: &str) -> Option<String> {
    let (host, port) = text.strip_prefix("tcp://")?.rsplit_once(':')?;
    host.parse::<core::net::Ipv6Addr>().is_ok().then(|| format!("tcp://[{host}]:{port}"))
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':'))
    else {
        return false;
    };
    let closed = host.starts_with('[') == host.ends_with(']');
    let bare = !host.contains(':') || host.starts_with('[');
    let visible =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_graphic() && !"/,".contains(c));
    visible && closed && bare && port.parse::<u16>().is_ok()
}

fn checked<E: serde::de::Error>(text: String) -> Result<String, E> {
    match check_address(&text) {
        Ok(()) => Ok(text),
        Err(expected) => Err(E::invalid_value(Unexpected::Str(&text), &expected.as_str())),
    }
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    checked(String::deserialize(deserializer)?)
}

/// Takes IPv6 without brackets too, because a pod's template cannot know its kind of address.
fn own_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    checked(with_brackets(&text).unwrap_or(text))
}

fn address_or_none<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Option::<String>::deserialize(deserializer)?.map(checked).transpose()
}

fn addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "must be a list of addresses")]
    enum Given {
        List(Vec<String>),
        /// As a variable or a flag has it.
        WithCommas(String),
    }
    match Given::deserialize(deserializer)? {
        Given::List(list) => list.into_iter().map(checked).collect(),
        Given::WithCommas(text) => {
            let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
            parts.map(|part| checked(part.to_owned())).collect()
        }
    }
}

fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let name = String::deserialize(deserializer)?;
    if name.len() > NAME_BYTES || name.contains(|it: char| it.is_control() || it.is_whitespace()) {
        let expected = "a name without blanks, of at most 255 bytes";
        return Err(D::Error::invalid_value(Unexpected::Str(&name), &expected));
    }
    Ok(name)
}

fn invitation<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Credentials>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| Credentials::of_invitation(&text).map_err(D::Error::custom)).transpose()
}

fn hidden<S: Serializer>(_: &Option<Credentials>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("(a secret)")
}

fn cluster_or_none<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<ClusterId>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| text.parse().map_err(D::Error::custom)).transpose()
}

fn id_text<S: Serializer>(cluster: &Option<ClusterId>, serializer: S) -> Result<S::Ok, S::Error> {
    match cluster {
        Some(cluster) => serializer.collect_str(cluster),
        None => serializer.serialize_none(),
    }
}
