//! Finds the named resources of a worker: those of its configuration, and the machine's GPUs.

use std::collections::BTreeMap;
use std::path::Path;

use crate::config::WorkerConfig;
use crate::gpus::{Gpus, Machine, ask_nvidia, numbered};
use crate::logic::Tenure;
use crate::logic::capacity::{GPU, Offer, Resource};

/// Returns the resources of this machine. A `gpu` entry in the configuration turns off GPU
/// detection. The worker never offers a GPU that it was not given.
pub(crate) fn find(config: &WorkerConfig, tenure: Tenure) -> Offer {
    let variable = |name: &str| std::env::var(name).ok();
    let ask_nvidia = || if config.no_devices { None } else { ask_nvidia() };
    let machine = Machine { root: Path::new("/"), variable: &variable, ask_nvidia: &ask_nvidia };
    let mut offer = find_in(&config.resources, tenure, &machine);
    if config.no_devices {
        offer.resources.retain(|_, resource| !matches!(resource, Resource::Devices(_)));
    }
    offer
}

fn find_in(
    configured: &BTreeMap<String, Resource>,
    tenure: Tenure,
    machine: &Machine<'_>,
) -> Offer {
    let Gpus { variable: gpu_variable, given, all } = machine.gpus();
    // A batch system sets no variable for an allocation without GPUs.
    let given = given.or((tenure == Tenure::Allocation).then(Vec::new));
    let hides_gpus = configured.contains_key(GPU) || given.as_ref().is_some_and(Vec::is_empty);
    let mut resources = configured.clone();
    let gpus = match (resources.remove(GPU), given) {
        (Some(Resource::Amount(count)), given) => {
            let count = count.min(1_024) as usize;
            given.unwrap_or_else(|| numbered(count)).into_iter().take(count).collect()
        }
        (Some(Resource::Devices(mut devices)), given) => {
            devices.retain(|device| given.as_ref().is_none_or(|given| given.contains(device)));
            devices
        }
        (Some(Resource::Label(_)), _) => Vec::new(),
        (None, given) => given.unwrap_or_else(all),
    };
    if !gpus.is_empty() {
        resources.insert(GPU.to_owned(), Resource::Devices(gpus));
    }
    Offer { resources, gpu_variable, hides_gpus }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_never_offers_a_gpu_that_it_was_not_given() {
        let ask_nvidia = || Some("GPU 0: A100 (UUID: GPU-a)".to_owned());
        let devices = |all: &[&str]| Resource::Devices(all.iter().map(|&it| it.into()).collect());
        for (configured, given, offered) in [
            (None, None, None),
            (Some(Resource::Amount(4)), None, None),
            (Some(Resource::Amount(4)), Some("5,7"), Some(devices(&["5", "7"]))),
            (Some(devices(&["0", "7"])), Some("5,7"), Some(devices(&["7"]))),
        ] {
            let configured = configured.into_iter().map(|it| (GPU.to_owned(), it)).collect();
            let variable = |_: &str| given.map(str::to_owned);
            let machine = Machine {
                root: Path::new("/absent"),
                variable: &variable,
                ask_nvidia: &ask_nvidia,
            };
            let offer = find_in(&configured, Tenure::Allocation, &machine);
            assert_eq!((offer.resources.get(GPU), offer.hides_gpus), (offered.as_ref(), true));
        }
    }
}
