//! Runs the batches of each machine's disk thread, after a delay.

use super::World;
use crate::checkers::Violation;
use crate::delivery::Delivery;
use crate::process::{Done, Event, Job, ProcessId};
use crate::random::span;
use crate::report::Counter;

impl World {
    /// Schedules the next batch of a disk thread, unless the thread is busy.
    pub(super) fn schedule_disk_batch(&mut self, process: ProcessId) {
        let (low, high) = self.swarm.disk;
        let machine = &mut self.machines[process.0];
        if machine.disk.is_busy || machine.disk.jobs.is_empty() {
            return;
        }
        machine.disk.is_busy = true;
        let before = span(&mut self.disk_rng, low, high) + machine.slow_disk;
        self.agenda.after(before, Delivery::Work { process, life: machine.life });
    }

    pub(super) fn work(&mut self, process: ProcessId, life: u64) -> Result<(), Violation> {
        let machine = &mut self.machines[process.0];
        if machine.life != life {
            return Ok(());
        }
        if machine.pause.is_some() {
            machine.held.push_back(Delivery::Work { process, life });
            return Ok(());
        }
        self.begin_deletion(process);
        let machine = &mut self.machines[process.0];
        if let Some(pending_crash) = machine.pending_crash.take() {
            self.crash_during_disk_batch(process, pending_crash);
            return Ok(());
        }
        let Some(running) = &mut machine.process else { return Ok(()) };
        machine.disk.was_full = machine.is_full;
        let done = running.work(machine.disk.jobs.drain(..));
        if let Done::Storage(done) = &done {
            let disk = self.disk_of(process);
            // Deletions come first: `durable` already omits blocks that were deleted after their
            // put.
            for &(block, is_deleted) in &done.collected {
                self.blocks.resolved(disk, block, !is_deleted);
                if is_deleted {
                    self.report.add(Counter::BlocksCollected, 1);
                    self.names.collected(block)?;
                }
            }
            for &(block, version) in &done.deleted {
                if self.names.garbage.contains(&block) {
                    self.blocks.resolved(disk, block, false);
                    continue;
                }
                let was_there = self.blocks.deleted(disk, block, version)?;
                self.report.add(Counter::BlocksDeleted, u64::from(was_there));
            }
            for &(block, version) in &done.durable {
                self.blocks.durable(disk, block, version);
            }
        }
        let (low, _) = self.swarm.disk;
        self.agenda.after(low, Delivery::Worked { process, life, done });
        Ok(())
    }

    /// Marks the blocks that a disk thread is about to delete as possibly deleted.
    pub(super) fn begin_deletion(&mut self, process: ProcessId) {
        let disk = self.disk_of(process);
        for block in self.machines[process.0].disk.jobs.iter().flat_map(Job::deleted) {
            self.blocks.begin_deletion(disk, block);
        }
    }

    pub(super) fn worked(
        &mut self,
        process: ProcessId,
        life: u64,
        done: Done,
    ) -> Result<(), Violation> {
        let machine = &mut self.machines[process.0];
        if machine.life != life || machine.process.is_none() {
            return Ok(());
        }
        if machine.pause.is_some() {
            machine.held.push_back(Delivery::Worked { process, life, done });
            return Ok(());
        }
        machine.disk.is_busy = false;
        self.schedule_disk_batch(process);
        self.trace(process, "disk", &[], || format!("{done:?}"));
        self.handle(process, Event::Worked(done))
    }
}
