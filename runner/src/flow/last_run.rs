//! Follows the last run of a flow, on a cluster or on the project's own servers.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use client::Code;
use client::logic::jobs::RingOrder;
use launch::private::{OwnWorker, Servers};
use node::clock::Clock;
use node::files::open_lock;
use node::stop::Stop;
use node::text::quoted;
use proto::description::LOCAL_RUN_LABEL;
use proto::ids::JobId;
use proto::status::RingAction;
use proto::time::Duration;
use remuda::blocking::{Cluster, FlowRun};
use remuda::flags::ClusterArgs;
use remuda::flows::{CheckedFlow, Project};
use remuda::view::JobState;
use remuda::{ErrorKind, FlowRow, FlowStatus, StepStatus};
use terminal::connect::{self, OrFail};
use terminal::download::guard_download;
use terminal::failure::{Context, Failure};
use terminal::lookout::Lookout;
use terminal::output::progress::{Progress, RemoteBar};
use terminal::output::{self, json};

use super::report;
use crate::site::cluster_name;

/// The ending of the file that exists while the last run is one on this machine. Each run that is at work
/// has a shared lock on it.
const LOCAL: &str = "local";

/// The longest delay in noticing Ctrl-C.
const PAUSE: Duration = Duration::from_millis(100);

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct LastRun {
    run: FlowRun,
    cluster: Cluster,
    /// The flow's file, as the user would type it.
    file: String,
    /// It must stop before the servers are released.
    pub(super) worker: Option<OwnWorker>,
    pub(super) servers: Option<Servers>,
    /// The open [`LOCAL`] file.
    mark: Option<File>,
}

impl LastRun {
    pub fn find(path: &Path, place: &ClusterArgs) -> Result<LastRun, Failure> {
        let project = Project::of_file(path)?;
        let is_local =
            cluster_name(place.cluster.clone()).is_none() && project.state_file(LOCAL).exists();
        let servers =
            is_local.then(|| Servers::join_for_flows(project.local_cluster())).transpose()?;
        let cluster = match &servers {
            Some(servers) => Cluster::at(servers.addresses.clone())?,
            None => connect::cluster(place)?,
        };
        Ok(LastRun {
            run: cluster.flow_run(path)?,
            cluster,
            file: quoted(&path.to_string_lossy()),
            worker: None,
            servers,
            mark: is_local.then(|| open_lock(&project.state_file(LOCAL)).ok()).flatten(),
        })
    }

    /// Frees the flow's rows, which a long wait does not need.
    pub(super) fn submit(
        flow: CheckedFlow,
        path: &Path,
        cluster: Cluster,
        servers: Option<Servers>,
    ) -> Result<LastRun, Failure> {
        let mark_path = flow.project.state_file(LOCAL);
        let mark = match &servers {
            Some(_) => {
                open_lock(&mark_path).and_then(|file| file.lock_shared().map(|()| Some(file)))
            }
            None if mark_path.exists() => std::fs::remove_file(&mark_path).map(|()| None),
            None => Ok(None),
        };
        let mark = mark.context(|| format!("change {}", mark_path.display()))?;
        let (run, steps) = flow.submit(&cluster, &mut RemoteBar::default())?;
        drop(flow);
        // A first run has nothing to explain.
        if run.number() > 1 || steps.iter().any(|step| step.reused + step.continued > 0) {
            output::notes(Code::Reused, steps.iter().map(report::planned));
        }
        Ok(LastRun {
            run,
            cluster,
            file: quoted(&path.to_string_lossy()),
            worker: None,
            servers,
            mark,
        })
    }

    /// Returns its cluster, whose servers stay while this exists.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    #[must_use]
    pub fn run(&self) -> &FlowRun {
        &self.run
    }

    /// Returns the addresses of the project's own servers, if it has run on those.
    #[must_use]
    pub fn local_masters(&self) -> Option<Vec<String>> {
        self.servers.as_ref().map(|servers| servers.addresses.clone())
    }

    /// Returns the labels that its unfinished jobs ask for. Those that it has kept from earlier runs have others.
    pub(super) fn labels(&self) -> Result<BTreeSet<String>, Failure> {
        let mut labels = BTreeSet::new();
        let status = self.run.reader()?.status(false)?;
        for job in status.steps.iter().filter(|step| !step.has_ended).flat_map(|step| &step.jobs) {
            let (full, _) = match self.cluster.client().describe_fully(JobId(job.as_u128())) {
                Err(error) if error.is_of_missing_job() => continue,
                described => described.or_fail()?,
            };
            labels.extend(
                full.description
                    .resources
                    .into_keys()
                    .filter(|name| name.starts_with(LOCAL_RUN_LABEL)),
            );
        }
        Ok(labels)
    }

    pub fn print_status(&self, as_json: bool) -> Result<(), Failure> {
        let status = self.run.status()?;
        if !status.state.is_final() && self.is_stopped() {
            output::note(Code::Stuck, &self.stopped_text());
        }
        if as_json {
            return json::print(&status);
        }
        output::all_notes(&self.run.notices());
        output::print(&report::status(&status))
    }

    /// Returns true if the flow is one on this machine, and no process runs its tasks.
    fn is_stopped(&self) -> bool {
        let is_free = |mark: &File| mark.try_lock().is_ok() && mark.unlock().is_ok();
        self.worker.is_none() && self.mark.as_ref().is_some_and(is_free)
    }

    fn stopped_text(&self) -> String {
        format!("its run has stopped; go on with: remuda run --file {}", self.file)
    }

    pub fn cancel(&self, as_json: bool) -> Result<(), Failure> {
        self.run.cancel()?;
        self.print_status(as_json)
    }

