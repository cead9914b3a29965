//! `remuda dev`: starts a new or existing local cluster and supervises it until stopped.
//!
//! The calling thread supervises. A second thread polls the masters until the cluster is ready.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::Code;
use node::clock::Clock;
use node::stop::Stop;
use parking_lot::Mutex;
use proto::access::without_key;
use proto::ids::ClusterId;
use proto::status::Role;
use proto::time::Duration;
use remuda::admin::masters;
use remuda::blocking::Cluster;
use remuda::view::JobFilter;
use remuda::view::Published;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::control::Requests;
use super::environment::Environment;
use super::files::replace;
use super::listeners::{Listeners, copy_runs};
use super::lock::{Holder, Lock};
use super::lookup::{addresses, client_of};
use super::plan::{Plan, Planned};
use super::record::{self, Record};
use super::registry::Entry;
use super::supervisor::{Change, Program, Report, Restart, STOP_TIMEOUT, Starter, Supervisor};
use super::{detach, keys, lock, registry, roster};
use crate::flags::DevStart;
use crate::founding::InitResult;
use crate::identity::identity_of;
use crate::{founding, serve};

/// How long the processes of a killed supervisor may take to exit.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for a cluster to become ready, including the recovery of large logs.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for one request to the masters of a starting cluster.
pub(super) const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of exits after which a cluster is ready without that process.
const FAILED_STARTS: u64 = 3;

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(20);

const GITIGNORE: &str = ".gitignore";

/// Starts the cluster that the flags describe.
pub fn start(flags: &DevStart) -> Result<(), Failure> {
    if flags.detach {
        return detach::detach(flags);
    }
    if let Some(parent) = flags.parent {
        serve::end_with(parent)?;
    }
    if flags.detached {
        detach::leave_session()?;
    }
    let (made, _listeners) = prepare(flags)?;
    if flags.tcp.is_some() && !made.plan.closed {
        eprintln!("warning: with --tcp every user of this machine can run programs as you");
    }
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    // Commands must not pick a cluster that a program has started for itself.
    let is_for_program = flags.parent.is_some() || flags.is_private;
    let listed = (!is_for_program).then_some(made.cluster);
    let entry = listed.map(|it| Entry::add(&registry::folder(), it, &made.folder)).transpose()?;
    let common = listed.and_then(|it| registry::add_common(it, &made.folder));
    // Of two copies that start together, at least one now finds the other.
    refuse_running_copy(&made.folder)?;
    serve::end_with_folder(&made.folder, stop.clone());
    let failure = Arc::new(Mutex::new(None));
    let restart = if flags.no_restart { Restart::Never } else { Restart::AfterASecond };
    let programs = programs(&made)?;
    let report = report(&made, &programs, restart);
    let waiting = made.clone();
    let given_up = Arc::clone(&failure);
    let asked = stop.clone();
    let reported = match (flags.detached, is_for_program) {
        (true, _) => ReadyNotice::DetachingParent,
        (false, true) => ReadyNotice::Program,
        (false, false) => ReadyNotice::Person,
    };
    std::thread::spawn(move || {
        if let Err(failure) = announce(&waiting, reported, restart, &asked) {
            *given_up.lock() = Some(failure);
            asked.request();
        }
    });
    let mut supervisor = Supervisor::new(programs, restart, STOP_TIMEOUT, report);
    obey(made.clone(), Requests::open(&made.folder)?, supervisor.starter());
    supervisor.run(&stop);
    remove_inputs(&made);
    drop(entry);
    if !made.folder.join("lock").exists() {
        // Keep the link, so that `remuda dev stop` can tell that the removed folder had a cluster.
        std::mem::forget(common);
    }
    let failure = failure.lock().take();
    failure.map_or(Ok(()), Err)
}

