//! Reuses calls. Only their language can tell if two are equal, so it gives a print of each.
//!
//! A call that takes the result of another also counts the *token* of that result, which stands for
//! the one attempt that made it. A reused result keeps its token, so a job stores those that it inherits.

use proto::ids::{FileId, JobId};
use proto::messages::part::ReusedRun;

use super::comparison::paired;
use super::copy::drop_shortest;
use super::origins::{Decision, OldOutcomes, Origins, Reason, ReuseBy};
use super::version::{Fingerprint, fingerprint_of};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::Lineage;

/// A job of calls, with the files that it has stored for later jobs.
#[derive(Clone, Copy, Debug)]
pub struct EarlierCalls {
    pub job: JobId,
    /// The print of each call, and the token of each result that it reused, or 0.
    pub prints: Option<FileId>,
    pub tokens: Option<FileId>,
}

/// The results that a new job takes over, which are stored in its segments.
#[derive(Clone, Debug)]
pub struct ReusedCalls {
    pub(super) runs: Vec<ReusedRun>,
    pub(super) round: u64,
    pub(super) oldest_us: u64,
    /// The content of [`EarlierCalls::tokens`]; empty if nothing is reused.
    pub tokens: Vec<u8>,
    pub reused_count: u64,
    /// The other calls whose earlier result is a failure, or is not there.
    pub failed_count: u64,
    pub unfinished_count: u64,
    pub lost_count: u64,
}

fn numbers(bytes: &[u8]) -> Vec<Fingerprint> {
    bytes.as_chunks().0.iter().map(|it| Fingerprint::from_le_bytes(*it)).collect()
}

/// Finds the tokens of a job's results.
struct Tokens {
    inherited: Vec<Fingerprint>,
    own: Fingerprint,
}

impl Tokens {
    fn of(
        client: &Client,
        whole: &Lineage,
        inherited: Option<FileId>,
    ) -> Result<Tokens, ClientError> {
        // The UUID of a forgotten job may come back, and the tasks of a forgotten retry may run again.
        let entry = &whole.parts()[0].entry;
        let own = fingerprint_of(&[
            &whole.id().0.to_le_bytes(),
            &entry.index.to_le_bytes(),
            &entry.shrunk_index.to_le_bytes(),
        ]);
        Ok(Tokens {
            inherited: numbers(
                &inherited.map(|it| client.get_bytes(it)).transpose()?.unwrap_or_default(),
            ),
            own,
        })
    }

    fn get(&self, task: usize) -> Fingerprint {
        self.inherited
            .get(task)
            .copied()
            .filter(|it| *it != 0)
            .unwrap_or(self.own.wrapping_add(task as Fingerprint))
    }
}

impl Client {
    /// Adds the results of `source` to the prints of calls, of 16 bytes each. A call takes the result at
    /// its position, or all.
    pub fn add_to_prints(
        &self,
        prints: &mut [u8],
        source: EarlierCalls,
        takes_all: bool,
    ) -> Result<(), ClientError> {
        let whole = self.whole(source.job)?;
        let tokens = Tokens::of(self, &whole, source.tokens)?;
        let all = (0..whole.task_count() as usize).take_while(|_| takes_all);
        let all = all.fold(0, |print: Fingerprint, task| {
            fingerprint_of(&[&print.to_le_bytes(), &tokens.get(task).to_le_bytes()])
        });
        for (task, print) in prints.as_chunks_mut::<16>().0.iter_mut().enumerate() {
            let token = if takes_all { all } else { tokens.get(task) };
            *print = fingerprint_of(&[print, &token.to_le_bytes()]).to_le_bytes();
        }
        Ok(())
    }

    /// Stores for the new `job` the results of the equal calls in `old` jobs, of which the first counts.
    /// [`Client::submit_with_calls`] then submits it.
    pub fn reuse_calls(
        &self,
        job: JobId,
        prints: &[u8],
        by: ReuseBy,
        old: &[EarlierCalls],
    ) -> Result<ReusedCalls, ClientError> {
        let sorted = |prints: &[u8]| {
            let with_place = |(print, task): (Fingerprint, u32)| match by {
                ReuseBy::Tasks => (print.wrapping_add(task.into()), task),
                ReuseBy::Rows => (print, task),
            };
            let mut all = Vec::from_iter(numbers(prints).into_iter().zip(0..).map(with_place));
            all.sort_unstable();
            all
        };
        let round = self.sweep_round()?;
        let new = sorted(prints);
        let mut origins =
            Origins { decisions: vec![Decision::Run(Reason::New); new.len()], sources: Vec::new() };
        let mut tokens = vec![0; new.len()];
        for earlier in old {
            let Some(file) = earlier.prints else { continue };
            let read = || {
                let whole = self.whole(earlier.job)?;
                Ok((
                    sorted(&self.get_bytes(file)?),
                    Tokens::of(self, &whole, earlier.tokens)?,
                    whole,
                ))
            };
            let (before, of_results, whole) = match read() {
                Err(error) if ClientError::is_of_gone_data(&error) || error.is_of_missing_job() => {
                    continue;
                }
                read => read?,
            };
            let outcomes = OldOutcomes::of(self, &whole)?;
            let source = origins.sources.len() as u8;
            let is_lost = whole.parts().iter().try_fold(false, |is_lost, it| {
                Ok::<_, ClientError>(is_lost || self.has_lost_results(it.id())?)
            })?;
            let is_lost = is_lost || self.doubt(&whole)?.is_some();
            for (task, old) in paired(&new, &before) {
                let decision = &mut origins.decisions[task as usize];
                *decision = match (*decision, outcomes.lack_of(old)) {
                    (Decision::Run(_), None) if !is_lost => {
                        tokens[task as usize] = of_results.get(old as usize);
                        Decision::Reused { source, task: old }
                    }
                    (Decision::Run(Reason::New), why) => Decision::Run(why.unwrap_or(Reason::Lost)),
                    (known, _) => known,
                };
            }
            origins.sources.push(whole);
        }
        drop_shortest(origins.runs(), Clone::clone, ReusedRun::PER_JOB * 7 / 8, &mut origins);
        let runs = self.copy_results(job, &mut origins)?;
        let count =
            |why| origins.decisions.iter().filter(|it| **it == Decision::Run(why)).count() as u64;
        let kept = |(token, decision): (Fingerprint, &Decision)| {
            if let Decision::Run(_) = decision { [0; 16] } else { token.to_le_bytes() }
        };
        Ok(ReusedCalls {
            tokens: tokens
                .into_iter()
                .zip(&origins.decisions)
                .filter(|_| !runs.is_empty())
                .flat_map(kept)
                .collect(),
            reused_count: origins.reused().count() as u64,
            failed_count: count(Reason::Failed),
            unfinished_count: count(Reason::Unfinished),
            lost_count: count(Reason::Lost) + count(Reason::Scattered),
            oldest_us: origins.oldest_us(),
            runs,
            round,
        })
    }
}
