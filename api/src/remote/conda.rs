//! Builds a conda environment on the user's machine, once for each content of its file.

mod content;
mod recipe;
mod relocation;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::Code;
use proto::description::{CONDA_STARTER, VARIABLES_FILE};
use proto::name::Pointer;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::recipe::Recipe;
use crate::remote::error::{Error, Result, fail};
use crate::remote::jobs::Transfers;
use crate::remote::tool;

const STARTER: &str = r#"#!/usr/bin/env bash
activate() { for script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do . "$script" >&2; done; }
shopt -s nullglob
activate </dev/null
exec "$@"
"#;

/// The record of an installed conda package.
#[derive(Deserialize)]
struct Package {
    files: Vec<PathBuf>,
}

/// The record of a package that pip did not take from an index.
#[derive(Deserialize)]
struct Origin {
    url: String,
}

/// The record of the `variables:` of an environment.
#[derive(Deserialize)]
struct State {
    #[serde(default)]
    env_vars: BTreeMap<String, String>,
}

/// Returns a text that changes whenever the environment of this file would be built anew.
pub fn key_of(file: &Path) -> Result<String> {
    Ok(Recipe::read(file).map_err(|it| it.at(file.display()))?.key())
}

/// Returns a warning for an environment that is built here for tasks with a GPU.
#[must_use]
pub fn cuda_note() -> Option<String> {
    let sees_cuda = std::env::var_os("CONDA_OVERRIDE_CUDA").is_some()
        || Path::new("/proc/driver/nvidia").exists();
    let text = "this machine has no NVIDIA driver, so conda may choose builds without CUDA; set \
                CONDA_OVERRIDE_CUDA to the workers' version, such as 12.6";
    (!sees_cuda).then(|| text.to_owned())
}

impl Transfers<'_> {
    pub(crate) fn import_conda(&mut self, file: &Path) -> Result<Pointer> {
        let recipe = Recipe::read(file)?;
        let Some(cache) = crate::local::home::cache_folder("conda") else {
            fail!("there is no folder to build it in: set XDG_CACHE_HOME");
        };
        let folder = cache.join(recipe.key());
        fs::create_dir_all(&cache)?;
        let lock = File::create(cache.join("lock"))?;
        if !folder.exists() {
            lock.lock()?;
        }
        // Another process may have built it meanwhile.
        if !folder.exists() {
            self.watcher.note(
                Code::TransferProgress,
                format!("micromamba builds {} in {}", file.display(), folder.display()).into(),
            );
            let new = cache.canonicalize()?.join("unfinished");
            build(&recipe, &new)?;
            fs::rename(new, &folder)?;
        }
        drop(lock);
        self.put_software(&folder)
    }
}

fn build(recipe: &Recipe, at: &Path) -> Result<()> {
    let Recipe { file, text, .. } = recipe;
    if at.exists() {
        fs::remove_dir_all(at)?;
    }
    // pip finds other files from the folder of this one, and micromamba goes by the end of the name.
    let folder = file.parent().unwrap_or(file);
    let mut builder = tempfile::Builder::new();
    builder.suffix(file.file_name().unwrap_or_default());
    let clean = builder.tempfile_in(folder).or_else(|_| builder.tempfile())?;
    fs::write(clean.path(), text)?;
    let mut command = Command::new("micromamba");
    command.args(["create", "--yes", "--quiet", "--prefix"]);
    // pip would leave out the packages that it finds elsewhere on this machine.
    command.env("PYTHONNOUSERSITE", "1").env_remove("PYTHONPATH");
    tool::run(command.arg(at).arg("--file").arg(clean.path()))?;
    let packages: Vec<Package> = records_in(&at.join("conda-meta"))?;
    if packages.is_empty() {
        return Err(Error::Invalid("it names no packages: list them under dependencies:".into()));
    }
    let from_conda: BTreeSet<_> =
        packages.iter().flat_map(|it| &it.files).map(|it| at.join(it)).collect();
    walk(at, &mut |path| {
        let is_from_conda = from_conda.contains(path);
        if path.ends_with("direct_url.json")
            && !is_from_conda
            && let Ok(Origin { url }) = record(path)
        {
            recipe.check_source(&url)?;
        }
        Ok(relocation::relocate(path, at, is_from_conda)?)
    })?;
    fs::write(at.join(VARIABLES_FILE), variables(at, recipe)?)?;
    if at.join("etc/conda/activate.d").is_dir() {
        fs::write(at.join(CONDA_STARTER), STARTER)?;
        fs::set_permissions(at.join(CONDA_STARTER), Permissions::from_mode(0o755))?;
    }
    tool::run(Command::new("chmod").args(["-R", "a+rX"]).arg(at))
}

/// Returns the variables that the packages and the user's file set.
fn variables(at: &Path, recipe: &Recipe) -> Result<String> {
    let of_packages: Vec<BTreeMap<String, String>> = records_in(&at.join("etc/conda/env_vars.d"))?;
    let mut all = BTreeMap::from_iter(of_packages.into_iter().flatten());
    let state = at.join("conda-meta/state");
    if state.exists() {
        for (name, value) in record::<State>(&state)?.env_vars {
            all.extend(
                recipe.spellings_of(&name)?.into_iter().map(|it| (it.into(), value.clone())),
            );
        }
    }
    Ok(all.iter().map(|(name, value)| format!("{name}={value}\0")).collect())
}

/// Reads the JSON files of a folder in the order of their names. A missing folder has none.
fn records_in<T: DeserializeOwned>(folder: &Path) -> Result<Vec<T>> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    let paths = paths.filter(|it| it.extension().is_some_and(|it| it == "json"));
    BTreeSet::from_iter(paths).iter().map(|it| record(it)).collect()
}

fn record<T: DeserializeOwned>(path: &Path) -> Result<T> {
    serde_json::from_slice(&fs::read(path)?)
        .map_err(|it| Error::Failed(it.to_string()).at(path.display()))
}

/// Visits the files and links below a folder.
fn walk(folder: &Path, visit: &mut dyn FnMut(&Path) -> Result<()>) -> Result<()> {
    for entry in Vec::from_iter(fs::read_dir(folder)?) {
        match entry.and_then(|it| Ok((it.path(), it.file_type()?)))? {
            (path, kind) if kind.is_dir() => walk(&path, visit)?,
            (path, kind) if kind.is_file() || kind.is_symlink() => visit(&path)?,
            _ => {}
        }
    }
    Ok(())
}
