//! Finds the language and the time zone of this shell, for tasks on a cluster.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use proto::mirror::{ZONES, is_language_variable};

const LOCAL_ZONE: &str = "/etc/localtime";

/// An image has its own language.
pub(crate) fn variables(has_image: bool) -> Vec<(String, OsString)> {
    let travels = |name: &OsString| !has_image && (is_language_variable(name) || name == "LOCPATH");
    let own = std::env::vars_os().filter(|(name, _)| travels(name));
    let mut all = Vec::from_iter(own.filter_map(|(name, it)| Some((name.into_string().ok()?, it))));
    all.push(("TZ".to_owned(), std::env::var_os("TZ").unwrap_or_else(|| local_zone().into())));
    all
}

/// Returns the compiled locales that these variables name, and that lie in the C library's own folder.
pub(super) fn locales_in(variables: &[(String, OsString)]) -> Vec<String> {
    let has_own_folder = variables.iter().any(|(name, _)| name == "LOCPATH");
    let values = variables.iter().filter(|(name, _)| is_language_variable(name.as_ref()));
    let mut names =
        Vec::from_iter(values.filter_map(|(_, value)| value.to_str()).map(str::to_owned));
    names.retain(|name| {
        !has_own_folder && !name.is_empty() && !name.contains('/') && node::locale::exists(name)
    });
    names
}

/// Returns the file of the time zone that these variables name, if it needs one.
pub(super) fn zone_in(variables: &[(String, OsString)]) -> Option<String> {
    let (_, value) = variables.iter().rfind(|(name, _)| name == "TZ")?;
    let name = value.to_str()?.trim_start_matches(':');
    let is_name = name != "UTC" && !name.starts_with('/') && !name.contains("..");
    (is_name && Path::new(ZONES).join(name).is_file()).then(|| name.to_owned())
}

/// Returns a value of `TZ` for this machine's own zone.
fn local_zone() -> String {
    let real = fs::canonicalize(LOCAL_ZONE).unwrap_or_default();
    match real.to_string_lossy().split_once("/zoneinfo/") {
        Some((_, "UTC" | "Etc/UTC")) => "UTC".to_owned(),
        Some((_, name)) => name.to_owned(),
        // The last line of a zone's file has its present rule.
        None => {
            let bytes = fs::read(LOCAL_ZONE).unwrap_or_default();
            let rule = bytes.rsplit(|byte| *byte == b'\n').nth(1).unwrap_or(b"UTC");
            String::from_utf8_lossy(rule).into_owned()
        }
    }
}
