//! Suggests the intended name for a misspelled one.

/// Returns the candidate closest to `name`, or the first of several equally close ones.
///
/// The candidate must be at most two edits away, and fewer edits than `name` has letters. An edit
/// inserts, deletes or replaces a letter, or swaps two adjacent letters.
#[must_use]
pub fn nearest<'a>(name: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let most = 2.min(name.chars().count().saturating_sub(1));
    let near =
        candidates.iter().map(|candidate| (strsim::osa_distance(name, candidate), *candidate));
    let near = near.filter(|(changes, _)| *changes <= most);
    near.min_by_key(|(changes, _)| *changes).map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_names_are_suggested() {
        let keys = ["slots", "share", "ports"];
        assert_eq!(nearest("slotz", &keys), Some("slots"));
        assert_eq!(nearest("prots", &keys), Some("ports"));
        assert_eq!(nearest("user", &keys), None);
        assert_eq!(nearest("s", &["a", "b"]), None, "a single letter may be anything");
        assert_eq!(nearest("slots", &[]), None);
    }
}
