//! The last step of a submission: has the masters accept a job, and tells what the cluster knows about it.

use std::collections::BTreeSet;

use client::logic::answers::JobSummary;
use client::reads::Patience;
use client::{ClientError, Code, EarlierJobs, Notes, ReusePlan};
use node::display::{format_bytes, span};
use proto::description::{DEFAULT_CPU_MILLI, Options};
use proto::ids::JobId;
use proto::sentence::Sentence;
use proto::status::Reason;

use super::job_plan::JobPlan;
use super::plan::CheckedCommand;
use super::store::StoredCommand;
use crate::blocking::{Cluster, Job};
use crate::error::{ErrorKind, Result};
use crate::front_end::FrontEnd;
use crate::options::Settings;
use crate::remote::Watcher;
use crate::requests::transfer::Transferred;
use crate::view::JobStatus;

/// The commands of a flow that have their jobs.
#[derive(Debug, Default)]
pub(super) struct SentSteps {
    pub(super) read_files: client::ReadFiles,
    pub(super) jobs: Vec<JobId>,
    pub(super) results: EarlierJobs,
}

impl SentSteps {
    pub(super) fn add(&mut self, plan: ReusePlan) {
        self.jobs.push(plan.job);
        self.results.add_planned(plan);
    }
}

/// It drops the notes about waits, which have ended when the caller gets the job.
struct OnlyProgress<F>(F);

impl<F: FnMut(Transferred)> Watcher for OnlyProgress<F> {
    fn note(&mut self, _code: Code, _text: Sentence) {}

    fn stored(&mut self, so_far: Transferred) {
        self.0(so_far);
    }
}

impl StoredCommand {
    fn send(
        &self,
        earlier: &EarlierJobs,
        watcher: &mut dyn Watcher,
    ) -> Result<ReusePlan, ClientError> {
        let StoredCommand { client, submission, reuse, .. } = self;
        match reuse {
            Some(reuse) => {
                let mut tell = |text: &str| watcher.note(Code::Progress, text.to_owned().into());
                client.submit_with_reuse(submission, reuse, earlier, Patience::Endless(&mut tell))
            }
            None => client.submit(submission.clone()).map(|_| ReusePlan::run_all(submission.job)),
        }
    }
}

/// # Submitting in steps
impl Cluster {
    /// Submits a job that was checked before, and reports the progress of its uploads.
    pub fn submit_checked(
        &self,
        command: CheckedCommand,
        progress: impl FnMut(Transferred),
    ) -> Result<Job> {
        self.store_and_send(command, &mut SentSteps::default(), &mut OnlyProgress(progress))
    }

    pub(super) fn store_and_send(
        &self,
        mut command: CheckedCommand,
        sent: &mut SentSteps,
        watcher: &mut dyn Watcher,
    ) -> Result<Job> {
        let client = self.client().reading_once(&sent.read_files);
        let mut notes;
        let plan = loop {
            let stored =
                command.store(self, &client, &sent.jobs, &mut |so_far| watcher.stored(so_far))?;
            let accepted = stored.send(&sent.results, watcher);
            notes = stored.notes;
            match accepted {
                Ok(plan) => break plan,
                // This process was away so long that some of the upload may have been deleted.
                Err(error) if error.is_lapsed() => {}
                Err(error) => return Err(error.into()),
            }
        };
        let job = plan.job;
        // The job is submitted, so no failure counts from here on.
        notes.push(Code::KeptSettings, self.label(job, plan.equal_job(), &command.job));
        // A gateway's folder says nothing about the projects of its users.
        if command.front_end != FrontEnd::Http {
            _ = crate::local::submissions::add(job);
        }
        notes.append(&self.notes_of_reuse(&plan, &command.job));
        self.add_notes_of_cluster(job, &command.job, &mut notes);
        notes.reword(|text| command.front_end.spell(&text).into());
        sent.add(plan);
        let mut job = self.job_with_id(job.to_uuid());
        job.add_notes(&command.notes);
        job.add_notes(&notes);
        Ok(job)
    }

    /// Stores what only reports show, such as the names of the script and of the columns.
    /// An equal job of another name keeps the names of its columns, with a note.
    fn label(&self, job: JobId, equal: Option<&JobSummary>, planned: &JobPlan) -> Option<String> {
        let other = equal.filter(|equal| equal.name != planned.settings.name);
        let header = other.and_then(|_| self.client().labels(job).ok()).unwrap_or_default().header;
        if header.is_empty() {
            self.client().label(job, &planned.labels);
        }
        (!header.is_empty() && header != planned.labels.header)
            .then(|| format!("the columns of job {job} keep the names {header:?}"))
    }

