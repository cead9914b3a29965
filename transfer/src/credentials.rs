//! Reads the secrets that are named by a URL. No error repeats a value.

use std::collections::BTreeMap;

use base64::Engine;

use crate::error::{Error, Result};

pub(crate) const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(crate) const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub(crate) const TOKEN: &str = "AWS_SESSION_TOKEN";
pub(crate) const ENDPOINT: &str = "AWS_ENDPOINT_URL";
pub(crate) const REGION: &str = "AWS_REGION";

/// The names that Amazon's tools read, and what they set. A later one overrides an earlier one.
const NAMES: [(&str, &str); 8] = [
    (KEY_ID, KEY_ID),
    (SECRET_KEY, SECRET_KEY),
    (TOKEN, TOKEN),
    ("AWS_ENDPOINT", ENDPOINT),
    (ENDPOINT, ENDPOINT),
    ("AWS_ENDPOINT_URL_S3", ENDPOINT),
    ("AWS_DEFAULT_REGION", REGION),
    (REGION, REGION),
];

pub(crate) type Settings = BTreeMap<&'static str, String>;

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

/// Returns the value of a secret for S3, from the variables of this process.
pub fn of_environment() -> Result<String> {
    let found = variables();
    if !found.contains_key(KEY_ID) && !found.contains_key(ENDPOINT) {
        return Err(Error::Invalid(format!(
            "{KEY_ID} and {SECRET_KEY} are not set: export them, and {ENDPOINT} for a server that \
             is not Amazon's"
        )));
    }
    Ok(found.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
}

pub(crate) fn variables() -> Settings {
    let value = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
    NAMES.iter().filter_map(|(name, setting)| Some((*setting, value(name)?))).collect()
}

/// Parses lines of `NAME=VALUE`, as a shell script or one profile of `~/.aws/credentials` has them.
pub(crate) fn settings(text: &str) -> Result<Settings> {
    let mut found = Settings::new();
    let lines = text.split(['\n', '\r']).map(str::trim);
    for line in lines.filter(|it| !it.is_empty() && !it.starts_with(['#', ';', '['])) {
        let (name, value) = line.trim_start_matches("export ").split_once('=').unwrap_or_default();
        let name = format!("AWS_{}", name.trim().to_uppercase().trim_start_matches("AWS_"));
        let value = value.trim().trim_matches(['"', '\'']);
        let Some((_, setting)) = NAMES.iter().find(|it| it.0 == name) else {
            return Err(Error::Invalid(format!(
                "a secret for S3 has lines of NAME=VALUE, with the names {KEY_ID}, {SECRET_KEY}, \
                 {TOKEN}, {ENDPOINT} and {REGION}"
            )));
        };
        if value.is_empty() || !value.bytes().all(|it| it.is_ascii_graphic()) {
            let why = "is empty, or has a space or a character that is not ASCII";
            return Err(Error::Invalid(format!("the value of {name} {why}")));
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
pub(crate) fn authorization(text: &str) -> Result<String> {
    match Some(text.trim()).filter(|it| !it.contains(char::is_control)) {
        Some(text) if text.starts_with("Bearer ") => Ok(text.to_owned()),
        Some(text) if text.contains(':') => {
            Ok(format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(text)))
        }
        _ => Err(Error::Invalid("the value must be USER:PASSWORD or Bearer TOKEN".into())),
    }
}

/// Returns the longest name that is a prefix of the URL, and ends where one of its parts does.
pub(crate) fn choose(names: impl Iterator<Item = String>, url: &str) -> Option<String> {
    let url = format!("{url}/");
    let covers = |name: &String| url.starts_with(&format!("{}/", name.trim_end_matches('/')));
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
