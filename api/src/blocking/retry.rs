//! Submits retries.

use client::Notes;
use client::internal::Code;
use proto::description::{DEFAULT_CPU_MILLI, DEFAULT_GRACE, Start, THREADS_VARIABLE};
use proto::ids::JobId;

use super::job::Job;
use super::last_writes::await_cancelled;
use crate::error::{Error, Result};
use crate::front_end::FrontEnd;
use crate::requests::retry::Retry;
use crate::submission::name_inputs;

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
        let mut coded = Notes::default();
        coded.push(Code::Retry, notes.iter().map(|it| retry.front_end.spell(it)));
        Ok(Some(Job { notes: coded.into(), ..self.cluster.job_with_id(job.to_uuid()) }))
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
