//! Finds the functions that bash has exported with `export -f`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

const PREFIX: &str = "BASH_FUNC_";

pub(crate) fn has_any() -> bool {
    std::env::vars_os().any(|(name, _)| name.as_bytes().starts_with(PREFIX.as_bytes()))
}

/// Returns the variable that holds a function, with its value.
pub(crate) fn find(name: &[u8]) -> Option<(String, OsString)> {
    let variable = format!("{PREFIX}{}%%", str::from_utf8(name).ok()?);
    std::env::var_os(&variable).map(|definition| (variable, definition))
}

/// Returns the variables of the functions that these texts name, and of those that they name in turn.
pub(crate) fn named_in(mut texts: Vec<Vec<u8>>) -> BTreeMap<String, OsString> {
    let mut found = BTreeMap::new();
    while let Some(text) = texts.pop() {
        for (variable, definition) in
            text.split(|byte| !template::shell::is_plain(&[*byte])).filter_map(find)
        {
            if found.insert(variable, definition.clone()).is_none() {
                texts.push(definition.as_bytes().to_vec());
            }
        }
    }
    found
}
