//! Submits retries.

use client::{Client, Code, Lock, LockMode, LockStatus, Notes, RetryDraft};
use proto::description::{DEFAULT_CPU_MILLI, Start, THREADS_VARIABLE, WORKDIR_INPUT};
use proto::ids::{FileId, JobId};
use proto::sentence;
use proto::sentence::Sentence;
use proto::time::Duration;

use super::job::Job;
use super::last_writes::await_cancelled;
use crate::error::{Error, Result};
use crate::front_end::FrontEnd;
use crate::submission::Retry;

/// The longest wait for another retry of the same job. The lock of one that has died expires sooner.
const TURN_WAIT: Duration = Duration::from_secs(30);

/// Keeps other retries of a job from being submitted while the lock lives. Two at once would both
/// choose the same tasks.
fn take_turn(client: &Client, job: JobId) -> Result<Lock> {
    let name = format!("retry of job {job}");
    let lock = client.begin_lock(&name, LockMode::Exclusive)?;
    if !matches!(lock.wait_for(TURN_WAIT)?, LockStatus::Held { .. }) {
        return Err(Error::failed(format!("another retry of job {job} is being submitted"))
            .with_hint("try again when it has ended"));
    }
    Ok(lock)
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
        let mut draft = client.draft_retry(&whole, &|range| retry.selects(range), job)?;
        if draft.is_none() && self.name.is_none() && !retry.spares_done_tasks && whole.has_retries()
        {
            draft = client.draft_retry(&whole.first_alone(), &|range| retry.selects(range), job)?;
        }
        let Some(mut draft) = draft else { return Ok(None) };
        let mut notes = std::mem::take(&mut draft.notes);
        if draft.description.is_of_local_run() {
            return Err(Error::invalid("only the worker of its `remuda run` can execute this job")
                .with_hint("repeat that command with --resume"));
        } else if draft.options.mirror.is_some() || draft.options.sent_folder.is_some() {
            return Err(Error::invalid("only its `remuda run` can give this job its files")
                .with_hint("repeat that command with --resume"));
        }
        let unrepaired = draft.options.checkpoint.map(|_| draft.clone());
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
        notes.extend(self.renaming_note(&settings.name)?.map(Sentence::from));
        notes.extend(retry.repair.apply(&client, &mut draft)?);
        notes.extend(client.note_of_new_numbers(&draft).map(Sentence::from));
        notes.extend(retry.note_of_directives().map(Sentence::from));
        if retry.front_end != FrontEnd::Http {
            draft.look_in_place();
        }
        let is_in_place = matches!(draft.options.start, Start::InPlace(_));
        if is_in_place || unrepaired.is_some() && !retry.is_fresh {
            notes.extend(await_cancelled(&client, &whole, &draft.options)?);
        }
        if retry.is_fresh && draft.options.checkpoint.is_some() {
            draft.options.fresh_from = Some(job);
            draft.options.checkpoint_version = None;
        } else {
            if let Some(unrepaired) = &unrepaired {
                draft.options.checkpoint_version = self.kept_version(retry, unrepaired, &draft)?;
            }
            notes.extend(self.checkpoint_notes(&draft)?);
        }
        // Another retry may have taken these tasks while this one has waited, or sent its files.
        let turn = take_turn(&client, whole.id())?;
        if self.whole()?.before(job).parts().len() != whole.parts().len() {
            drop(turn);
            return self.submit_retry(retry);
        }
        let second = draft.options.second_memory_bytes;
        client.submit_retry(draft, job)?;
        drop(turn);
        notes.extend(self.cluster.second_size_note(job, second).map(Sentence::from));
        let state = whole.summary().state;
        notes.extend((!state.is_final()).then(|| {
            format!("job {} is still {state}; tasks that fail from now on are not retried", self.id)
                .into()
        }));
        let mut coded = Notes::default();
        coded.push(Code::Retry, notes.iter().map(|it| retry.front_end.spell(it)));
        Ok(Some(Job { notes: coded.into(), ..self.cluster.job_with_id(job.to_uuid()) }))
    }

    /// Returns the version of the checkpoints that a retry goes on from, if that is not its own.
    fn kept_version(
        &self,
        retry: &Retry,
        unrepaired: &RetryDraft,
        draft: &RetryDraft,
    ) -> Result<Option<FileId>> {
        let earlier = unrepaired.own_checkpoint_version()?;
        let own = draft.own_checkpoint_version()?;
        let kept = unrepaired.options.checkpoint_version;
        if !retry.keeps_checkpoints {
            return Ok(if own == earlier { kept } else { None });
        }
        let workdir = |draft: &RetryDraft| {
            draft.description.inputs.iter().find(|input| input.name == WORKDIR_INPUT).cloned()
        };
        if workdir(draft) != workdir(unrepaired) {
            return Err(Error::invalid(
                "a checkpoint has the old working folder, which would hide the new one",
            )
            .with_hint(sentence!([script], "pass the repaired program with {script}")));
        }
        // A retry that has started fresh by mistake may lie in between. The longest run counts.
        let saved = self.client().checkpoints(self.id, 0..u64::MAX)?;
        let longest = saved.iter().filter(|it| it.is_foreign == 0).max_by_key(|it| it.work_us);
        let version = longest.map(|it| it.version_uuid.into()).or(kept).unwrap_or(earlier);
        Ok(Some(version).filter(|version| *version != own))
    }

    fn checkpoint_notes(&self, draft: &RetryDraft) -> Result<Vec<Sentence>> {
        let client = self.client();
        let notes = client.checkpoint_notes(self.id, draft)?;
        if notes.is_empty() || client.credentials().is_none() {
            return Ok(notes);
        }
        let caller = client.caller("")?;
        let owner = self.summary()?.owner;
        // In a private cluster, a retry stays with the owner.
        if caller.is_private || caller.name == owner {
            return Ok(notes);
        }
        Ok(vec![format!(
            "this retry is yours, so it gets no checkpoint of {owner}; to move a running task, use \
             `remuda update JOB --requeue`"
        ).into()])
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
