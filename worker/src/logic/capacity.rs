//! Tracks the slots, CPUs, memory and named resources of a worker, and the share of each running
//! task.
//!
//! A task that waits for other tasks lends them its slot, CPUs and memory. It keeps its named
//! resources, because a device serves one task at a time.

use std::collections::{BTreeMap, BTreeSet};

use proto::description::{ALL_CPUS, DEFAULT_CPU_MILLI, JobDescription};
use proto::messages::task::ResourceAmount;
use serde::{Deserialize, Serialize};

/// The name of the GPU resource. Its devices also go into the variable that GPU libraries read.
pub const GPU: &str = "gpu";

/// The prefix of the environment variables that list a task's devices.
pub const DEVICE_VARIABLE: &str = "REMUDA_RESOURCE_";

/// One entry of `[worker.resources]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(untagged, expecting = "a list of devices such as [\"0\", \"1\"], an amount, or true")]
pub enum Resource {
    /// A label, which tasks do not use up. `false` is the same as no entry.
    Label(bool),
    /// An amount that running tasks share.
    Amount(u32),
    /// A list of devices. Each entry serves one task at a time.
    Devices(Vec<String>),
}

impl Resource {
    fn amount(&self) -> u32 {
        match self {
            Resource::Label(is_set) => u32::from(*is_set) * u32::MAX,
            Resource::Amount(amount) => *amount,
            Resource::Devices(devices) => u32::try_from(devices.len()).unwrap_or(u32::MAX),
        }
    }
}

/// The named resources of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// The resources by name.
    pub resources: BTreeMap<String, Resource>,
    /// The variable from which this machine's GPU libraries read their devices.
    pub gpu_variable: &'static str,
    /// True if a task that asks for no GPU sees none.
    pub hides_gpus: bool,
}

/// Environment variables that name a task's devices.
pub type DeviceVariables = Vec<(String, String)>;

/// The tasks that lend their slots, and the sums of their descriptions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Loans {
    pub(super) count: u32,
    pub(super) cpu_milli: u64,
    pub(super) memory_bytes: u64,
}

/// The share of the tasks in one slot.
#[derive(Clone, Debug)]
struct Share {
    /// The value from the description, which may be [`ALL_CPUS`].
    asked_cpu_milli: u32,
    cpu_milli: u64,
    memory_bytes: u64,
    /// The amount and the device indices of each resource.
    resources: BTreeMap<String, (u64, Vec<usize>)>,
}

/// The used and free capacity of a worker.
#[derive(Clone, Debug)]
pub(super) struct Capacity {
    slot_count: u32,
    cpu_milli: u64,
    memory_bytes: u64,
    offer: Offer,
    shares: BTreeMap<u32, Share>,
    /// Slots whose task waits for other tasks.
    lent: BTreeSet<u32>,
    /// The unused slot numbers below `shares.len() + spare.len()`.
    spare: BTreeSet<u32>,
    /// The sums over the shares that are not lent.
    cpu_used: u64,
    memory_used: u64,
    /// True from the end of a loan until the running tasks fit the worker again.
    is_overbooked: bool,
}

impl Capacity {
    pub(super) fn new(
        slot_count: u32,
        cpu_milli: u64,
        memory_bytes: u64,
        offer: Offer,
    ) -> Capacity {
        Capacity {
            slot_count,
            cpu_milli,
            memory_bytes,
            offer,
            shares: BTreeMap::new(),
            lent: BTreeSet::new(),
            spare: BTreeSet::new(),
            cpu_used: 0,
            memory_used: 0,
            is_overbooked: false,
        }
    }

    /// Returns true if any slot has a task.
    pub(super) fn is_busy(&self) -> bool {
        !self.shares.is_empty()
    }

    pub(super) fn free_slot_count(&self) -> u32 {
        self.slot_count.saturating_sub((self.shares.len() - self.lent.len()) as u32)
    }

