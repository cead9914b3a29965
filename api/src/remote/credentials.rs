//! Reads the secrets that are named by a URL. No error repeats a value.

mod profile;

use std::collections::BTreeMap;

use base64::Engine;

use self::profile::Profile;
use crate::remote::error::{Error, Result};

pub const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub const TOKEN: &str = "AWS_SESSION_TOKEN";
pub const ENDPOINT: &str = "AWS_ENDPOINT_URL";
pub const REGION: &str = "AWS_REGION";
pub const VIRTUAL_HOSTS: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
const PAYER: &str = "AWS_REQUEST_PAYER";
const ENCRYPTION: &str = "AWS_SERVER_SIDE_ENCRYPTION";
const ENCRYPTION_KEY: &str = "AWS_SSE_KMS_KEY_ID";

/// The starts of the names in profiles and exports that only concern Amazon's own tools.
const IGNORED: [&str; 11] = [
    "CLI_",
    "CREDENTIAL_EXPIRATION",
    "ACCOUNT_ID",
    "MAX_",
    "MULTIPART_",
    "OUTPUT",
    "REQUEST_CHECKSUM",
    "RESPONSE_CHECKSUM",
    "RETRY_",
    "SECURITY_TOKEN",
    "SIGNATURE_VERSION",
];

/// The names that Amazon's tools read, and what they set. A later one overrides an earlier one.
const NAMES: [(&str, &str); 12] = [
    (KEY_ID, KEY_ID),
    (SECRET_KEY, SECRET_KEY),
    (TOKEN, TOKEN),
    ("AWS_ENDPOINT", ENDPOINT),
    (ENDPOINT, ENDPOINT),
    ("AWS_ENDPOINT_URL_S3", ENDPOINT),
    ("AWS_DEFAULT_REGION", REGION),
    (REGION, REGION),
    (VIRTUAL_HOSTS, VIRTUAL_HOSTS),
    (PAYER, PAYER),
    (ENCRYPTION, ENCRYPTION),
    (ENCRYPTION_KEY, ENCRYPTION_KEY),
];

pub type Settings = BTreeMap<&'static str, String>;

/// Checks the value of a secret, if its name is a URL.
pub fn check(name: &str, value: &[u8]) -> Result<()> {
    let text =
        || str::from_utf8(value).map_err(|_| Error::Invalid("the value is not UTF-8".into()));
    match name.split_once("://") {
        Some(("s3", _)) => settings(text()?).map(drop),
        Some(_) => authorization(text()?).map(drop),
        None => Ok(()),
    }
}

/// Returns the value of a secret for S3, from the variables of this process and the user's profile.
pub fn of_environment() -> Result<String> {
    let given = variables();
    let profile = Profile::read();
    let mut found = settings_of(&profile);
    if given.contains_key(KEY_ID) {
        found.retain(|name, _| ![SECRET_KEY, TOKEN].contains(name));
    } else if let Some(exported) = profile.export()? {
        found.remove(TOKEN);
        found.extend(settings(&exported)?);
    } else if profile.is_named && !found.contains_key(KEY_ID) {
        return Err(Error::Invalid(format!(
            "AWS_PROFILE names {:?}, but ~/.aws has no such profile with keys",
            profile.name
        )));
    }
    found.extend(given);
    if !found.contains_key(KEY_ID) && !found.contains_key(ENDPOINT) {
        return Err(Error::Invalid(format!(
            "{KEY_ID} and {SECRET_KEY} are not set: export them, and {ENDPOINT} for a server that \
             is not Amazon's"
        )));
    }
    Ok(found.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
}

pub fn has_endpoint_in_profile() -> bool {
    settings_of(&Profile::read()).contains_key(ENDPOINT)
}

fn settings_of(profile: &Profile) -> Settings {
    let known = profile.values.iter().filter_map(|(name, value)| setting(name, value));
    known.filter(|it| !it.1.is_empty()).map(|(name, value)| (name, value.to_owned())).collect()
}

fn short_name(name: &str) -> String {
    name.trim().to_uppercase().trim_start_matches("AWS_").to_owned()
}

fn setting<'a>(name: &str, value: &'a str) -> Option<(&'static str, &'a str)> {
    match format!("AWS_{}", short_name(name)).as_str() {
        "AWS_ADDRESSING_STYLE" => {
            Some((VIRTUAL_HOSTS, if value == "virtual" { "true" } else { "false" }))
        }
        name => NAMES.iter().find(|it| it.0 == name).map(|it| (it.1, value)),
    }
}

