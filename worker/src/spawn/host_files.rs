//! Finds the files of this machine that every image gets: `remuda`, and NVIDIA's driver.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::programs::look_up;

pub(crate) const PROGRAMS_FOLDER: &str = "/remuda/bin";

pub(crate) const GPU_FOLDER: &str = "/remuda/gpu";

/// Holds `remuda` with its own libraries, because the image may have another C library.
const OWN_FOLDER: &str = "/remuda/lib";

/// The driver's libraries. Those for graphics would hide the image's, and may need a newer C library.
const DRIVER: [&str; 4] = ["libcuda.so", "libnvidia-", "libnvcuvid.so", "libnvoptix.so"];

/// The file by which OpenCL finds the driver.
const OPENCL: &str = "/etc/OpenCL/vendors/nvidia.icd";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostFiles {
    /// Each file, and its path in an image.
    pub(super) files: Vec<(PathBuf, PathBuf)>,
    /// The script that stands for `remuda`.
    pub(super) script: String,
}

/// Looks again in each minute, because a driver may be installed after the worker has started.
pub(crate) fn host_files() -> Arc<HostFiles> {
    static FOUND: Mutex<Option<(u64, Arc<HostFiles>)>> = Mutex::new(None);
    let minute = node::clock::time_of_day().as_micros() / 60_000_000;
    let mut found = FOUND.lock();
    found.take_if(|it| it.0 != minute);
    found.get_or_insert_with(|| (minute, HostFiles::find().into())).1.clone()
}

impl HostFiles {
    pub(crate) fn has_gpu(&self) -> bool {
        self.files.iter().any(|it| it.1.starts_with(GPU_FOLDER))
    }

    fn find() -> HostFiles {
        let mut path = std::env::var_os("PATH").unwrap_or_default();
        path.push(":/usr/sbin:/sbin");
        let cache = printed(Command::new("ldconfig").arg("-p").env("PATH", &path));
        let is_driver = |line: &&str| {
            DRIVER.iter().any(|it| line.trim_start().starts_with(it)) && !line.contains("(libc6)")
        };
        // Some clouds name the driver only in this variable. The toolkit's stubs are for linking.
        let folders = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
        let folders =
            std::env::split_paths(&folders).filter(|it| it.is_absolute() && !it.ends_with("stubs"));
        let entries = folders.filter_map(|it| it.read_dir().ok()).flatten().flatten();
        let named = String::from_iter(
            entries.map(|it| format!("{} => {}\n", it.file_name().display(), it.path().display())),
        );
        let mut files = placed(named.lines().chain(cache.lines()).filter(is_driver), GPU_FOLDER);
        files.extend((!files.is_empty()).then(|| (OPENCL.into(), OPENCL.into())));
        let tool = look_up(b"nvidia-smi", Some(&path));
        files.extend(tool.map(|it| (it, Path::new(PROGRAMS_FOLDER).join("nvidia-smi"))));

        let loaded = printed(Command::new("/proc/self/exe").env("LD_TRACE_LOADED_OBJECTS", "1"));
        let loader = placed(loaded.lines().filter(|it| !it.contains("=>")), OWN_FOLDER).pop();
        let loader = loader.map(|it| format!("{} --library-path {OWN_FOLDER}", it.1.display()));
        files.extend(placed(loaded.lines(), OWN_FOLDER));
        // After an upgrade, Linux adds a word to the path.
        static PROGRAM: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::current_exe().ok());
        files.extend(PROGRAM.clone().map(|it| (it, Path::new(OWN_FOLDER).join("remuda"))));
        let script =
            format!("#!/bin/sh\nexec {} {OWN_FOLDER}/remuda \"$@\"\n", loader.unwrap_or_default());
        HostFiles { files, script }
    }
}

fn printed(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().map(|it| it.stdout);
    String::from_utf8_lossy(&output.unwrap_or_default()).into_owned()
}

/// Takes the path from each line of the dynamic linker, and gives it a place in a folder.
fn placed<'a>(lines: impl Iterator<Item = &'a str>, folder: &str) -> Vec<(PathBuf, PathBuf)> {
    let place = |line: &str| {
        let path = Path::new(line[line.find('/')?..].split(" (0x").next()?);
        Some((path.to_owned(), Path::new(folder).join(path.file_name()?)))
    };
    lines.filter_map(place).collect()
}
