//! Finds the cgroup under which the worker can create cgroups for a controller, with version 1 or
//! 2.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::files::set;

/// The name of the cgroup into which a worker moves itself.
const LEAF: &str = "worker";

/// The version of the cgroup interface that a controller uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V2,
}

/// Returns the folder in which cgroups for `controller` can be created.
///
/// # Errors
/// The error is a message for the log.
pub(super) fn folder_of(controller: &str) -> Result<(Version, PathBuf), String> {
    let (version, own) = own_cgroup(controller)?;
    let folder = match version {
        Version::V1 => own,
        Version::V2 => parent_with_controller(own, controller)
            .map_err(|it| format!("hand on {controller}: {it}"))?,
    };
    Ok((version, folder))
}

/// Lets a worker that this process starts later make cgroups, if systemd has delegated them. Call
/// this while the process is alone in its service.
pub fn make_room_for_cgroups() {
    if let Ok((Version::V2, own)) = own_cgroup("memory") {
        // The worker says in its log if it has no cgroups.
        let _ = enter_leaf(&own);
    }
}

fn own_cgroup(controller: &str) -> Result<(Version, PathBuf), String> {
    let read = |path: &str| fs::read_to_string(path).map_err(|it| format!("{path}: {it}"));
    locate(controller, &read("/proc/self/cgroup")?, &read("/proc/self/mountinfo")?)
}

/// Moves this process into a child of its cgroup, if that is delegated and has no other process.
fn enter_leaf(own: &Path) -> io::Result<()> {
    let pid = std::process::id().to_string();
    if is_delegated(own) && fs::read_to_string(own.join("cgroup.procs"))?.trim() == pid {
        fs::create_dir_all(own.join(LEAF))?;
        set(&own.join(LEAF).join("cgroup.procs"), &pid)?;
    }
    Ok(())
}

/// Returns a version 2 cgroup whose children can use `controller`.
///
/// This is the worker's own cgroup, or its parent if systemd delegated the parent. A cgroup that
/// contains processes cannot enable controllers for its children, unless it is the root. A worker
/// that is alone in a delegated cgroup therefore moves into a child first.
fn parent_with_controller(own: PathBuf, controller: &str) -> io::Result<PathBuf> {
    enter_leaf(&own)?;
    match hand_on(&own, controller) {
        Ok(()) => Ok(own),
        Err(error) => match own.parent() {
            Some(around) if is_delegated(around) => {
                hand_on(around, controller).map(|()| around.to_owned())
            }
            _ => Err(error),
        },
    }
}

/// Enables `controller` for the children of a version 2 cgroup, and checks that they can contain
/// processes.
fn hand_on(cgroup: &Path, controller: &str) -> io::Result<()> {
    let file = cgroup.join("cgroup.subtree_control");
    let is_there = fs::read_to_string(&file)?.split_whitespace().any(|it| it == controller);
    if !is_there {
        set(&file, &format!("+{controller}"))?;
    }
    // A cgroup that contains processes can enable threaded controllers such as `pids`. But its
    // children can then only hold threads of those processes, and no other process can enter them.
    let kind = match fs::read_to_string(cgroup.join("cgroup.type")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()), // The root.
        kind => kind?,
    };
    if kind.trim() == "domain" {
        return Ok(());
    }
    if !is_there {
        set(&file, &format!("-{controller}"))?;
    }
    Err(io::Error::other(format!("no process could get into a child of {}", cgroup.display())))
}

/// Returns true if systemd has delegated the cgroup's subtree to the processes in it.
fn is_delegated(cgroup: &Path) -> bool {
    ["user.delegate", "trusted.delegate"].iter().any(|name| {
        let mut value = [0; 1];
        rustix::fs::getxattr(cgroup, *name, &mut value).is_ok_and(|count| count == 1)
            && value == *b"1"
    })
}

/// Returns the folder of this process's cgroup for `controller`, given the contents of
/// `/proc/self/cgroup` and `/proc/self/mountinfo`.
fn locate(controller: &str, own: &str, mounts: &str) -> Result<(Version, PathBuf), String> {
    let lines = own.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':');
        Some((fields.next()?, fields.next()?, fields.next()?))
    });
    let is_among = |controllers: &str| controllers.split(',').any(|it| it == controller);
    let mut found = None;
    for (number, controllers, path) in lines {
        if is_among(controllers) {
            // If both versions are mounted, the controller belongs to only one of them.
            found = Some((Version::V1, path));
        } else if number == "0" && found.is_none() {
            found = Some((Version::V2, path));
        }
    }
    let none = || format!("this process is in no cgroup that limits {controller}");
    let (version, path) = found.ok_or_else(none)?;
    for line in mounts.lines() {
        let Some((mount, kind)) = line.split_once(" - ") else { continue };
        let mount: Vec<&str> = mount.split(' ').collect();
        let kind: Vec<&str> = kind.split(' ').collect();
        let ([_, _, _, root, point, ..], [kind, _, options, ..]) = (&mount[..], &kind[..]) else {
            continue;
        };
        let is_it = match version {
            Version::V1 => *kind == "cgroup" && is_among(options),
            Version::V2 => *kind == "cgroup2",
        };
        // The mount may cover only a subtree that does not contain this process.
        let Ok(below) = Path::new(path).strip_prefix(unescape(root)) else { continue };
        if is_it && !path.split('/').any(|part| part == "..") {
            return Ok((version, unescape(point).join(below)));
        }
    }
    Err(format!("the cgroup {path} is not mounted here"))
}

