//! Finds the named resources of a worker: those of its configuration, and the machine's GPUs.

use std::collections::BTreeMap;
use std::path::Path;

use crate::config::WorkerConfig;
use crate::logic::Tenure;
use crate::logic::capacity::{GPU, Offer, Resource};

const NVIDIA: &str = "CUDA_VISIBLE_DEVICES";
const AMD: &str = "ROCR_VISIBLE_DEVICES";

/// Returns the resources of this machine. A `gpu` entry in the configuration turns off GPU
/// detection. The worker never offers a GPU that it was not given.
pub(crate) fn find(config: &WorkerConfig, tenure: Tenure) -> Offer {
    let variable = |name: &str| std::env::var(name).ok();
    let mut offer = find_in(&config.resources, tenure, Path::new("/dev"), variable);
    if config.no_devices {
        offer.resources.retain(|_, resource| !matches!(resource, Resource::Devices(_)));
    }
    offer
}

fn find_in(
    configured: &BTreeMap<String, Resource>,
    tenure: Tenure,
    dev: &Path,
    variable: impl Fn(&str) -> Option<String>,
) -> Offer {
    // Slurm sets both variables, regardless of which cards the machine has.
    let is_amd = dev.join("kfd").exists() && !dev.join("nvidiactl").exists();
    let gpu_variable = if is_amd { AMD } else { NVIDIA };
    // A batch system sets no variable for an allocation without GPUs.
    let given = variable(gpu_variable).map(|visible| listed(&visible));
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
        // CUDA numbers the cards that it sees from 0, also in a container that has only nvidia3.
        (None, given) => given.unwrap_or_else(|| numbered(nvidia_count(dev))),
    };
    if !gpus.is_empty() {
        resources.insert(GPU.to_owned(), Resource::Devices(gpus));
    }
    Offer { resources, gpu_variable, hides_gpus }
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Parses a list of devices. As in CUDA, the list ends at the first entry that is not a device.
fn listed(visible: &str) -> Vec<String> {
    let is_device = |entry: &&str| {
        entry.parse::<u32>().is_ok() || entry.starts_with("GPU-") || entry.starts_with("MIG-")
    };
    visible.split(',').map(str::trim).take_while(is_device).map(str::to_owned).collect()
}

fn nvidia_count(dev: &Path) -> usize {
    let is_card =
        |name: &str| name.strip_prefix("nvidia").is_some_and(|it| it.parse::<u8>().is_ok());
    let entries = std::fs::read_dir(dev).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_str().is_some_and(is_card)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gpus(files: &[&str], variables: &[(&str, &str)]) -> (&'static str, String) {
        let dev = tempfile::tempdir().unwrap();
        files.iter().for_each(|name| std::fs::write(dev.path().join(name), "").unwrap());
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
        let offer = find_in(&BTreeMap::new(), Tenure::Own, dev.path(), variable);
        match offer.resources.get(GPU) {
            Some(Resource::Devices(devices)) => (offer.gpu_variable, devices.join(" ")),
            _ => (offer.gpu_variable, String::new()),
        }
    }

    #[test]
    fn a_worker_never_offers_a_gpu_that_it_was_not_given() {
        let dev = tempfile::tempdir().unwrap();
        std::fs::write(dev.path().join("nvidia0"), "").unwrap();
        let devices = |all: &[&str]| Resource::Devices(all.iter().map(|&it| it.into()).collect());
        for (configured, given, offered) in [
            (None, None, None),
            (Some(Resource::Amount(4)), None, None),
            (Some(Resource::Amount(4)), Some("5,7"), Some(devices(&["5", "7"]))),
            (Some(devices(&["0", "7"])), Some("5,7"), Some(devices(&["7"]))),
        ] {
            let configured = configured.into_iter().map(|it| (GPU.to_owned(), it)).collect();
            let variable = |_: &str| given.map(str::to_owned);
            let offer = find_in(&configured, Tenure::Allocation, dev.path(), variable);
            assert_eq!((offer.resources.get(GPU), offer.hides_gpus), (offered.as_ref(), true));
        }
    }

    #[test]
    fn gpus_come_from_the_allocation_or_else_from_the_device_files() {
        let cards = ["nvidiactl", "nvidia-uvm", "nvidia3", "nvidia5"];
        assert_eq!(gpus(&cards, &[]), (NVIDIA, "0 1".into()));
        assert_eq!(gpus(&cards, &[(NVIDIA, "1, GPU-8f"), (AMD, "1")]), (NVIDIA, "1 GPU-8f".into()));
        assert_eq!(gpus(&["kfd"], &[(NVIDIA, "2"), (AMD, "2")]), (AMD, "2".into()));
        for none in ["", "-1", "NoDevFiles"] {
            assert_eq!(gpus(&cards, &[(NVIDIA, none)]).1, "");
        }
    }
}
