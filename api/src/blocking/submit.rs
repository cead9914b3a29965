//! Submits checked commands and retries.

use std::collections::BTreeSet;

use client::internal::Code;
use client::logic::answers::JobSummary;
use client::{CheckedDraft, Client, ClientError, EarlierJobs, Notes};
use node::display::format_bytes;
use node::display::span;
use proto::description::{DEFAULT_CPU_MILLI, DEFAULT_GRACE, Options, Start, THREADS_VARIABLE};
use proto::ids::JobId;
use proto::status::{ErrorCode, Reason};

use super::cluster::Cluster;
use super::job::Job;
use super::last_writes::await_cancelled;
use crate::command::{CheckedCommand, Identity, name_inputs};
use crate::error::{Error, ErrorKind, Result};
use crate::front_end::FrontEnd;
use crate::options::Settings;
use crate::retry::Retry;
use crate::transfer::Transferred;
use crate::view::JobStatus;

/// # Submitting in steps
impl Cluster {
    /// Submits a job that was checked before, and reports the progress of its uploads.
    pub fn submit_checked(
        &self,
        mut command: CheckedCommand,
        progress: impl FnMut(Transferred),
    ) -> Result<Job> {
        let mut notes = Notes::default();
        command.import(self, &mut notes, &mut Default::default())?;
        command.notes.append(&notes);
        self.submit_imported(command, &mut EarlierJobs::default(), progress)
    }

    pub(crate) fn submit_imported(
        &self,
        mut command: CheckedCommand,
        earlier: &mut EarlierJobs,
        mut progress: impl FnMut(Transferred),
    ) -> Result<Job> {
        let mut notes = Notes::default();
        let job = self.accept(self.client(), &mut command, earlier, &mut progress, &mut notes)?;
        // A gateway's folder says nothing about the projects of its users.
        if command.front_end != FrontEnd::Http {
            // The job is submitted, so no failure counts. It then seems to come from elsewhere.
            _ = crate::submissions::add(job);
        }
        self.add_notes_of_cluster(job, &command.draft, &mut notes);
        notes.reword(|text| command.front_end.spell(text));
        let mut job = self.noted_job(job, command.notes);
        job.add_notes(&notes);
        Ok(job)
    }

