//! Finds the paths of this machine that items and commands name.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use template::pattern::Pattern;
use template::shell::FileWords;

use crate::mirror::paths::{is_hidden, is_of_kernel, is_of_worker, relative};
use crate::mirror::patterns::{folder_above_in, shell_patterns, without_lists};

/// The flags with which common programs are told to leave a path alone.
const EXCLUSIONS: [&str; 5] = ["--exclude", "--exclude-dir", "--ignore", "--ignore-dir", "--hide"];

/// It stands before the number of a byte. It needs no quotes, and no real name is likely to have it.
const ESCAPE: &str = "%_%";

/// A path from the current folder, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Named {
    pub(crate) path: PathBuf,
    pub(crate) source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// An item, or a path of `--include`.
    Value,
    /// A word of the command. It may be a pattern, and brings no folder above this one, as in `cd ..`.
    Word,
}

impl Named {
    /// Returns it as a pattern, if it is a word such as `**/.zarray`.
    pub(crate) fn as_pattern_of_hidden(&self) -> Option<Pattern> {
        let path = self.path.strip_prefix(".").unwrap_or(&self.path);
        if self.source != Source::Word {
            return None;
        }
        let text = path.to_str()?;
        path.iter().any(is_hidden).then(|| Pattern::new(text))
    }

    /// Returns true for an entry that the current folder may not bring along, or a link that may lead to one.
    pub(crate) fn may_lie_elsewhere(&self) -> bool {
        self.path.iter().any(|part| part == ".." || is_hidden(part)) || self.path.is_symlink()
    }
}

/// Returns true if a value is a path of this machine. One that does not exist yet may be a result, or the
/// start of several names. It may also be a command, if it begins with a program.
pub(crate) fn is_path(value: &[u8]) -> bool {
    let path = Path::new(OsStr::from_bytes(value));
    let is_data_folder = |folder: &Path| folder != "/" && !is_of_worker(folder) && folder.is_dir();
    let mut words = value.split(|byte| template::shell::ends_word(*byte)).map(OsStr::from_bytes);
    path.exists()
        || path.parent().is_some_and(is_data_folder)
            && !words.next().is_some_and(|first| Path::new(first).is_file())
}

/// Returns the paths that a value may name. A worker has no absolute paths of this machine, so such a value
/// becomes relative. It leads up to the root and down again, because programs use the names on that way.
pub(crate) fn name_item(value: &mut Vec<u8>, folder: &Path) -> Vec<Named> {
    let named = |path| Named { path, source: Source::Value };
    let typed = PathBuf::from(OsStr::from_bytes(value));
    if typed.is_relative() {
        return vec![named(typed)];
    }
    let is_here = is_path(value) || typed.starts_with(folder);
    if !is_here || is_of_kernel(&typed) {
        return Vec::new();
    }
    // The shell may know the current folder by a path with links.
    let parent = typed.parent().and_then(|parent| parent.canonicalize().ok());
    let real = parent.zip(typed.file_name()).map(|(parent, name)| parent.join(name));
    let real = real.unwrap_or_else(|| typed.clone());
    let to_root = relative(Path::new("/"), folder);
    *value = [to_root.as_os_str().as_bytes(), value].concat();
    let with_links = (real != typed).then(|| OsStr::from_bytes(value).into());
    [relative(&real, folder)].into_iter().chain(with_links).map(named).collect()
}

/// Returns the relative paths that the words of a command may name.
pub(crate) fn named_in(words: &[Vec<u8>]) -> Vec<Named> {
    let of_shell = FileWords::of(words);
    named_in_task(words, &of_shell, &shell_patterns(&of_shell), &[])
}

