//! Matches patterns against paths: those of `--each-file`, `--output` and all others.
//!
//! The syntax is that of a shell: `*`, `?`, `[a-z]`, `[!a-z]` or `[^a-z]`, `[[:digit:]]` and `\` within a name, `{a,b}`, and `**` for
//! any number of folders. Only a literal dot matches a leading dot. A matching folder is selected
//! with all its contents. Patterns are validated as part of the job's description.
//!
//! Neither `glob` nor `globset` can say that no path below a folder matches, which spares the walk.

/// The most patterns that lists in braces may give.
pub const ALTERNATIVES: usize = 1_000;

/// The classes of POSIX that file names need, as in the locale C.
const NAMED_CLASSES: [(&str, &[(char, char)]); 7] = [
    ("[:digit:]", &[('0', '9')]),
    ("[:lower:]", &[('a', 'z')]),
    ("[:upper:]", &[('A', 'Z')]),
    ("[:alpha:]", &[('a', 'z'), ('A', 'Z')]),
    ("[:alnum:]", &[('0', '9'), ('a', 'z'), ('A', 'Z')]),
    ("[:xdigit:]", &[('0', '9'), ('a', 'f'), ('A', 'F')]),
    ("[:space:]", &[(' ', ' '), ('\t', '\r')]),
];

/// A pattern for paths.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    /// The text itself comes first, because names may have braces too.
    alternatives: Vec<Parts>,
}

/// A pattern without lists in braces.
#[derive(Clone, Debug)]
struct Parts {
    parts: Vec<Part>,
}

/// The pattern for one name of a path.
#[derive(Clone, Debug)]
enum Part {
    /// `**`: any number of names.
    Folders,
    Name(Vec<Token>),
}

/// The pattern for one character of a name.
#[derive(Clone, Debug)]
enum Token {
    /// `*`: any number of characters.
    Any,
    /// `?`
    One,
    Just(char),
    Class {
        is_negated: bool,
        ranges: Vec<(char, char)>,
    },
}

impl Pattern {
    /// Reads a pattern.
    #[must_use]
    pub fn new(text: &str) -> Pattern {
        let part = |part: &str| match part {
            "**" => Part::Folders,
            name => Part::Name(tokens(name)),
        };
        let expanded = expand_braces(text).unwrap_or_default();
        let texts = [text]
            .into_iter()
            .chain(expanded.iter().map(String::as_str).filter(|other| *other != text));
        let alternatives =
            texts.map(|text| Parts { parts: text.split('/').map(part).collect() }).collect();
        Pattern { text: text.to_owned(), alternatives }
    }

    /// Reads the pattern for one name, in which braces are text.
    #[must_use]
    pub fn of_name(text: &str) -> Pattern {
        let parts = vec![Part::Name(tokens(text))];
        Pattern { text: text.to_owned(), alternatives: vec![Parts { parts }] }
    }

    /// Returns it as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns true if it matches this relative path.
    #[must_use]
    pub fn matches(&self, path: &[u8]) -> bool {
        self.alternatives.iter().any(|parts| parts.places(path).last() == Some(&true))
    }

    /// Returns true if it matches a path, or a folder above it.
    #[must_use]
    pub fn selects(&self, path: &[u8]) -> bool {
        let mut folders = (0..path.len()).filter(|end| path[*end] == b'/').map(|end| &path[..end]);
        self.matches(path) || folders.any(|folder| self.matches(folder))
    }

    /// Returns true if the pattern may match something inside this folder.
    #[must_use]
    pub fn reaches_into(&self, path: &[u8]) -> bool {
        self.alternatives
            .iter()
            .any(|parts| parts.places(path).iter().rev().skip(1).any(|&is_here| is_here))
    }
}

