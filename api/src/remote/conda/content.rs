//! Reads the YAML of a conda environment, and the lines of pip in it.

use std::collections::BTreeMap;
use std::ops::Range;

use saphyr_parser::{Event, Parser, ScanError};

/// The options of pip that name another list.
const LISTS: [&str; 4] = ["--requirement", "--constraint", "-r", "-c"];

/// The number of texts from which aliases are left out. They could multiply a short file without end.
const TEXTS: usize = 100_000;

/// The texts of an environment's file.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// The names and values of the section `variables:`.
    pub(super) variables: BTreeMap<String, String>,
    /// All other texts, each on a line. Those of pip are among them.
    pub(super) lines: String,
}

/// A file or folder that a line of pip names.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Named {
    List(String),
    Editable,
    /// The text may as well be the name of a package in an index.
    Package(String),
}

impl Content {
    /// Reads the first document, as micromamba does.
    pub(super) fn of_yaml(text: &str) -> Result<Content, ScanError> {
        let texts =
            texts_of(text).or_else(|it| texts_of(&with_indented_brackets(text)).or(Err(it)))?;
        let mut content = Content::default();
        let mut of_variables = Vec::new();
        let mut section = "";
        for (depth, text) in &texts {
            match depth {
                0 | 1 => section = text,
                2 if section == "variables" => of_variables.push(text.clone()),
                _ => content.lines += &format!("{text}\n"),
            }
        }
        let pairs = of_variables.chunks_exact(2);
        content.variables = pairs.map(|it| (it[0].clone(), it[1].clone())).collect();
        Ok(content)
    }
}

/// Returns each text of the first document with its depth. An alias repeats the texts of its anchor.
fn texts_of(yaml: &str) -> Result<Vec<(usize, String)>, ScanError> {
    // An anchor has its depth and its texts. An open node has its anchor and its first text.
    let mut texts = Vec::new();
    let mut anchors = BTreeMap::new();
    let mut open = Vec::new();
    for event in Parser::new_from_str(yaml) {
        let (anchor, first) = match event?.0 {
            Event::MappingStart(anchor, _) | Event::SequenceStart(anchor, _) => {
                open.push((anchor, texts.len()));
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => open.pop().unwrap_or_default(),
            Event::Scalar(text, _, anchor, _) => {
                texts.push((open.len(), text.into_owned()));
                (anchor, texts.len() - 1)
            }
            Event::Alias(anchor) if texts.len() < TEXTS => {
                let (depth, range): (usize, Range<usize>) =
                    anchors.get(&anchor).cloned().unwrap_or_default();
                let moved = |it: &(usize, String)| (it.0 - depth + open.len(), it.1.clone());
                texts.extend(Vec::from_iter(texts[range].iter().map(moved)));
                continue;
            }
            Event::DocumentEnd => break,
            _ => continue,
        };
        anchors.insert(anchor, (open.len(), first..texts.len()));
    }
    Ok(texts)
}

/// Indents the lines between brackets. YAML demands that, and micromamba does not.
fn with_indented_brackets(yaml: &str) -> String {
    let mut depth = 0;
    let indented = yaml.lines().map(|line| {
        let indent = if depth > 0 { 32 } else { 0 };
        let code = line.split('#').next().unwrap_or_default();
        depth += code.matches(['[', '{']).count();
        depth = depth.saturating_sub(code.matches([']', '}']).count());
        format!("{:indent$}{line}\n", "")
    });
    indented.collect()
}

/// Returns what the lines of a list name, as pip reads them.
pub(super) fn named_in(list: &str) -> Vec<Named> {
    // A backslash continues a line, but no comment.
    let lines = list.split_inclusive('\n');
    let lines =
        lines.map(|it| it.strip_suffix("\\\n").filter(|it| !it.contains('#')).unwrap_or(it));
    let joined = String::from_iter(lines).replace('\t', " ");
    let mut all = Vec::new();
    for line in joined.lines().filter_map(|it| it.split(" #").next()).map(str::trim) {
        if line.starts_with('-') {
            all.extend(named_by_options(shlex::split(line).unwrap_or_default()));
        } else if !line.starts_with('#') {
            all.push(Named::Package(place_of(line).into()));
        }
    }
    all
}

fn named_by_options(words: Vec<String>) -> impl Iterator<Item = Named> {
    let mut words = words.into_iter();
    std::iter::from_fn(move || {
        loop {
            let word = words.next()?;
            if word.starts_with("-e") || word.starts_with("--editable") {
                return Some(Named::Editable);
            }
            match LISTS.iter().find_map(|it| word.strip_prefix(it)) {
                Some("") => return words.next().map(Named::List),
                Some(name) => return Some(Named::List(name.trim_start_matches('=').into())),
                None => {}
            }
        }
    })
}

/// Returns the path or URL in a requirement such as `name[extra] @ URL#sha256=1 ; marker --hash=1`.
fn place_of(requirement: &str) -> &str {
    let ends = [" --", ";", "#"].iter().filter_map(|it| requirement.find(it));
    let place = requirement[..ends.min().unwrap_or(requirement.len())].trim_end();
    let url =
        place.split_once('@').map(|it| it.1.trim_start()).filter(|it| it.starts_with("file:"));
    let place = url.unwrap_or(place);
    place.strip_suffix(']').and_then(|it| it.rsplit_once('[')).map_or(place, |it| it.0)
}