/// Works like [`named_in`]. The values in `words` are [`escaped`], unlike those in the shell's `patterns`.
pub(crate) fn named_in_task(
    words: &[Vec<u8>],
    of_shell: &FileWords,
    patterns: &[Vec<u8>],
    items: &[Named],
) -> Vec<Named> {
    let has_text =
        |text: &[u8]| words.iter().any(|word| word.windows(text.len()).any(|it| it == text));
    let has_shell_options = has_text(b"shopt ") || has_text(b"extglob");
    let mut paths = BTreeSet::new();
    // The folders that follow a `cd`.
    let mut folders = BTreeSet::new();
    let mut previous: &[u8] = b"";
    for part in parts_of(words, of_shell) {
        let before = std::mem::replace(&mut previous, part);
        let goes_back = before == b"cd" && !folders.is_empty() && is_only_up(part);
        let is_excluded = EXCLUSIONS.iter().any(|flag| flag.as_bytes() == before);
        if part.starts_with(b"/") || goes_back || is_excluded {
            continue;
        }
        for word in without_lists(part) {
            for text in paths_within(&word).chain([&word[..]]) {
                paths.insert(unescaped(if has_shell_options {
                    folder_of_pattern(text)
                } else {
                    text
                }));
            }
        }
        folders.extend((before == b"cd").then(|| unescaped(part)));
    }
    let patterns = patterns.iter().flat_map(|pattern| without_lists(pattern));
    paths.extend(patterns.map(|pattern| OsStr::from_bytes(&pattern).into()));
    if words.iter().any(|word| template::shell::changes_folder(word)) {
        paths.extend(meanings_after_cd(&paths, &folders, items));
    }
    let paths = paths.iter().filter(|path| path.is_relative());
    let paths = paths.map(|path| folder_above_in(path).unwrap_or(path).to_owned());
    paths.map(|path| Named { path, source: Source::Word }).collect()
}

fn is_only_up(path: &[u8]) -> bool {
    Path::new(OsStr::from_bytes(path)).iter().all(|part| part == "..")
}

/// Returns what the paths that begin with `..` mean in the folders to which a command may change: the named
/// ones, those of its items, and any below the current one.
fn meanings_after_cd(
    paths: &BTreeSet<PathBuf>,
    named: &BTreeSet<PathBuf>,
    items: &[Named],
) -> Vec<PathBuf> {
    let item_paths = BTreeSet::from_iter(items.iter().map(|item| &*item.path));
    let elsewhere = item_paths.iter().filter(|path| path.starts_with(".."));
    let mut parents = BTreeSet::new();
    for item in elsewhere {
        if item.is_dir() {
            parents.extend(item.parent().map(Path::to_owned));
        }
        parents.extend(item.parent().map(|folder| folder.join("..")));
    }
    parents.extend(named.iter().map(|folder| folder.join("..")));
    let mut meanings = Vec::new();
    for path in paths.iter().filter(|path| !item_paths.contains(&***path) && !named.contains(*path))
    {
        let Ok(rest) = path.strip_prefix("..") else { continue };
        meanings.extend(parents.iter().map(|parent| parent.join(rest)));
        let shorter = std::iter::successors(Some(rest), |path| path.strip_prefix("..").ok());
        meanings.extend(shorter.map(Path::to_owned));
    }
    meanings
}

/// Returns the texts in a command that may be paths: its arguments, and the words of any code in them.
fn parts_of<'a>(words: &'a [Vec<u8>], of_shell: &'a FileWords) -> Vec<&'a [u8]> {
    let mut whole = Vec::from_iter(words.iter().chain(&of_shell.literals).map(Vec::as_slice));
    whole.extend(Vec::from_iter(whole.iter().flat_map(|word| paths_with_separators(word))));
    let elsewhere = BTreeSet::from_iter(whole.iter().copied().filter(|word| is_elsewhere(word)));
    // Neither `'../data old/a'` nor `../data/'a'` names all of `../data`.
    let begins_path = |part: &'a [u8]| {
        let mut rests = elsewhere.range(part..).map_while(|path| path.strip_prefix(part));
        rests.any(|rest| {
            rest.first().is_some_and(|next| is_separator(*next) || part.ends_with(b"/"))
        })
    };
    // Nor does the start of a list such as `../data/{a=1,b}`.
    let is_cut_list = |part: &[u8]| {
        let mut of_words = of_shell.literals.iter().chain(&of_shell.patterns);
        part.contains(&b'{') && of_words.any(|word| word.starts_with(part) && word != part)
    };
    let is_compared = |part: &[u8]| of_shell.comparisons.iter().any(|pattern| pattern == part);
    let parts = words.iter().flat_map(|word| word.split(|byte| is_separator(*byte)));
    // A backslash may have protected the closing quote.
    let parts = parts.map(|part| part.strip_suffix(b"\\").unwrap_or(part));
    let parts = parts.filter(|part| {
        !part.is_empty() && !begins_path(part) && !is_cut_list(part) && !is_compared(part)
    });
    parts.chain(whole.into_iter().filter(|word| !word.is_empty())).collect()
}

