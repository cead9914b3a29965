//! Fetches whole jobs from the masters, and changes them. See `logic/whole.rs` for what they mean.

pub(crate) mod attempts;
mod details;
mod notices;
pub(crate) mod old_workers;
mod readers;
mod versions;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use node::logic::numbering::Numbering;
use node::logic::ranges::joined;
use proto::catalogue::Question;
use proto::description::{Retry, Runtime};
use proto::ids::JobId;
use proto::messages::part::{JobReuse, PartEntry, PartQuery, TaskCancel, TaskRange};
use proto::record::Records;
use proto::status::ErrorCode;
use proto::wire::{bytes_of, items_of};

use crate::connection::blocking::Client;
use crate::connection::reply::unreadable;
use crate::error::ClientError;
use crate::logic::answers::{JobSummary, OutcomeRange, read_job};
use crate::logic::jobs::JobSelector;
use crate::logic::whole::{Part, WholeJob};

/// The number of jobs or ranges in one request.
const PAGE: u32 = 1_000;

/// The limits of the wholes that a client remembers. A range takes about 80 bytes.
const KEPT_WHOLES: usize = 256;
const KEPT_RUNS: usize = 1_000_000;

/// # Finding
impl Client {
    /// Returns the job that a UUID, a prefix of one, a name or `last` means, and true for a name.
    /// A name means the whole job, so it leads to the first job of a retry.
    pub fn find_job(&self, text: &str) -> Result<(JobId, bool), ClientError> {
        if let Ok(job) = text.parse() {
            return Ok((job, false));
        }
        let found = self.status(JobSelector::Text(text.to_owned()))?;
        let digits = text.replace('-', "").to_lowercase();
        let is_prefix = found.name != text && format!("{:032x}", found.job.0).starts_with(&digits);
        if is_prefix || text == "last" {
            return Ok((found.job, false));
        }
        Ok((self.first_job(&found)?, true))
    }

    /// Returns the job that `job` retries, unless it is forgotten, and otherwise `job` itself.
    pub fn first_job(&self, job: &JobSummary) -> Result<JobId, ClientError> {
        match job.retry_of.map(|first| self.status(JobSelector::Id(first))) {
            // The UUID of a forgotten job may have come back.
            Some(Ok(first)) if first.submitted <= job.submitted => Ok(first.job),
            Some(Err(error)) if !error.is_of_missing_job() => Err(error),
            _ => Ok(job.job),
        }
    }

    /// Returns a first job with its retries, or a retry alone.
    pub fn whole(&self, job: JobId) -> Result<WholeJob, ClientError> {
        match self.parts(&[job])?.remove(&job) {
            Some(parts) => self.join_parts(parts),
            // This request says why the job is not listed, unless it has just been submitted.
            None => Ok(WholeJob::of(vec![plain_part(self.status(JobSelector::Id(job))?)])),
        }
    }

    /// Finds the original of a job and all retries of that original.
    pub fn whole_of_original(&self, job: JobId) -> Result<WholeJob, ClientError> {
        let whole = self.whole(job)?;
        whole.parts()[0].summary.retry_of.map_or(Ok(whole), |first| self.whole(first))
    }

    /// Works like [`Client::whole`] for the jobs of a list. A job stands alone if it has just been
    /// forgotten, or its retries cannot be read.
    pub fn wholes(&self, jobs: &[JobSummary]) -> Result<Vec<WholeJob>, ClientError> {
        let mut all = Vec::new();
        for jobs in jobs.chunks(PAGE as usize) {
            let mut parts = self.parts(&Vec::from_iter(jobs.iter().map(|summary| summary.job)))?;
            for job in jobs {
                let whole = parts.remove(&job.job).and_then(|parts| self.join_parts(parts).ok());
                all.push(whole.unwrap_or_else(|| WholeJob::of(vec![plain_part(job.clone())])));
            }
        }
        Ok(all)
    }

