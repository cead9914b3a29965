//! The process in which a worker runs the planner of a flow, and the file from which that begins.

use std::io;
use std::process::ExitCode;

use client::planning::{Answer, News, Round, Start, receive, send};
use proto::flow;
use rustix::process::{Resource, Rlimit, setrlimit};

use super::planner::earlier::EarlierTasks;
use super::planner::{Flow, Planner};
use super::record::StepEntry;
use crate::error::{Error, Result};

/// It changes with the encoding of the file, and with the keys of tasks.
const VERSION: u32 = 1;

/// A flow with the most rows in several steps stays below this (estimated).
const MEMORY_BYTES: u64 = 16 << 30;

/// Returns the file, once the first round has given these entries.
pub(super) fn input_of(planner: &Planner, entries: &[StepEntry]) -> Vec<u8> {
    flow::encode(&(VERSION, &planner.flow, &planner.earlier, entries))
}

/// Returns the planner as it is after the rounds so far.
pub(super) fn resume(start: Start) -> Result<Planner> {
    let unreadable = || Error::failed("another release has planned this flow: submit it again");
    if flow::decode(&start.input) != Some(VERSION) {
        return Err(unreadable());
    }
    let (_, stored, mut earlier, first): (u32, Flow, EarlierTasks, Vec<StepEntry>) =
        flow::decode(&start.input).ok_or_else(unreadable)?;
    let later = flow::decode_all::<StepEntry>(&start.record).ok_or_else(unreadable)?;
    earlier.lost.extend(start.lost);
    let mut planner = Planner::new(stored, earlier);
    planner.replay(first.into_iter().chain(later));
    Ok(planner)
}

pub(super) fn answer(planner: &mut Planner, news: News) -> Result<Answer> {
    let wanted = planner.advance(news)?;
    if !wanted.is_empty() {
        return Ok(Answer::Wants(wanted));
    }
    let round = planner.take_round(&Default::default());
    Ok(Answer::Round(Round {
        jobs: round.jobs.into_iter().map(|(_, new)| new).collect(),
        record: round.entries.iter().flat_map(flow::encode).collect(),
        awaited: round.awaited,
        is_last: round.is_last,
    }))
}

/// Answers the news on the standard input, until that ends.
#[doc(hidden)]
#[must_use]
pub fn plan_main() -> ExitCode {
    // It fails only if the limit is lower already.
    _ = setrlimit(
        Resource::Data,
        Rlimit { current: Some(MEMORY_BYTES), maximum: Some(MEMORY_BYTES) },
    );
    let mut input = io::stdin().lock();
    let mut output = io::stdout().lock();
    let Ok(start) = receive(&mut input) else { return ExitCode::FAILURE };
    let mut planner = resume(start);
    while let Ok(news) = receive(&mut input) {
        let answered =
            planner.as_mut().map_err(|error| error.clone()).and_then(|it| answer(it, news));
        if send(&mut output, &answered.unwrap_or_else(|error| Answer::Failed(error.to_string())))
            .is_err()
        {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
