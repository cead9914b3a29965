//! Reads the YAML of a conda environment, and the lines of pip in it.

use saphyr_parser::{Event, Parser, ScanError};

/// The options of pip that name another list.
const LISTS: [&str; 4] = ["--requirement", "--constraint", "-r", "-c"];

/// The texts of an environment's file.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// The names and values of the section `variables:`.
    pub(super) variables: Vec<(String, String)>,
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
    pub(super) fn of_yaml(text: &str) -> Result<Content, ScanError> {
        let (mut content, mut of_variables) = (Content::default(), Vec::new());
        let (mut depth, mut section, mut anchors) = (0, String::new(), Vec::new());
        for event in Parser::new_from_str(text) {
            let text = match event?.0 {
                Event::MappingStart(..) | Event::SequenceStart(..) => {
                    depth += 1;
                    continue;
                }
                Event::MappingEnd | Event::SequenceEnd => {
                    depth -= 1;
                    continue;
                }
                Event::Scalar(text, _, anchor, _) => {
                    anchors.extend((anchor != 0).then(|| (anchor, text.to_string())));
                    text.into_owned()
                }
                Event::Alias(anchor) => anchors
                    .iter()
                    .find(|it| it.0 == anchor)
                    .map(|it| it.1.clone())
                    .unwrap_or_default(),
                _ => continue,
            };
            match depth {
                0 | 1 => section = text,
                2 if section == "variables" => of_variables.push(text),
                _ => content.lines += &format!("{text}\n"),
            }
        }
        let pairs = of_variables.chunks_exact(2);
        content.variables = pairs.map(|it| (it[0].clone(), it[1].clone())).collect();
        Ok(content)
    }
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