/// Handles start requests from other commands on a new thread. Recreates the process's folder and
/// configuration first, because they may have been removed.
fn obey(made: PreparedCluster, mut requests: Requests, starter: Starter) {
    std::thread::spawn(move || {
        while let Ok(name) = requests.next() {
            let mut planned = made.plan.processes.iter().enumerate();
            let Some((position, planned)) = planned.find(|(_, it)| it.name() == name) else {
                continue;
            };
            let folder = Plan::folder_of(&made.folder, planned);
            let is_ready = std::fs::create_dir_all(&folder)
                .context(|| format!("make {}", folder.display()))
                .and_then(|()| write_config(&made.folder, &made.plan, planned, Some(made.cluster)));
            match is_ready {
                Ok(_) => starter.start(position),
                Err(failure) => drop(failure.report()),
            }
        }
    });
}

/// Removes what would keep `rm -r` from deleting the folder.
fn remove_inputs(made: &PreparedCluster) {
    for planned in made.plan.of(Role::Worker) {
        if let Err(error) = worker::remove_inputs(&Plan::folder_of(&made.folder, planned)) {
            eprintln!("warning: the inputs of a worker stay behind: {error}");
        }
    }
}

/// A local cluster whose folder is prepared for starting.
#[derive(Clone, Debug)]
pub(super) struct PreparedCluster {
    pub(super) folder: PathBuf,
    pub(super) plan: Plan,
    cluster: ClusterId,
    /// How the environment of tasks differs from that of the last start.
    change: Option<String>,
    _lock: Arc<Lock>,
}

/// Locks the folder and writes the plan, folders and configurations of the processes.
pub(super) fn prepare(flags: &DevStart) -> Result<(PreparedCluster, Listeners), Failure> {
    let named = &flags.folder.dir;
    std::fs::create_dir_all(named).context(|| format!("make {}", named.display()))?;
    // Use an absolute path, because daemons and other commands have different working folders.
    let folder = named.canonicalize().context(|| format!("find {}", named.display()))?;
    refuse_foreign(&folder)?;
    let closed = std::fs::set_permissions(&folder, Permissions::from_mode(0o700));
    closed.context(|| format!("close {} to other users", folder.display()))?;
    let Some(lock) = Lock::take(&folder)? else {
        let holder = Holder::find(&folder);
        let who = holder.map_or("another process".into(), |it| format!("process {}", it.pid));
        let text = format!("the cluster in {} runs already, by {who}", folder.display());
        let dir = named.display();
        return Err(Failure::usage(text).hint(format!(
            "see it: remuda dev status --dir {dir}; end it: remuda dev stop --dir {dir}"
        )));
    };
    let before = Plan::read(&folder)?;
    for planned in before.iter().flat_map(|plan| &plan.processes) {
        wait_until_free(&Plan::folder_of(&folder, planned))?;
    }
    refuse_running_copy(&folder)?;
    let earlier = Environment::read(&folder);
    let environment = Environment::settle(earlier.as_ref(), flags);
    let change = earlier.and_then(|earlier| environment.change_since(&earlier));
    let flags = &DevStart { inherit_env: environment.inherits, ..flags.clone() };
    let (plan, listeners) = Plan::settle(before.as_ref(), flags)?;
    plan.write(&folder)?;
    environment.write(&folder)?;
    hide_from_git(&folder)?;
    for planned in &plan.processes {
        let path = Plan::folder_of(&folder, planned);
        std::fs::create_dir_all(&path).context(|| format!("make {}", path.display()))?;
    }
    let cluster = ensure_cluster(&folder, &plan)?;
    for planned in &plan.processes {
        write_config(&folder, &plan, planned, Some(cluster))?;
    }
    if plan.closed {
        keys::update_user_file(&folder, &plan)?;
    }
    Ok((PreparedCluster { folder, plan, cluster, change, _lock: Arc::new(lock) }, listeners))
}