    /// Returns the free slots for which a CPU is left.
    pub(super) fn usable_slot_count(&self) -> u32 {
        let each =
            (self.cpu_milli / u64::from(self.slot_count.max(1))).clamp(1, DEFAULT_CPU_MILLI.into());
        (self.cpu_milli.saturating_sub(self.cpu_used) / each).min(self.free_slot_count().into())
            as u32
    }

    /// Returns the current loans, for the heartbeat.
    pub(super) fn loans(&self) -> Loans {
        let lent = self.lent.iter().filter_map(|slot| self.shares.get(slot));
        lent.fold(Loans::default(), |sum, share| Loans {
            count: sum.count + 1,
            cpu_milli: sum.cpu_milli + u64::from(share.asked_cpu_milli),
            memory_bytes: sum.memory_bytes.saturating_add(share.memory_bytes),
        })
    }

    /// Returns true if a task of the job needs a resource that a lending task holds.
    pub(super) fn needs_lenders_resource(&self, job: &JobDescription) -> bool {
        let mut lent = self.lent.iter().filter_map(|slot| self.shares.get(slot));
        lent.any(|share| share.resources.keys().any(|name| job.resources.contains_key(name)))
    }

    /// Returns the named resources in the form sent to balancers.
    pub(super) fn amounts(&self) -> Vec<ResourceAmount> {
        let resources = self.offer.resources.iter();
        resources.map(|(name, it)| ResourceAmount::new(name, it.amount().into())).collect()
    }

    /// Returns true if the worker could run one task of the job when idle.
    pub(super) fn holds(&self, job: &JobDescription) -> bool {
        self.cpu_of(job) <= self.cpu_milli
            && job.memory_bytes <= self.memory_bytes
            && job.resources.iter().all(|(name, amount)| *amount <= self.amount_of(name))
    }

    /// Returns the slot for a task of the job, if the task can start now.
    pub(super) fn slot_for(&self, job: &JobDescription) -> Option<u32> {
        let is_left = |(name, amount): (&String, &u64)| {
            let used: u64 = self.shares_of(name).map(|(amount, _)| amount).sum();
            used.saturating_add(*amount) <= self.amount_of(name)
        };
        let fits = self.free_slot_count() > 0
            && self.cpu_used + self.cpu_of(job) <= self.cpu_milli
            && self.memory_used.saturating_add(job.memory_bytes) <= self.memory_bytes
            && job.resources.iter().all(is_left);
        fits.then(|| self.unused_slot())
    }

    /// Returns the lowest slot number without a task.
    pub(super) fn unused_slot(&self) -> u32 {
        self.spare.first().copied().unwrap_or(self.shares.len() as u32)
    }

    /// Books the slot that [`Capacity::slot_for`] returned, and picks the task's devices.
    pub(super) fn book(&mut self, slot: u32, job: &JobDescription) -> DeviceVariables {
        let mut variables = DeviceVariables::new();
        let mut resources = BTreeMap::new();
        let mut gpus = self.offer.hides_gpus.then(String::new);
        for (name, &amount) in job.resources.iter().filter(|(_, amount)| **amount > 0) {
            let mut positions = Vec::new();
            match self.offer.resources.get(name) {
                Some(Resource::Devices(devices)) => {
                    positions = self.free_devices(name, devices, amount);
                    let picked: Vec<&str> = positions.iter().map(|at| &*devices[*at]).collect();
                    variables.push((variable_of(name), picked.join(",")));
                    if name == GPU {
                        gpus = Some(picked.join(","));
                    }
                }
                Some(Resource::Amount(_)) => {}
                Some(Resource::Label(_)) | None => continue,
            }
            resources.insert(name.clone(), (amount, positions));
        }
        variables.extend(gpus.map(|gpus| (self.offer.gpu_variable.to_owned(), gpus)));
        let share = Share {
            asked_cpu_milli: job.cpu_milli,
            cpu_milli: self.cpu_of(job),
            memory_bytes: job.memory_bytes,
            resources,
        };
        self.cpu_used += share.cpu_milli;
        self.memory_used += share.memory_bytes;
        self.spare.remove(&slot);
        self.shares.insert(slot, share);
        variables
    }

