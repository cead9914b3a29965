//! Acts as the attempts of one task, in its job and in a retry. Each asks for the checkpoint and saves a new
//! one, and must find the last that was acknowledged, or one with more work (invariant 18).

use std::collections::BTreeSet;

use client::logic::jobs::Request as Ask;
use proto::description::Noop;
use proto::ids::{JobId, LogIndex};
use proto::messages::checkpoint::{
    CheckpointEntry, CheckpointList, CheckpointQuery, CheckpointSave,
};
use proto::record::{Record, encode};
use proto::time::Duration;
use proto::wire::items_of;

use super::events::{Observation, Request};
use super::script::{Steps, Stop};
use super::stored_folder::store_folder;
use crate::checkers::check;
use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;

const ORIGIN: u64 = 1;

/// The job and its retry, each with the task's position.
const PARTS: [(JobId, u64); 2] = [(JobId(7 << 64), ORIGIN), (JobId(7 << 64 | 1), 0)];

pub(super) struct LongTask {
    planted: Option<InjectedBug>,
    acknowledged_work_us: u64,
    /// The files that any attempt has stored.
    stored: BTreeSet<String>,
}

impl LongTask {
    pub(super) fn new(planted: Option<InjectedBug>) -> LongTask {
        LongTask { planted, acknowledged_work_us: 0, stored: BTreeSet::new() }
    }

    /// Runs one attempt. `choice` decides its part, its files and its work.
    pub(super) fn attempt(
        &mut self,
        steps: &mut Steps<'_>,
        choice: u8,
        requests: &mut Vec<Request>,
    ) -> Result<(), Stop> {
        if self.stored.is_empty() {
            submit(steps, requests)?;
        }
        let (job, task_index) = PARTS[usize::from(choice % 2)];
        let first_origin = if self.planted == Some(InjectedBug::CheckpointByPosition) {
            task_index
        } else {
            ORIGIN
        };
        let query = CheckpointQuery::of(job, first_origin..first_origin + 1);
        let reply = steps.ask(encode(&query, &[]))?;
        let (_, [entries]) =
            Record::first(&reply).and_then(|it| it.open::<CheckpointList, 1>()).expect("a list");
        let found = items_of::<CheckpointEntry>(entries)
            .and_then(|it| it.first())
            .map_or(0, |it| it.work_us);
        let promise = "invariant 18: an attempt starts from the last acknowledged checkpoint, or one with more work";
        let kept = check(found >= self.acknowledged_work_us, promise, || {
            format!("{found} of {}", self.acknowledged_work_us)
        });
        requests.extend(kept.err().map(|it| Request::Note(Observation::Broken(it))));

        let stored_round = steps.sweep_round()?;
        let names = ["model".to_owned(), format!("state {}", choice % 3)];
        let is_skipped = |name: &str| {
            self.planted == Some(InjectedBug::UnstampedCheckpoint) && self.stored.contains(name)
        };
        let (tree, tree_length) = store_folder(steps, &names, is_skipped, requests)?;
        // Some attempts are behind another one.
        let work_us = (found + u64::from(choice % 7)).saturating_sub(1);
        let job_uuid = job.to_wire();
        let tree_uuid = tree.to_wire();
        let save = CheckpointSave {
            job_uuid,
            task_index,
            origin: ORIGIN,
            tree_uuid,
            tree_length,
            work_us,
            stored_round,
            ..CheckpointSave::default()
        };
        steps.ask(encode(&save, &[]))?;
        self.acknowledged_work_us = self.acknowledged_work_us.max(work_us);
        self.stored.extend(names);
        Ok(())
    }
}

fn submit(steps: &mut Steps<'_>, requests: &mut Vec<Request>) -> Result<(), Stop> {
    for (job, position) in PARTS {
        requests.push(Request::Note(Observation::Reusing { job, blocks: Vec::new() }));
        let retry_of = (position != ORIGIN).then_some((PARTS[0].0, ORIGIN..ORIGIN + 1));
        let plan = JobPlan {
            has_checkpoints: true,
            retry_of,
            ..JobPlan::new(job, Duration::ZERO, Noop::default(), position + 1)
        };
        steps.ask(
            Ask::Submit(plan.submission()).encode(LogIndex(0), LogIndex(0)).expect("a request"),
        )?;
    }
    Ok(())
}
