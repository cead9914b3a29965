//! The GPUs of a simulated worker, and the check that no GPU runs two tasks at once.

use std::collections::BTreeMap;

use ::worker::logic::capacity::{DeviceVariables, GPU, Offer, Resource};

use crate::checkers::{Violation, check};
use crate::injected_bugs::InjectedBug;

const VARIABLE: &str = "CUDA_VISIBLE_DEVICES";

/// Offers one or two GPUs. Every worker has some, so a job finishes whichever workers are lost.
pub(super) fn offer(place: usize) -> Offer {
    let devices = Resource::Devices((0..=place % 2).map(|it| it.to_string()).collect());
    Offer {
        resources: [(GPU.to_owned(), devices)].into(),
        gpu_variable: VARIABLE,
        hides_gpus: false,
    }
}

/// The GPU of the latest task in each slot.
#[derive(Debug)]
pub(super) struct Devices {
    by_slot: BTreeMap<u32, String>,
    planted: Option<InjectedBug>,
}

impl Devices {
    pub(super) fn new(planted: Option<InjectedBug>) -> Devices {
        Devices { by_slot: BTreeMap::new(), planted }
    }

    /// Records the GPU of a starting task. `is_busy` returns true for the slots that still run a
    /// task.
    pub(super) fn begin(
        &mut self,
        slot: u32,
        variables: DeviceVariables,
        is_busy: impl Fn(u32) -> bool,
    ) -> Result<(), Violation> {
        self.by_slot.retain(|other, _| *other != slot && is_busy(*other));
        let Some((_, given)) = variables.into_iter().find(|(name, _)| name == VARIABLE) else {
            return Ok(());
        };
        let device =
            if self.planted == Some(InjectedBug::SharedDevice) { "0".into() } else { given };
        let other = self.by_slot.iter().find(|(_, it)| **it == device).map(|(other, _)| *other);
        self.by_slot.insert(slot, device);
        check(other.is_none(), "no device has two tasks", || format!("slots {slot} and {other:?}"))
    }
}