    pub fn forget(&self, only_older: bool) -> Result<(), Failure> {
        if only_older { self.run.forget_older() } else { self.run.forget() }?;
        self.sweep();
        Ok(())
    }

    /// Fetches the files of the done tasks. Fails unless those are all.
    pub fn fetch(&self, overwrites: bool) -> Result<(), Failure> {
        guard_download()?;
        let status = self.run.status()?;
        let fetched = self.run.fetch_with_codes(overwrites).map(|notes| output::all_notes(&notes));
        let failures =
            fetched.err().map(Failure::from).into_iter().chain(self.judge(&status).err());
        Failure::last_of(failures.collect())
    }

    pub fn wait(&mut self) -> Result<(), Failure> {
        self.follow(false)?;
        self.judge(&self.run.status()?)
    }

    /// Waits and fetches.
    pub(super) fn finish(&mut self, stops_at_signal: bool) -> Result<(), Failure> {
        self.follow(stops_at_signal)?;
        self.worker = None;
        let fetched = self.fetch(false);
        self.sweep();
        fetched
    }

    /// The project's servers mostly end before their first hourly garbage collection.
    fn sweep(&self) {
        if self.servers.is_some() {
            // One may be running already, and the next run asks again.
            _ = self.cluster.client().change_ring(RingOrder::new(RingAction::Sweep, None));
        }
    }

    fn judge(&self, status: &FlowStatus) -> Result<(), Failure> {
        output::all_notes(&self.run.notices());
        output::notes(Code::Skipped, report::skipped(status));
        let file = &self.file;
        match status.state {
            JobState::Done => Ok(()),
            JobState::Failed => {
                let FlowRow { step, row, task, .. } = &status.failed[0];
                let by_row = self.run.tasks(step, Some(row.as_str()).filter(|row| !row.is_empty()));
                let task = match by_row.as_deref() {
                    Ok([_]) => quoted(format!("{step}/{row}").trim_end_matches('/')),
                    _ => task.clone().unwrap_or_default(),
                };
                let logs = if task.is_empty() {
                    String::new()
                } else {
                    format!("see what it printed: remuda logs --file {file} {task}\n      ")
                };
                Err(Failure::failed(report::failure(&self.cluster, status)).hint(format!(
                    "see all rows: remuda status --file {file}\n      {logs}the next run keeps all that is done"
                )))
            }
            state => Err(Failure::failed(format!("the flow {} is {state}", status.flow))
                .hint(format!("see: remuda status --file {file}"))),
        }
    }

    /// Shows the progress until all steps have ended. It outlasts an outage of the masters.
    fn follow(&mut self, stops_at_signal: bool) -> Result<(), Failure> {
        let stop = Stop::on_signals().context(|| "watch for signals".into())?;
        let reader = self.run.reader()?;
        let clock = Clock::start();
        let progress = Progress::text();
        let mut lookout = Lookout::new(clock.now());
        let mut look_due = clock.now() + LOOK_INTERVAL;
        let mut too_large: Option<String> = None;
        let mut ended_steps = BTreeSet::new();
        while !stop.is_requested() {
            if let (Some(servers), Some(worker)) = (&self.servers, &mut self.worker)
                && !servers.check().and_then(|()| worker.has_joined(self.cluster.client()))?
            {
                lookout = Lookout::new(clock.now());
            }
            if unless_away(self.run.has_ended_within(PAUSE.to_std()))? == Some(true) {
                return Ok(self.run.check_is_last()?);
            }
            if clock.now() < look_due {
                continue;
            }
            let Some(status) = unless_away(reader.status(false))? else { continue };
            look_due = clock.now() + LOOK_INTERVAL;
            if !status.state.is_final() && self.is_stopped() {
                return Err(Failure::failed(self.stopped_text()));
            }
            let is_idle = status.steps.iter().all(|step| step.running == 0);
            if let Some(words) = too_large.take_if(|_| is_idle) {
                return Err(Failure::failed(format!("this machine is too small: {words}"))
                    .hint("lower the step's limits, or use --cluster; the next run keeps all that is done"));
            }
            progress.show_text(report::steps(&status));
            let has_run = |step: &&StepStatus| step.has_ended && step.done + step.failed > 0;
            for step in status.steps.iter().filter(|step| has_run(step) && !progress.is_visible()) {
                if ended_steps.insert(step.name.clone()) {
                    output::note(Code::Progress, &format!("{} has ended", step.name));
                }
            }
            let Some(job) = status.awaited_job else { continue };
            for finding in lookout.look(clock.now(), &self.cluster, JobId(job.as_u128())) {
                // No larger worker will come to the project's own servers.
                if self.worker.is_some() && finding.too_large.is_some() {
                    too_large = finding.too_large;
                    continue;
                }
                progress.show_text(String::new());
                output::note(finding.code, &finding.text);
            }
        }
        drop(progress);
        let file = &self.file;
        if !stops_at_signal {
            output::note(
                Code::Continues,
                &format!("the flow continues; wait again: remuda wait --file {file}"),
            );
        } else if self.worker.take().is_some() {
            // On this machine, the tasks wait for the next run, and keep their checkpoints.
            output::note(Code::Continues, &self.stopped_text());
        } else {
            self.run
                .cancel()
                .map_err(|error| Failure::from(error).within("the flow is not cancelled"))?;
        }
        Err(Failure::interrupted(&stop))
    }
}

fn unless_away<T>(result: remuda::Result<T>) -> remuda::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::Unreachable => Ok(None),
        result => result.map(Some),
    }
}
