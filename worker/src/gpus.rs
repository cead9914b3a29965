//! Asks the drivers for the machine's GPUs, and knows the variables that select some of them.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;

pub(crate) const NVIDIA: &str = "CUDA_VISIBLE_DEVICES";
pub(crate) const AMD: &str = "ROCR_VISIBLE_DEVICES";

/// On AMD, the first of these that is set selects among the devices that [`AMD`] leaves.
const WITHIN_AMD: [&str; 3] = ["HIP_VISIBLE_DEVICES", NVIDIA, "GPU_DEVICE_ORDINAL"];

/// WSL2 has the tool in a folder that the `PATH` of a service lacks.
const NVIDIA_TOOLS: [&str; 2] = ["nvidia-smi", "/usr/lib/wsl/lib/nvidia-smi"];

/// The tool may have to wake each card, and hangs on a broken one (estimated).
const TOOL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The places where a machine shows its GPUs.
pub(crate) struct Machine<'a> {
    /// The folder with `dev` and `sys`.
    pub(crate) root: &'a Path,
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
    /// See [`ask_nvidia`].
    pub(crate) ask_nvidia: &'a dyn Fn() -> Option<String>,
}

pub(crate) struct Gpus<'a> {
    /// The variable from which this machine's libraries read their devices.
    pub(crate) variable: &'static str,
    /// The devices that the worker's own variables name, if it has any such variable.
    pub(crate) given: Option<Vec<String>>,
    /// Lists all devices, which may take seconds.
    pub(crate) all: Box<dyn Fn() -> Vec<String> + 'a>,
}

