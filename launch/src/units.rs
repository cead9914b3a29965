//! The text of every systemd unit. `UPDATE_EXPECT=1` rewrites the shipped ones in `deploy/systemd`.

use std::path::Path;

use proto::status::Role;

/// The program that the units of tiers start.
pub(crate) const PROGRAM: &str = "/usr/local/bin/remuda";

/// The user of all tiers but the worker.
pub(crate) const USER: &str = "remuda";

/// The settings of a service that runs tasks.
const FOR_TASKS: &str = "\
# Each task has its own process limit. A limit on the whole service would hit tasks that are within theirs.
TasksMax=infinity
# Tasks get their own cgroups for their memory and process limits. With cgroups version 2, the worker
# must be in a child of the unit's cgroup, and moves itself there.
Delegate=yes
# A stopping worker ends and reports its tasks itself. systemd then kills any remaining processes.
KillMode=mixed
# A task that exceeds its memory limit must not stop the service.
OOMPolicy=continue
";

/// Returns the path of the configuration file that a tier's unit names.
pub(crate) fn config_path(tier: Role) -> String {
    format!("/etc/remuda/{tier}.toml")
}

fn usual_data(tier: Role) -> String {
    format!("/var/lib/remuda/{tier}")
}

/// Returns the unit of a tier that writes in these folders.
pub(crate) fn of_tier(tier: Role, data: &str, log_folder: Option<&str>) -> String {
    let config = config_path(tier);
    let remark = match tier {
        Role::Master => format!(
            "# Create the first master of a cluster once, as user {USER}: remuda cluster init --config {config}\n"
        ),
        Role::Worker => {
            "# A worker runs as root, so that it can mount inputs and run tasks as another user.\n"
                .into()
        }
        _ => String::new(),
    };
    let rest = match tier {
        Role::Worker => FOR_TASKS.to_owned(),
        _ => confinement(tier, data, log_folder),
    };
    format!(
        "\
# `systemctl enable --now remuda-{tier}` starts this service. It reads {config}.
{remark}
[Unit]
Description=Remuda {tier}
Documentation=man:remuda(1)
Wants=network-online.target
After=network-online.target
# The masters, or the route to them, may come much later.
StartLimitIntervalSec=0
RequiresMountsFor=\"{data}\"

[Service]
ExecStart={PROGRAM} serve {tier} --config {config}
Restart=always
RestartSec=1
# Exit code 2 needs a person: the settings are wrong, or the node is a clone.
RestartPreventExitStatus=2
# Stopping takes a moment: a worker returns its unstarted tasks, and a master hands over leadership.
TimeoutStopSec=30
# Tasks get the soft limit; Remuda raises its own limit to the hard one.
LimitNOFILE=1024:65536
{rest}
[Install]
WantedBy=multi-user.target
"
    )
}

/// Returns the settings that keep a service within its folders.
fn confinement(tier: Role, data: &str, log_folder: Option<&str>) -> String {
    let writable = |folder| format!("ReadWritePaths=\"{folder}\"\n");
    let mut rights = match data == usual_data(tier) {
        true => format!("StateDirectory=remuda/{tier}\n"),
        false => writable(data),
    };
    rights.extend(log_folder.map(writable));
    if tier == Role::Gateway {
        rights += "# For port 443.\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n";
    }
    let writes_in = |places: [&str; 2]| {
        let mut folders = log_folder.into_iter().chain([data]).map(Path::new);
        folders.any(|folder| places.iter().any(|it| folder.starts_with(it)))
    };
    let home = if writes_in(["/home", "/root"]) { "read-only" } else { "true" };
    let has_own_tmp = !writes_in(["/tmp", "/var/tmp"]);
    format!(
        "\
User={USER}
Group={USER}
{rights}NoNewPrivileges=true
ProtectSystem=strict
ProtectHome={home}
PrivateTmp={has_own_tmp}
PrivateDevices=true
ProtectKernelTunables=true
ProtectKernelModules=true
ProtectControlGroups=true
# ZeroMQ lists the network interfaces through netlink.
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictNamespaces=true
LockPersonality=true
MemoryDenyWriteExecute=true
"
    )
}

/// Returns the unit of a host of `remuda up`, which runs all nodes of a folder with this `PATH`.
pub(crate) fn of_machine(folder: &Path, path: &str, stop_seconds: u32, is_of_root: bool) -> String {
    let folder = folder.display();
    let target = if is_of_root { "multi-user" } else { "default" };
    let text = format!(
        "\
[Unit]
Description=The nodes of Remuda in {folder}
RequiresMountsFor=\"{folder}\"

[Service]
Type=exec
ExecStart=\"{folder}/remuda\" serve machine --config \"{folder}\"
Environment=\"PATH={path}\"
StandardError=append:{folder}/machine.log
Restart=always
TimeoutStopSec={stop_seconds}
{FOR_TASKS}
[Install]
WantedBy={target}.target
"
    );
    text.replace('%', "%%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_units_are_up_to_date() {
        for tier in [Role::Master, Role::Balancer, Role::Storage, Role::Worker, Role::Gateway] {
            let file =
                expect_test::expect_file![format!("../../deploy/systemd/remuda-{tier}.service")];
            file.assert_eq(&of_tier(tier, &usual_data(tier), None));
        }
    }

    #[test]
    fn a_unit_waits_for_its_data_folder_and_may_write_there() {
        let unit = of_tier(Role::Storage, "/home/big disk", None);
        let wanted = ["RequiresMountsFor=\"/home/big disk\"", "ReadWritePaths=\"/home/big disk\""];
        assert!(wanted.iter().all(|line| unit.lines().any(|it| it == *line)), "{unit}");
        assert!(unit.contains("ProtectHome=read-only") && !unit.contains("/var/lib"), "{unit}");
    }
}