/// Returns true for a byte that parts the words of most languages.
fn is_separator(byte: u8) -> bool {
    template::shell::ends_word(byte) || b"'\"=".contains(&byte)
}

/// Returns the paths to other folders in words such as `--in=../year=2020/a` and `open("../my data/a")`.
fn paths_with_separators(word: &[u8]) -> impl Iterator<Item = &[u8]> {
    let value = word.splitn(2, |byte| *byte == b'=').skip(1);
    let quoted = word.split(|byte| b"'\"".contains(byte)).skip(1);
    let texts = value.chain(quoted).filter(|text| text.iter().any(|byte| is_separator(*byte)));
    texts.filter(|text| is_elsewhere(text))
}

/// Returns true for the path of something that exists outside the current folder.
fn is_elsewhere(text: &[u8]) -> bool {
    text.starts_with(b"../") && Path::new(OsStr::from_bytes(text)).exists()
}

/// Spells a path so that no search parts it. Otherwise `../data old/a` would name all of `../data`.
pub(crate) fn escaped(path: &[u8]) -> Vec<u8> {
    let spell = |byte: &u8| match byte.is_ascii_alphanumeric() || b"/._-".contains(byte) {
        true => vec![*byte],
        false => format!("{ESCAPE}{byte:02x}").into_bytes(),
    };
    path.iter().flat_map(spell).collect()
}

fn unescaped(mut rest: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let Some((first, others)) = rest.split_first() {
        let escape = rest.strip_prefix(ESCAPE.as_bytes()).and_then(|code| {
            let (digits, after) = code.split_at_checked(2)?;
            Some((u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, after))
        });
        let (byte, after) = escape.unwrap_or((*first, others));
        bytes.push(byte);
        rest = after;
    }
    OsStr::from_bytes(&bytes).into()
}

/// Returns the paths to other folders within a word, as in `-I../lib`, `../a,../b`, `${a:-../b}`
/// and `file:../db?mode`.
fn paths_within(word: &[u8]) -> impl Iterator<Item = &[u8]> {
    let inner = word.strip_prefix(b"${").and_then(|rest| rest.strip_suffix(b"}")).unwrap_or(word);
    let pieces = inner.split(|byte| b",:@".contains(byte)).filter_map(|piece| {
        let is_flag = piece.starts_with(b"-");
        let is_of_flag = |byte: &&u8| is_flag && (**byte == b'-' || byte.is_ascii_alphabetic());
        Some(&piece[piece.iter().take_while(is_of_flag).count()..])
            .filter(|it| it.starts_with(b"../"))
    });
    // Behind a file's name, these signs may begin a program's options.
    let options_start = |path: &[u8]| path.iter().position(|byte| b"[?#".contains(byte));
    let paths = pieces.flat_map(move |path| {
        let file = options_start(path).map(|end| &path[..end]).filter(|file| has_extension(file));
        file.into_iter().chain([path])
    });
    paths.filter(move |path| *path != word)
}

fn has_extension(path: &[u8]) -> bool {
    !path.ends_with(b"/") && Path::new(OsStr::from_bytes(path)).extension().is_some()
}

/// Returns the folder in which a pattern begins, or else the whole word. With options such as `globstar`,
/// `extglob` and `nocaseglob`, it may match anything there.
fn folder_of_pattern(word: &[u8]) -> &[u8] {
    let sign = word.iter().position(|byte| b"*?[@+!".contains(byte));
    let slash = sign.and_then(|sign| word[..sign].iter().rposition(|byte| *byte == b'/'));
    &word[..slash.unwrap_or(word.len())]
}
