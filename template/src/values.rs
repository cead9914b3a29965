//! The values of `{index}`, `{line}` and the columns in one task of a job that is no flow.

use proto::description::Options;

use crate::command::{fill_arguments, values_of};

/// The name of the columns that `{}` stands for.
const ITEM: &str = "";

#[derive(Clone, Debug)]
pub struct PlaceholderValues {
    /// The task's number.
    pub index: String,
    /// `None` if the job has no lines. A row has tabs between its fields.
    pub line: Option<Vec<u8>>,
    /// The other names with their values.
    fields: Vec<(String, Vec<u8>)>,
    /// See [`Options::quotes_values`].
    quotes_values: bool,
}

impl PlaceholderValues {
    /// Returns the values of a task with this stored line.
    #[must_use]
    pub fn new(options: &Options, index: u64, mut line: Option<Vec<u8>>) -> PlaceholderValues {
        let mut fields = Vec::new();
        if let (Some(columns), Some(line)) = (&options.columns, &mut line) {
            let cells = Vec::from_iter(line.split(|byte| *byte == 0));
            for (position, name) in columns {
                let cell = cells.get(*position as usize).copied().unwrap_or_default();
                fields.push((name.clone(), cell.to_vec()));
            }
            if columns.iter().any(|(_, name)| name == ITEM) {
                fields.push(("#".to_owned(), index.saturating_add(1).to_string().into_bytes()));
            }
            line.iter_mut().filter(|byte| **byte == 0).for_each(|byte| *byte = b'\t');
        }
        PlaceholderValues {
            index: index.to_string(),
            line,
            fields,
            quotes_values: options.quotes_values,
        }
    }

    pub fn add(&mut self, name: impl Into<String>, value: Vec<u8>) {
        self.fields.push((name.into(), value));
    }

    /// Iterates over the names and their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let line = self.line.as_deref().map(|line| ("line", line));
        let fields = self.fields.iter().map(|(name, value)| (name.as_str(), value.as_slice()));
        [("index", self.index.as_bytes())].into_iter().chain(line).chain(fields)
    }

    fn lookup(&self, wanted: &str) -> Option<Vec<&[u8]>> {
        let values = self.iter().filter(|(name, _)| *name == wanted).map(|(_, value)| value);
        Some(Vec::from_iter(values)).filter(|values| !values.is_empty())
    }

    /// Returns the placeholders of a path or pattern that have a value, each with its braces.
    #[must_use]
    pub fn places_in(&self, text: &[u8]) -> Vec<(String, Vec<u8>)> {
        let mut places = Vec::new();
        for opened in text.split(|byte| *byte == b'{').skip(1) {
            let Some(end) = opened.iter().position(|byte| *byte == b'}') else { continue };
            let name = String::from_utf8_lossy(&opened[..end]);
            let lookup = |name: &str| self.lookup(name);
            let values = if self.quotes_values { values_of(&name, &lookup) } else { lookup(&name) };
            places.extend(values.map(|values| (format!("{{{name}}}"), values.join(&b' '))));
        }
        places
    }

    /// Fills a path. Returns `None` if the result is longer than `space`.
    #[must_use]
    pub fn fill(&self, text: &[u8], space: usize) -> Option<Vec<u8>> {
        let places = self.places_in(text);
        substitute(
            text,
            &Vec::from_iter(places.iter().map(|(name, value)| (&**name, &**value))),
            space,
        )
    }

    /// Returns the arguments of a command, whose first word is its program. The error is a message for the user.
    pub fn fill_arguments(
        &self,
        words: &[Vec<u8>],
        mut space: usize,
    ) -> Result<Vec<Vec<u8>>, String> {
        if self.quotes_values {
            return fill_arguments(words, &|name| self.lookup(name));
        }
        let mut arguments = Vec::new();
        for word in words.iter().skip(1) {
            let filled = self.fill(word, space);
            let filled =
                filled.ok_or("with their values, the arguments are longer than Linux takes")?;
            space -= filled.len();
            arguments.push(filled);
        }
        Ok(arguments)
    }
}

/// Replaces every placeholder in `argument` with its value, without rescanning the values. Returns
/// `None` if the result is longer than `space`.
#[must_use]
pub fn substitute(argument: &[u8], places: &[(&str, &[u8])], space: usize) -> Option<Vec<u8>> {
    let mut result = Vec::with_capacity(argument.len());
    let mut rest = argument;
    while result.len() <= space
        && let Some((&first, behind)) = rest.split_first()
    {
        let found = places.iter().find_map(|(place, value)| {
            rest.strip_prefix(place.as_bytes()).map(|behind| (behind, *value))
        });
        if let Some((behind, value)) = found {
            result.extend_from_slice(value);
            rest = behind;
        } else {
            result.push(first);
            rest = behind;
        }
    }
    (result.len() <= space).then_some(result)
}

#[cfg(test)]
mod tests {
    use super::substitute;

    #[test]
    fn every_placeholder_is_replaced_and_nothing_else() {
        let index: (&str, &[u8]) = ("{index}", b"12");
        let line: (&str, &[u8]) = ("{line}", b"a {index} \xff");
        for (argument, wanted) in [
            ("{index}", &b"12"[..]),
            ("a{index}b{index}{index}", b"a12b1212"),
            ("{{index}}", b"{12}"),
            ("{index", b"{index"),
            ("{Index}", b"{Index}"),
            ("<{line}>{index}", b"<a {index} \xff>12"),
            ("", b""),
        ] {
            let filled = substitute(argument.as_bytes(), &[index, line], wanted.len());
            assert_eq!(filled.as_deref(), Some(wanted));
        }
        let filled = substitute(b"{line} {index}", &[index], 100);
        assert_eq!(filled.as_deref(), Some(&b"{line} 12"[..]));
        assert_eq!(substitute(&b"{index}".repeat(1 << 20), &[index], 100), None);
    }
}