    /// Uploads a job, and has the masters accept it or finds an equal one. `client` may be one that
    /// rehearses.
    pub(crate) fn accept(
        &self,
        client: &Client,
        command: &mut CheckedCommand,
        earlier: &mut EarlierJobs,
        progress: &mut dyn FnMut(Transferred),
        notes: &mut Notes,
    ) -> Result<JobId> {
        let CheckedCommand { draft, identity, implied, .. } = command;
        let client = client.with_replicas(draft.settings().replica_count);
        let job = if let Identity::Given(job) = identity { *job } else { client::new_job_id()? };
        let differs = |error: &ClientError| error.code() == Some(ErrorCode::JobDiffers);
        let mut of_reuse = Vec::new();
        loop {
            let client = client.protecting();
            let mut report = |so_far| progress(Transferred::of_folder(so_far));
            let (submission, remarks) =
                client.upload_with_notes(draft.clone(), job, &mut report)?;
            let accepted = match *identity {
                Identity::OfContent => client.submit_once_with(&submission, &mut of_reuse),
                Identity::OfTasks(by) => {
                    let owner = self.owner_of(&draft.settings().owner)?;
                    client.submit_reusing(&submission, (by, &owner), earlier, &mut of_reuse)
                }
                Identity::Random | Identity::Given(_) => {
                    client.submit(submission).map(|_| (job, None))
                }
            };
            match accepted {
                Ok((job, equal)) => {
                    if client.stores() {
                        of_reuse.extend(self.label(job, equal.as_ref(), draft));
                    }
                    if let Some(old) = equal.as_ref().map(|_| job).or(earlier.oldest_source(job)) {
                        of_reuse
                            .extend(client.note_of_newer_secrets(&draft.options().secrets, old));
                        of_reuse.extend(draft.caveat());
                    }
                    match equal {
                        Some(equal) => of_reuse.extend(self.notes_of_equal(&equal, draft)),
                        None => earlier.add_new(job),
                    }
                    notes.push(Code::Upload, remarks);
                    notes.push(Code::Reused, of_reuse);
                    return Ok(job);
                }
                Err(error) if error.code() == Some(ErrorCode::UnknownType) => {
                    return Err(Error::from(error).with_hint("upgrade all masters to 0.4.0"));
                }
                // This process was away so long that some of the upload may have been deleted.
                Err(error) if error.is_lapsed() => {}
                // Earlier releases left the replicas out of the description.
                Err(error) if differs(&error) && draft.remove_replicas() => of_reuse.push(
                    "the job exists already, and its outputs have the default number of replicas"
                        .into(),
                ),
                // Version 0.1.0 may have submitted the same job without these variables.
                Err(error) if differs(&error) && !implied.is_empty() => {
                    for name in implied.drain(..) {
                        draft.remove_variable(name);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Gives a job its labels. An equal job of another name keeps the names of its columns, with a note.
    fn label(
        &self,
        job: JobId,
        equal: Option<&JobSummary>,
        draft: &CheckedDraft,
    ) -> Option<String> {
        let other = equal.filter(|it| it.name != draft.settings().name);
        let header = other.and_then(|_| self.client().labels(job).ok()).unwrap_or_default().header;
        if header.is_empty() {
            self.client().label(job, draft.labels());
        }
        (!header.is_empty() && header != draft.labels().header)
            .then(|| format!("the columns of job {job} keep the names {header:?}"))
    }

    fn notes_of_equal(&self, equal: &JobSummary, draft: &CheckedDraft) -> Vec<String> {
        let job = equal.job;
        let age = span(equal.age);
        let state = JobStatus::of(equal).label();
        let same = format!("job {job} of {age} ago is the same, nothing new runs; it is {state}");
        let kept = (!equal.state.is_final()).then(|| self.kept_options(job, draft)).flatten();
        [same].into_iter().chain(kept).collect()
    }

    /// Names the options in which an unfinished equal job differs from the wanted one.
    fn kept_options(&self, job: JobId, wanted: &CheckedDraft) -> Option<String> {
        let whole = self.client().whole(job).ok()?;
        let (full, _) = self.client().describe_fully(whole.newest().id()).ok()?;
        let own = Settings::of(&full.description, &full.options());
        let flags = own.other_limits(&Settings::of(wanted.settings(), wanted.options()));
        (!flags.is_empty()).then(|| {
            format!(
                "it keeps its own --{}; for yours: remuda cancel {job}, and submit again",
                flags.join(" and --")
            )
        })
    }

    /// Adds what the cluster knows about a new job. The job is submitted, so no failure counts.
    fn add_notes_of_cluster(&self, job: JobId, draft: &CheckedDraft, notes: &mut Notes) {
        let client = self.client();
        let settings = draft.settings();
        let options = draft.options();
        if options.is_transfer {
            return;
        }
        notes.push(Code::PartOfJob, self.part_notes(options));
        let mut unfollowed = options.results.clone();
        unfollowed.retain(|it| !options.after_each.contains(&it.job));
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
            let node_count = answer.ring.members().iter().filter(|it| it.weight > 0).count();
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

    pub(super) fn second_size_note(&self, job: JobId, second: u64) -> Option<String> {
        let largest = (second > 0).then(|| self.client().largest_memory_bytes(job))?.ok()?;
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
        if let Some(reason) = reasons.iter().find(|it| it.reason == Reason::TooLarge) {
            return Some(format!(
                "no worker is large enough for these tasks: the largest has {}; they wait for a \
                 larger one (remuda explain {job})",
                reason.text
            ));
        }
        let text = "the cluster has no worker: the tasks wait for one that is large enough";
        reasons.iter().any(|it| it.reason == Reason::NoWorker).then(|| text.to_owned())
    }

    /// Names the jobs that a new one needs, but which stand for only a part of their whole.
    fn part_notes(&self, options: &Options) -> Vec<String> {
        let note = |id: JobId| {
            let job = self.job_with_id(id.to_uuid());
            let note = job.part_note().ok()??;
            // An input has all parts, as long as the first is there.
            let is_read = options.results.iter().any(|it| it.job == id);
            let first = job.whole_job().ok()?.id;
            let has_whole = is_read || options.needed_jobs().any(|it| it == first);
            (!has_whole || first == id).then_some(note)
        };
        BTreeSet::from_iter(options.needed_jobs()).into_iter().filter_map(note).collect()
    }

    fn noted_job(&self, job: JobId, notes: Notes) -> Job {
        Job { notes: notes.into(), ..self.job_with_id(job.to_uuid()) }
    }
}

/// # Retrying
impl Job {
    /// Submits a new job that runs some tasks again. Returns `None` if there are no such tasks.
    pub fn retry(&self, retry: &Retry) -> Result<Option<Job>> {
        retry
            .check()
            .and_then(|()| self.submit_retry(retry))
            .map_err(|it| it.spelled(retry.front_end))
    }

    fn submit_retry(&self, retry: &Retry) -> Result<Option<Job>> {
        let job = retry.id.map_or_else(client::new_job_id, |it| Ok(JobId(it.as_u128())))?;
        // A repeated request must choose the same tasks.
        let client = self.client().protecting();
        let whole = self.whole()?.before(job);
        let mut draft = client.draft_retry(&whole, &|run| retry.selects(run), job)?;
        if draft.is_none() && self.name.is_none() && !retry.spares_done_tasks && whole.has_retries()
        {
            draft = client.draft_retry(&whole.first_alone(), &|run| retry.selects(run), job)?;
        }
        let Some(mut draft) = draft else { return Ok(None) };
        let mut notes = std::mem::take(&mut draft.notes);
        if draft.description.is_of_local_run() {
            return Err(Error::invalid("only the worker of its `remuda run` can execute this job")
                .with_hint("repeat that command with --resume"));
        } else if draft.options.mirrored.is_some() {
            notes.push(format!("the files of this retry stay in the cluster: fetch them with `remuda get job:{job} FOLDER`; `remuda run --resume` does not know them"));
        }
        let settings = &mut draft.description;
        // A request for one CPU set this variable. For any other number, the workers set it.
        if settings.cpu_milli == DEFAULT_CPU_MILLI
            && retry.limits.settings.cpu_milli().is_some_and(|it| it != DEFAULT_CPU_MILLI)
        {
            settings
                .environment
                .retain(|(name, value)| (&**name, &**value) != (THREADS_VARIABLE, "1"));
        }
        retry.limits.settings.apply(settings, &mut draft.options);
        settings.owner = client::owner::of_this_process();
        if let Some(name) = retry.name.as_deref().or(self.name.as_deref()) {
            name.clone_into(&mut settings.name);
        }
        notes.extend(self.renaming_note(&settings.name)?);
        let mut repair = retry.repair.clone();
        if let Some((_, arguments)) = &mut repair.command {
            name_inputs(arguments, &mut draft, &client.labels(whole.id())?.header)?;
        }
        notes.extend(client.repair::<Error>(&mut draft, &repair)?);
        notes.extend(retry.note_of_directives());
        if retry.front_end != FrontEnd::Http {
            draft.look_in_place();
        }
        if retry.is_fresh && draft.options.checkpoint.is_some() {
            draft.options.fresh_from = Some(job);
        } else {
            notes.extend(client.checkpoint_notes(self.id, &draft)?);
        }
        if matches!(draft.options.start, Start::InPlace(_)) {
            let grace = draft.options.grace.unwrap_or(DEFAULT_GRACE);
            notes.extend(await_cancelled(&client, &whole, grace)?);
        }
        let second = draft.options.second_memory_bytes;
        client.submit_retry(draft, job)?;
        notes.extend(self.cluster.second_size_note(job, second));
        let state = whole.summary().state;
        notes.extend((!state.is_final()).then(|| {
            format!("job {} is still {state}; tasks that fail from now on are not retried", self.id)
        }));
        let mut kinds = Notes::default();
        kinds.push(Code::Retry, notes.iter().map(|it| retry.front_end.spell(it)));
        Ok(Some(self.cluster.noted_job(job, kinds)))
    }

    /// Warns if a retry takes its name from another job.
    fn renaming_note(&self, name: &str) -> Result<Option<String>> {
        let first = self.whole_job()?.id;
        let other = self.client().find_job(name).ok().filter(|it| it.1 && it.0 != first);
        Ok(other.map(|(other, _)| {
            format!("the name {name:?} now means job {first}, no longer job {other}")
        }))
    }
}
