//! Scans the repository's source text for the tidy rules.
//!
//! It lists the files, separates Rust code from comments and literals, and finds imports, public
//! items and functions. It is a scanner, not a parser: it knows where comments, literals and
//! brackets end, but nothing about types. Macros can fool it, so it catches mistakes but not
//! deliberate evasion.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// A text file that git tracks or would track.
#[derive(Clone)]
pub(crate) struct Source {
    /// The path relative to the repository, separated by `/`.
    pub(crate) path: String,
    /// The content of the file.
    pub(crate) text: String,
    /// For a Rust file, the text with comments and literals blanked out and line numbers preserved.
    /// Empty for other files.
    pub(crate) code: String,
}

impl Source {
    /// Creates a source from its text. Tests of the rules use this for files that are not on disk.
    pub(crate) fn planted(path: &str, text: &str) -> Source {
        let code = if path.ends_with(".rs") { blank(text) } else { String::new() };
        Source { path: path.to_owned(), text: text.to_owned(), code }
    }

    /// Returns true for a Rust file.
    pub(crate) fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Returns true for a file in the I/O-free `logic` module of a tier.
    pub(crate) fn is_logic(&self) -> bool {
        self.path.contains("/src/logic/") || self.path.ends_with("/src/logic.rs")
    }

    /// Finds `words` in the code and in the expanded imports. Returns each hit as `path:line:
    /// word`.
    pub(crate) fn uses_of(&self, words: &[&str]) -> Vec<String> {
        let mut lines: Vec<(usize, String)> =
            self.code.lines().enumerate().map(|(at, line)| (at + 1, line.to_owned())).collect();
        lines.extend(imports(&self.code).into_iter().map(|import| (import.line, import.path)));
        let mut found = Vec::new();
        for (line, text) in lines {
            for word in words.iter().filter(|word| has_word(&text, word)) {
                found.push(format!("{}:{line}: {word}", self.path));
            }
        }
        found.sort();
        found.dedup();
        found
    }
}

/// Returns the root folder of the workspace.
pub(crate) fn root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the tests are a folder of the workspace").to_owned()
}

/// Returns every text file that is tracked, or untracked and not ignored.
pub(crate) fn tree() -> Vec<Source> {
    static TREE: LazyLock<Vec<Source>> = LazyLock::new(read_tree);
    TREE.clone()
}

fn read_tree() -> Vec<Source> {
    let output = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .expect("git runs");
    assert!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
    let names = String::from_utf8(output.stdout).expect("paths are UTF-8");
    let sources: Vec<Source> = names
        .split_terminator('\0')
        // Skip the recorded output of released versions, which must stay byte for byte.
        .filter(|path| !(path.starts_with("tests/released/") && path.contains("/expected/")))
        .filter_map(|path| {
            // Skip binary files, and files that git still lists although they were deleted.
            let bytes = std::fs::read(root().join(path)).ok()?;
            let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))?;
            Some(Source::planted(path, &text))
        })
        .collect();
    assert!(sources.iter().any(|source| source.is_rust()), "the tree has no Rust file");
    sources
}

fn is_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns true if `word` occurs in `line` and is not part of a longer name.
pub(crate) fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        let open = word.starts_with(is_name) && before.is_some_and(is_name);
        let goes_on = word.ends_with(is_name) && after.is_some_and(is_name);
        !open && !goes_on
    })
}

/// Replaces comments and literals with spaces, keeping line breaks.
pub(crate) fn blank(text: &str) -> String {
    let letters: Vec<char> = text.chars().collect();
    let mut code = String::with_capacity(text.len());
    let mut at = 0;
    while at < letters.len() {
        let length = comment_length(&letters, at)
            .or_else(|| raw_string_length(&letters, at))
            .or_else(|| quoted_length(&letters, at));
        let end = (at + length.unwrap_or(1)).min(letters.len());
        for &letter in &letters[at..end] {
            code.push(if length.is_some() && letter != '\n' { ' ' } else { letter });
        }
        at = end;
    }
    code
}

