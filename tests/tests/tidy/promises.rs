//! Keeps the promised interface of the crate `client` from growing by accident.

use std::collections::BTreeSet;

use crate::none;
use crate::source::{root, tree};

const KEYWORDS: [&str; 8] = ["fn", "struct", "enum", "trait", "type", "const", "static", "async"];

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .filter(|word| !word.is_empty())
}

/// Lists the public items of a formatted file that are not hidden, as `NAME` or `TYPE::NAME`.
fn promised_items(text: &str) -> Vec<String> {
    let mut items = Vec::new();
    let mut owner = String::new();
    let mut is_block_hidden = false;
    let mut is_hidden = false;
    for line in text.lines().take_while(|line| *line != "mod tests {") {
        let code = line.trim();
        if code.starts_with("#[") || code.starts_with("///") {
            is_hidden |= code == "#[doc(hidden)]";
            continue;
        }
        if line.starts_with("impl") && !line.ends_with("{}") {
            let name =
                words(line).find(|word| word.len() > 1 && word.starts_with(char::is_uppercase));
            owner = format!("{}::", name.unwrap_or_default());
            is_block_hidden = is_hidden;
        } else if line == "}" {
            owner.clear();
            is_block_hidden = false;
        } else if let Some(rest) = code.strip_prefix("pub ")
            && words(rest).next().is_some_and(|word| KEYWORDS.contains(&word))
            && !is_hidden
            && !is_block_hidden
        {
            items.extend(
                words(rest)
                    .find(|word| !KEYWORDS.contains(word))
                    .map(|name| format!("{owner}{name}")),
            );
        }
        is_hidden = false;
    }
    items
}

#[test]
fn the_client_promises_exactly_what_is_released() {
    let released = std::fs::read_to_string(root().join("tests/released/client-items.txt")).unwrap();
    let released = BTreeSet::from_iter(released.lines().map(str::to_owned));
    let files = tree().into_iter().filter(|file| file.path.starts_with("client/src/"));
    let items = BTreeSet::from_iter(files.flat_map(|file| promised_items(&file.text)));
    none(
        "a new public item of `client` without #[doc(hidden)]",
        items.difference(&released).cloned().collect(),
    );
    none(
        "a released item of `client` that is gone or hidden",
        released.difference(&items).cloned().collect(),
    );
}

#[test]
fn hidden_items_and_blocks_are_not_promised() {
    let text = "#[doc(hidden)]\nimpl Client {\n    pub fn a() {}\n}\n\
                impl Client {\n    #[doc(hidden)]\n    pub fn b() {}\n    pub const fn c() {}\n}\npub struct D;\n";
    assert_eq!(promised_items(text), ["Client::c", "D"]);
}
