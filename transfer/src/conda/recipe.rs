//! The file of a conda environment, and the local files that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proto::digest::Digest;
use proto::ids::FileId;
use proto::status::BlockKind;
use url::Url;

use crate::error::{Error, Result};

const REQUIREMENTS: [&str; 4] = ["-r", "-c", "--requirement", "--constraint"];
const PACKAGES: [&str; 8] = ["whl", "zip", "tar", "tgz", "gz", "bz2", "xz", "conda"];

/// The most words of a path.
const NAME_WORDS: usize = 16;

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

    /// Returns a name that changes with any of the files, and with the settings of the solver.
    pub(super) fn key(&self) -> String {
        let all = (std::env::consts::ARCH, &self.text, &self.named);
        digest_of(format!("{all:?}{}", solver_settings()).as_bytes()).to_string()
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

    /// Returns a variable's names as the file writes them. micromamba keeps one, in capitals.
    pub(super) fn spellings_of<'a>(&'a self, name: &'a str) -> Result<Vec<&'a str>> {
        let entries = split_variables(&self.text).0.into_iter().flat_map(|it| it.split([',', '{']));
        let (keys, values): (Vec<_>, BTreeSet<_>) = entries
            .filter_map(|it| it.split_once(':'))
            .map(|(key, value)| (key.trim_matches(is_separator), Vec::from_iter(words(value))))
            .filter(|(key, _)| key.eq_ignore_ascii_case(name))
            .unzip();
        if values.len() > 1 {
            let text = format!("micromamba keeps only one of {keys:?}: set them with --env");
            return Err(Error::Invalid(text));
        }
        Ok(if keys.is_empty() { vec![name] } else { keys })
    }

    /// Adds the files that a text names. That holds for any style of YAML, and for pip's files.
    fn add_named(&mut self, file: &Path, text: &str) -> Result<()> {
        // A backslash continues a line, but no comment.
        let joined = text
            .split_inclusive('\n')
            .map(|line| line.strip_suffix("\\\n").filter(|it| !it.contains('#')).unwrap_or(line));
        for line in split_variables(&String::from_iter(joined)).1 {
            for rest in tails(line) {
                if rest.starts_with("-e") || rest.starts_with("--editable") {
                    return Err(unwatched(line.trim()));
                } else if let Some(name) = REQUIREMENTS.iter().find_map(|it| rest.strip_prefix(it))
                {
                    self.add_list(file, name.trim_start_matches(is_separator))?;
                }
                // pip finds a package from its own folder, whichever file names it.
                for path in files_named(&self.file, rest) {
                    if PACKAGES.iter().any(|it| path.extension() == Some(it.as_ref())) {
                        self.add(&path)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn add_list(&mut self, file: &Path, name: &str) -> Result<()> {
        let paths = files_named(file, name);
        if paths.is_empty() && !["http://", "https://"].iter().any(|it| name.starts_with(it)) {
            let (name, file) = (name.trim_end_matches(is_separator), file.display());
            let text =
                format!("there is no list {name:?}: give its path from {file}, without variables");
            return Err(Error::Invalid(text));
        }
        for path in paths {
            if self.add(&path)? {
                self.add_named(&path, &text_of(&path)?)?;
            }
        }
        Ok(())
    }

    /// Returns true if the file is new.
    fn add(&mut self, path: &Path) -> Result<bool> {
        Ok(self.named.insert(path.canonicalize()?, digest_of(&std::fs::read(path)?)).is_none())
    }
}

/// Returns the variables and files by which micromamba chooses other packages for the same recipe.
fn solver_settings() -> String {
    let counts = |name: &str| {
        let rest = name.strip_prefix("CONDA_").or(name.strip_prefix("MAMBA_")).unwrap_or_default();
        ["OVERRIDE_", "CHANNEL", "SUBDIR", "PLATFORM", "PINNED"].iter().any(|it| rest.contains(it))
    };
    let variables =
        BTreeSet::from_iter(std::env::vars_os().filter(|it| it.0.to_str().is_some_and(counts)));
    let folders = ["HOME", "MAMBA_ROOT_PREFIX"]
        .iter()
        .filter_map(std::env::var_os)
        .chain(["/etc/conda".into()]);
    let files = folders.flat_map(|it| {
        [".condarc", ".mambarc", ".conda/.condarc", ".config/conda/.condarc"]
            .map(|name| Path::new(&it).join(name))
    });
    let files =
        files.chain(["CONDARC", "MAMBARC"].iter().filter_map(std::env::var_os).map(PathBuf::from));
    variables
        .iter()
        .map(|it| format!("{it:?}"))
        .chain(files.filter_map(|it| text_of(&it).ok()))
        .collect()
}

/// Returns the lines of the section `variables:`, and the other lines.
fn split_variables(text: &str) -> (Vec<&str>, Vec<&str>) {
    let mut depth = None;
    text.lines().partition(|line| {
        let Some(first) = words(line).next() else { return false };
        let indent = line.len() - line.trim_start().len();
        let is_header = first.trim_end_matches(':') == "variables";
        depth = depth.filter(|it| indent > *it).or(is_header.then_some(indent));
        depth.is_some()
    })
}

fn is_separator(character: char) -> bool {
    " \t,;=[]{}\"'".contains(character)
}

/// Returns the rest of a line from each word on, except for the words of a comment.
fn tails(line: &str) -> impl Iterator<Item = &str> {
    let later = line.match_indices(is_separator).map(|(at, _)| &line[at + 1..]);
    let all = std::iter::once(line).chain(later).take_while(|it| !it.starts_with('#'));
    all.filter(|it| it.starts_with(|it| !is_separator(it)))
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    tails(line).filter_map(|it| it.split(is_separator).next())
}

/// Returns the files that the first words of a text can mean, from the folder of `file`.
fn files_named(file: &Path, text: &str) -> BTreeSet<PathBuf> {
    let ends = text.match_indices(is_separator).map(|it| it.0).chain([text.len()]);
    let names = ends.take(NAME_WORDS).map(|end| &text[..end]);
    names
        .flat_map(|it| [it.to_owned(), it.replace(['"', '\'', '\\'], "")])
        .map(|it| local_path(&it).unwrap_or_else(|| it.trim_start_matches("file:").into()))
        .map(|it| file.with_file_name(it))
        .filter(|it| it.is_file())
        .collect()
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
        write("inner", "");
        write("outer", "-r outer\r\n--constraint=inner");
        for (text, name) in [
            ("- pip: [a, -r outer]", "inner"),
            ("  - '-router'", "inner"),
            ("  - -r file:inner # -e .", "inner"),
            ("  - -r \"my list, 2\" # new", "my list, 2"),
            ("  - -r \\\n  my\\ list", "my list"),
            ("variables:\n  A: cc -c a -e\ndependencies: [pip: [-r inner]]", "inner"),
            ("  - ./my code.tar.gz; os_name == 'posix'", "my code.tar.gz"),
            ("# C:\\\n  - -r inner", "inner"),
            ("  - ./a.whl[extra]", "a.whl"),
        ] {
            write("e.yml", text);
            let keys = ["1", "2", "1"].map(|it| (write(name, it), read().unwrap().key()));
            assert!(keys[0] != keys[1] && keys[0] == keys[2], "{text}");
        }
        let url = Url::from_directory_path(folder.path()).unwrap();
        assert!(read().unwrap().check_source(&format!("{url}a.whl")).is_ok());
        assert!(read().unwrap().check_source(url.as_str()).is_err());
        for text in ["- -r absent", "- -r ${HOME}/outer", "- pip: [-e .]"] {
            write("e.yml", text);
            assert!(matches!(read(), Err(Error::Invalid(_))), "{text}");
        }
    }

    #[test]
    fn variables_keep_their_case() {
        let text = "variables: {path: a, 'b': 1, B: '1',\n  c: 1, C: 2}\nname: x".into();
        let recipe = Recipe { file: PathBuf::new(), text, named: BTreeMap::new() };
        let found = ["PATH", "B", "NAME", "C"].map(|it| recipe.spellings_of(it).ok());
        assert_eq!(found, [Some(vec!["path"]), Some(vec!["b", "B"]), Some(vec!["NAME"]), None]);
    }
}