fn comment_length(letters: &[char], at: usize) -> Option<usize> {
    let rest = &letters[at..];
    if rest.starts_with(&['/', '/']) {
        return Some(rest.iter().position(|&letter| letter == '\n').unwrap_or(rest.len()));
    }
    if !rest.starts_with(&['/', '*']) {
        return None;
    }
    let (mut depth, mut length) = (0_usize, 0);
    while length < rest.len() {
        let ahead = &rest[length..];
        if ahead.starts_with(&['/', '*']) {
            depth += 1;
            length += 2;
        } else if ahead.starts_with(&['*', '/']) {
            depth -= 1;
            length += 2;
            if depth == 0 {
                break;
            }
        } else {
            length += 1;
        }
    }
    Some(length)
}

fn raw_string_length(letters: &[char], at: usize) -> Option<usize> {
    let rest = &letters[at..];
    let before = at.checked_sub(1).map(|before| letters[before]);
    if rest[0] != 'r' || before.is_some_and(|letter| is_name(letter) && !"bc".contains(letter)) {
        return None;
    }
    let hashes = rest[1..].iter().take_while(|&&letter| letter == '#').count();
    if rest.get(1 + hashes) != Some(&'"') {
        return None;
    }
    let mut end = vec!['"'];
    end.resize(1 + hashes, '#');
    let body = 2 + hashes;
    let close = rest[body..].windows(end.len()).position(|window| window == end);
    Some(close.map_or(rest.len(), |close| body + close + end.len()))
}

fn quoted_length(letters: &[char], at: usize) -> Option<usize> {
    let rest = &letters[at..];
    let quote = rest[0];
    let is_char = || rest.get(1) == Some(&'\\') || rest.get(2) == Some(&'\'');
    if quote != '"' && !(quote == '\'' && is_char()) {
        return None;
    }
    let mut length = 1;
    while length < rest.len() && rest[length] != quote {
        length += if rest[length] == '\\' { 2 } else { 1 };
    }
    Some(length + 1)
}

/// One imported path, with groups expanded.
#[derive(Debug, PartialEq)]
pub(crate) struct Import {
    /// The line of the `use` statement, from 1.
    pub(crate) line: usize,
    /// The full path, such as `a::b::c`, or `a::b::*` for a glob.
    pub(crate) path: String,
    /// The name under which the file imports the path.
    pub(crate) name: String,
}

/// Returns all imports in the code of a Rust file.
pub(crate) fn imports(code: &str) -> Vec<Import> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("use ") {
        if code[..at].ends_with(is_name) {
            continue;
        }
        let statement = code[at + "use ".len()..].split(';').next().unwrap_or_default();
        let line = code[..at].matches('\n').count() + 1;
        let statement: String = statement.split_whitespace().collect::<Vec<_>>().join(" ");
        write_out("", &statement, line, &mut found);
    }
    found
}

fn write_out(prefix: &str, tree: &str, line: usize, found: &mut Vec<Import>) {
    for part in split_outside_braces(tree) {
        let part = part.trim();
        if let Some((head, rest)) = part.split_once('{') {
            let inner = rest.rsplit_once('}').map_or(rest, |(inner, _)| inner);
            write_out(&format!("{prefix}{}", head.trim()), inner, line, found);
        } else if !part.is_empty() {
            let (path, alias) = part.split_once(" as ").unwrap_or((part, ""));
            let path = format!("{prefix}{path}");
            let path = path.strip_suffix("::self").unwrap_or(&path).to_owned();
            let last = path.rsplit("::").next().unwrap_or_default();
            let name = if alias.is_empty() { last } else { alias }.to_owned();
            found.push(Import { line, path, name });
        }
    }
}

