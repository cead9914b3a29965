//! The place where the tasks of a run are executed: this machine, or a named cluster.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use client::find::{self, ClusterLookup, FindError};
use client::private_folder;
use launch::dev::core_count;
use launch::private::{OwnServers, OwnWorker};
use proto::description::{JobDescription, LOCAL_RUN_LABEL, Noop, Options, Runtime};
use proto::ids::JobId;
use proto::status::Role;
use proto::time::{Duration, Instant};
use remuda::blocking::Cluster;
use remuda::flags::ClusterArgs;
use remuda::{Command, Flow, FrontEnd, Input, Limits};
use terminal::connect::{self, OrFail};
use terminal::failure::{Context, Failure};
use terminal::output::progress::RemoteBar;

use crate::command::functions;
use crate::command::numbers::ARRAY_VARIABLE;
use crate::flags::Run;
use crate::items::batch;
use crate::items::sources;
use crate::items::tasks::Task;
use crate::mirror::code_check::{CodeCheck, runs_its_items};
use crate::mirror::grants::Grants;
use crate::mirror::paths::typed_path_of;
use crate::mirror::scripts::CommandCode;
use crate::mirror::session::Mirror;
use crate::mirror::{language, program};
use crate::resume::journal::writers::Writer;
use crate::tally::Hints;

const RECOUNT_INTERVAL: Duration = Duration::from_secs(10);
const RECOUNT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// How long the private servers may stall, as on a busy disk. Giving up ends the running tasks.
const LOCAL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

pub(crate) struct Site<'a> {
    flags: &'a Run,
    pub(crate) cluster: Cluster,
    pub(crate) slot_count: usize,
    /// `None` if that number is fixed.
    recount_due: Option<Instant>,
    limits: Limits,
    variables: Vec<(String, OsString)>,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    /// The worker must stop before the servers are released.
    Local {
        worker: OwnWorker,
        own: OwnServers,
    },
    InPlace,
    Mirrored(Box<Mirror>),
}

/// Returns true for a run inside a task.
pub(crate) fn is_nested() -> bool {
    std::env::var_os("REMUDA_TASK").is_some()
}

/// Returns the cluster that the user has named.
pub(crate) fn cluster_name(flag: Option<String>) -> Option<String> {
    // Each task has that variable. A run inside one would wait for the slot that it takes.
    let name = flag.or(if is_nested() { None } else { std::env::var(find::VARIABLE).ok() });
    let name = name.filter(|name| !name.is_empty())?;
    let is_private = match ClusterLookup::of_process(Some(name.clone())).find() {
        Ok(found) => found.folder.is_some_and(|it| it.starts_with(private_folder::of_machine())),
        Err(error) => matches!(error, FindError::NoRun),
    };
    (!is_private).then_some(name)
}

/// What the flags ask of any site.
struct Demands {
    /// It tells this run from others.
    run_name: String,
    cpu_milli_per_task: u32,
    most_tasks: Option<u32>,
    limits: Limits,
}

impl Demands {
    fn of(flags: &Run) -> Result<Demands, Failure> {
        let random = node::random::bits().context(|| "draw a name".into())? as u64 >> 16;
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
        let mut limits = flags.limits.clone();
        if let Some(timeout) = flags.timeout {
            limits.time_limit(timeout.to_std());
        }
        Ok(Demands {
            run_name: format!("{}{random:012x}", private_folder::RUN_PREFIX),
            cpu_milli_per_task: job.cpu_milli,
            most_tasks: flags.jobs.into_iter().chain(own_limit).min(),
            limits,
        })
    }
}

/// Returns the variables of `--env`, and the exported functions that it or the command names.
fn variables_of(flags: &Run) -> Result<Vec<(String, OsString)>, Failure> {
    let mut texts = sources::command_of(flags);
    let mut plain = flags.environment.clone();
    texts.extend(
        plain
            .extract_if(.., |name| functions::find(name.as_bytes()).is_some())
            .map(OsString::into_encoded_bytes),
    );
    let mut variables = remuda::flags::variables(&plain)?;
    variables.extend(functions::named_in(texts));
    Ok(variables)
}

/// Returns the variables of the tasks on a cluster. Those of `--env` come last, and count.
pub(crate) fn variables_on_cluster(flags: &Run) -> Result<Vec<(String, OsString)>, Failure> {
    // With other owners and inodes, git would read each file again, and write its index.
    const FOR_GIT: [(&str, &str); 4] = [
        ("GIT_CONFIG_COUNT", "1"),
        ("GIT_CONFIG_KEY_0", "core.checkStat"),
        ("GIT_CONFIG_VALUE_0", "minimal"),
        ("GIT_OPTIONAL_LOCKS", "0"),
    ];
    let own = variables_of(flags)?;
    let mut all = Vec::new();
    if has_mirror(flags) {
        all = language::variables(flags.image.is_some());
        all.extend(FOR_GIT.map(|(name, value)| (name.to_owned(), value.into())));
        if flags.image.is_none() && flags.conda.is_none() {
            let set = |name: &str| Some((name.to_owned(), std::env::var_os(name)?));
            all.extend(["CONDA_PREFIX", "VIRTUAL_ENV"].into_iter().filter_map(set));
        }
    } else if let Some(typed) = std::env::current_dir().ok().as_deref().and_then(typed_path_of) {
        all.push(("PWD".to_owned(), typed.into()));
    }
    all.retain(|(name, _)| own.iter().all(|(other, _)| other != name));
    Ok(all.into_iter().chain(own).collect())
}

