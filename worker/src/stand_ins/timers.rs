//! Slots whose no-op tasks are timers, and need no thread.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use proto::description::Noop;
use proto::ids::TaskIndex;
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};

use crate::logic::job::JobSpec;
use crate::logic::{Event, STALL};
use crate::runtime::{Ending, noop_ending};

/// The variable of a job whose tasks take [`LONG_FACTOR`] times as long from the index in it on.
pub const LONG_FROM: &str = "LONG_FROM";

pub const LONG_FACTOR: u64 = 100;

/// The remaining tasks of a slot.
#[derive(Debug)]
struct Piece {
    noop: Noop,
    long_from: u64,
    tasks: Range<u64>,
    /// The start of the first task.
    began: Instant,
    is_cancelled: bool,
    is_batch: bool,
}

#[derive(Debug, Default)]
pub(super) struct Timers(BTreeMap<u32, Piece>);

impl Timers {
    pub(super) fn start(
        &mut self,
        now: Instant,
        slot: u32,
        job: (&Arc<JobSpec>, Noop),
        tasks: Range<u64>,
    ) {
        let variable = job.0.description.environment.iter().find(|(name, _)| name == LONG_FROM);
        let long_from = variable.and_then(|(_, it)| it.parse().ok()).unwrap_or(u64::MAX);
        let is_batch = job.0.runs_in_batches();
        let piece =
            Piece { noop: job.1, long_from, tasks, began: now, is_cancelled: false, is_batch };
        self.0.insert(slot, piece);
    }

    pub(super) fn cancel(&mut self, slot: u32) {
        self.0.entry(slot).and_modify(|piece| piece.is_cancelled = true);
    }

    /// Returns the events that the threads of real slots would have caused by now. `epoch` is the time
    /// of day at which the clock read zero.
    pub(super) fn take_events(&mut self, now: Instant, epoch: Duration) -> Vec<Event<'static>> {
        let mut ends = Vec::new();
        let mut given_up = Vec::new();
        let mut taken_back = Vec::new();
        self.0.retain(|&slot, piece| {
            while !piece.tasks.is_empty() && (piece.is_cancelled || piece.end() <= now) {
                let task = TaskIndex(piece.tasks.start);
                let began = piece.began;
                let end = piece.end();
                let ending = match piece.is_cancelled {
                    true => Ending::of(TaskState::Lost, 0, Cause::Cancelled),
                    false => noop_ending(&piece.noop, task),
                };
                ends.push(ending.at(slot, task, epoch.0 + began.0, end.min(now).since(began)));
                (piece.tasks.start, piece.began) = (task.0 + 1, end);
                if piece.is_cancelled {
                    given_up.extend((!piece.tasks.is_empty()).then_some(slot));
                    return false;
                }
            }
            if piece.stall().is_some_and(|at| at <= now) {
                let tasks = piece.tasks.start + 1..piece.tasks.end;
                piece.tasks.end = tasks.start;
                taken_back.push(Event::TakenBack { slot, tasks });
            }
            !piece.tasks.is_empty()
        });
        let ended = (!ends.is_empty()).then_some(Event::Ended { ends, given_up });
        ended.into_iter().chain(taken_back).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let end = |piece: &Piece| if piece.is_cancelled { piece.began } else { piece.end() };
        self.0.values().flat_map(|piece| [Some(end(piece)), piece.stall()]).flatten().min()
    }
}

impl Piece {
    fn end(&self) -> Instant {
        let factor = if self.tasks.start >= self.long_from { LONG_FACTOR } else { 1 };
        self.began + self.noop.outcome(TaskIndex(self.tasks.start)).duration.times(factor)
    }

    /// Returns the time at which the tasks behind the first are taken back.
    fn stall(&self) -> Option<Instant> {
        (self.tasks.end - self.tasks.start > 1 && !self.is_batch).then_some(self.began + STALL)
    }
}