/// Keeps `git add` from taking the cluster's keys and data. A file that the user has edited stays.
fn hide_from_git(folder: &Path) -> Result<(), Failure> {
    let path = folder.join(GITIGNORE);
    if path.exists() {
        return Ok(());
    }
    replace(&path, "# The keys and data of a local cluster. Written by `remuda dev`\n*\n")
}

/// Fails if a listed cluster has the same UUID. See `listeners.rs` for one that is not listed.
fn refuse_running_copy(folder: &Path) -> Result<(), Failure> {
    let cluster_in = |folder: &Path| {
        let plan = Plan::read(folder).ok()??;
        plan.processes.iter().find_map(|it| identity_of(&Plan::folder_of(folder, it))?.cluster)
    };
    let Some(own) = cluster_in(folder) else { return Ok(()) };
    // A link of an earlier start may lead to this folder by another path.
    let is_other = |it: &PathBuf| Holder::find(it).is_none_or(|it| it.pid != std::process::id());
    let copy = registry::running().find(|it| cluster_in(it) == Some(own) && is_other(it));
    copy.map_or(Ok(()), |it| Err(copy_runs(&it.display().to_string())))
}

/// Refuses a folder with unrelated content, so that a mistyped `--dir` does not fill it.
fn refuse_foreign(folder: &Path) -> Result<(), Failure> {
    if Plan::read(folder)?.is_some() {
        return Ok(());
    }
    let mut entries =
        std::fs::read_dir(folder).context(|| format!("read {}", folder.display()))?.flatten();
    // `rm -r FOLDER/*` leaves the hidden file.
    match entries.find(|entry| entry.file_name() != "lock" && entry.file_name() != GITIGNORE) {
        None => Ok(()),
        Some(found) => Err(Failure::usage(format!(
            "{} is not empty (it has {}) and holds no local cluster",
            folder.display(),
            found.file_name().display()
        ))
        .hint("name an empty folder, or one that does not exist, with --dir")),
    }
}

/// Waits for a process that outlived its supervisor. Such a process exits by itself.
fn wait_until_free(data: &Path) -> Result<(), Failure> {
    let clock = Clock::start();
    while lock::is_held(data) {
        if clock.now().0 > LEFTOVER_TIMEOUT.0 {
            let who = Holder::find(data).map_or(String::new(), |it| format!(" by {}", it.pid));
            return Err(Failure::failed(format!("{} is in use{who}", data.display())));
        }
        std::thread::sleep(PAUSE.to_std());
    }
    Ok(())
}

/// Returns the cluster's UUID, and creates the cluster if it does not exist yet.
fn ensure_cluster(folder: &Path, plan: &Plan) -> Result<ClusterId, Failure> {
    let Some((first, others)) = plan.processes.split_first() else {
        return Err(Failure::failed(format!("{} has no master", folder.display())));
    };
    // If another node already belongs to a cluster, use that one. A first master that lost its
    // folder must not create a second cluster.
    let cluster_of = |it| identity_of(&Plan::folder_of(folder, it)).and_then(|it| it.cluster);
    if let Some(cluster) = others.iter().find_map(cluster_of) {
        return Ok(cluster);
    }
    let config = write_config(folder, plan, first, None)?;
    let first_keys = plan.closed.then(|| keys::first_keys(folder)).transpose()?;
    match founding::found(&config, first_keys.as_ref())? {
        InitResult::Now(cluster) | InitResult::Before(cluster) => Ok(cluster),
    }
}

pub(super) fn config_of(folder: &Path, planned: &Planned) -> PathBuf {
    Plan::folder_of(folder, planned).join(format!("{}.toml", planned.tier))
}

fn log_of(folder: &Path, planned: &Planned) -> PathBuf {
    Plan::folder_of(folder, planned).join(format!("{}.log", planned.tier))
}

