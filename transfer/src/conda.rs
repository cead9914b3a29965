//! Builds a conda environment on the user's machine, once for each content of its file.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use proto::description::{CONDA_PREFIX, CONDA_STARTER};
use proto::digest::Digest;
use proto::name::Pointer;
use proto::status::BlockKind;

use crate::error::{Error, Result, fail};
use crate::jobs::Transfers;
use crate::tool;

const STARTER: &str = r#"#!/usr/bin/env bash
activate() { for script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do . "$script" >&2; done; }
shopt -s nullglob
activate </dev/null
exec "$@"
"#;

impl Transfers<'_> {
    pub(crate) fn import_conda(&mut self, file: &Path) -> Result<Pointer> {
        let (file, mut texts) = (std::path::absolute(file)?, Vec::new());
        read_with_requirements(&file, &mut texts)?;
        let cache =
            std::env::var_os("XDG_CACHE_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
        let Some(cache) = cache.or_else(|| Some(std::env::home_dir()?.join(".cache"))) else {
            fail!("there is no folder to build it in: set XDG_CACHE_HOME");
        };
        let cache = std::path::absolute(cache)?.join("remuda/conda");
        let key = format!("{} {texts:?}", std::env::consts::ARCH);
        let folder =
            cache.join(Digest::of(BlockKind::Content, key.as_bytes()).file_id().to_string());
        fs::create_dir_all(&cache)?;
        let lock = File::create(cache.join("lock"))?;
        if !folder.exists() {
            lock.lock()?;
        }
        // Another process may have built it meanwhile.
        if !folder.exists() {
            self.watcher.note(&format!(
                "micromamba builds {} in {}",
                file.display(),
                folder.display()
            ));
            let new = cache.join("new");
            build(&file, &texts[0], &new)?;
            fs::rename(new, &folder)?;
        }
        drop(lock);
        self.put_software(&folder)
    }
}

/// Reads a file, and those that it names for pip.
fn read_with_requirements(file: &Path, texts: &mut Vec<String>) -> Result<()> {
    let read = node::text::read(file);
    let text =
        read.map_err(|it| Error::Invalid(format!("cannot read {}: {it}", file.display())))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if texts.contains(&text) {
        return Ok(());
    }
    texts.push(text.clone());
    for line in text.lines() {
        let line = line.trim().trim_start_matches("- ").trim_start().trim_matches(['"', '\'']);
        let mut words = line.split([' ', '=']).filter(|it| !it.is_empty());
        match (words.next().unwrap_or_default(), words.next()) {
            ("-r" | "-c" | "--requirement" | "--constraint", Some(name))
                if !name.contains("://") =>
            {
                read_with_requirements(
                    &file.with_file_name(name.trim_start_matches("file:")),
                    texts,
                )?;
            }
            (first, _) if ["-e", "--editable", ".", ".."].contains(&first) => {
                let why = "would miss later changes of that code: leave it out, and use --workdir";
                return Err(Error::Invalid(format!("{line:?} {why}")));
            }
            _ => {}
        }
    }
    Ok(())
}

fn build(file: &Path, text: &str, at: &Path) -> Result<()> {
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
    command.args(["create", "--yes", "--quiet", "--relocate-prefix", CONDA_PREFIX, "--prefix"]);
    // pip would leave out the packages that it finds elsewhere on this machine.
    command.env("PYTHONNOUSERSITE", "1").env_remove("PYTHONPATH");
    tool::run(command.arg(at).arg("--file").arg(clean.path()))?;
    let packages = fs::read_dir(at.join("conda-meta")).into_iter().flatten().flatten();
    if !packages.into_iter().any(|it| it.path().extension().is_some_and(|it| it == "json")) {
        return Err(Error::Invalid("it names no packages: list them under dependencies:".into()));
    }
    // pip writes the real path of its interpreter into scripts.
    let real = at.to_string_lossy();
    for entry in fs::read_dir(at.join("bin")).into_iter().flatten() {
        let (path, found) = entry.and_then(|it| Ok((it.path(), it.metadata()?)))?;
        if found.is_file()
            && let Ok(script) = fs::read_to_string(&path)
            && script.contains(&*real)
        {
            fs::write(path, script.replace(&*real, CONDA_PREFIX))?;
        }
    }
    if at.join("etc/conda/activate.d").is_dir() {
        fs::write(at.join(CONDA_STARTER), STARTER)?;
        fs::set_permissions(at.join(CONDA_STARTER), Permissions::from_mode(0o755))?;
    }
    tool::run(Command::new("chmod").args(["-R", "a+rX"]).arg(at))
}
