//! The place where the tasks of a run are executed: this machine, or a named cluster.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::find::{self, ClusterLookup, FindError};
use client::private_folder;
use launch::dev::core_count;
use launch::private::{OwnWorker, Servers};
use proto::description::{JobDescription, Noop, Options, Runtime};
use proto::ids::{FileId, JobId};
use proto::status::Role;
use remuda::blocking::Cluster;
use remuda::flags::ClusterArgs;
use remuda::{Command, Flow, FrontEnd, Input, Limits};
use terminal::connect::{self, OrFail};
use terminal::failure::{Context, Failure};
use terminal::output::progress::RemoteBar;

use crate::download::Download;
use crate::flags::Run;
use crate::selection::{self, Named, Selection};
use crate::tasks::Task;
use crate::upload::Upload;
use crate::{batch, functions, items};

/// A run outlasts an outage of a cluster's masters, as `remuda wait` does.
const MASTER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3_600);

pub(crate) struct Site<'a> {
    flags: &'a Run,
    folder: PathBuf,
    pub(crate) cluster: Cluster,
    pub(crate) slot_count: usize,
    limits: Limits,
    variables: Vec<(String, OsString)>,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    /// The worker must stop before the servers are released.
    Local {
        worker: OwnWorker,
        servers: Servers,
    },
    InPlace,
    Mirrored {
        upload: Box<Upload>,
        download: Box<Download>,
    },
}

/// Returns the cluster that the user has named.
fn cluster_name(flags: &Run) -> Option<String> {
    // Each task has that variable. A run inside one would wait for the slot that it takes.
    let is_nested = std::env::var_os("REMUDA_TASK").is_some();
    let name = flags.cluster.clone().or(std::env::var(find::VARIABLE).ok().filter(|_| !is_nested));
    let name = name.filter(|name| !name.is_empty())?;
    let folder = match ClusterLookup::of_process(Some(name.clone())).find() {
        Ok(found) => found.folder,
        Err(FindError::Stopped(folder)) => Some(folder),
        Err(_) => None,
    };
    (folder != Some(private_folder::of_cluster())).then_some(name)
}

impl<'a> Site<'a> {
    pub(crate) fn open(flags: &'a Run, folder: &Path) -> Result<Site<'a>, Failure> {
        let name = format!(
            "run-{:012x}",
            node::random::bits().context(|| "draw a name".into())? as u64 >> 16
        );
        let mut job = JobDescription::new(Runtime::Noop(Noop::default()));
        let mut options = Options::default();
        flags.limits.settings().apply(&mut job, &mut options);
        if options.checkpoint.is_some() || options.duplicate_after > 0 {
            return Err(Failure::usage("--checkpoint and --duplicate-after need `remuda submit`"));
        }
        // A run has several jobs, so a limit for each job would not hold.
        let own_limit = options
            .at_most
            .iter()
            .find(|(name, _)| name.is_empty())
            .map(|(_, most)| (*most).clamp(1, 4_096) as u32);
        let most_tasks = flags.jobs.into_iter().chain(own_limit).min();
        let mut limits = flags.limits.clone();
        if let Some(timeout) = flags.timeout {
            limits.time_limit(timeout.to_std());
        }
        let (named_functions, others): (Vec<_>, Vec<_>) = flags
            .environment
            .iter()
            .cloned()
            .partition(|name| functions::find(name.as_bytes()).is_some());
        let mut variables = remuda::flags::variables(&others)?;
        let cluster_name = cluster_name(flags);
        // An image has variables of its own.
        let inherits = cluster_name.is_none() && flags.image.is_none() && flags.conda.is_none();
        if !inherits {
            let texts = items::command_of(flags)
                .into_iter()
                .chain(named_functions.iter().map(|name| name.as_bytes().to_vec()));
            variables.extend(functions::named_in(texts.collect()));
        }
        let folder = folder.to_owned();
        let Some(cluster_name) = cluster_name else {
            if !flags.secret.is_empty() {
                return Err(Failure::usage("--secret needs a cluster")
                    .hint("on this machine, tasks have your variables"));
            }
            let cpu_milli = most_tasks.map_or((core_count() * 1_000).max(job.cpu_milli), |most| {
                most.saturating_mul(job.cpu_milli.max(1_000))
            });
            let slot_count = most_tasks.unwrap_or(core_count());
            let servers = Servers::join()?;
            let inherited = if inherits { std::mem::take(&mut variables) } else { Vec::new() };
            let worker = OwnWorker::start(&servers, &name, slot_count, cpu_milli, inherited)?;
            limits.resource(&name, 1);
            let cluster = Cluster::at(servers.addresses.clone())?;
            let kind = Kind::Local { worker, servers };
            return Ok(Site {
                flags,
                folder,
                cluster,
                slot_count: slot_count as usize,
                limits,
                variables,
                kind,
            });
        };
        let cluster = connect::cluster(&ClusterArgs { cluster: Some(cluster_name.clone()) })?;
        let workers = cluster
            .client()
            .nodes()
            .or_fail()?
            .into_iter()
            .filter(|node| node.role == Role::Worker);
        let slot_count = most_tasks
            .map_or_else(
                || workers.map(|node| node.slot_count as usize).sum(),
                |most| most as usize,
            )
            .max(1);
        if let Some(most) = most_tasks {
            limits.at_most_named(name, most.into());
        }
        let cluster = cluster.with_timeout(MASTER_TIMEOUT);
        let kind = if flags.in_place {
            Kind::InPlace
        } else {
            mirrored(flags, &folder, &cluster, &cluster_name)?
        };
        Ok(Site { flags, folder, cluster, slot_count, limits, variables, kind })
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self.kind, Kind::Local { .. })
    }