/// Decodes a path from `mountinfo`, which escapes spaces and similar characters as a backslash and
/// three octal digits.
fn unescape(text: &str) -> PathBuf {
    let mut parts = text.split('\\');
    let mut path = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) if code.is_ascii() => {
                path.push(char::from(code));
                path.push_str(&part[3..]);
            }
            _ => {
                path.push('\\');
                path.push_str(part);
            }
        }
    }
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1_MOUNTS: &str = "\
        22 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n\
        31 22 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755\n\
        32 31 0:29 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu,cpuacct\n\
        35 31 0:32 / /sys/fs/cgroup/memory rw,relatime shared:7 - cgroup cgroup rw,memory\n\
        41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n";

    #[test]
    fn the_cgroup_of_the_process_is_found() {
        let v2 = "30 22 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n";
        let inner = "50 40 0:32 /docker/1f /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let spaced = "30 22 0:26 / /a\\040b\\134 rw - cgroup2 none rw\n";
        let moved = "30 22 0:26 /other /elsewhere rw - cgroup2 none rw\n\
                     31 22 0:26 /batch /batch rw - cgroup2 none rw\n";
        for (own, mounts, version, path) in [
            (
                "4:memory:/a/b:c\n1:cpu,cpuacct:/\n0::/x\n",
                V1_MOUNTS,
                Version::V1,
                "/sys/fs/cgroup/memory/a/b:c",
            ),
            ("0::/x\n2:hugetlb,memory:/\n", V1_MOUNTS, Version::V1, "/sys/fs/cgroup/memory/"),
            ("1:name=systemd:/y\n0::/x\n", V1_MOUNTS, Version::V2, "/sys/fs/cgroup/unified/x"),
            ("0::/user.slice/s\n", v2, Version::V2, "/sys/fs/cgroup/user.slice/s"),
            ("0::/\n", v2, Version::V2, "/sys/fs/cgroup/"),
            ("4:memory:/docker/1f\n", inner, Version::V1, "/sys/fs/cgroup/memory/"),
            ("0::/x\n", spaced, Version::V2, "/a b\\/x"),
            ("0::/batch/x\n", moved, Version::V2, "/batch/x"),
        ] {
            let found = locate("memory", own, mounts).unwrap();
            assert_eq!(found, (version, PathBuf::from(path)), "{own}");
        }
    }

    #[test]
    fn an_unreachable_cgroup_is_reported_with_the_reason() {
        let v2 = "30 22 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        for (own, mounts, reason) in [
            ("", V1_MOUNTS, "in no cgroup"),
            ("1:cpu:/\nmemory\n", V1_MOUNTS, "in no cgroup"),
            ("4:memory:/a\n", v2, "/a is not mounted"),
            ("0::/a\n", "", "/a is not mounted"),
            ("0::/a\n", "30 22 - cgroup2\n\n30 22 0:26 / /x rw cgroup2 - x\n", "not mounted"),
            ("0::/../a\n", v2, "/../a is not mounted"),
            ("0::/ab\n", "30 22 0:26 /a /x rw - cgroup2 cgroup2 rw\n", "/ab is not mounted"),
        ] {
            let error = locate("memory", own, mounts).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_cgroup_whose_children_cannot_hold_processes_is_rejected() {
        let folder = std::env::temp_dir().join(format!("remuda-locate-{}", fastrand::u64(..)));
        fs::create_dir(&folder).unwrap();
        let control = folder.join("cgroup.subtree_control");
        for (kind, before, is_of_use, after) in [
            (Some("domain\n"), "", true, "+pids"),
            (Some("domain\n"), "memory pids\n", true, "memory pids\n"),
            (None, "", true, "+pids"),
            (Some("domain threaded\n"), "", false, "-pids"),
            (Some("domain invalid\n"), "", false, "-pids"),
            (Some("domain threaded\n"), "cpu pids\n", false, "cpu pids\n"),
        ] {
            if let Some(kind) = kind {
                fs::write(folder.join("cgroup.type"), kind).unwrap();
            } else {
                fs::remove_file(folder.join("cgroup.type")).unwrap();
            }
            fs::write(&control, before).unwrap();
            assert_eq!(hand_on(&folder, "pids").is_ok(), is_of_use, "{kind:?}");
            assert_eq!(fs::read_to_string(&control).unwrap(), after, "{kind:?}");
        }
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn each_controller_has_its_own_cgroup() {
        let own = "8:pids:/tasks\n4:memory:/a\n0::/x\n";
        let mounts = "33 31 0:30 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n".to_owned();
        let found = locate("pids", own, &(mounts + V1_MOUNTS)).unwrap();
        assert_eq!(found, (Version::V1, PathBuf::from("/sys/fs/cgroup/pids/tasks")));
    }
}