/// Writes the configuration of a process and returns the file's path.
fn write_config(
    folder: &Path,
    plan: &Plan,
    planned: &Planned,
    cluster: Option<ClusterId>,
) -> Result<PathBuf, Failure> {
    let mut node = toml::Table::new();
    let data = Plan::folder_of(folder, planned);
    let Some(data) = data.to_str() else {
        return Err(Failure::usage(format!("{} is not UTF-8", data.display()))
            .hint("choose another folder with --dir"));
    };
    node.insert("name".into(), planned.name().into());
    node.insert("data".into(), data.into());
    node.insert("listen".into(), planned.listen.clone().into());
    node.insert("telemetry".into(), planned.telemetry.clone().into());
    // Until the cluster exists, its first master has no masters to join.
    let joins = cluster.is_some() || planned.tier != Role::Master || planned.number > 1;
    let masters = match (joins, plan.closed) {
        (false, _) => Vec::new(),
        (true, false) => plan.masters(),
        (true, true) => keys::masters(folder, plan),
    };
    if plan.closed
        && let Some(invitation) = keys::invitation(folder, plan, planned.tier)?
    {
        node.insert("join".into(), invitation.into());
    }
    let others = masters.into_iter().filter(|address| without_key(address) != planned.listen);
    node.insert("masters".into(), others.collect::<Vec<_>>().into());
    if let Some(machines) = &plan.machines {
        let machine = match machines.as_str() {
            "together" => planned.number.to_string(),
            _ => planned.name(),
        };
        node.insert("machine".into(), machine.into());
    }
    if let Some(cluster) = cluster {
        node.insert("cluster".into(), cluster.to_string().into());
    }
    let mut tables = toml::Table::new();
    tables.insert("node".into(), node.into());
    if planned.tier == Role::Worker {
        let mut worker = toml::Table::new();
        worker.insert("slots".into(), i64::from(plan.slots).into());
        // Tasks run as the user who starts the local cluster, even if that is root.
        let user = rustix::process::geteuid().as_raw();
        worker.insert("user".into(), user.to_string().into());
        // The first worker has all devices. If they were divided, a task that needs all would never run.
        if planned.number > 1 {
            worker.insert("no_devices".into(), true.into());
        }
        if plan.is_head {
            worker.insert("upkeep_only".into(), true.into());
        }
        if plan.inherit_env {
            worker.insert("inherit_env".into(), true.into());
        }
        if let Some(inputs) = &plan.inputs {
            let (inputs, way) = match inputs.as_str() {
                "erofs" | "plain" => ("mount", inputs.as_str()),
                inputs => (inputs, "auto"),
            };
            worker.insert("inputs".into(), inputs.into());
            worker.insert("mount_way".into(), way.into());
        }
        tables.insert("worker".into(), worker.into());
    }
    let text = toml::to_string(&tables).context(|| "write a configuration".into())?;
    let path = config_of(folder, planned);
    let head = "# Written by `remuda dev` at each start: not to be edited\n";
    replace(&path, &format!("{head}{text}"))?;
    Ok(path)
}

/// Returns a tier's shutdown stage. Masters stop last, because all other nodes report to them.
fn stage(tier: Role) -> usize {
    match tier {
        Role::Master => 0,
        Role::Storage => 1,
        Role::Balancer => 2,
        Role::Client | Role::Worker | Role::Gateway => 3,
    }
}

fn programs(made: &PreparedCluster) -> Result<Vec<Program>, Failure> {
    let executable = std::env::current_exe().context(|| "find this program".into())?;
    let program = |planned: &Planned| Program {
        name: planned.name(),
        executable: executable.clone(),
        arguments: vec![
            "serve".into(),
            planned.tier.name().into(),
            "--config".into(),
            config_of(&made.folder, planned).into(),
            "--parent".into(),
            std::process::id().to_string().into(),
        ],
        log: Some(log_of(&made.folder, planned)),
        stage: stage(planned.tier),
    };
    Ok(made.plan.processes.iter().map(program).collect())
}