    /// Frees a slot whose last task ended.
    pub(super) fn release(&mut self, slot: u32) {
        self.set_lent(slot, false);
        let Some(share) = self.shares.remove(&slot) else { return };
        self.cpu_used -= share.cpu_milli;
        self.memory_used -= share.memory_bytes;
        self.spare.insert(slot);
        self.is_overbooked &= !self.fits();
    }

    /// Begins or ends a loan. Returns true if the state changed.
    ///
    /// A task resumes immediately after its loan, even if the worker then runs more tasks than it
    /// has slots.
    pub(super) fn set_lent(&mut self, slot: u32, is_lent: bool) -> bool {
        let Some(share) = self.shares.get(&slot) else { return false };
        if is_lent && self.lent.insert(slot) {
            self.cpu_used -= share.cpu_milli;
            self.memory_used -= share.memory_bytes;
        } else if !is_lent && self.lent.remove(&slot) {
            self.cpu_used += share.cpu_milli;
            self.memory_used += share.memory_bytes;
            self.is_overbooked = !self.fits();
        } else {
            return false;
        }
        true
    }

    /// Panics if an invariant is broken. `slots` are the slots that have tasks.
    pub(super) fn check_invariants(&self, slots: impl Iterator<Item = u32>) {
        assert!(slots.eq(self.shares.keys().copied()), "every slot with tasks has a share");
        assert!(self.spare.iter().all(|slot| !self.shares.contains_key(slot)));
        let active = self.shares.iter().filter(|(slot, _)| !self.lent.contains(slot));
        let used =
            active.fold((0, 0), |sum, (_, it)| (sum.0 + it.cpu_milli, sum.1 + it.memory_bytes));
        assert_eq!((self.cpu_used, self.memory_used), used, "the sums of the shares");
        assert!(self.is_overbooked || self.fits(), "tasks use more than the worker has");
        for name in self.offer.resources.keys() {
            let used: u64 = self.shares_of(name).map(|(amount, _)| amount).sum();
            assert!(used <= self.amount_of(name), "tasks use more of {name} than there is");
            let mut seen = BTreeSet::new();
            let mut positions = self.shares_of(name).flat_map(|(_, positions)| positions);
            assert!(positions.all(|at| seen.insert(at)), "a device of {name} has two tasks");
        }
    }

    fn fits(&self) -> bool {
        self.shares.len() - self.lent.len() <= self.slot_count as usize
            && self.cpu_used <= self.cpu_milli
            && self.memory_used <= self.memory_bytes
    }

    fn cpu_of(&self, job: &JobDescription) -> u64 {
        if job.cpu_milli == ALL_CPUS { self.cpu_milli } else { job.cpu_milli.into() }
    }

    fn amount_of(&self, name: &str) -> u64 {
        self.offer.resources.get(name).map_or(0, |it| it.amount().into())
    }

    fn shares_of(&self, name: &str) -> impl Iterator<Item = &(u64, Vec<usize>)> {
        self.shares.values().filter_map(move |share| share.resources.get(name))
    }

    /// Returns the indices of `count` free entries, preferring distinct devices.
    fn free_devices(&self, name: &str, devices: &[String], count: u64) -> Vec<usize> {
        let taken: BTreeSet<&usize> = self.shares_of(name).flat_map(|(_, at)| at).collect();
        let mut free: Vec<usize> = (0..devices.len()).filter(|at| !taken.contains(at)).collect();
        free.sort_by_cached_key(|&at| {
            devices[..at].iter().filter(|it| **it == devices[at]).count()
        });
        free.truncate(usize::try_from(count).unwrap_or(usize::MAX));
        free
    }
}

