//! Finds the columns that placeholders name.

use std::collections::{BTreeSet, HashMap};

use template::{Part, Slots, command, placeholders, shell};

use crate::error::{Error, Result};

/// The placeholders that need no column.
pub(super) const BUILT_IN: [&str; 3] = ["line", "index", "task"];

/// The header of a table.
#[derive(Debug)]
pub struct Columns<'a> {
    exact: HashMap<&'a str, Vec<u32>>,
    loose: HashMap<String, Vec<u32>>,
    /// The number of columns that are the sources of `:::`. Their names are 1, 2 and so on.
    item_count: u32,
}

impl<'a> Columns<'a> {
    #[must_use]
    pub fn of(header: &'a [String]) -> Columns<'a> {
        let mut columns = Columns { exact: HashMap::new(), loose: HashMap::new(), item_count: 0 };
        for (position, name) in (0..).zip(header).filter(|(_, name)| !name.is_empty()) {
            columns.exact.entry(name).or_default().push(position);
            columns.loose.entry(loosely(name)).or_default().push(position);
            if position == columns.item_count && *name == (position + 1).to_string() {
                columns.item_count += 1;
            }
        }
        columns
    }

    /// Returns true if the rows are the items of `:::`.
    pub(crate) fn are_items(&self) -> bool {
        self.item_count > 0
    }

    /// Completes a command for items as `remuda run` reads it: one word is for a shell, and the item ends a command
    /// without a placeholder. With `has_script`, the words are only arguments.
    pub(crate) fn command_of_items(
        &self,
        mut typed: Vec<Vec<u8>>,
        has_script: bool,
    ) -> Result<Vec<Vec<u8>>> {
        let is_known = |name: &str| name == "#" || !matches!(self.find(name), Ok(None));
        let has_placeholder = |position| {
            let found = match &typed[..] {
                [text] if !has_script => Slots::of_script(text, &is_known),
                _ => Slots::of_word(&typed, position, &is_known),
            };
            found.all.iter().any(|slot| slot.is_known || slot.name.starts_with("input:"))
        };
        if !(0..typed.len()).any(has_placeholder) {
            typed = command::with_item(&typed)?;
        }
        if !has_script {
            let start: &[&str] = match &typed[..] {
                [_] => &["bash", "-c"],
                // Workers fill only the arguments of a program.
                [first, ..]
                    if first.contains(&b'{') || shell::split_assignment(first).is_some() =>
                {
                    &["env"]
                }
                _ => &[],
            };
            typed.splice(..0, start.iter().map(|word| word.as_bytes().to_vec()));
        }
        Ok(typed)
    }

    /// Returns the positions that a name means: at most one, except for `{}`. An exact name comes first, and then one
    /// in another letter case or behind a `#`.
    pub fn positions(&self, name: &str) -> Result<Vec<u32>> {
        if name.is_empty() {
            return Ok((0..self.item_count).collect());
        } else if let Ok(number @ ..0) = name.parse::<i32>() {
            return Ok(Vec::from_iter(self.item_count.checked_add_signed(number)));
        }
        let loose = || if BUILT_IN.contains(&name) { None } else { self.loose.get(&loosely(name)) };
        let positions = self.exact.get(name).or_else(loose).cloned().unwrap_or_default();
        if positions.len() > 1 {
            return Err(Error::invalid(format!("two columns of the table are named {name}"))
                .with_hint("rename one"));
        }
        Ok(positions)
    }

    /// Returns the name in a placeholder that means columns, without the ending of a part, and their positions.
    pub fn find<'t>(&self, placeholder: &'t str) -> Result<Option<(&'t str, Vec<u32>)>> {
        for (name, _) in Part::readings(placeholder) {
            let positions = self.positions(name)?;
            if !positions.is_empty() {
                return Ok(Some((name, positions)));
            }
        }
        Ok(None)
    }

    /// Returns the position of each column that these placeholders use, with their spelling of its name.
    pub(crate) fn used(&self, placeholders: &BTreeSet<&str>) -> Result<Vec<(u32, String)>> {
        let mut used = BTreeSet::new();
        // The worker knows a job of items by the empty one.
        for placeholder in placeholders.iter().chain(&[""]) {
            let Some((name, positions)) = self.find(placeholder)? else { continue };
            if BUILT_IN.contains(&name) {
                let text = format!(
                    "a column of the table is named {name}, but {{{name}}} has a meaning of its own"
                );
                return Err(Error::invalid(text).with_hint("rename the column"));
            }
            used.extend(positions.into_iter().map(|position| (position, name.to_owned())));
        }
        Ok(used.into_iter().collect())
    }
}

/// Upper case also makes ß and SS equal.
fn loosely(name: &str) -> String {
    let unmarked = name.trim_start_matches(['#', ' ']);
    if unmarked.is_empty() { name } else { unmarked }.to_uppercase()
}

/// Returns the placeholders of a command and of its paths that may name columns. They show which row is the header.
pub fn wanted_names(words: &[Vec<u8>], paths: impl Iterator<Item: AsRef<str>>) -> Vec<String> {
    // A name with blanks is no word, but the code of a program seldom equals a cell.
    let may_be_meant = |slot: &template::Slot| {
        slot.is_surely_meant()
            || slot.name.starts_with(char::is_alphabetic)
                && !placeholders::looks_like_name(&slot.name)
    };
    let slots = command::slots(words, &|_| false).into_iter().filter(may_be_meant);
    let mut names = Vec::from_iter(slots.map(|slot| slot.name));
    for path in paths {
        names.extend(placeholders::names(path.as_ref()).map(String::from));
    }
    names.retain(|name| !name.starts_with("input:"));
    names.sort();
    names.dedup();
    names
}