    /// Returns true if tasks need what a machine may lack.
    pub(crate) fn has_demands(&self) -> bool {
        self.flags
            .limits
            .settings()
            .words()
            .iter()
            .any(|(flag, _)| flag == "mem" || flag == "resource")
    }

    /// Submits a job. Returns the tree of its mirror, if it has one.
    pub(crate) fn submit(&mut self, job: JobId, tasks: &[Task]) -> Result<Option<FileId>, Failure> {
        let mut command = self.command_of(tasks)?;
        command.id(job.to_uuid()).in_place();
        // It keeps the upload from garbage collection until the job has it.
        let client = self.cluster.client().protecting();
        let mut tree = None;
        if let Kind::Mirrored { upload, download } = &mut self.kind {
            let named = BTreeSet::from_iter(tasks.iter().flat_map(|task| &task.named));
            named.iter().for_each(|named| download.allow(named));
            download.release_trees();
            command.mirror(
                *tree.insert(upload.tree_with(&named, &client)?),
                self.folder.components().skip(1).collect::<PathBuf>(),
            );
        }
        // The notes of a submission are about the defaults of `remuda submit`.
        Flow::check(&[command], &|| Ok(self.cluster.clone()))?
            .submit(&self.cluster, &mut RemoteBar::default())?;
        Ok(tree)
    }

    fn command_of(&self, tasks: &[Task]) -> remuda::Result<Command> {
        let mut command = batch::command_of(tasks)?;
        command.written_by(FrontEnd::Flags, None).directives(false).limits(&self.limits);
        for (name, value) in &self.variables {
            command.env(name, value);
        }
        self.flags.secret.iter().fold(&mut command, Command::secret);
        if let Some(image) = &self.flags.image {
            command.import_image(Input::parse_software(image)?);
        }
        if let Some(conda) = &self.flags.conda {
            command.import_conda(Input::parse_software(conda)?);
        }
        Ok(command)
    }
}

fn mirrored(
    flags: &Run,
    folder: &Path,
    cluster: &Cluster,
    cluster_name: &str,
) -> Result<Kind, Failure> {
    let mut selection = Selection::of(folder, flags.allow_large)?;
    let mut download = Download::new(cluster.client(), folder);
    for path in &flags.include {
        let path =
            if path.is_absolute() { selection::relative(path, folder) } else { path.clone() };
        let named = Named { path, is_word: false };
        selection.add(&named)?;
        download.allow(&named);
    }
    // The tasks that `--resume` takes over are not submitted again.
    selection::named_in(&items::command_of(flags)).for_each(|named| download.allow(&named));
    Ok(Kind::Mirrored {
        upload: Upload::new(selection, cluster_name).into(),
        download: download.into(),
    })
}