fn variable_of(name: &str) -> String {
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    format!("{DEVICE_VARIABLE}{}", name.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::description::{Noop, Runtime};

    use super::*;

    fn capacity(slot_count: u32) -> Capacity {
        let devices = Resource::Devices(["0", "0", "1"].map(str::to_owned).into());
        let resources =
            [("gpu", devices), ("fpga", Resource::Amount(1)), ("a100", Resource::Label(true))];
        let resources = resources.map(|(name, it)| (name.to_owned(), it)).into();
        let offer = Offer { resources, gpu_variable: "CUDA_VISIBLE_DEVICES", hides_gpus: true };
        Capacity::new(slot_count, u64::from(slot_count) * 1_000, 1 << 30, offer)
    }

    fn job(resources: &[(&str, u64)]) -> JobDescription {
        let resources = resources.iter().map(|(name, it)| ((*name).to_owned(), *it)).collect();
        JobDescription { resources, ..JobDescription::new(Runtime::Noop(Noop::default())) }
    }

    /// Starts a task and returns the GPUs that it sees, or `None` if it must wait.
    fn start(capacity: &mut Capacity, job: &JobDescription) -> Option<String> {
        let variables = capacity.book(capacity.slot_for(job)?, job);
        variables.last().map(|(_, devices)| devices.clone())
    }

    #[test]
    fn devices_and_amounts_run_out_and_labels_do_not() {
        let mut capacity = capacity(8);
        assert_eq!(start(&mut capacity, &job(&[("gpu", 2), ("a100", 1)])).unwrap(), "0,1");
        assert_eq!(start(&mut capacity, &job(&[("gpu", 2)])), None);
        assert_eq!(start(&mut capacity, &job(&[("gpu", 1), ("a100", 1)])).unwrap(), "0");
        assert_eq!(start(&mut capacity, &job(&[("fpga", 1)])).unwrap(), "");
        assert_eq!(start(&mut capacity, &job(&[("fpga", 1)])), None);
        capacity.release(0);
        assert_eq!(start(&mut capacity, &job(&[("gpu", 2)])).unwrap(), "0,1");
        assert!(!capacity.holds(&job(&[("tpu", 1)])) && !capacity.holds(&job(&[("gpu", 4)])));
    }

    #[test]
    fn a_task_that_needs_all_cpus_runs_alone() {
        let mut capacity = capacity(4);
        let whole = JobDescription { cpu_milli: ALL_CPUS, ..job(&[]) };
        assert!(start(&mut capacity, &whole).is_some());
        assert_eq!(start(&mut capacity, &JobDescription { cpu_milli: 1, ..job(&[]) }), None);
        capacity.release(0);
        assert!(start(&mut capacity, &job(&[])).is_some());
        assert_eq!(start(&mut capacity, &whole), None);
    }

    #[test]
    fn a_loan_opens_one_more_slot_until_it_ends() {
        let mut capacity = capacity(1);
        let job = JobDescription { memory_bytes: 1 << 30, ..job(&[]) };
        capacity.book(0, &job);
        assert_eq!(capacity.slot_for(&job), None);
        assert!(capacity.set_lent(0, true));
        assert_eq!((capacity.slot_for(&job), capacity.loans().memory_bytes), (Some(1), 1 << 30));
        capacity.book(1, &job);
        assert!(capacity.set_lent(0, false));
        capacity.release(1);
        assert_eq!((capacity.slot_for(&job), capacity.loans()), (None, Loans::default()));
    }

    proptest! {
        #[test]
        fn no_device_gets_two_tasks(steps in prop::collection::vec((0..4u8, 0..6u32), 0..60)) {
            let mut capacity = capacity(3);
            for (step, number) in steps {
                match step {
                    0 => drop(start(&mut capacity, &job(&[("gpu", u64::from(number % 3))]))),
                    1 => capacity.release(number),
                    _ => drop(capacity.set_lent(number, step == 2)),
                }
                capacity.check_invariants(capacity.shares.keys().copied());
            }
        }
    }
}
