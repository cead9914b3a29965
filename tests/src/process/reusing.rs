//! Stores the results that a job reuses, and submits it with them.

use client::logic::client::Client;
use client::logic::files::{FilePlan, FilePlanner};
use client::logic::jobs::Request;
use client::logic::session::{CallFailure, CallId, Exchange};
use client::logic::transfer::{Output, PutId, PutTerms};
use node::logic::network::NetworkEffect;
use node::logic::ranges::push;
use proto::ids::{LogIndex, TaskIndex};
use proto::messages::part::{ReuseSubmit, ReusedRange};
use proto::record::encode;
use proto::segment::{
    self, AccountingEntry, NewSection, OutputContent, REUSED_ATTEMPT, TaskOutputs,
};
use proto::status::{ErrorCode, OutputKind};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Due,
    Storing(PutId),
    Stored { stamp: u64 },
    Asking(CallId),
    Over,
}

/// Such a submission. Once it is over, the client repeats it as a plain one, which changes nothing.
pub(super) struct Reusing {
    segment: Vec<u8>,
    file: FilePlan,
    ranges: Vec<ReusedRange>,
    stage: Stage,
}

impl Reusing {
    pub(super) fn of(plan: &JobPlan, planted: Option<InjectedBug>) -> Option<Reusing> {
        let mut entries = Vec::new();
        let mut outputs = Vec::new();
        let mut ranges = Vec::new();
        for task_index in (0..plan.task_count).filter(|it| plan.is_reused(*it)) {
            let attempt = REUSED_ATTEMPT;
            let printed = plan.noop.printed(TaskIndex(task_index));
            entries.push(AccountingEntry { task_index, attempt, ..AccountingEntry::default() });
            if !printed.is_empty() {
                let kind = OutputKind::Stdout;
                let content = OutputContent::Packed(printed);
                let stdout =
                    segment::Output { kind, name: Vec::new(), mode: 0, is_cut: false, content };
                outputs.push(TaskOutputs { task_index, attempt, outputs: vec![stdout] });
            }
            push(&mut ranges, task_index..task_index + 1);
        }
        ranges.truncate(
            ranges.len().checked_sub(1)? + usize::from(planted != Some(InjectedBug::LostReuse)),
        );
        let segment =
            segment::encode(&[NewSection { job: plan.job, entries: &entries, outputs: &outputs }]);
        let file = FilePlanner::plan(&segment).expect("a segment is short");
        let ranges = ranges.into_iter().map(|it| ReusedRange {
            first_task: it.start,
            task_count: it.end - it.start,
            segment_uuid: file.file.to_wire(),
            is_noticed: 0,
        });
        Some(Reusing { ranges: ranges.collect(), segment, file, stage: Stage::Due })
    }

    /// Takes the next step. Returns true once the masters have the job, or have forgotten it.
    pub(super) fn advance(
        &mut self,
        (now, timeout): (Instant, Duration),
        plan: &JobPlan,
        client: &mut Client,
        effects: &mut Vec<NetworkEffect>,
    ) -> bool {
        match self.stage {
            Stage::Due => {
                let put = client.transfer_mut().put(
                    now,
                    self.file.blocks.clone(),
                    PutTerms::default(),
                    effects,
                );
                self.stage = Stage::Storing(put.expect("a client has few transfers"));
            }
            Stage::Stored { stamp } => {
                let record = submission_with(plan, stamp, &self.ranges);
                let exchange = Exchange::new(record, None).expect("a request");
                self.stage = client
                    .session_mut()
                    .ask(now, exchange, timeout, effects)
                    .map_or(self.stage, Stage::Asking);
            }
            Stage::Storing(_) | Stage::Asking(_) | Stage::Over => {}
        }
        self.stage == Stage::Over
    }

    pub(super) fn transferred(
        &mut self,
        now: Instant,
        output: &Output,
        client: &mut Client,
        effects: &mut Vec<NetworkEffect>,
    ) {
        match output {
            Output::ReadSource { put, index } if self.stage == Stage::Storing(*put) => {
                client.transfer_mut().source_read(now, *put, *index, Ok(&self.segment), effects);
            }
            Output::Stored { put, result } if self.stage == Stage::Storing(*put) => {
                self.stage =
                    result.as_ref().map_or(Stage::Due, |it| Stage::Stored { stamp: it.stamp });
            }
            _ => {}
        }
    }

    /// Returns false if the reply is to another call.
    pub(super) fn replied(&mut self, call: CallId, failure: Option<&CallFailure>) -> bool {
        let is_own = self.stage == Stage::Asking(call);
        match failure {
            _ if !is_own => {}
            None | Some(CallFailure::Refused { code: ErrorCode::Forgotten, .. }) => {
                self.stage = Stage::Over
            }
            Some(_) => self.stage = Stage::Due,
        }
        is_own
    }
}

/// Encodes the submission of a job whose reused results were stamped in `round`.
pub(super) fn submission_with(plan: &JobPlan, round: u64, ranges: &[ReusedRange]) -> Vec<u8> {
    let submit = Request::Submit(plan.submission().with_files_of(round));
    let submit = submit.encode(LogIndex(0), LogIndex(0)).expect("a request");
    encode(&ReuseSubmit::default(), &[&submit, bytes_of(ranges)])
}
