//! The environment of an interpreter: everything that two jobs must share to share an interpreter.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use proto::description::{CONDA_PREFIX, Calls, memory_variable, thread_variables};
use proto::name::Pointer;

use crate::logic::capacity::{DEVICE_VARIABLE, DeviceVariables};
use crate::runtime::process::software::Wish;
use crate::runtime::task::Task;
use crate::secrets::Secrets;
use crate::spawn::programs::is_executable;
use crate::spawn::{Scope, TaskUser};

/// The settings that an interpreter was started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Environment {
    /// Keeps the globals of different users' calls apart.
    owner: String,
    user: Option<TaskUser>,
    pub(super) version: String,
    interpreter: String,
    client_interpreter: String,
    pub(super) code: Vec<Pointer>,
    variables: Vec<(String, String)>,
    pub(super) secrets: Secrets,
    pub(super) software: Option<Wish>,
    /// An interpreter must not outlive all masters that it knows.
    cluster: String,
    pub(super) devices: DeviceVariables,
    cpu_milli: u32,
    pub(super) memory_bytes: u64,
    pub(super) has_checkpoints: bool,
    /// Set if its reads are observed.
    pub(super) scope: Option<Box<Scope>>,
}

impl Environment {
    pub(super) fn of(
        task: &Task<'_>,
        user: Option<TaskUser>,
        calls: &Calls,
        secrets: Secrets,
        software: Option<Wish>,
        cluster: String,
    ) -> Environment {
        let description = &task.spec.description;
        Environment {
            owner: description.owner.clone(),
            user,
            version: calls.version.clone(),
            interpreter: calls.interpreter.clone(),
            client_interpreter: calls.client_interpreter.clone(),
            code: calls.code.clone(),
            variables: description.environment.clone(),
            secrets,
            software,
            cluster,
            devices: task.devices.to_vec(),
            cpu_milli: description.cpu_milli,
            memory_bytes: task.memory_bytes,
            has_checkpoints: task.spec.options.checkpoint.is_some(),
            scope: None,
        }
    }

    /// Returns the variables that this environment adds to those of every task.
    pub(super) fn variables(&self) -> BTreeMap<OsString, OsString> {
        let mut all = BTreeMap::from_iter(thread_variables(self.cpu_milli));
        let own = self.variables.iter().chain(&self.devices);
        all.extend(own.map(|(name, value)| (name.into(), value.into())));
        all.extend(self.secrets.variables().chain(memory_variable(self.memory_bytes)));
        all
    }

    /// Returns the programs to try, in order. `own_folder` is the folder of the worker's
    /// executable, which pip installs next to the interpreter of its virtual environment.
    pub(super) fn candidates(&self, own_folder: Option<&Path>) -> Vec<PathBuf> {
        let in_folders =
            |name: String| search_path(own_folder).map(move |folder| folder.join(&name));
        if self.interpreter.contains('/') {
            return vec![self.interpreter.clone().into()];
        }
        if let Some(software) = &self.software {
            return match self.interpreter.as_str() {
                // Further along the PATH lies the worker's Python, without the environment's packages.
                "" if software.has_conda() => vec![format!("{CONDA_PREFIX}/bin/python").into()],
                "" => vec!["python3".into(), format!("python{}", self.version).into()],
                name => vec![name.into()],
            };
        }
        let all: Vec<PathBuf> = match self.interpreter.as_str() {
            "" => std::iter::once(PathBuf::from(&self.client_interpreter))
                .chain(in_folders(format!("python{}", self.version)))
                .collect(),
            name => in_folders(name.to_owned()).collect(),
        };
        let mut found = Vec::new();
        for path in all {
            if is_executable(&path) && !found.contains(&path) {
                found.push(path);
            }
        }
        found
    }

    /// Returns the error message for a job whose interpreter did not start. `tried` has one line
    /// per candidate.
    pub(super) fn refusal(&self, tried: &[String], own_folder: Option<&Path>) -> String {
        let version = &self.version;
        if self.software.is_some() {
            return format!(
                "the job's image or conda environment starts no Python {version}, which the client's \
                 pickles need.\n  {}",
                tried.join("\n  ")
            );
        }
        let mut text = match self.interpreter.as_str() {
            "" => format!("this worker has no Python {version} that starts."),
            name => format!("python={name:?} does not start as Python {version} on this worker."),
        };
        tried.iter().for_each(|line| text += &format!("\n  {line}"));
        let mut versions: Vec<String> = (6..30).map(|minor| format!("3.{minor}")).collect();
        versions.retain(|version| {
            search_path(own_folder)
                .any(|folder| is_executable(&folder.join(format!("python{version}"))))
        });
        let versions = if versions.is_empty() { "none".to_owned() } else { versions.join(", ") };
        format!(
            "{text}\nVersions on its PATH: {versions}. Pickles need the client's version, {version}: \
             install it on the workers, name it with options(python=PATH), or run the client with \
             one that they have."
        )
    }

    /// Returns true if the interpreter has one of the devices that these variables name.
    pub(super) fn shares_device(&self, devices: &[(String, String)]) -> bool {
        let mut lists = self.devices.iter().filter(|(name, _)| name.starts_with(DEVICE_VARIABLE));
        lists.any(|(name, own)| {
            let others = devices.iter().filter(|(other, _)| other == name);
            others
                .flat_map(|(_, list)| list.split(','))
                .any(|device| own.split(',').any(|own| own == device))
        })
    }
}

fn search_path(own_folder: Option<&Path>) -> impl Iterator<Item = PathBuf> + use<> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    let folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    own_folder.map(Path::to_owned).into_iter().chain(folders)
}
