//! The endings with which a placeholder takes a part of a path, as in `{file/.}`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Whole,
    WithoutExtension,
    Name,
    Folder,
    Stem,
}

const ENDINGS: [(&str, Part); 5] = [
    ("", Part::Whole),
    (".", Part::WithoutExtension),
    ("/", Part::Name),
    ("//", Part::Folder),
    ("/.", Part::Stem),
];

impl Part {
    /// Returns each name that the text of a placeholder may mean, with its part. The whole text comes first,
    /// because a column may be named `No.`.
    pub fn readings(text: &str) -> impl Iterator<Item = (&str, Part)> {
        let by_ending = ENDINGS
            .into_iter()
            .filter_map(|(ending, part)| Some((text.strip_suffix(ending)?, part)));
        by_ending.chain((text == "dir").then_some(("path", Part::Folder)))
    }

    #[must_use]
    pub fn of(self, path: &[u8]) -> &[u8] {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let extension_bytes =
            name.iter().rposition(|byte| *byte == b'.').map_or(0, |dot| name.len() - dot);
        match self {
            Part::Whole => path,
            Part::WithoutExtension => &path[..path.len() - extension_bytes],
            Part::Name => name,
            Part::Stem => &name[..name.len() - extension_bytes],
            Part::Folder => {
                let path = without_last_slashes(path);
                let slash = path.iter().rposition(|byte| *byte == b'/');
                slash.map_or(b".", |slash| without_last_slashes(&path[..=slash]))
            }
        }
    }
}

/// Keeps the slash of the root.
fn without_last_slashes(mut path: &[u8]) -> &[u8] {
    while path.len() > 1
        && let Some(rest) = path.strip_suffix(b"/")
    {
        path = rest;
    }
    path
}