/// Returns a callback that records process changes and prints unexpected exits.
fn report(made: &PreparedCluster, programs: &[Program], restart: Restart) -> Report {
    let names: Vec<String> = programs.iter().map(|program| program.name.clone()).collect();
    let logs: Vec<PathBuf> = programs.iter().filter_map(|program| program.log.clone()).collect();
    let mut record = Record::new(&made.folder, names.iter().cloned());
    Box::new(move |position, change| {
        if let Err(failure) = record.change(position, change) {
            failure.report();
        }
        if let Change::Ended { how, wanted: false } = change {
            let then = match restart {
                Restart::AfterASecond => "it is started again in a second",
                Restart::Never => "it stays dead",
            };
            let name = &names[position];
            let log = &logs[position];
            eprintln!("{name} ended ({how}): {then}; its log is {}", log.display());
            if let Some(line) = last_line(log) {
                eprintln!("  {line}");
            }
        }
    })
}

/// The number of bytes at the end of a log that are searched for its last line.
const LOG_TAIL: u64 = 4_096;

fn last_line(log: &Path) -> Option<String> {
    use std::os::unix::fs::FileExt;
    let file = std::fs::File::open(log).ok()?;
    let length = file.metadata().ok()?.len();
    let mut tail = vec![0; usize::try_from(length.min(LOG_TAIL)).ok()?];
    file.read_exact_at(&mut tail, length.saturating_sub(LOG_TAIL)).ok()?;
    let text = String::from_utf8_lossy(&tail);
    text.lines().rev().find(|line| !line.trim().is_empty()).map(str::to_owned)
}

/// The recipient of the announcement that the cluster is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadyNotice {
    /// A user at the terminal.
    Person,
    /// A program that reads standard output.
    Program,
    /// The `--detach` command that started this process.
    DetachingParent,
}

/// Waits until the cluster is ready and prints its addresses.
fn announce(
    made: &PreparedCluster,
    reported: ReadyNotice,
    restart: Restart,
    stop: &Stop,
) -> Result<(), Failure> {
    let Some(()) = wait_until_it_answers(made, restart, stop)? else {
        return Ok(());
    };
    if made.plan.closed {
        keys::update_user_file(&made.folder, &made.plan)?;
    }
    let addresses = addresses(&made.plan, &made.folder);
    if let Some(change) = &made.change
        && let Ok(unfinished) = Cluster::at(addresses.clone())
            .and_then(|cluster| cluster.jobs(JobFilter::Unfinished, 1))
        && !unfinished.jobs.is_empty()
    {
        output::note(
            Code::MixedResults,
            &format!("unfinished jobs go on {change}, so their results may be mixed"),
        );
    }
    let addresses = format!("{}\n", addresses.join(","));
    match reported {
        ReadyNotice::DetachingParent => return detach::release_caller(&made.folder, &addresses),
        ReadyNotice::Person => {
            eprintln!("the cluster in {} answers; Ctrl-C ends it", made.folder.display());
            super::detach::suggest_dashboard();
        }
        ReadyNotice::Program => {}
    }
    output::print(&addresses)
}

/// Waits until the cluster is ready. Returns `None` if a stop is requested first.
fn wait_until_it_answers(
    made: &PreparedCluster,
    restart: Restart,
    stop: &Stop,
) -> Result<Option<()>, Failure> {
    let clock = Clock::start();
    let client = client_of(&made.plan, &made.folder, QUESTION_TIMEOUT)?;
    loop {
        let missing = match client.nodes() {
            Ok(nodes) => {
                let (plan, failing) = without_failing(made, restart);
                let mut lacks = roster::lacks(&plan, &made.folder, &nodes);
                if lacks.is_empty() && failing.is_empty() && !do_all_vote(&client, &plan) {
                    lacks.push("the vote of a master".into());
                }
                if lacks.is_empty() {
                    for it in failing {
                        let name = it.name();
                        let log = log_of(&made.folder, &it);
                        eprintln!(
                            "warning: the cluster runs without {name}: see {}",
                            log.display()
                        );
                    }
                    return Ok(Some(()));
                }
                format!("it lacks {}", lacks.join(", "))
            }
            Err(error) => format!("no master answers: {}", node::log::chain(&error)),
        };
        if stop.is_requested() {
            return Ok(None);
        }
        if clock.now().0 > START_TIMEOUT.0 {
            let text = format!("the cluster does not come up: {missing}");
            let logs = made.folder.join("*/*.log");
            return Err(Failure::unreachable(text)
                .hint(format!("its processes say why in {}", logs.display())));
        }
        std::thread::sleep(PAUSE.to_std());
    }
}

