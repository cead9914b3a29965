//! Copies and rolls back data folders, and does what `remuda serve` and an admin do after a dismissal.

use node::logic::network::Dismissal;
use proto::time::Duration;

use super::World;
use crate::checkers::{Violation, check};
use crate::delivery::{Delivery, FaultEnd};
use crate::faults::Death;
use crate::machine::Machine;
use crate::process::{Folder, ProcessId};
use crate::report::Counter;

/// The number of starts that a dismissed node skips.
const LEAP: u64 = 1_000;

impl World {
    /// Starts a new machine on a copy of a node's folder, and returns it.
    pub(super) fn start_clone(&mut self, original: ProcessId) -> Result<ProcessId, Violation> {
        let clone = ProcessId(self.machines.len());
        let from = &mut self.machines[original.0];
        from.may_be_dismissed |= !self.swarm.is_calm();
        let machine = Machine {
            name: format!("{}.{}", from.name, clone.0),
            files: from.files.copy(),
            // The clients inside a worker take their UUIDs from this.
            life: LEAP * clone.0 as u64,
            folder: from.folder,
            has_folder: from.has_folder,
            lost_disks: from.lost_disks,
            is_clone: true,
            may_be_dismissed: true,
            must_be_dismissed: true,
            ..Machine::new(from.spec.clone())
        };
        self.machines.push(machine);
        self.report.add(Counter::Clones, 1);
        self.start(clone).map(|()| clone)
    }

    /// Restarts a process, and takes a snapshot of its machine in between.
    pub(super) fn take_snapshot(&mut self, process: ProcessId) -> Result<(), Violation> {
        self.crash(process, Death::Killed);
        let machine = &mut self.machines[process.0];
        machine.snapshot = Some((machine.files.copy(), machine.folder));
        self.start(process)
    }

    /// Restarts a process on the snapshot of its machine.
    pub(super) fn roll_back(&mut self, process: ProcessId) -> Result<(), Violation> {
        let machine = &mut self.machines[process.0];
        let is_running = machine.process.is_some() && !self.is_healed;
        let Some(snapshot) = machine.snapshot.take() else { return Ok(()) };
        if !is_running {
            return Ok(());
        }
        self.crash(process, Death::Killed);
        self.blocks.spoil(self.disk_of(process));
        let machine = &mut self.machines[process.0];
        (machine.files, machine.folder) = snapshot;
        (machine.may_be_dismissed, machine.must_be_dismissed) = (true, true);
        self.report.add(Counter::Rollbacks, 1);
        self.start(process)
    }

    /// Ends a clone for good. Any other node starts again: a master without its log.
    pub(super) fn dismissed(
        &mut self,
        process: ProcessId,
        dismissal: &Dismissal,
    ) -> Result<(), Violation> {
        self.trace(process, "dismissed", &[], || format!("{dismissal:?}"));
        let machine = &mut self.machines[process.0];
        let promise = "only a node on a copied or rolled-back folder is dismissed";
        check(machine.may_be_dismissed, promise, || format!("{}: {dismissal:?}", machine.name))?;
        self.report.add(Counter::Dismissals, 1);
        (machine.must_be_dismissed, machine.is_broken) = (false, machine.is_clone);
        machine.folder =
            Folder { incarnation: machine.folder.incarnation + LEAP, store: machine.life };
        let is_master = self.members.contains(&process);
        self.crash(process, if is_master { Death::DiskLoss } else { Death::Killed });
        self.agenda.after(Duration::from_secs(1), Delivery::Repair(FaultEnd::Start(process)));
        Ok(())
    }

    /// Checks that the cluster has noticed each clone and rollback. Other faults can hide them.
    pub(super) fn check_dismissals(&self) -> Result<(), Violation> {
        let missed = self.machines.iter().find(|it| it.must_be_dismissed && self.swarm.is_calm());
        let promise = "every node on a copied or rolled-back folder is dismissed";
        check(missed.is_none(), promise, || missed.map(|it| it.name.clone()).unwrap_or_default())
    }
}
