//! The file of a conda environment, and the local files that it names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use proto::digest::Digest;
use proto::ids::FileId;
use proto::status::BlockKind;
use url::Url;

use crate::error::{Error, Result};

const REQUIREMENTS: [&str; 4] = ["-r", "-c", "--requirement", "--constraint"];

pub(super) struct Recipe {
    pub(super) file: PathBuf,
    /// The content, with the line ends of Unix.
    pub(super) text: String,
    /// The digests of requirements, wheels and archives, by their real paths.
    named: BTreeMap<PathBuf, FileId>,
}

impl Recipe {
    pub(super) fn read(file: &Path) -> Result<Recipe> {
        let (text, file) = (text_of(file)?, std::path::absolute(file)?);
        let mut recipe = Recipe { file: file.clone(), text: text.clone(), named: BTreeMap::new() };
        recipe.add_named(&file, &text)?;
        Ok(recipe)
    }

    /// Returns a name that changes with any of the files.
    pub(super) fn key(&self) -> String {
        let all = (std::env::consts::ARCH, &self.text, &self.named);
        digest_of(format!("{all:?}").as_bytes()).to_string()
    }

    /// Refuses the source of an installed package if the key would miss its changes.
    pub(super) fn check_source(&self, url: &str) -> Result<()> {
        match local_path(url).and_then(|it| it.canonicalize().ok()) {
            Some(path) if !self.named.contains_key(&path) => {
                Err(unwatched(&path.to_string_lossy()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the keys below `variables:` that differ from a name at most in their case.
    pub(super) fn spellings_of(&self, name: &str) -> impl Iterator<Item = &str> {
        let section = self.text.lines().skip_while(|it| !it.starts_with("variables:"));
        let keys = section.flat_map(words).filter_map(|it| it.strip_suffix(':'));
        keys.filter(|it| it.eq_ignore_ascii_case(name))
    }

    /// Adds each word that names a file. That holds for any style of YAML, and for pip's files.
    fn add_named(&mut self, file: &Path, text: &str) -> Result<()> {
        for line in text.lines() {
            let mut is_list = false;
            for word in words(line) {
                if ["-e", "--editable"].contains(&word) && !line.contains(": ") {
                    return Err(unwatched(line.trim()));
                }
                let joined = REQUIREMENTS.iter().find_map(|it| word.strip_prefix(it));
                let name = joined.unwrap_or(word);
                let name =
                    local_path(name).unwrap_or_else(|| name.trim_start_matches("file:").into());
                // pip finds a list next to the file that names it, and a package in its own folder.
                is_list |= joined.is_some();
                let path = if is_list { file } else { &self.file }.with_file_name(name);
                let is_package =
                    [".whl", ".zip", ".tar", ".tgz", ".conda"].iter().any(|it| word.contains(it));
                if (is_list || is_package) && path.is_file() {
                    let digest = digest_of(&std::fs::read(&path)?);
                    if self.named.insert(path.canonicalize()?, digest).is_none() && is_list {
                        self.add_named(&path, &text_of(&path)?)?;
                    }
                }
                is_list = joined == Some("");
            }
        }
        Ok(())
    }
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    let all = line.split(|it| " \t,=[]{}\"'".contains(it)).filter(|it| !it.is_empty());
    all.take_while(|it| !it.starts_with('#'))
}

fn local_path(url: &str) -> Option<PathBuf> {
    Url::parse(url).ok().filter(|_| url.starts_with("file:/"))?.to_file_path().ok()
}

fn unwatched(source: &str) -> Error {
    let why =
        "would miss later changes of that code: name a wheel, or send the code with --workdir";
    Error::Invalid(format!("{source:?} {why}"))
}

fn text_of(file: &Path) -> Result<String> {
    let read = node::text::read(file);
    let text =
        read.map_err(|it| Error::Invalid(format!("cannot read {}: {it}", file.display())))?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn digest_of(bytes: &[u8]) -> FileId {
    Digest::of(BlockKind::Content, bytes).file_id()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_changes_with_each_file_that_pip_reads() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let read = || Recipe::read(&folder.path().join("e.yml"));
        write("outer", "-r outer\r\n--constraint=inner");
        for (text, name) in [
            ("- pip: [a, -r outer]", "inner"),
            ("  - '-router'", "inner"),
            ("  - -r file:inner # -e .", "inner"),
            ("  - ./a.whl[extra]", "a.whl"),
        ] {
            write("e.yml", text);
            let keys = ["1", "2", "1"].map(|it| (write(name, it), read().unwrap().key()));
            assert!(keys[0] != keys[1] && keys[0] == keys[2], "{text}");
        }
        let url = Url::from_directory_path(folder.path()).unwrap();
        assert!(read().unwrap().check_source(&format!("{url}a.whl")).is_ok());
        assert!(read().unwrap().check_source(url.as_str()).is_err());
    }
}