    /// Returns the position of the first of these jobs that the masters list.
    ///
    /// The UUIDs of reused jobs count up, and the masters remember a forgotten one only for a week.
    /// So a search looks [`Client::LOOKED_AHEAD`] further before it takes an unknown one for the end.
    pub fn first_listed(&self, jobs: &[JobId]) -> Result<Option<usize>, ClientError> {
        let listed = self.parts(jobs)?;
        Ok(jobs.iter().position(|job| listed.contains_key(job)))
    }

    /// See [`Client::first_listed`].
    pub const LOOKED_AHEAD: u64 = 256;

    /// Maps each listed job to itself and its retries.
    fn parts(&self, jobs: &[JobId]) -> Result<BTreeMap<JobId, Vec<Part>>, ClientError> {
        let jobs: Vec<_> = jobs.iter().map(|job| job.to_wire()).collect();
        let reply = self.ask(&PartQuery::default(), &[bytes_of(&jobs)])?;
        let (_, [entries, statuses]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let mut all = BTreeMap::<JobId, Vec<Part>>::new();
        for (entry, status) in
            items_of(entries).unwrap_or_default().iter().zip(Records::of(statuses))
        {
            let part =
                Part::new(status.and_then(|record| read_job(&record)).map_err(unreadable)?, *entry);
            if let Some(parts) = part.summary.retry_of.and_then(|first| all.get_mut(&first)) {
                parts.push(part.clone());
            }
            all.insert(part.id(), vec![part]);
        }
        Ok(all)
    }

    /// Adds the numbers and outcomes of the tasks to parts, as far as they are not remembered.
    fn join_parts(&self, mut parts: Vec<Part>) -> Result<WholeJob, ClientError> {
        let [first, _, ..] = &parts[..] else { return Ok(WholeJob::of(parts)) };
        let task_count = first.summary.task_count;
        let first = first.id();
        let kept = || self.wholes.lock().unwrap_or_else(PoisonError::into_inner);
        let before = kept().iter().find(|whole| whole.id() == first).cloned();
        let open_count = parts.iter().filter(|part| part.summary.finished.is_none()).count();
        for (at, part) in parts.iter_mut().enumerate() {
            let is_same = |known: &&Part| {
                (known.id(), known.summary.submitted) == (part.id(), part.summary.submitted)
            };
            let known = before.as_ref().and_then(|whole| whole.parts().get(at)).filter(is_same);
            part.numbering = match known {
                Some(known) => Arc::clone(&known.numbering),
                None if at == 0 => Arc::clone(&part.numbering),
                None => self.numbering_of(part.id(), first, task_count)?.into(),
            };
            let finished = part.summary.finished;
            if let Some(known) =
                known.filter(|known| finished.is_some() && known.summary.finished == finished)
            {
                (part.outcomes, part.overtaken) = (known.outcomes.clone(), known.overtaken.clone());
                continue;
            }
            part.outcomes = self.outcomes_of_part(part)?.into();
            // Of two open parts, one may have overtaken the other since they were listed.
            if part.entry.overtaken_count > 0 || finished.is_none() && open_count > 1 {
                let tasks = self.overtaken_tasks(part.id())?.into_iter();
                part.overtaken = tasks.flat_map(|range| part.numbering.numbers(range)).collect();
            }
        }
        let whole = match before {
            Some(before) => before.renewed(parts),
            None => WholeJob::of(parts),
        };
        let mut kept = kept();
        let mut range_count = 0;
        kept.retain(|other| {
            range_count += other.parts().iter().map(|part| part.outcomes.len()).sum::<usize>();
            other.id() != first && range_count <= KEPT_RUNS
        });
        kept.insert(0, whole.clone());
        kept.truncate(KEPT_WHOLES);
        Ok(whole)
    }

    fn numbering_of(
        &self,
        retry: JobId,
        first: JobId,
        task_count: u64,
    ) -> Result<Numbering, ClientError> {
        let all = std::iter::once(0..task_count).collect();
        let of_first = Numbering::of(self.retried_tasks(first)?.map_or(all, |chosen| chosen.tasks));
        let ranges = self.retried_tasks(retry)?.into_iter().flat_map(|chosen| chosen.tasks);
        Ok(Numbering::of(ranges.flat_map(|range| of_first.positions(range))))
    }

    fn outcomes_of_part(&self, part: &Part) -> Result<Vec<OutcomeRange>, ClientError> {
        let mut all = Vec::new();
        self.each_outcome(part.id(), |range| {
            let numbers = part.numbering.numbers(range.tasks.clone());
            all.extend(numbers.map(|tasks| OutcomeRange { tasks, ..range }));
        })?;
        Ok(all)
    }

    pub(crate) fn each_outcome(
        &self,
        job: JobId,
        mut visit: impl FnMut(OutcomeRange),
    ) -> Result<(), ClientError> {
        let mut next = Some(0);
        while let Some(first) = next {
            let page = self.outcomes(job, first, PAGE)?;
            page.items.into_iter().for_each(&mut visit);
            next = page.next;
        }
        Ok(())
    }

    /// Returns the task numbers of a job that has only a selection of an array, as with `--array
    /// 1,3,7`.
    pub fn chosen_tasks(&self, job: JobId) -> Result<Option<Retry>, ClientError> {
        Ok(self.retried_tasks(job)?.filter(|retry| retry.job.is_nil()))
    }

    pub fn retried_tasks(&self, job: JobId) -> Result<Option<Retry>, ClientError> {
        let description = self.outline(job)?.full.description;
        let Some(retry) = &description.retry else { return Ok(None) };
        if let Runtime::Stored { .. } = description.runtime {
            // So the status of a whole job needs no storage.
            let tasks = self.details(job)?.retried;
            if !tasks.is_empty() {
                return Ok(Some(Retry { job: retry.job, tasks }));
            }
        }
        Ok(self.whole_description(description)?.retry)
    }
}

/// # Changing
impl Client {
    /// Cancels tasks of a whole job, in each part that may still run them.
    pub fn cancel_tasks(&self, whole: &WholeJob, tasks: &[Range<u64>]) -> Result<(), ClientError> {
        whole.open_parts().try_for_each(|part| {
            let own =
                joined(tasks.iter().flat_map(|range| part.numbering.positions(range.clone())));
            let cancel = TaskCancel { job_uuid: part.id().to_wire(), ..TaskCancel::default() };
            self.send_ranges(&cancel, &own)
        })
    }