/// Returns true if tasks run in a mirror of the current folder.
pub(crate) fn has_mirror(flags: &Run) -> bool {
    !flags.in_place && cluster_name(flags.cluster.clone()).is_some()
}

/// Refuses a command that needs more of this machine than tasks on a cluster get, if the run has one.
pub(crate) fn check_for_cluster(
    flags: &Run,
    code: &CommandCode,
    folder: &Path,
) -> Result<(), Failure> {
    if cluster_name(flags.cluster.clone()).is_none() {
        return Ok(());
    }
    let variables = variables_on_cluster(flags)?;
    CodeCheck::new(flags, &variables).of_command(code)?;
    if flags.in_place {
        program::note_own(flags, folder, code, &variables);
    }
    Ok(())
}

fn count_slots(cluster: &Cluster) -> Result<usize, Failure> {
    let nodes = cluster.client().nodes().or_fail()?;
    let workers = nodes.iter().filter(|node| node.role == Role::Worker);
    Ok(workers.map(|node| node.slot_count as usize).sum::<usize>().max(1))
}

impl<'a> Site<'a> {
    pub(crate) fn open(
        flags: &'a Run,
        code: &CommandCode,
        folder: &Path,
    ) -> Result<Site<'a>, Failure> {
        match cluster_name(flags.cluster.clone()) {
            Some(name) => Site::of_cluster(flags, code, folder, &name),
            None => Site::of_this_machine(flags),
        }
    }

    fn of_this_machine(flags: &'a Run) -> Result<Site<'a>, Failure> {
        let Demands { run_name, cpu_milli_per_task, most_tasks, mut limits } = Demands::of(flags)?;
        if !flags.secret.is_empty() {
            return Err(Failure::usage("--secret needs a cluster")
                .hint("on this machine, tasks have your variables"));
        }
        let mut variables = variables_of(flags)?;
        // Variables reach tasks through their worker, so that none is stored. An image has its own.
        let inherits = flags.image.is_none() && flags.conda.is_none();
        let inherited = if inherits { std::mem::take(&mut variables) } else { Vec::new() };
        let cpu_milli = match most_tasks {
            Some(most) => most.saturating_mul(cpu_milli_per_task.max(1_000)),
            None => (core_count() * 1_000).max(cpu_milli_per_task),
        };
        let slot_count = OwnWorker::fitting_slot_count(most_tasks.unwrap_or(core_count()));
        let own = OwnServers::start(&run_name)?;
        let cluster = Cluster::at(own.servers.addresses.clone())?.with_timeout(LOCAL_TIMEOUT);
        let worker =
            OwnWorker::start(&own.servers, &run_name, [].into(), slot_count, cpu_milli, inherited)?;
        limits.resource(format!("{LOCAL_RUN_LABEL}{run_name}"), 1);
        Ok(Site {
            flags,
            cluster,
            slot_count: slot_count as usize,
            recount_due: None,
            limits,
            variables,
            kind: Kind::Local { worker, own },
        })
    }

    fn of_cluster(
        flags: &'a Run,
        code: &CommandCode,
        folder: &Path,
        name: &str,
    ) -> Result<Site<'a>, Failure> {
        let Demands { run_name, most_tasks, mut limits, .. } = Demands::of(flags)?;
        let variables = variables_on_cluster(flags)?;
        let cluster = connect::cluster(&ClusterArgs { cluster: Some(name.to_owned()) })?;
        // This also shows within the usual time that the cluster answers.
        let mut slot_count = count_slots(&cluster)?;
        if let Some(most) = most_tasks {
            limits.at_most_named(run_name, most.into());
            slot_count = most as usize;
        }
        let cluster = cluster.without_timeout();
        let kind = if has_mirror(flags) {
            let grants = Grants::of(flags, code, folder, &variables)?;
            Kind::Mirrored(Mirror::open(cluster.client(), grants, flags.copy)?.into())
        } else {
            Kind::InPlace
        };
        let recount_due = most_tasks.is_none().then(|| Instant(0) + RECOUNT_INTERVAL);
        Ok(Site { flags, cluster, slot_count, recount_due, limits, variables, kind })
    }

    /// Follows the workers that come and go.
    pub(crate) fn recount_slots(&mut self, now: Instant) {
        if self.recount_due.is_some_and(|due| due <= now) {
            self.recount_due = Some(now + RECOUNT_INTERVAL);
            self.slot_count =
                count_slots(&self.cluster.with_timeout(RECOUNT_TIMEOUT)).unwrap_or(self.slot_count);
        }
    }

    pub(crate) fn mirror(&mut self) -> Option<&mut Mirror> {
        if let Kind::Mirrored(mirror) = &mut self.kind { Some(mirror) } else { None }
    }

    /// Returns true if each task must see the files that those before it have left.
    pub(crate) fn takes_turns(&self) -> bool {
        matches!(self.kind, Kind::Mirrored(_)) && self.flags.jobs == Some(1)
    }

    /// Cancels the jobs of dead runs that nobody will resume. Their tasks would hold slots while they wait for files.
    pub(crate) fn cancel_mirrored(&self, jobs: impl Iterator<Item = JobId>) {
        let client = self.cluster.client();
        for job in jobs {
            // It may have ended, or be of another cluster.
            if client.describe_fully(job).is_ok_and(|(it, _)| it.options().mirror.is_some()) {
                _ = client.cancel(job);
            }
        }
    }

    /// Returns the check for each task, if those on a cluster have code of their own.
    pub(crate) fn check_for_items(&self) -> Option<CodeCheck> {
        (!self.is_local() && runs_its_items(&sources::command_of(self.flags)))
            .then(|| CodeCheck::new(self.flags, &self.variables))
    }

    /// Returns what executes the tasks, if they write into the folder themselves.
    pub(crate) fn writer(&self) -> Option<Writer> {
        match &self.kind {
            Kind::Local { worker, .. } => Some(Writer::OwnWorker(worker.name.clone())),
            Kind::InPlace => cluster_name(self.flags.cluster.clone()).map(Writer::Cluster),
            Kind::Mirrored(_) => None,
        }
    }

    /// Returns the name of a run on this machine.
    pub(crate) fn local_name(&self) -> Option<&str> {
        match &self.kind {
            Kind::Local { worker, .. } => Some(&worker.name),
            Kind::InPlace | Kind::Mirrored(_) => None,
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self.kind, Kind::Local { .. })
    }

    /// Returns true if tasks need what a machine may lack.
    pub(crate) fn has_demands(&self) -> bool {
        self.has_limit("mem") || self.has_limit("resource")
    }

    /// Returns true if the user has given the flag with this name.
    pub(crate) fn has_limit(&self, name: &str) -> bool {
        self.flags.limits.settings().words().iter().any(|(flag, _)| flag == name)
    }

    /// Prints the notes of the run's end. Returns a hint for failed tasks, which may have missed their program or files.
    pub(crate) fn conclude(&self) -> Hints {
        match &self.kind {
            Kind::Mirrored(mirror) => mirror.conclude(),
            Kind::Local { .. } => {
                Hints { remedy: None, guess: program::hint_for_unknown(self.flags) }
            }
            Kind::InPlace => Hints::default(),
        }
    }

    pub(crate) fn submit(&self, job: JobId, tasks: &mut [Task]) -> Result<(), Failure> {
        if let Kind::Local { own, .. } = &self.kind {
            own.servers.check()?;
        }
        let mut command = self.command_of(tasks)?;
        command.id(job.to_uuid()).in_place();
        if let Kind::Mirrored(mirror) = &self.kind {
            command.mirror(mirror.plan(&sources::command_of(self.flags)));
        }
        // The notes of a submission are about the defaults of `remuda submit`.
        let checked = Flow::check(&[command], &|| Ok(self.cluster.clone()))?;
        checked.submit(&self.cluster, &mut RemoteBar::default())?;
        if let Kind::Mirrored(mirror) = &self.kind {
            mirror.serve(job, tasks.iter_mut().flat_map(|task| task.files.drain(..)).collect())?;
        }
        Ok(())
    }

    fn command_of(&self, tasks: &mut [Task]) -> remuda::Result<Command> {
        // In a job of a Slurm array, that variable is the shell's.
        let is_slurm_array =
            self.flags.array.is_some() && std::env::var_os(ARRAY_VARIABLE).is_none();
        let mut command = batch::command_of(tasks, is_slurm_array);
        command.written_by(FrontEnd::Flags, None).directives(false).limits(&self.limits);
        command.script_name(shown_command(self.flags));
        let functions = tasks.iter().flat_map(|task| &task.functions);
        for (name, value) in BTreeSet::from_iter(functions).into_iter().chain(&self.variables) {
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

/// Returns the command for the lists of jobs. A job's own arguments are mostly its columns.
fn shown_command(flags: &Run) -> String {
    let line = match &sources::command_of(flags)[..] {
        [text] => String::from_utf8_lossy(text).into_owned(),
        words => remuda::view::command_line(words),
    };
    format!("{line:.1000}")
}
