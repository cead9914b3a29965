//! Serves `--line-buffer`: asks the workers for what their tasks have printed so far.

use client::Workers;
use proto::limits::STREAM_BYTES;
use proto::status::OutputKind;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::{EventLoop, State};
use crate::printer::{Live, STREAMS};
use crate::site::Kind;

const INTERVAL: Duration = Duration::from_millis(100);

impl EventLoop<'_> {
    pub(super) fn print_live(&mut self, workers: &mut Workers<'_>) -> Result<(), Failure> {
        if self.clock.now() < self.live_due || self.has_gap {
            return Ok(());
        }
        let is_in_place = matches!(self.site.kind, Kind::InPlace);
        let first = self.entries.keys().next().copied();
        for (worker, activity) in workers.activities(None).or_fail()?.tasks {
            let position =
                self.jobs.get(&activity.job).map(|open| open.first_position + activity.task.0);
            let entry = if !self.flags.keep_order || position == first {
                position.and_then(|position| self.entries.get_mut(&position))
            } else {
                None
            };
            let Some(entry) = entry.filter(|entry| {
                entry.job == activity.job && matches!(entry.state, State::Unfinished)
            }) else {
                continue;
            };
            let live = entry.live.get_or_insert_default();
            if live.attempt < activity.attempt {
                **live = Live { attempt: activity.attempt, ..Live::default() };
            }
            let offsets = [0, 1].map(|stream| (STREAMS[stream], live.streams[stream].read_bytes()));
            let mut lines = Vec::new();
            workers.pull(&worker, activity.job, activity.task, offsets, &mut |chunk| {
                let is_stderr = chunk.kind == OutputKind::Stderr;
                let stream = &mut live.streams[usize::from(is_stderr)];
                // There a long standard error loses its middle, after which the stored one has other offsets.
                let may_be_cut = is_in_place
                    && is_stderr
                    && chunk.offset + chunk.content.len() as u64 > STREAM_BYTES / 2;
                if chunk.attempt == live.attempt
                    && chunk.offset == stream.read_bytes()
                    && !may_be_cut
                {
                    lines.push((chunk.kind, stream.add(chunk.content)));
                }
            });
            for (kind, bytes) in lines.into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
                self.progress.hide();
                self.printer.print(kind, &bytes, &entry.label, true)?;
            }
        }
        self.live_due = self.clock.now() + INTERVAL;
        Ok(())
    }
}
