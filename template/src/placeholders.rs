//! Finds and fills the named placeholders in paths and patterns.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::part::Part;
use crate::pattern::{escape, expand_braces};

/// Values by the names of their placeholders.
pub type Values = BTreeMap<String, String>;

/// Iterates over the texts in braces that may be names, each with its range. `${name}` belongs to the shell.
pub fn find(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    text.match_indices('{').filter_map(|(start, _)| {
        let (name, _) = text[start + 1..].split_once('}')?;
        let is_name =
            !name.is_empty() && !name.contains(['{', ',']) && !text[..start].ends_with('$');
        is_name.then(|| (start..start + name.len() + 2, name))
    })
}

/// Iterates over all texts in braces, also those of `{}` and `{a,b}`.
pub fn braces_in(path: &str) -> impl Iterator<Item = &str> {
    path.split('{').skip(1).filter_map(|opened| Some(opened.split_once('}')?.0))
}

/// Returns true for a text that looks like a name, perhaps with the ending of a [`Part`].
#[must_use]
pub fn looks_like_name(text: &str) -> bool {
    Part::readings(text).any(|(name, _)| {
        name.starts_with(char::is_alphabetic)
            && !name.contains("..")
            && name.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter))
    })
}

pub fn names(text: &str) -> impl Iterator<Item = &str> {
    find(text).map(|(_, name)| name)
}

/// Replaces the placeholders that have a value.
pub fn fill(text: &str, mut value_of: impl FnMut(&str) -> Option<String>) -> String {
    let mut filled = String::new();
    let mut position = 0;
    for (range, name) in find(text) {
        if let Some(value) = value_of(name) {
            filled += &text[position..range.start];
            filled += &value;
            position = range.end;
        }
    }
    filled + &text[position..]
}

/// Fills a pattern, so that each value matches only itself. A name without a value matches any text.
#[must_use]
pub fn fill_pattern(pattern: &str, values: &Values) -> String {
    fill(pattern, |name| {
        Some(values.get(name).map_or("*".into(), |value| escape(value.as_bytes())))
    })
}

/// Adds the parts of a path that stand at the placeholders of its pattern. An earlier one takes as much as it
/// can. Returns `None` if one would be empty, or would differ from a value of its name.
#[must_use]
pub fn capture(pattern: &str, path: &str, known: &Values) -> Option<Values> {
    let mut values = known.clone();
    let alternatives = expand_braces(pattern)?;
    alternatives.iter().any(|pattern| capture_rest(pattern, path, &mut values)).then_some(values)
}

fn capture_rest(pattern: &str, path: &str, values: &mut Values) -> bool {
    let name_end = path.find('/').unwrap_or(path.len());
    let cuts = |end: usize| (0..=end).rev().filter(|cut| path.is_char_boundary(*cut));
    if let Some((range, name)) = find(pattern).next().filter(|(range, _)| range.start == 0) {
        let rest = &pattern[range.end..];
        if let Some(known) = values.get(name) {
            return path
                .strip_prefix(known.as_str())
                .is_some_and(|path| capture_rest(rest, path, values));
        }
        for cut in cuts(name_end).filter(|cut| *cut > 0) {
            values.insert(name.to_owned(), path[..cut].to_owned());
            if capture_rest(rest, &path[cut..], values) {
                return true;
            }
        }
        values.remove(name);
        return false;
    }
    if let Some(rest) = pattern.strip_prefix("**/") {
        let mut starts = cuts(path.len()).filter(|cut| *cut == 0 || path[..*cut].ends_with('/'));
        return starts.any(|cut| capture_rest(rest, &path[cut..], values));
    }
    if let Some(rest) = pattern.strip_prefix('*') {
        return cuts(name_end).any(|cut| capture_rest(rest, &path[cut..], values));
    }
    let (Some(wanted), Some(letter)) = (pattern.chars().next(), path.chars().next()) else {
        return pattern.is_empty() && path.is_empty();
    };
    let class_end = if wanted == '[' { pattern.find(']') } else { None };
    let (first, rest) = pattern.split_at(class_end.map_or(wanted.len_utf8(), |end| end + 1));
    let fits = match class_end {
        Some(_) => crate::pattern::Pattern::new(first).matches(letter.to_string().as_bytes()),
        None => wanted == '?' || wanted == letter,
    };
    fits && capture_rest(rest, &path[letter.len_utf8()..], values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_makes_columns() {
        let found = |pattern, path| {
            capture(pattern, path, &Values::new())
                .map(|all| Vec::from_iter(all.into_values()).join(" "))
        };
        assert_eq!(found("in/{a}_R1.{fq,fastq}", "in/x_y_R1.fastq").unwrap(), "x_y");
        assert_eq!(found("**/{a}_L[0-9]_{b}.*", "p/q/é_L1_z.gz").unwrap(), "é z");
        assert_eq!(found("{a}/{a}.txt", "x/x.txt").unwrap(), "x");
        assert_eq!(found("{a}/{a}.txt", "x/y.txt"), None);
        assert_eq!(found("{a}.txt", ".txt"), None);
    }
}