pub fn variables() -> Settings {
    let value = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
    NAMES.iter().filter_map(|(name, setting)| Some((*setting, value(name)?))).collect()
}

/// Parses lines of `NAME=VALUE`, as a shell script or one profile of `~/.aws/credentials` has them.
pub fn settings(text: &str) -> Result<Settings> {
    let mut found = Settings::new();
    let lines = text.split(['\n', '\r']).map(str::trim);
    for line in lines.filter(|it| !it.is_empty() && !it.starts_with(['#', ';', '['])) {
        let (name, value) = line.trim_start_matches("export ").split_once('=').unwrap_or_default();
        let value = value.trim().trim_matches(['"', '\'']);
        if short_name(name) == "S3" || IGNORED.iter().any(|it| short_name(name).starts_with(it)) {
            continue;
        }
        let Some((setting, value)) = setting(name, value) else {
            return Err(Error::Invalid(format!(
                "a secret for S3 has lines of NAME=VALUE, with the names {KEY_ID}, {SECRET_KEY}, \
                 {TOKEN}, {ENDPOINT} and {REGION}; for a profile with SSO or a role, use \
                 --from-environment or `aws configure export-credentials --format env`"
            )));
        };
        if value.is_empty() || !value.bytes().all(|it| it.is_ascii_graphic()) {
            let why = "is empty, or has a space or a character that is not ASCII";
            return Err(Error::Invalid(format!("the value of {setting} {why}")));
        }
        if found.insert(setting, value.into()).is_some_and(|before| before != value) {
            return Err(Error::Invalid(format!("{setting} has two values: give one profile")));
        }
    }
    if found.contains_key(KEY_ID) != found.contains_key(SECRET_KEY) {
        return Err(Error::Invalid(format!("give both {KEY_ID} and {SECRET_KEY}")));
    }
    let is_web = |it: &String| it.starts_with("https://") || it.starts_with("http://");
    if !found.get(ENDPOINT).is_none_or(is_web) {
        return Err(Error::Invalid(format!("{ENDPOINT} must begin with https:// or http://")));
    }
    Ok(found)
}

/// Returns the header for a web server or a registry.
pub fn authorization(text: &str) -> Result<String> {
    let text = text.trim();
    // A key in JSON is a password of several lines.
    let user =
        text.split_once(':').filter(|it| !text.contains(char::is_control) || it.1.starts_with('{'));
    match user {
        _ if text.starts_with("Bearer ") && !text.contains(char::is_control) => Ok(text.to_owned()),
        _ if text.starts_with('{') => {
            Err(Error::Invalid("put the user before a key in JSON, such as _json_key:{…}".into()))
        }
        Some(_) => Ok(format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(text))),
        _ => Err(Error::Invalid("the value must be USER:PASSWORD or Bearer TOKEN".into())),
    }
}

/// Returns the longest name that is a prefix of the URL, and ends where one of its parts does.
pub fn choose(names: impl Iterator<Item = String>, url: &str) -> Option<String> {
    let url = format!("{url}/");
    let covers = |name: &String| {
        let hub = |name: String, alias| name.replacen(alias, "docker://docker.io/", 1);
        let aliases = [
            "docker://index.docker.io/v1/",
            "docker://index.docker.io/",
            "docker://registry-1.docker.io/",
        ];
        url.starts_with(&aliases.into_iter().fold(format!("{}/", name.trim_end_matches('/')), hub))
    };
    names.filter(covers).max_by_key(String::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_covers_only_whole_parts_of_a_url() {
        let names = ["s3", "s3://lab", "s3://lab/a/", "https://example.org"];
        let chosen = |url| choose(names.iter().map(|it| it.to_string()), url);
        assert_eq!(chosen("s3://lab/ab").unwrap(), "s3://lab");
        assert_eq!(chosen("s3://lab/a").unwrap(), "s3://lab/a/");
        for other in ["s3://lab2/", "https://example.org.test/", "https://example.org:1/"] {
            assert_eq!(chosen(other), None);
        }
    }

    #[test]
    fn scripts_and_profiles_give_the_same_settings() {
        let script = "export AWS_ACCESS_KEY_ID='a'\nAWS_SECRET_ACCESS_KEY=\"b=\"\nAWS_REGION=c";
        let profile = "[x]\r\naws_access_key_id = a\r\naws_secret_access_key = b=\r\nregion=c\r\n";
        assert_eq!(settings(script).unwrap(), settings(profile).unwrap());
        for wrong in ["hunter2", "aws_access_key_id=hunter2", "region=a\nregion=hunter2"] {
            assert!(!settings(wrong).unwrap_err().to_string().contains("hunter2"));
        }
    }
}
