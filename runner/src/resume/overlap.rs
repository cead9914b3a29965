//! Holds a run back while a killed run of the same command has tasks that write to the same files.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Code;
use client::find::ClusterLookup;
use launch::private::OwnWorker;
use node::text::quoted;
use proto::ids::JobId;
use remuda::blocking::Job;
use remuda::flags::ClusterArgs;
use terminal::connect::{self, OrFail};
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Run;
use crate::resume::journal::Journals;
use crate::resume::journal::writers::Writer;
use crate::site::cluster_name;

const WORKER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// It must come before the run's own journal, so that Ctrl-C leaves all to `--resume`.
pub(crate) fn await_earlier_tasks(journals: &Journals, flags: &Run) -> Result<(), Failure> {
    for left in journals.left_writers() {
        match &left.writer {
            Writer::OwnWorker(name) => await_worker(name),
            Writer::Cluster(name) => {
                let history = journals.read()?;
                let jobs = history.unclosed_jobs_of(&left);
                let is_own =
                    cluster_name(flags.cluster.clone()).is_some_and(|own| is_same(&own, name));
                let is_resumed = flags.resume && history.has_any_open(&jobs);
                // This run takes them over, and prints their results as they come.
                if is_own && is_resumed {
                    continue;
                }
                match LeftJobs::find(name, jobs) {
                    Ok(Some(_)) if is_resumed => return Err(refusal_of_other_site(name)),
                    Ok(Some(jobs)) => jobs.wait(name)?,
                    Ok(None) => {}
                    Err(failure) if is_own => return Err(failure),
                    // That cluster may be gone for good.
                    Err(failure) => output::note(
                        Code::Overlap,
                        &format!(
                            "the tasks of a killed run may still write here from the cluster {name}: {}",
                            failure.text()
                        ),
                    ),
                }
            }
        }
        left.remove();
    }
    Ok(())
}

fn await_worker(name: &str) {
    if OwnWorker::is_alive(name) {
        output::note(Code::Continues, "waiting until the tasks of the killed run have stopped");
    }
    while OwnWorker::is_alive(name) {
        std::thread::sleep(WORKER_CHECK_INTERVAL);
    }
}

/// Returns true if two names lead to one cluster.
fn is_same(one: &str, other: &str) -> bool {
    let addresses = |name: &str| {
        ClusterLookup::of_process(Some(name.to_owned())).find().ok().map(|found| found.addresses)
    };
    one == other || addresses(one).is_some_and(|own| Some(own) == addresses(other))
}

/// Only a run on that cluster learns which tasks are done. Another would repeat them.
fn refusal_of_other_site(cluster_name: &str) -> Failure {
    Failure::usage("the killed run has left its results on another cluster").hint(format!(
        "resume it with --cluster {} --in-place; a run without --resume starts anew",
        quoted(cluster_name)
    ))
}

/// The jobs of a killed run that their cluster still has.
struct LeftJobs {
    all: Vec<Job>,
    running: Vec<String>,
}

impl LeftJobs {
    fn find(cluster_name: &str, jobs: BTreeSet<JobId>) -> Result<Option<LeftJobs>, Failure> {
        if jobs.is_empty() {
            return Ok(None);
        }
        let cluster = connect::cluster(&ClusterArgs { cluster: Some(cluster_name.to_owned()) })?;
        let mut left = LeftJobs { all: Vec::new(), running: Vec::new() };
        for job in jobs {
            let summary = match cluster.client().whole(job) {
                Err(error) if error.is_of_missing_job() => continue,
                found => found.or_fail()?.summary(),
            };
            left.running.extend((!summary.state.is_final()).then(|| job.to_string()));
            left.all.push(cluster.without_timeout().job_with_id(job.to_uuid()));
        }
        Ok(Some(left).filter(|left| !left.all.is_empty()))
    }

    fn wait(self, cluster_name: &str) -> Result<(), Failure> {
        if !self.running.is_empty() {
            let name = quoted(cluster_name);
            let text = format!(
                "waiting for the tasks of a killed run, which write here; `remuda cancel --cluster {name} {}` \
                 ends them, and a run with --cluster {name} --in-place --resume takes their results",
                self.running.join(" ")
            );
            output::note(Code::Continues, &text);
        }
        for job in self.all {
            job.wait()?;
            output::notes(Code::Overlap, job.await_cancelled()?);
        }
        Ok(())
    }
}