    pub(super) fn notes_of_reuse(&self, plan: &ReusePlan, planned: &JobPlan) -> Notes {
        let mut notes = plan.notes();
        if let Some(oldest) = plan.oldest_source() {
            notes.push(
                Code::NewerSecret,
                self.client().note_of_newer_secrets(&planned.options.secrets, oldest),
            );
        }
        if let Some(equal) = plan.equal_job() {
            let job = equal.job;
            let age = span(equal.age);
            let state = JobStatus::of(equal).label();
            let text =
                format!("job {job} of {age} ago is the same, nothing new runs; it is {state}");
            notes.push(Code::Reused, [text]);
            if !equal.state.is_final() {
                notes.push(Code::KeptSettings, self.kept_options(job, planned));
            }
        }
        notes
    }

    /// Names the options in which an unfinished equal job differs from the wanted one.
    fn kept_options(&self, job: JobId, wanted: &JobPlan) -> Option<Sentence> {
        let whole = self.client().whole(job).ok()?;
        let (full, _) = self.client().describe_fully(whole.newest().id()).ok()?;
        let own = Settings::of(&full.description, &full.options());
        let flags = own.other_limits(&Settings::of(&wanted.settings, &wanted.options));
        let options = flags.iter().map(|flag| Sentence::option(flag));
        let list = options.reduce(|list, option| list + " and " + option)?;
        let advice = format!("; for yours: remuda cancel {job}, and submit again");
        Some(Sentence::from("it keeps its own ") + list + advice)
    }

    /// Adds what the cluster knows about a new job. The job is submitted, so no failure counts.
    fn add_notes_of_cluster(&self, job: JobId, planned: &JobPlan, notes: &mut Notes) {
        let client = self.client();
        let settings = &planned.settings;
        let options = &planned.options;
        if options.is_transfer {
            return;
        }
        notes.push(Code::PartOfJob, self.part_notes(options));
        let mut unfollowed = options.results.clone();
        unfollowed.retain(|input| !options.after_each.contains(&input.job));
        notes.push(Code::Pairing, client.pairing_notes(job, &unfollowed));
        if !options.after.is_empty()
            && let Err(stuck) = self.job_with_id(job.to_uuid()).check_dependencies()
            && stuck.kind() == ErrorKind::Unsuccessful
        {
            notes.push(Code::Stuck, [format!("{stuck}; {}", stuck.hint().unwrap_or_default())]);
        }
        if settings.replica_count > 0
            && let Ok(answer) = client.ring()
        {
            let node_count =
                answer.ring.members().iter().filter(|member| member.weight > 0).count();
            notes
                .push(Code::TooFewNodes, client::too_few_nodes(settings.replica_count, node_count));
        }
        if settings.cpu_milli > DEFAULT_CPU_MILLI || settings.memory_bytes > 0 {
            let note = self
                .size_note(job)
                .or_else(|| self.second_size_note(job, options.second_memory_bytes));
            notes.push(Code::TooLarge, note);
        }
    }

    /// Warns if no worker has the `second` size of `--mem 4G,32G`.
    pub(crate) fn second_size_note(&self, job: JobId, second: u64) -> Option<String> {
        if second == 0 {
            return None;
        }
        let largest = self.client().largest_memory_bytes(job).ok()?;
        (1..second).contains(&largest).then(|| {
            let [largest, second] = [largest, second].map(format_bytes);
            format!(
                "no worker has the second size of {second}: the largest has {largest}; tasks that \
                 exceed the first will wait for a larger one"
            )
        })
    }

    fn size_note(&self, job: JobId) -> Option<String> {
        let reasons = self.client().explained_by_masters(job, None).ok()?.told;
        if let Some(reason) = reasons.iter().find(|told| told.reason == Reason::TooLarge) {
            return Some(format!(
                "no worker is large enough for these tasks: the largest has {}; they wait for a \
                 larger one (remuda explain {job})",
                reason.text
            ));
        }
        let text = "the cluster has no worker: the tasks wait for one that is large enough";
        reasons.iter().any(|told| told.reason == Reason::NoWorker).then(|| text.to_owned())
    }

    /// Names the jobs that a new one needs, but which stand for only a part of their whole.
    fn part_notes(&self, options: &Options) -> Vec<String> {
        let note = |id: JobId| {
            let job = self.job_with_id(id.to_uuid());
            let note = job.part_note().ok()??;
            // An input has all parts, as long as the first is there.
            let is_read = options.results.iter().any(|input| input.job == id);
            let first = job.whole_job().ok()?.id;
            let has_whole = is_read || options.needed_jobs().any(|needed| needed == first);
            (!has_whole || first == id).then_some(note)
        };
        BTreeSet::from_iter(options.needed_jobs()).into_iter().filter_map(note).collect()
    }
}