impl Parts {
    /// Returns, for each `n`, whether the first `n` parts of the pattern can match the path.
    fn places(&self, path: &[u8]) -> Vec<bool> {
        let mut places = vec![false; self.parts.len() + 1];
        places[0] = true;
        self.skip_folders(&mut places);
        for name in path.split(|&byte| byte == b'/') {
            let mut next = vec![false; places.len()];
            for (at, part) in self.parts.iter().enumerate().filter(|(at, _)| places[*at]) {
                match part {
                    Part::Folders => next[at] |= !name.starts_with(b"."),
                    Part::Name(tokens) => next[at + 1] |= is_name(tokens, name),
                }
            }
            self.skip_folders(&mut next);
            places = next;
        }
        places
    }

    /// Lets each `**` match zero names.
    fn skip_folders(&self, places: &mut [bool]) {
        for (at, part) in self.parts.iter().enumerate() {
            if places[at] && matches!(part, Part::Folders) {
                places[at + 1] = true;
            }
        }
    }
}

/// Expands lists such as `{png,jpg}`. Returns `None` if they give too many patterns.
#[must_use]
pub fn expand_braces(pattern: &str) -> Option<Vec<String>> {
    let mut open = vec![pattern.to_owned()];
    let mut expanded = Vec::new();
    while let Some(text) = open.pop() {
        let innermost = text.match_indices('}').find_map(|(end, _)| {
            let (before, list) = text[..end].rsplit_once('{')?;
            (list.contains(',') && !before.ends_with('\\'))
                .then(|| (before, list, &text[end + 1..]))
        });
        match innermost {
            Some((before, list, after)) => {
                open.extend(list.split(',').map(|word| format!("{before}{word}{after}")))
            }
            None => expanded.push(text),
        }
        if open.len() + expanded.len() > ALTERNATIVES {
            return None;
        }
    }
    Some(expanded)
}

/// Returns the pattern that matches only this text.
#[must_use]
pub fn escape(value: &[u8]) -> String {
    let mut text = String::new();
    for chunk in value.utf8_chunks() {
        for character in chunk.valid().chars() {
            text.extend("*?[]{\\".contains(character).then_some('\\'));
            text.push(character);
        }
        // A pattern is text. This class matches the bytes that are not.
        text.push_str(&"[!\u{1}-\u{10ffff}]".repeat(chunk.invalid().len()));
    }
    text
}

fn tokens(name: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = name.chars();
    while let Some(first) = rest.next() {
        tokens.push(match first {
            '*' => Token::Any,
            '?' => Token::One,
            '\\' => Token::Just(rest.next().unwrap_or('\\')),
            '[' => match class(rest.as_str()) {
                Some((class, behind)) => {
                    rest = behind.chars();
                    class
                }
                None => Token::Just('['),
            },
            other => Token::Just(other),
        });
    }
    tokens
}

/// Parses a character class after its opening bracket, and returns it with the remaining text.
/// Returns `None` if the class is not closed.
fn class(text: &str) -> Option<(Token, &str)> {
    let inner = text.strip_prefix(['!', '^']);
    let is_negated = inner.is_some();
    let mut rest = inner.unwrap_or(text).chars();
    let mut ranges = Vec::new();
    loop {
        let named = NAMED_CLASSES
            .iter()
            .find_map(|(name, own)| Some((rest.as_str().strip_prefix(name)?, own)));
        if let Some((behind, own)) = named {
            ranges.extend_from_slice(own);
            rest = behind.chars();
            continue;
        }
        let low = match rest.next()? {
            ']' if !ranges.is_empty() => {
                return Some((Token::Class { is_negated, ranges }, rest.as_str()));
            }
            '\\' => rest.next()?,
            low => low,
        };
        let mut ahead = rest.clone();
        let high = match (ahead.next(), ahead.next()) {
            (Some('-'), Some(high)) if high != ']' => {
                rest = ahead;
                high
            }
            _ => low,
        };
        ranges.push((low, high));
    }
}

