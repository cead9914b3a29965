//! Finds the functions that a shell's text defines.

use std::collections::BTreeMap;

/// Returns their bodies by their names.
pub(super) fn functions_in(text: &str) -> BTreeMap<&str, &str> {
    let mut functions = BTreeMap::new();
    for brackets in [['{', '}'], ['(', ')']] {
        // The open brackets, each with its position, and the name of the function that it begins.
        let mut open = Vec::new();
        for (position, bracket) in text.match_indices(brackets) {
            if bracket.starts_with(brackets[0]) {
                open.push((position, defined_name(&text[..position])));
            } else if let Some((start, Some(name))) = open.pop()
                // The parentheses of `function NAME()` are no body.
                && position > start + 1
            {
                functions.insert(name, &text[start + 1..position]);
            }
        }
    }
    functions
}

/// Returns a text without the bodies of its functions, in which `$1` means something else.
pub(super) fn outside_functions(text: &str) -> String {
    let mut bodies = Vec::from_iter(functions_in(text).into_values());
    // One may lie in another.
    bodies.sort_by_key(|body| std::cmp::Reverse(body.len()));
    bodies.into_iter().fold(text.to_owned(), |text, body| {
        text.replace(&format!("{{{body}}}"), "").replace(&format!("({body})"), "")
    })
}

/// Returns the name in `NAME()` or `function NAME` at the end of a text.
fn defined_name(text: &str) -> Option<&str> {
    let text = text.trim_end();
    let without_parentheses = text.strip_suffix("()").map(str::trim_end);
    let text = without_parentheses.unwrap_or(text);
    let before = text.trim_end_matches(|it: char| it.is_alphanumeric() || "_-".contains(it));
    let is_defined = without_parentheses.is_some() || before.trim_end().ends_with("function");
    Some(&text[before.len()..]).filter(|name| is_defined && !name.is_empty())
}