fn split_outside_braces(tree: &str) -> Vec<&str> {
    let (mut parts, mut depth, mut start) = (Vec::new(), 0_usize, 0);
    for (at, letter) in tree.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                parts.push(&tree[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&tree[start..]);
    parts
}

/// Returns the public items of a Rust file as (line, text): signatures, public fields, and whole
/// enums and traits.
///
/// `pub(crate)` items are excluded. The `unreachable_pub` lint ensures that every plain `pub` item
/// is visible to other crates.
pub(crate) fn public_items(code: &str) -> Vec<(usize, &str)> {
    let mut items = Vec::new();
    for (at, _) in code.match_indices("pub ") {
        if code[..at].ends_with(is_name) {
            continue;
        }
        let item = &code[at..];
        let kind = item
            .split_whitespace()
            .skip(1)
            .find(|word| !["async", "const", "unsafe", "extern"].contains(word))
            .unwrap_or_default();
        let end = match kind {
            "enum" | "trait" => item.find('{').map(|open| open + braces_length(&item[open..])),
            "fn" => signature_end(item),
            "struct" | "union" => item.find(['{', ';', '(']),
            "type" | "use" => item.find(';'),
            _ => item.find(['\n', ';', '{', '=']),
        };
        let line = code[..at].matches('\n').count() + 1;
        items.push((line, &item[..end.unwrap_or(item.len())]));
    }
    items
}

/// Returns the offset of the body or semicolon that ends the signature at the start of `code`.
fn signature_end(code: &str) -> Option<usize> {
    let mut depth = 0_usize;
    code.char_indices().find_map(|(at, letter)| {
        match letter {
            '(' | '[' => depth += 1,
            ')' | ']' => depth = depth.saturating_sub(1),
            '{' | ';' if depth == 0 => return Some(at),
            _ => {}
        }
        None
    })
}

/// Returns the length of the braced block at the start of `code`, including the braces.
fn braces_length(code: &str) -> usize {
    let mut depth = 0_usize;
    for (at, letter) in code.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 1 => return at + 1,
            '}' => depth -= 1,
            _ => {}
        }
    }
    code.len()
}

/// Returns the functions of a Rust file as (line, name, number of lines).
pub(crate) fn functions(code: &str) -> Vec<(usize, &str, usize)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("fn ") {
        let rest = &code[at..];
        let Some(open) = signature_end(rest).filter(|&end| rest[end..].starts_with('{')) else {
            continue;
        };
        if code[..at].ends_with(is_name) {
            continue;
        }
        let name = rest["fn ".len()..].split(|letter| !is_name(letter)).next().unwrap_or_default();
        let body = &rest[..open + braces_length(&rest[open..])];
        let line = code[..at].matches('\n').count() + 1;
        found.push((line, name, body.matches('\n').count() + 1));
    }
    found
}

#[test]
fn comments_and_literals_are_blanked() {
    let text = "a(\"x // y\", 'c', '\\'', r#\"q\"r\"#) // HashMap\n/* b /* c */ d */ e::<'l>()";
    let code = blank(text);
    assert_eq!(code.lines().count(), 2);
    let words: Vec<&str> = code.split_whitespace().collect();
    assert_eq!(words, ["a(", ",", ",", ",", ")", "e::<'l>()"]);
}

#[test]
fn grouped_imports_are_expanded() {
    let code = "pub use std::{\n    fs,\n    io::{self, Read as R},\n};\nuse raft::prelude::*;";
    let paths: Vec<String> =
        imports(code).into_iter().map(|i| format!("{} {} {}", i.line, i.path, i.name)).collect();
    let expected = ["1 std::fs fs", "1 std::io io", "1 std::io::Read R", "5 raft::prelude::* *"];
    assert_eq!(paths, expected);
}

#[test]
fn only_whole_words_match() {
    assert!(has_word("a std::net::X", "std::net"));
    assert!(!has_word("mystd::network", "std::net"));
    assert!(!has_word("abcabc", "abc"));
    assert!(has_word("println!(x)", "println!"));
}

#[test]
fn public_items_are_signatures_fields_and_whole_enums() {
    let code = "pub struct A {\n    hidden: B,\n    pub shown: C,\n}\npub enum D { E(F) }\n\
                pub fn g(h: [I; 2]) -> J { K }\npub struct O(P, pub Q);\npub(crate) fn l(m: N) {}\n";
    let shown: Vec<&str> = public_items(code).into_iter().map(|(_, text)| text.trim()).collect();
    let expected = [
        "pub struct A",
        "pub shown: C,",
        "pub enum D { E(F) }",
        "pub fn g(h: [I; 2]) -> J",
        "pub struct O",
        "pub Q)",
    ];
    assert_eq!(shown, expected);
}

#[test]
fn functions_are_listed_with_their_length() {
    let code = "fn a(z: [u8; 2]) {\n    if b {\n    }\n}\ntrait T {\n    fn c(&self);\n}\n";
    assert_eq!(functions(code), [(1, "a", 4)]);
}