fn is_name(tokens: &[Token], name: &[u8]) -> bool {
    if name.starts_with(b".") && !matches!(tokens.first(), Some(Token::Just('.'))) {
        return false;
    }
    // Invalid UTF-8 bytes match only wildcards and negated classes.
    let mut characters = Vec::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        characters.extend(chunk.valid().chars().map(Some));
        characters.extend(chunk.invalid().iter().map(|_| None));
    }
    let mut token = 0;
    let mut character = 0;
    // The backtracking point of the last `*`: the token after it, and the character at which it
    // currently ends.
    let mut retry = None;
    loop {
        match (tokens.get(token), characters.get(character)) {
            (None, None) => return true,
            (Some(Token::Any), _) => {
                token += 1;
                retry = Some((token, character));
                continue;
            }
            (Some(is), Some(&one)) if is_one(is, one) => {
                (token, character) = (token + 1, character + 1);
                continue;
            }
            _ => {}
        }
        match retry {
            Some((behind, end)) if end < characters.len() => {
                retry = Some((behind, end + 1));
                (token, character) = (behind, end + 1);
            }
            _ => return false,
        }
    }
}

fn is_one(token: &Token, character: Option<char>) -> bool {
    match token {
        Token::Any | Token::One => true,
        Token::Just(just) => character == Some(*just),
        Token::Class { is_negated, ranges } => {
            let is_inside = |it: char| ranges.iter().any(|&(low, high)| (low..=high).contains(&it));
            character.is_some_and(is_inside) != *is_negated
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, meant, not_meant) in [
            ("result.txt", &["result.txt"][..], &["result.tx", "a/result.txt", "result.txt2"][..]),
            ("*", &["a", "a.b", "ä"], &[".hidden", "a/b"]),
            ("*.txt", &["a.txt", "a.txt.txt"], &["a.txt.gz", ".txt", "a/b.txt"]),
            ("a*b*c", &["abc", "aXbYbZc", "abbc"], &["ab", "acb", "abcd"]),
            ("out/*.gz", &["out/a.gz"], &["out/a/b.gz", "a.gz", "out"]),
            ("**/*.o", &["a.o", "x/a.o", "x/y/a.o"], &[".git/a.o", "x/.y/a.o", "a.c"]),
            ("out/**", &["out", "out/a", "out/a/b"], &["outer", "a/out", "out/.a"]),
            ("a/**/z", &["a/z", "a/b/z", "a/b/c/z"], &["a/bz", "az", "a"]),
            (".hid*", &[".hidden"], &["hidden"]),
            ("?x", &["äx", "ax"], &["x", "abx", ".x"]),
            ("[a-c]1", &["a1", "c1"], &["d1", "-1", "1"]),
            ("[!a-c]1", &["d1", "é1"], &["a1", ".1"]),
            ("[]x]", &["]", "x"], &["[", "]x"]),
            ("[a-]", &["a", "-"], &["b"]),
            ("[ab", &["[ab"], &["a", "b"]),
            ("\\*", &["*"], &["a", "\\*"]),
            ("a?", &["ab"], &["a"]),
        ] {
            let it = Pattern::new(pattern);
            assert_eq!(it.text(), pattern);
            for path in meant {
                assert!(it.matches(path.as_bytes()), "{pattern} means {path}");
                let parents = path.match_indices('/').map(|(at, _)| &path[..at]);
                for parent in parents {
                    assert!(it.reaches_into(parent.as_bytes()), "{pattern} reaches into {parent}");
                }
            }
            for path in not_meant {
                assert!(!it.matches(path.as_bytes()), "{pattern} does not mean {path:?}");
            }
        }
        assert!(!Pattern::new("a/*.txt").reaches_into(b"b"));
        assert!(!Pattern::new("*.txt").reaches_into(b"folder"));
        assert!(Pattern::new("?*").matches(b"\xff\xfe") && !Pattern::new("a").matches(b"\xff"));
    }

    #[test]
    fn many_stars_do_not_cause_exponential_time() {
        let pattern = Pattern::new(&"*a".repeat(500));
        assert!(!pattern.matches("a".repeat(255).as_bytes()));
        let pattern = Pattern::new(&format!("{}b", "**/".repeat(300)));
        assert!(!pattern.matches("a/".repeat(200).as_bytes()));
    }
}