/// Splits off the processes that keep exiting, unless they are all of their tier.
fn without_failing(made: &PreparedCluster, restart: Restart) -> (Plan, Vec<Planned>) {
    let mut ended = record::read(&made.folder);
    ended.retain(|it| match restart {
        Restart::Never => it.ended.is_some(),
        Restart::AfterASecond => it.pid.is_none() && it.starts >= FAILED_STARTS,
    });
    let fails = |planned: &Planned| ended.iter().any(|it| it.name == planned.name());
    let all = made.plan.processes.iter().cloned();
    let (failing, processes) = all.partition(|it| fails(it) && !made.plan.of(it.tier).all(fails));
    (Plan { processes, ..made.plan.clone() }, failing)
}

/// Returns true if each planned master knows of its vote, or gets none: a single learner needs a
/// predecessor at its address.
fn do_all_vote(client: &client::Client, plan: &Plan) -> bool {
    let Ok(members) = masters::members(client) else { return false };
    let learners = Vec::from_iter(members.iter().filter(|it| !it.is_voter));
    let count_at =
        |address| members.iter().filter(|it| it.summary.plain_address() == address).count();
    if !learners.is_empty() {
        return matches!(learners[..], [only] if count_at(only.summary.plain_address()) == 1);
    }
    let mut own = Vec::from_iter(members.iter().map(|it| it.summary.clone()));
    own.retain(|it| plan.of(Role::Master).any(|planned| planned.listen == it.plain_address()));
    let votes =
        |it: &Option<String>| Published::read(Role::Master, it.as_deref()).votes() == Some(true);
    client.statuses(&own).is_ok_and(|all| all.iter().all(votes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_unrelated_content_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        refuse_foreign(folder.path()).unwrap();
        std::fs::write(folder.path().join("thesis.tex"), "").unwrap();
        let refused = refuse_foreign(folder.path()).unwrap_err();
        assert!(format!("{refused:?}").contains("it has thesis.tex"), "{refused:?}");
    }

    #[test]
    fn a_first_master_that_lost_its_folder_creates_no_second_cluster() {
        let outer = tempfile::tempdir().unwrap();
        let flags = DevStart { masters: Some(3), ..DevStart::default() };
        let (plan, _) = Plan::settle(None, &flags).unwrap();
        let folders = plan.processes.iter().map(|it| Plan::folder_of(outer.path(), it));
        folders.for_each(|folder| std::fs::create_dir(folder).unwrap());
        let second = Plan::folder_of(outer.path(), &plan.processes[1]);
        let cluster = ClusterId(77);
        drop(node::data_folder::DataFolder::open(&second, Role::Master, Some(cluster)).unwrap());
        assert_eq!(ensure_cluster(outer.path(), &plan).unwrap(), cluster);
        let first = Plan::folder_of(outer.path(), &plan.processes[0]);
        assert!(identity_of(&first).is_none(), "it is left empty, to join the others");
    }

    #[test]
    fn the_last_line_of_a_log_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        assert_eq!(last_line(&log), None);
        std::fs::write(&log, format!("{}\nthe port is in use\n\n", "x".repeat(9_000))).unwrap();
        assert_eq!(last_line(&log).unwrap(), "the port is in use");
    }
}
