//! Sets the variables of a process in an image or a conda environment.
//!
//! There is one order: the software's variables and scripts, then the job's variables, then Remuda's
//! folders. The scripts see the job's variables too.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use proto::description::{CONDA_PREFIX, CONDA_STARTER, VARIABLES_FILE};
use proto::status::Cause;

use crate::runtime::error::RunError;
use crate::spawn::host_files::{GPU_FOLDER, PROGRAMS_FOLDER};
use crate::spawn::{Command, Root, resolve};

pub(crate) type Variables = BTreeMap<OsString, OsString>;

pub(crate) const DEFAULT_PATH: &str =
    "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The variables of an image that does not set them.
const DEFAULTS: [(&str, &str); 2] = [("LANG", "C.UTF-8"), ("SHELL", "/bin/sh")];

/// The folder of the scripts that set the variables of an Apptainer image.
const SIF_SCRIPTS: &str = ".singularity.d/env";

/// The start of the shell's script. Apptainer has `source` in every image, and dash lacks it. A script
/// must not move the task to another folder.
const PRELUDE: &str = r#"command -v source >/dev/null || eval 'source() { . "$@"; }'
_run() { _start=$PWD _folder=$1; shift; for _script in "$_folder"/*.sh; do if [ -f "$_script" ]; then . "$_script"; fi; done; command cd "$_start" || exit; }
"#;

/// The most bytes of an image's variables. Linux starts no program with more.
const VARIABLES_BYTES: u64 = 8 << 20;

/// The variables and start scripts of some software. A slot keeps them for its next task.
#[derive(Debug, Default)]
pub(crate) struct Startup {
    /// The root from which they were read.
    pub(crate) root: Root,
    /// The home folder that the image names.
    pub(crate) home: Option<PathBuf>,
    image_variables: Variables,
    conda_variables: Variables,
    is_sif: bool,
    has_conda_scripts: bool,
    /// The shell and its options.
    shell: &'static [&'static str],
}

impl Startup {
    pub(crate) fn read(root: Root) -> Result<Startup, RunError> {
        if root
            .conda
            .as_ref()
            .is_some_and(|conda| matches!(conda.join("conda-meta").try_exists(), Ok(false)))
        {
            let text = "--conda names no conda environment: store one with `remuda put --conda`";
            return Err(RunError::Task(Cause::InputFailed, text.into()));
        }

        let has = |tree: &Path, path: &str| {
            resolve(tree, path.as_ref())
                .is_some_and(|real| tree.join(real).symlink_metadata().is_ok())
        };
        let mut startup = Startup::default();
        if let Some(image) = &root.image {
            startup.image_variables = pairs(&read_in(image, VARIABLES_FILE)?).collect();
            startup.is_sif = has(image, SIF_SCRIPTS);
            // The root folder cannot become writable, so the task's folder stands in.
            startup
                .image_variables
                .retain(|name, value| name != "HOME" || Path::new(value).parent().is_some());
            let home = startup.image_variables.get(OsStr::new("HOME")).map(PathBuf::from);
            startup.home = if startup.is_sif { home_of_sif(image)?.or(home) } else { home };
        }
        if let Some(conda) = &root.conda {
            let own = [("CONDA_PREFIX", CONDA_PREFIX), ("PYTHONNOUSERSITE", "1")].map(pair);
            startup.conda_variables = pairs(&read_in(conda, VARIABLES_FILE)?).chain(own).collect();
            startup.has_conda_scripts = has(conda, CONDA_STARTER);
        }
        startup.shell = match has(root.image.as_deref().unwrap_or(Path::new("/")), "bin/bash") {
            true => &["/bin/bash", "--norc"],
            false if startup.has_conda_scripts => &["bash", "--norc"],
            false => &["/bin/sh"],
        };
        Ok(Startup { root, ..startup })
    }

    /// Turns the worker's variables into those of the software.
    pub(crate) fn set_variables(&self, all: &mut Variables, home: PathBuf) {
        if self.root.image.is_some() {
            // The others describe this machine's software.
            let kept = ["USER", "LOGNAME", "TZ", "CUDA_DEVICE_ORDER"];
            all.retain(|name, _| {
                kept.iter().any(|kept| name == kept)
                    || name.as_bytes().ends_with(b"_VISIBLE_DEVICES")
            });
            all.extend([pair(("PATH", DEFAULT_PATH)), ("HOME".into(), home.into())]);
            // The scripts of a .sif would take a default for the user's wish.
            if !self.is_sif {
                all.extend(DEFAULTS.map(pair));
            }
            all.extend(self.image_variables.clone());
        }
        if self.root.conda.is_some() {
            all.retain(|name, _| name != "PYTHONPATH" && name != "PYTHONHOME");
            all.extend(self.conda_variables.clone());
            let mut path = OsString::from(format!("{CONDA_PREFIX}/bin:"));
            path.extend(all.remove(OsStr::new("PATH")));
            all.insert("PATH".into(), path);
        }
    }

    /// Completes a command that has all variables. `of_job` are those that no script may change.
    pub(crate) fn complete(&self, command: &mut Command, of_job: &Variables) {
        let folders = [("PATH", PROGRAMS_FOLDER), ("LD_LIBRARY_PATH", GPU_FOLDER)];
        let folders =
            &folders[..usize::from(self.root.image.is_some()) + usize::from(self.root.has_gpu)];
        if !self.is_sif && !self.has_conda_scripts {
            for (name, folder) in folders {
                let list = command
                    .environment
                    .iter()
                    .find(|(key, value)| key == name.as_bytes() && !value.is_empty());
                let list = list.map(|(_, value)| [&value[..], b":"].concat()).unwrap_or_default();
                command.environment.retain(|(key, _)| key != name.as_bytes());
                command
                    .environment
                    .push((name.as_bytes().into(), [&list, folder.as_bytes()].concat()));
            }
            return;
        }
        let own = command
            .environment
            .iter()
            .filter(|(name, _)| name.starts_with(b"REMUDA_") || name == b"TMPDIR")
            .cloned();
        let own = own.map(|(name, value)| (OsString::from_vec(name), OsString::from_vec(value)));
        let of_job = Variables::from_iter(own.chain(of_job.clone()));
        let first_copy = command.environment.len();
        let mut script = PRELUDE.to_owned();
        let restore = exports(command, &of_job);
        if self.is_sif {
            script += &format!("_run /{SIF_SCRIPTS} </dev/null\n");
            script.extend(
                DEFAULTS.map(|(name, value)| format!("export {name}=\"${{{name}:-{value}}}\"\n")),
            );
            script += &exports(command, &self.conda_variables);
            script.extend(
                self.root.conda.as_ref().map(|_| format!("PATH={CONDA_PREFIX}/bin:$PATH\n")),
            );
            script += &restore;
        }
        if self.has_conda_scripts {
            script +=
                &format!("_run {CONDA_PREFIX}/etc/conda/activate.d </dev/null >&2\n{restore}");
        }
        script.extend(
            folders
                .iter()
                .map(|(name, it)| format!("export {name}=\"${{{name}:+${name}:}}{it}\"\n")),
        );
        script.extend((first_copy..command.environment.len()).map(|at| format!("unset _R{at}\n")));
        script += "exec \"$@\"";
        let program = std::mem::replace(&mut command.program, self.shell[0].into());
        command.name = command.program.clone();
        let words = self.shell[1..].iter().copied().chain(["-c", &script, "sh"]).map(Vec::from);
        command.arguments.splice(..0, words.chain([program]));
    }
}

/// Returns the lines of a script that set variables. The values may be secrets, so they travel as
/// copies in the environment.
fn exports(command: &mut Command, variables: &Variables) -> String {
    let is_word = |name: &&str| {
        !name.starts_with(char::is_numeric)
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let lines = variables.iter().filter_map(|(name, value)| {
        let name = name.to_str().filter(is_word)?;
        let copy = format!("_R{}", command.environment.len());
        command.environment.push((copy.clone().into(), value.as_bytes().into()));
        Some(format!("export {name}=\"${copy}\"\n"))
    });
    lines.collect()
}

/// Finds a line such as `export HOME=/home/lab` in the `%environment` of an Apptainer image.
fn home_of_sif(image: &Path) -> io::Result<Option<PathBuf>> {
    let script = read_in(image, &format!("{SIF_SCRIPTS}/90-environment.sh"))?;
    let script = String::from_utf8_lossy(&script).replace(['"', '\'', ';'], "");
    let words =
        script.lines().filter_map(|line| line.split('#').next()).flat_map(str::split_whitespace);
    let home = words.rev().find_map(|word| word.strip_prefix("HOME="));
    Ok(home.filter(|path| path.starts_with('/') && !path.contains('$')).map(PathBuf::from))
}

fn pair((name, value): (&str, &str)) -> (OsString, OsString) {
    (name.into(), value.into())
}

/// Reads a file of a tree. A missing one is empty.
fn read_in(tree: &Path, path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // A link could lead to a file that only the worker may read.
    let Some(path) = resolve(tree, path.as_ref()) else { return Ok(bytes) };
    let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(tree.join(path));
    match file.and_then(|file| file.take(VARIABLES_BYTES).read_to_end(&mut bytes)) {
        Err(error)
            if !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ELOOP | libc::EISDIR)) =>
        {
            Err(error)
        }
        _ => Ok(bytes),
    }
}

fn pairs(variables: &[u8]) -> impl Iterator<Item = (OsString, OsString)> {
    variables.split(|byte| *byte == 0).filter_map(|pair| {
        let mut halves =
            pair.splitn(2, |byte| *byte == b'=').map(|half| OsStr::from_bytes(half).to_owned());
        halves.next().zip(halves.next())
    })
}