    pub(crate) fn send_ranges(
        &self,
        request: &impl Question,
        tasks: &[Range<u64>],
    ) -> Result<(), ClientError> {
        let ranges: Vec<_> = tasks.iter().map(TaskRange::of).collect();
        ranges
            .chunks(TaskRange::PER_REQUEST)
            .try_for_each(|chunk| self.ask(request, &[bytes_of(chunk)]).map(drop))
    }

    /// Makes `last` and a name, unless it is empty, lead to a first job that takes the place of a
    /// new one. Returns false if the masters cannot record that, and the name leads elsewhere.
    pub fn record_reuse(&self, job: JobId, name: &str) -> Result<bool, ClientError> {
        let reuse = JobReuse { job_uuid: job.to_wire(), ..JobReuse::default() };
        match self.ask(&reuse, &[name.as_bytes()]) {
            Err(error) if error.code() == Some(ErrorCode::TooLarge) => {
                Ok(name.is_empty() || self.find_job(name).is_ok_and(|(named, _)| named == job))
            }
            reply => reply.map(|_| true),
        }
    }

    /// Takes a name from a job that has got it through [`Client::record_reuse`].
    pub fn forget_reuse(&self, job: JobId, name: &str) -> Result<(), ClientError> {
        let removal = JobReuse { job_uuid: job.to_wire(), is_removal: 1, ..JobReuse::default() };
        self.ask(&removal, &[name.as_bytes()]).map(drop)
    }
}

fn plain_part(job: JobSummary) -> Part {
    Part::new(job, PartEntry::default())
}
