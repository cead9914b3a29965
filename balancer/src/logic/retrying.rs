//! Begins and ends the delays of `retry_delays.rs`.

use std::ops::Range;

use proto::ids::JobId;
use proto::time::Instant;

use super::tasks::Tasks;

impl Tasks {
    /// Holds back requeued tasks, if their job has a retry delay.
    pub(super) fn delay_retry(&mut self, now: Instant, id: JobId, tasks: &Range<u64>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let Some(delays) = &mut job.delays else { return };
        for piece in job.waiting.delay(tasks) {
            delays.begin(now, id, piece);
        }
        self.delay_ends.extend(delays.next_end().map(|end| (end, id)));
        self.note_waiting(id);
    }

    /// Returns true if tasks may have become dispatchable.
    pub(super) fn end_delays(&mut self, now: Instant) -> bool {
        let due = Vec::from_iter(self.delay_ends.extract_if(..=(now, JobId(u128::MAX)), |_| true));
        for &(_, id) in &due {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            let Some(delays) = &mut job.delays else { continue };
            delays.take_due(now).for_each(|task| job.waiting.end_delay(task));
            self.delay_ends.extend(delays.next_end().map(|end| (end, id)));
            self.note_waiting(id);
        }
        !due.is_empty()
    }
}
