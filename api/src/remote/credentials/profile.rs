//! Reads the user's profile of Amazon's tools. Only a client does this, never a worker.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use proto::time::Duration;

use crate::remote::error::Result;
use crate::remote::tool;

/// The settings of a profile whose keys only `aws` can get.
const INDIRECT: [&str; 5] =
    ["credential_process", "login_session", "role_arn", "sso_session", "sso_start_url"];

pub(super) struct Profile {
    pub(super) name: String,
    pub(super) is_named: bool,
    pub(super) values: BTreeMap<String, String>,
}

impl Profile {
    pub(super) fn read() -> Profile {
        let named = variable("AWS_PROFILE").or(variable("AWS_DEFAULT_PROFILE"));
        let is_named = named.is_some();
        let name = named.unwrap_or("default".into());
        let config = text_of("AWS_CONFIG_FILE", "config");
        let mut values = section(&config, &["profile", &name]);
        values.extend(section(&config, &[&name]));
        if let Some(services) = values.get("services") {
            values.extend(section(&config, &["services", services]));
        }
        values.extend(section(&text_of("AWS_SHARED_CREDENTIALS_FILE", "credentials"), &[&name]));
        Profile { name, is_named, values }
    }

    /// Returns lines with the keys of a profile that has SSO, a role or a program.
    pub(super) fn export(&self) -> Result<Option<String>> {
        let mut command = Command::new("aws");
        command.args([
            "configure",
            "export-credentials",
            "--format",
            "env",
            "--profile",
            &self.name,
        ]);
        let is_indirect = INDIRECT.iter().any(|it| self.values.contains_key(*it));
        is_indirect.then(|| tool::output(&mut command, Duration::from_secs(120))).transpose()
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}

fn text_of(name: &str, usual: &str) -> String {
    let path = variable(name)
        .map(PathBuf::from)
        .or(std::env::home_dir().map(|it| it.join(".aws").join(usual)));
    path.and_then(|it| node::text::read(&it).ok()).unwrap_or_default()
}

/// Returns the values of a section. Of those that are indented below a service, it takes only S3's.
fn section(text: &str, title: &[&str]) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut is_inside = false;
    let mut service = "";
    for line in text.split(['\n', '\r']).filter(|it| !it.trim_start().starts_with(['#', ';'])) {
        if let Some((words, _)) = line.trim().strip_prefix('[').and_then(|it| it.split_once(']')) {
            (is_inside, service) = (words.replace('"', "").trim() == title.join(" "), "");
        } else if is_inside && let Some((name, value)) = line.split_once(['=', ':']) {
            if !line.starts_with(char::is_whitespace) {
                service = if value.trim().is_empty() { name.trim() } else { "" };
            }
            values.extend(
                matches!(service, "" | "s3")
                    .then(|| (name.trim().to_lowercase(), value.trim().to_owned())),
            );
        }
    }
    values
}
