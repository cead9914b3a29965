//! The configuration of a gateway: the settings common to all daemons, and the `[gateway]` table.

use core::net::SocketAddr;
use std::io;
use std::path::{Path, PathBuf};

use node::config::NodeConfig;
use node::keys::{KeyPair, write_private};
use serde::{Deserialize, Serialize};

use crate::guard::PublicUrl;

/// The port of a gateway or a dashboard, unless the user names another.
pub const USUAL_PORT: u16 = 7410;

/// The fewest characters of a token that a person has written into its file.
const SHORTEST_TOKEN: usize = 32;

/// All settings of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The `[node]` table. `listen` is the address for HTTP, and `data` holds only the key.
    pub node: NodeConfig,
    #[serde(default)]
    pub gateway: GatewayConfig,
}

/// The `[gateway]` table. See `deploy/gateway.toml` for the meanings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayConfig {
    pub url: Option<String>,
    pub certificate: Option<PathBuf>,
    pub private_key: Option<PathBuf>,
    pub behind_proxy: bool,
    pub trust_other_pages: bool,
    pub token_file: Option<PathBuf>,
}

impl Config {
    /// Returns the address to listen on and the public URL, or a sentence on what is wrong.
    pub fn check(&self) -> Result<(SocketAddr, Option<PublicUrl>), String> {
        let GatewayConfig { url, certificate, private_key, behind_proxy, .. } = &self.gateway;
        let listen = self.node.listen.replace("//*:", "//0.0.0.0:");
        let address = node::network::resolve(&listen).map_err(|error| {
            format!("node.listen: a gateway cannot listen on {listen}: {error}")
        })?;
        let url = url
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(|rule| format!("gateway.url: {rule}"))?;
        if certificate.is_some() != private_key.is_some() {
            return Err(
                "[gateway] needs both `certificate` and `private_key`, or neither".to_owned()
            );
        } else if !address.ip().is_loopback() && certificate.is_none() && !behind_proxy {
            return Err(format!(
                "tokens would reach {address} unencrypted: in [gateway], set `certificate` and `private_key`, \
                 or `behind_proxy = true` if a proxy adds TLS"
            ));
        }
        Ok((address, url))
    }
}

/// Reads the token of a file. Creates the file if it is missing.
pub(crate) fn read_token(path: &Path) -> Result<String, String> {
    let text = match node::text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => KeyPair::generate()
            .map(|key| key.secret_text())
            .and_then(|token| write_private(path, format!("{token}\n").as_bytes()).map(|()| token)),
        text => text,
    };
    let token =
        text.map_err(|error| format!("cannot use the token file {}: {error}", path.display()))?;
    let is_usable =
        |it: &&str| it.len() >= SHORTEST_TOKEN && it.bytes().all(|it| it.is_ascii_graphic());
    Some(token.trim()).filter(is_usable).map(str::to_owned).ok_or_else(|| {
        format!("{} must have one word of at least {SHORTEST_TOKEN} characters: remove it to get a new token", path.display())
    })
}
