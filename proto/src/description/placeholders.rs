//! Replaces `{index}`, `{line}` and column names with the values of one task.

/// The values of `{index}`, `{line}` and the columns of a table in one task.
#[derive(Clone, Debug)]
pub struct PlaceholderValues {
    /// The task's number.
    pub index: String,
    /// `None` if the job has no lines. A row has tabs between its fields.
    pub line: Option<Vec<u8>>,
    /// The other placeholders with their values.
    fields: Vec<(String, Vec<u8>)>,
}

impl PlaceholderValues {
    /// Returns the values of a task with this stored line. `columns` are those of
    /// [`Options`](super::Options).
    #[must_use]
    pub fn new(
        columns: Option<&[(u32, String)]>,
        index: u64,
        mut line: Option<Vec<u8>>,
    ) -> PlaceholderValues {
        let mut fields = Vec::new();
        if let (Some(columns), Some(line)) = (columns, &mut line) {
            let field =
                |at: u32| line.split(|it| *it == 0).nth(at as usize).unwrap_or_default().to_vec();
            fields.extend(columns.iter().map(|(at, name)| (format!("{{{name}}}"), field(*at))));
            line.iter_mut().filter(|it| **it == 0).for_each(|it| *it = b'\t');
        }
        PlaceholderValues { index: index.to_string(), line, fields }
    }

    /// Adds a placeholder, which is given with its braces.
    pub fn add(&mut self, placeholder: String, value: Vec<u8>) {
        self.fields.push((placeholder, value));
    }

    /// Substitutes the values into `text`. Returns `None` if the result is longer than `space`.
    #[must_use]
    pub fn fill(&self, text: &[u8], space: usize) -> Option<Vec<u8>> {
        substitute(text, &self.places(), space)
    }

    /// Returns each placeholder with its value.
    #[must_use]
    pub fn places(&self) -> Vec<(&str, &[u8])> {
        let line = self.line.as_ref().map(|line| ("{line}", line.as_slice()));
        let fields = self.fields.iter().map(|(place, field)| (place.as_str(), field.as_slice()));
        [("{index}", self.index.as_bytes())].into_iter().chain(line).chain(fields).collect()
    }
}

/// Returns the placeholder for the path of an input.
#[must_use]
pub fn input_placeholder(name: &str) -> String {
    format!("{{input:{name}}}")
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

/// The longest path that Linux accepts.
pub const PATH_BYTES: usize = 4095;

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