impl<'a> Machine<'a> {
    pub(crate) fn gpus(&'a self) -> Gpus<'a> {
        let has = |name: &str| self.root.join("dev").join(name).exists();
        let named = |name: &str| (self.variable)(name).map(|visible| listed(&visible));
        let nvidia = LazyCell::new(|| self.nvidia_devices());
        // Slurm sets all variables, regardless of which cards the machine has.
        if !has("kfd") || has("nvidiactl") || !nvidia.is_empty() {
            let all = Box::new(move || nvidia.clone());
            return Gpus { variable: NVIDIA, given: named(NVIDIA), all };
        }
        let given = match (named(AMD), WITHIN_AMD.into_iter().find_map(named)) {
            (Some(outer), Some(inner)) if inner.len() < outer.len() => {
                let device =
                    |position: &String| outer.get(position.parse::<usize>().ok()?).cloned();
                Some(inner.iter().map_while(device).collect())
            }
            (outer, inner) => outer.or(inner),
        };
        Gpus { variable: AMD, given, all: Box::new(|| numbered(self.amd_count())) }
    }

    fn nvidia_devices(&self) -> Vec<String> {
        if let Some(listing) = (self.ask_nvidia)() {
            return devices_in(&listing);
        }
        // A container may have the driver without its tool. CUDA numbers the cards that it sees from 0.
        let is_card =
            |name: &str| name.strip_prefix("nvidia").is_some_and(|rest| rest.parse::<u8>().is_ok());
        let entries = fs::read_dir(self.root.join("dev")).into_iter().flatten().flatten();
        numbered(entries.filter(|entry| entry.file_name().to_str().is_some_and(is_card)).count())
    }

    /// Counts as ROCm does: the nodes of the driver's topology that compute, and whose device files open.
    fn amd_count(&self) -> usize {
        let is_usable = |node: &fs::DirEntry| {
            let text = fs::read_to_string(node.path().join("properties")).unwrap_or_default();
            let properties =
                BTreeMap::from_iter(text.lines().filter_map(|line| line.split_once(' ')));
            let opens = |minor| {
                let file = self.root.join(format!("dev/dri/renderD{minor}"));
                fs::File::options().read(true).write(true).open(file).is_ok()
            };
            properties.get("simd_count").is_some_and(|count| *count != "0")
                && properties.get("drm_render_minor").is_some_and(opens)
        };
        let nodes = fs::read_dir(self.root.join("sys/class/kfd/kfd/topology/nodes"));
        nodes.into_iter().flatten().flatten().filter(is_usable).count()
    }
}

/// Returns what `nvidia-smi -L` prints, or `None` if the machine lacks the tool or that fails. The tool also
/// loads the driver, which a machine that has just booted has not done.
pub(crate) fn ask_nvidia() -> Option<String> {
    let start = |tool: &str| {
        let mut command = Command::new(tool);
        command.arg("-L").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        command.spawn().ok()
    };
    let mut tool = NVIDIA_TOOLS.into_iter().find_map(start)?;
    let mut stdout = tool.stdout.take()?;
    let (sender, printed) = channel();
    let read = move || {
        let mut listing = String::new();
        _ = sender.send(stdout.read_to_string(&mut listing).map(|_| listing));
    };
    std::thread::Builder::new().name("nvidia-smi".to_owned()).spawn(read).ok()?;
    let Ok(listing) = printed.recv_timeout(TOOL_TIMEOUT) else {
        tracing::warn!("nvidia-smi does not answer, so the worker counts the device files");
        // A process that waits for the driver may never end, so nothing waits for it.
        _ = tool.kill();
        return None;
    };
    if tool.wait().ok()?.success() { listing.ok() } else { None }
}

/// If `devices` set a variable for GPUs, removes the other ones. They would select again among its devices.
pub(crate) fn keep_one_variable(
    all: &mut BTreeMap<OsString, OsString>,
    devices: &[(String, String)],
) {
    if let Some((own, _)) = devices.iter().find(|(name, _)| name == NVIDIA || name == AMD) {
        for other in WITHIN_AMD.into_iter().chain([AMD]).filter(|other| other != own) {
            all.remove(OsStr::new(other));
        }
    }
}

pub(crate) fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Reads the listing of `nvidia-smi -L`. The instances of a card with MIG follow it, and take its place.
fn devices_in(listing: &str) -> Vec<String> {
    let uuids = listing.lines().filter_map(|line| line.split_once("(UUID: ")?.1.split(')').next());
    let mut devices: Vec<&str> = Vec::new();
    for uuid in uuids {
        if uuid.starts_with("MIG-") {
            devices.pop_if(|last| last.starts_with("GPU-"));
        }
        devices.push(uuid);
    }
    // Instances have no numbers.
    if devices.iter().any(|uuid| uuid.starts_with("MIG-")) {
        devices.into_iter().map(str::to_owned).collect()
    } else {
        numbered(devices.len())
    }
}

/// Parses a list of devices. As in CUDA, the list ends at the first entry that is not a device.
fn listed(visible: &str) -> Vec<String> {
    let is_device = |entry: &&str| {
        entry.parse::<u32>().is_ok() || entry.starts_with("GPU-") || entry.starts_with("MIG-")
    };
    visible.split(',').map(str::trim).take_while(is_device).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HIP: &str = "HIP_VISIBLE_DEVICES";
    const CARDS: &str = "GPU 0: A100 (UUID: GPU-a)\nGPU 1: A100 (UUID: GPU-b)\n";
    const INSTANCES: &str =
        "  MIG 1g.5gb  Device  0: (UUID: MIG-c)\n  MIG 1g.5gb  Device  1: (UUID: MIG-d)\n";

    /// The machine has an AMD topology with a CPU and three cards.
    fn found(
        files: &[&str],
        variables: &[(&str, &str)],
        listing: Option<&str>,
    ) -> (&'static str, String) {
        let root = tempfile::tempdir().unwrap();
        let write = |path: String, text: String| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        files.iter().for_each(|name| write(format!("dev/{name}"), String::new()));
        for node in 0..4 {
            let properties = format!("simd_count {node}\ndrm_render_minor {}\n", 128 + node);
            write(format!("sys/class/kfd/kfd/topology/nodes/{node}/properties"), properties);
        }
        let machine = Machine {
            root: root.path(),
            variable: &|name| {
                variables.iter().find(|pair| pair.0 == name).map(|pair| pair.1.into())
            },
            ask_nvidia: &|| listing.map(str::to_owned),
        };
        let gpus = machine.gpus();
        (gpus.variable, gpus.given.unwrap_or_else(gpus.all).join(" "))
    }

    #[test]
    fn nvidias_devices_come_from_the_variable_or_else_from_the_driver() {
        let files = ["nvidiactl", "nvidia-uvm", "nvidia3", "nvidia5"];
        let with_instances = [CARDS, INSTANCES].concat();
        for (files, variables, listing, wanted) in [
            (&["dxg"][..], &[][..], Some(CARDS), "0 1"),
            (&["kfd"], &[], Some(CARDS), "0 1"),
            (&files, &[], Some(&with_instances), "GPU-a MIG-c MIG-d"),
            (&files, &[], None, "0 1"),
            (&files, &[(NVIDIA, "1, GPU-8f"), (AMD, "1")], Some(CARDS), "1 GPU-8f"),
            (&files, &[(NVIDIA, "")], Some(CARDS), ""),
            (&files, &[(NVIDIA, "-1")], Some(CARDS), ""),
            (&files, &[(NVIDIA, "NoDevFiles")], Some(CARDS), ""),
        ] {
            assert_eq!(found(files, variables, listing), (NVIDIA, wanted.into()), "{variables:?}");
        }
    }

    #[test]
    fn amds_devices_come_from_all_its_variables_or_else_from_the_driver() {
        let files = ["kfd", "dri/renderD128", "dri/renderD129", "dri/renderD131"];
        for (variables, wanted) in [
            (&[][..], "0 1"),
            (&[(HIP, "1")], "1"),
            (&[(NVIDIA, "2"), (AMD, "2")], "2"),
            (&[(AMD, "4,5,6"), (HIP, "0,2")], "4 6"),
        ] {
            assert_eq!(found(&files, variables, None), (AMD, wanted.into()), "{variables:?}");
        }
    }

    #[test]
    fn a_task_with_devices_has_one_variable() {
        let shell = BTreeMap::from([NVIDIA, AMD, HIP].map(|name| (name.into(), "0,1".into())));
        for (devices, count) in [(vec![], 3), (vec![(AMD.to_owned(), "1".to_owned())], 1)] {
            let mut all = shell.clone();
            keep_one_variable(&mut all, &devices);
            assert!(all.len() == count && all.contains_key(OsStr::new(AMD)), "{all:?}");
        }
    }
}
