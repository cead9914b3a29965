//! Reuses calls. Only their language can tell if two are equal, so it gives a fingerprint of each.
//!
//! A call that takes the result of another also counts the *token* of that result, which stands for
//! the one attempt that made it. A reused result keeps its token, so a job stores those that it inherits.

use proto::ids::{FileId, JobId};
use proto::messages::part::ReusedRange;

use super::comparison::{Comparison, Pair, Rows};
use super::fingerprint::{Fingerprint, fingerprint_of};
use super::plan::{Decision, ReuseBy};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;

/// A job of calls, with the files that it has stored for later jobs.
#[derive(Clone, Copy, Debug)]
pub struct EarlierCalls {
    pub job: JobId,
    /// The fingerprint of each call, and the token of each result that it reused, or 0.
    pub prints: Option<FileId>,
    pub tokens: Option<FileId>,
}

/// The results that a new job takes over, which are stored in its segments.
#[derive(Clone, Debug)]
pub struct ReusedCalls {
    pub(super) ranges: Vec<ReusedRange>,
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

fn read_fingerprints(bytes: &[u8]) -> impl Iterator<Item = Fingerprint> {
    let (chunks, _) = bytes.as_chunks();
    chunks.iter().copied().map(Fingerprint::from_le_bytes)
}

fn rows_of(fingerprints: &[u8], by: ReuseBy) -> Rows {
    Rows::of(read_fingerprints(fingerprints).zip(0..).map(|(call, position)| match by {
        ReuseBy::Tasks => call.wrapping_add(position),
        ReuseBy::Rows => call,
    }))
}

/// Finds the tokens of a job's results.
struct Tokens {
    inherited: Vec<Fingerprint>,
    own: Fingerprint,
}

impl Tokens {
    fn of(
        client: &Client,
        whole: &WholeJob,
        inherited: Option<FileId>,
    ) -> Result<Tokens, ClientError> {
        // The UUID of a forgotten job may come back, and the tasks of a forgotten retry may run again.
        let entry = &whole.parts()[0].entry;
        let own = fingerprint_of(&[
            &whole.id().0.to_le_bytes(),
            &entry.index.to_le_bytes(),
            &entry.shrunk_index.to_le_bytes(),
        ]);
        let inherited = match inherited {
            Some(file) => read_fingerprints(&client.get_bytes(file)?).collect(),
            None => Vec::new(),
        };
        Ok(Tokens { inherited, own })
    }

    fn get(&self, task: usize) -> Fingerprint {
        match self.inherited.get(task) {
            None | Some(0) => self.own.wrapping_add(task as Fingerprint),
            Some(inherited) => *inherited,
        }
    }
}

/// An earlier job that has some calls of the new one.
struct Candidate {
    job: WholeJob,
    tokens: Tokens,
    pairs: Vec<Pair>,
}

impl Client {
    /// Adds the results of `source` to the fingerprints of calls, of 16 bytes each. A call takes the result at
    /// its position, or all.
    pub fn add_to_prints(
        &self,
        prints: &mut [u8],
        source: EarlierCalls,
        takes_all: bool,
    ) -> Result<(), ClientError> {
        let whole = self.whole(source.job)?;
        let tokens = Tokens::of(self, &whole, source.tokens)?;
        let mut token_of_all: Fingerprint = 0;
        if takes_all {
            for task in 0..whole.task_count() as usize {
                token_of_all =
                    fingerprint_of(&[&token_of_all.to_le_bytes(), &tokens.get(task).to_le_bytes()]);
            }
        }
        let (calls, _) = prints.as_chunks_mut::<16>();
        for (task, call) in calls.iter_mut().enumerate() {
            let token = if takes_all { token_of_all } else { tokens.get(task) };
            *call = fingerprint_of(&[call, &token.to_le_bytes()]).to_le_bytes();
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
        let round = self.sweep_round()?;
        let mut comparison = Comparison::new(rows_of(prints, by));
        let mut sources = Vec::new();
        let mut tokens_of_sources = Vec::new();
        for earlier in old.iter().take(u16::MAX.into()) {
            if comparison.has_all_results() {
                break;
            }
            let candidate = match self.candidate(*earlier, by, &comparison) {
                Err(error) if error.is_of_gone_data() => None,
                candidate => candidate?,
            };
            let Some(Candidate { job, tokens, pairs }) = candidate else { continue };
            let usable = self.usable_pairs(&job, pairs, &mut comparison)?;
            comparison.take(&usable.concat(), sources.len() as u16);
            sources.push(job);
            tokens_of_sources.push(tokens);
        }
        let mut plan = comparison.finish(sources);
        let ranges = self.copy_results(job, &mut plan)?;
        let tokens = plan.decisions.iter().flat_map(|decision| match *decision {
            Decision::Reused { source, task } => {
                tokens_of_sources[usize::from(source)].get(task as usize).to_le_bytes()
            }
            Decision::Run(_) => [0; 16],
        });
        let counts = plan.run_counts();
        let count = |reason| counts.get(&reason).copied().unwrap_or(0);
        Ok(ReusedCalls {
            tokens: if ranges.is_empty() { Vec::new() } else { tokens.collect() },
            reused_count: plan.reused().count() as u64,
            failed_count: count(RunReason::Failed),
            unfinished_count: count(RunReason::Unfinished),
            lost_count: count(RunReason::Lost)
                + count(RunReason::OtherVersion)
                + count(RunReason::Scattered),
            oldest_us: plan.oldest_us(),
            ranges,
            round,
        })
    }

    fn candidate(
        &self,
        earlier: EarlierCalls,
        by: ReuseBy,
        comparison: &Comparison,
    ) -> Result<Option<Candidate>, ClientError> {
        let Some(fingerprints) = earlier.prints else { return Ok(None) };
        let pairs = comparison.open_pairs(&rows_of(&self.get_bytes(fingerprints)?, by));
        if pairs.is_empty() {
            return Ok(None);
        }
        let job = self.whole(earlier.job)?;
        let tokens = Tokens::of(self, &job, earlier.tokens)?;
        Ok(Some(Candidate { job, tokens, pairs }))
    }
}
