//! The file of a conda environment, and the local files that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use proto::digest::Digest;
use proto::ids::FileId;
use proto::status::BlockKind;
use url::Url;

use super::content::{Content, Named, named_in};
use crate::remote::error::{Error, Result};

const PACKAGES: [&str; 8] = ["whl", "zip", "tar", "tgz", "gz", "bz2", "xz", "conda"];

pub(super) struct Recipe {
    pub(super) file: PathBuf,
    /// The content, with the line ends of Unix.
    pub(super) text: String,
    variables: BTreeMap<String, String>,
    /// The digests of requirements, wheels, archives and local channels, by their real paths.
    named: BTreeMap<PathBuf, FileId>,
}

impl Recipe {
    pub(super) fn read(file: &Path) -> Result<Recipe> {
        let text = text_of(file)?;
        let file = std::path::absolute(file)?;
        // micromamba takes a file with another ending for a list of packages.
        let Content { variables, lines } = match file.extension().and_then(|it| it.to_str()) {
            Some("yml" | "yaml") => Content::of_yaml(&text)
                .map_err(|it| Error::Invalid(format!("it is not valid YAML: {it}")))?,
            _ => Content { lines: text.clone(), ..Content::default() },
        };
        let mut recipe = Recipe { file: file.clone(), text, variables, named: BTreeMap::new() };
        recipe.add_named(&file, &lines)?;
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
        let spelled = self.variables.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        let (keys, values): (Vec<_>, BTreeSet<_>) =
            spelled.map(|(key, value)| (key.as_str(), value)).unzip();
        if values.len() > 1 {
            let text = format!("micromamba keeps only one of {keys:?}: set them with --env");
            return Err(Error::Invalid(text));
        }
        Ok(if keys.is_empty() { vec![name] } else { keys })
    }

    /// Adds the files that the lines of a list name.
    fn add_named(&mut self, file: &Path, lines: &str) -> Result<()> {
        for named in named_in(lines) {
            match named {
                Named::Editable => return Err(unwatched("-e")),
                Named::List(name) => self.add_list(file, &name)?,
                Named::Package(name) => {
                    // pip finds a package from its own folder, whichever file names it.
                    let path = path_from(&self.file, &name);
                    let is_archive =
                        PACKAGES.iter().any(|it| path.extension() == Some(it.as_ref()));
                    if is_archive && path.is_file() {
                        self.add(&path)?;
                    }
                    self.add_channel(&name)?;
                }
            }
        }
        Ok(())
    }

    /// Adds the indexes of a channel, if the name is that of a local one.
    fn add_channel(&mut self, name: &str) -> Result<()> {
        if !name.starts_with(['.', '/']) && !name.starts_with("file:") {
            return Ok(());
        }
        for folder in [path_from(&self.file, name), name.into()] {
            let platforms = folder.read_dir().into_iter().flatten().flatten();
            for index in
                platforms.map(|it| it.path().join("repodata.json")).filter(|it| it.is_file())
            {
                self.add(&index)?;
            }
        }
        Ok(())
    }

    fn add_list(&mut self, file: &Path, name: &str) -> Result<()> {
        let path = path_from(file, name);
        if ["http://", "https://"].iter().any(|it| name.starts_with(it)) {
            return Ok(());
        } else if !path.is_file() {
            let file = file.display();
            let text =
                format!("there is no list {name:?}: give its path from {file}, without variables");
            return Err(Error::Invalid(text));
        }
        if self.add(&path)? { self.add_named(&path, &text_of(&path)?) } else { Ok(()) }
    }

    /// Returns true if the file is new.
    fn add(&mut self, path: &Path) -> Result<bool> {
        let path = path.canonicalize()?;
        let digest = digest_of_file(&path)?;
        Ok(self.named.insert(path, digest).is_none())
    }
}

/// Python asks for the key at each call, so a large file is read again only after a change.
fn digest_of_file(path: &Path) -> Result<FileId> {
    static KNOWN: Mutex<BTreeMap<(u64, u64, i64, i64), FileId>> = Mutex::new(BTreeMap::new());
    let file = path.metadata()?;
    let known = || KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let version = (file.dev(), file.ino(), file.ctime(), file.ctime_nsec());
    if let Some(digest) = known().get(&version) {
        return Ok(*digest);
    }
    let digest = digest_of(&std::fs::read(path)?);
    // A file that has just changed may change again within the tick of its clock.
    let is_settled =
        file.ctime().unsigned_abs() + 2 < node::clock::time_of_day().as_millis() / 1_000;
    known().extend(is_settled.then_some((version, digest)));
    Ok(digest)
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

/// Returns the path that a name or a `file:` URL means in `file`.
fn path_from(file: &Path, name: &str) -> PathBuf {
    file.with_file_name(local_path(name).unwrap_or_else(|| name.trim_start_matches("file:").into()))
}

fn local_path(url: &str) -> Option<PathBuf> {
    if !url.starts_with("file:/") {
        return None;
    }
    Url::parse(url).ok()?.to_file_path().ok()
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
        std::fs::create_dir_all(folder.path().join("own/noarch")).unwrap();
        write("inner", "");
        write("outer", "-r outer\r\n--constraint=inner");
        write("long", "# C:\\\n-r \\\n  my\\ list");
        for (text, name) in [
            ("- pip: [a, -r outer]", "inner"),
            ("- '-router'", "inner"),
            ("- -r file:inner # -e .", "inner"),
            ("- -r \"my list, 2\" # new", "my list, 2"),
            ("- --pre -r long", "my list"),
            ("- >-\n  -r\n  inner", "inner"),
            ("  [pip: [-r inner]]\nvariables:\n  A: -c a -e", "inner"),
            ("  [\n  pip: [-r inner],\n]", "inner"),
            ("- ./my code.tar.gz; os_name == 'posix'", "my code.tar.gz"),
            ("- b @ file:b.zip#egg=b --hash=1", "b.zip"),
            ("- ./a.whl[extra]", "a.whl"),
            ("- pip: [\n-r inner\n]\n---\n[", "inner"),
            ("- a\nchannels: [./own]", "own/noarch/repodata.json"),
        ] {
            write("e.yml", &format!("dependencies:\n{text}"));
            let keys = ["1", "2", "1"].map(|it| (write(name, it), read().unwrap().key()));
            assert!(keys[0] != keys[1] && keys[0] == keys[2], "{text}");
        }
        write("e.yml", "dependencies:\n- ./a.whl");
        let url = Url::from_directory_path(folder.path()).unwrap();
        assert!(read().unwrap().check_source(&format!("{url}a.whl")).is_ok());
        assert!(read().unwrap().check_source(url.as_str()).is_err());
        for text in ["- -r absent", "- -r ${HOME}/outer", "- pip: [-e .]", "- [a"] {
            write("e.yml", &format!("dependencies:\n{text}"));
            assert!(matches!(read(), Err(Error::Invalid(_))), "{text}");
        }
    }

    #[test]
    fn variables_keep_their_case() {
        let text = "x: &all {path: &a a, 'b': 1, B: '1',\nc: *a, C: 2}\nvariables: *all\nname: x";
        let variables = Content::of_yaml(text).unwrap().variables;
        let recipe =
            Recipe { file: PathBuf::new(), text: text.into(), variables, named: BTreeMap::new() };
        let found = ["PATH", "B", "NAME", "C"].map(|it| recipe.spellings_of(it).ok());
        assert_eq!(found, [Some(vec!["path"]), Some(vec!["B", "b"]), Some(vec!["NAME"]), None]);
    }
}
