//! Builds `explain_reply` records, in which a node explains the state of a job's tasks.
//!
//! This module encodes the record and enforces its limits. Each tier decides which reasons apply,
//! and the requester turns them into text.

use std::fmt;

use proto::ids::{LogIndex, NodeId};
use proto::limits;
use proto::messages::job::{ExplainReply, Explanation};
use proto::record::encode;
use proto::status::Reason;
use proto::wire::bytes_of;

/// The maximum number of explanations in one reply.
const EXPLANATIONS: usize = 64;

/// An explanation for the state of some tasks of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskReason {
    pub reason: Reason,
    /// The index of the first task.
    pub first_task: u64,
    /// The number of tasks.
    pub task_count: u64,
    /// The node that the reason refers to, or nil.
    pub subject: NodeId,
    /// A number whose meaning depends on the reason.
    pub number: u64,
    /// Additional text, truncated to [`limits::ERROR_TEXT_BYTES`].
    pub text: String,
}

impl TaskReason {
    /// Creates an explanation without details for `task_count` tasks starting at `first_task`.
    #[must_use]
    pub fn new(reason: Reason, first_task: u64, task_count: u64) -> TaskReason {
        let subject = NodeId(0);
        let number = 0;
        let text = String::new();
        TaskReason { reason, first_task, task_count, subject, number, text }
    }

    /// Hides a text that may have a name, a path or an address, for a key that may not read the job.
    pub fn hide_details(&mut self) {
        let is_of_queue = matches!(
            self.reason,
            Reason::After | Reason::Stopping | Reason::TooLarge | Reason::NoWorker
        );
        if !is_of_queue && !self.text.is_empty() {
            "private".clone_into(&mut self.text);
        }
    }
}

/// Encodes an `explain_reply` without a request ID. Explanations and text beyond the limits are
/// dropped.
#[must_use]
pub fn explain_reply(index: LogIndex, group: u64, reasons: &[TaskReason]) -> Vec<u8> {
    let mut texts = String::new();
    let mut explanations = Vec::with_capacity(reasons.len().min(EXPLANATIONS));
    for why in reasons.iter().take(EXPLANATIONS) {
        let text = &why.text[..why.text.floor_char_boundary(limits::ERROR_TEXT_BYTES)];
        texts.push_str(text);
        explanations.push(Explanation {
            reason: why.reason.to_wire(),
            first_task: why.first_task,
            task_count: why.task_count,
            subject_uuid: why.subject.to_wire(),
            number: why.number,
            // The text was truncated above, so its length fits.
            text_length: u32::try_from(text.len()).unwrap_or(0),
        });
    }
    let reply = ExplainReply { index: index.0, group, ..ExplainReply::default() };
    encode(&reply, &[bytes_of(&explanations), texts.as_bytes()])
}

/// The resources that a machine offers to tasks, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Thousandths of a CPU.
    pub cpu_milli: u64,
    pub memory_bytes: u64,
}

impl fmt::Display for Capacity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpus = self.cpu_milli as f64 / 1_000.0;
        let unit = if self.cpu_milli == 1_000 { "CPU" } else { "CPUs" };
        let gib = self.memory_bytes as f64 / (1u64 << 30) as f64;
        write!(f, "{cpus} {unit} and {gib:.1} GiB of memory")
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Records;
    use proto::wire::items_of;

    use super::*;

    #[test]
    fn a_reply_stays_within_its_bounds() {
        let long = TaskReason {
            text: "ä".repeat(limits::ERROR_TEXT_BYTES),
            ..TaskReason::new(Reason::Next, 3, 1)
        };
        let bytes = explain_reply(LogIndex(9), 1, &vec![long; 100]);
        let record = Records::of(&bytes).next().unwrap().unwrap();
        let (reply, [items, texts]) = record.open::<ExplainReply, 2>().unwrap();
        let items = items_of::<Explanation>(items).unwrap();
        assert_eq!(({ reply.index }, items.len()), (9, EXPLANATIONS));
        let reported: u32 = items.iter().map(|item| item.text_length).sum();
        assert_eq!(reported as usize, texts.len());
        assert!(std::str::from_utf8(texts).is_ok());
    }

    #[test]
    fn capacity_is_displayed_with_units() {
        let space = Capacity { cpu_milli: 2_500, memory_bytes: 8 << 30 };
        assert_eq!(space.to_string(), "2.5 CPUs and 8.0 GiB of memory");
        let small = Capacity { cpu_milli: 1_000, memory_bytes: 1 << 29 };
        assert_eq!(small.to_string(), "1 CPU and 0.5 GiB of memory");
    }
}
