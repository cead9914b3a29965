//! `remuda serve TIER --install`: turns a node's settings into a running systemd service.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::Code;
use node::config::{Loaded, NodeConfig, Origin};
use proto::status::Role;
use proto::time::Duration;
use rustix::fs::Mode;
use serde::Serialize;
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::units::{self, PROGRAM, USER};

/// How long a service must stay up to count as started.
const SETTLING: Duration = Duration::from_secs(3);

/// Returns the path of the configuration file that a tier's unit names.
pub(super) fn config_path(tier: Role) -> PathBuf {
    units::config_path(tier).into()
}

/// Fails unless this process can install a service. Sets the usual umask, because the service's user
/// must pass through the folders that root creates.
pub(super) fn prepare() -> Result<(), Failure> {
    rustix::process::umask(Mode::from_raw_mode(0o022));
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Failure::usage("--install needs systemd, which does not run on this machine")
            .hint("let its service manager run the same command without --install"));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::usage("--install needs root")
            .hint("put sudo before the whole command, including REMUDA_NODE_JOIN"));
    }
    Ok(())
}

/// Installs the program, the configuration and the unit of a node that has its key, and starts it.
pub(super) fn install<C: Serialize>(
    loaded: &Loaded<C>,
    node: &NodeConfig,
    tier: Role,
) -> Result<(), Failure> {
    let name = format!("remuda-{tier}");
    let config = config_path(tier);
    let data = &make_folder(&node.data)?;
    if tier != Role::Worker && run("id", &[USER]).is_err() {
        let has_group = run("getent", &["group", USER]).is_ok();
        let group = if has_group { format!("--gid={USER}") } else { "--user-group".to_owned() };
        run("useradd", &["--system", &group, "--shell", "/usr/sbin/nologin", USER])?;
    }
    let log_folder = node.log_file.as_deref().map(|file| log_folder(file, data, tier));
    let log_folder = log_folder.transpose()?.flatten();
    let program = fs::read("/proc/self/exe").context(|| "read this program".into())?;
    replace(Path::new(PROGRAM), &program, 0o755)?;
    let is_in_place = |origin: &Origin| match origin {
        Origin::File { path, .. } => *path == config,
        _ => false,
    };
    let settings = chosen_settings(loaded, node, data)?;
    if !settings.iter().all(|(key, _)| is_in_place(loaded.origin(key))) {
        replace(&config, settings_text(settings).as_bytes(), 0o600)?;
    }
    if tier != Role::Worker {
        run("chown", &["-RH", &format!("{USER}:"), data, &config.display().to_string()])?;
    }
    let unit = format!("/etc/systemd/system/{name}.service");
    replace(Path::new(&unit), units::of_tier(tier, data, log_folder.as_deref()).as_bytes(), 0o644)?;
    run("systemctl", &["daemon-reload"])?;
    run("systemctl", &["enable", &name])?;
    run("systemctl", &["restart", &name])?;
    let process = || run("systemctl", &["show", "--value", "--property=MainPID", &name]);
    let first = process()?;
    std::thread::sleep(SETTLING.to_std());
    if first == "0" || process()? != first {
        return Err(Failure::failed(format!("{name} is installed, but does not stay up"))
            .hint(format!("see why: journalctl -u {name}")));
    }
    output::print(&format!("{name} runs, and starts at boot; settings: {}\n", config.display()))
}

/// Creates a folder, and returns its path as a unit can name it.
fn make_folder(folder: &Path) -> Result<String, Failure> {
    let made = fs::create_dir_all(folder).and_then(|()| fs::canonicalize(folder));
    let made = made.context(|| format!("make {}", folder.display()))?;
    made.to_str().filter(|it| !it.contains(['"', '\\', '%', '\n'])).map(str::to_owned).ok_or_else(
        || Failure::usage(format!("a unit cannot name {}: choose another folder", made.display())),
    )
}

/// Lets the service write and rotate its log. Returns the log's folder, unless the unit allows
/// writing there anyway.
fn log_folder(file: &Path, data: &str, tier: Role) -> Result<Option<String>, Failure> {
    let own = "such as /var/log/remuda/node.log, or leave it out to use the journal";
    let folder = if file.is_absolute() { file.parent() } else { None };
    let Some(folder) = folder else {
        return Err(Failure::usage("a service needs an absolute path as `log_file`").hint(own));
    };
    let is_new = !folder.exists();
    let folder = make_folder(folder)?;
    if tier == Role::Worker || Path::new(&folder).starts_with(data) {
        return Ok(None);
    } else if is_new {
        run("chown", &[&format!("{USER}:"), &folder])?;
    } else if run("runuser", &["-u", USER, "--", "test", "-w", &folder]).is_err() {
        return Err(Failure::usage(format!(
            "user {USER} cannot write to {folder}, for `log_file`"
        ))
        .hint(format!("put the log into a new folder, {own}")));
    }
    Ok(Some(folder))
}

/// Returns the settings that the user chose, by their full keys. An address that was derived from
/// the invitation is left out, because the machine may get another.
fn chosen_settings<C: Serialize>(
    loaded: &Loaded<C>,
    node: &NodeConfig,
    data: &str,
) -> Result<Vec<(String, toml::Value)>, Failure> {
    let tables = toml::Table::try_from(&loaded.settings).context(|| "write the settings".into())?;
    let mut chosen = Vec::new();
    for (table, values) in tables {
        for (key, value) in values.as_table().cloned().unwrap_or_default() {
            let key = format!("{table}.{key}");
            let value = match (key.as_str(), loaded.origin(&key), &node.join) {
                ("node.data", ..) => data.into(),
                ("node.join", _, Some(invitation)) => invitation.invitation().into(),
                ("node.listen", Origin::Flag { .. }, Some(_)) => continue,
                (_, Origin::Default, _) if value.as_table().is_none_or(|it| it.is_empty()) => {
                    continue;
                }
                _ => value,
            };
            chosen.push((key, value));
        }
    }
    Ok(chosen)
}

fn settings_text(settings: Vec<(String, toml::Value)>) -> String {
    let mut text = String::new();
    let mut last = String::new();
    for (key, value) in settings {
        let (table, key) = key.split_once('.').unwrap_or_default();
        if std::mem::replace(&mut last, table.to_owned()) != table {
            text += &format!("[{table}]\n");
        }
        text += &format!("{key} = {value}\n");
    }
    text
}

/// Replaces a file durably, and says so if it had other content.
fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), Failure> {
    match fs::read(path) {
        Ok(old) if old == content => return Ok(()),
        Ok(_) => output::note(Code::Progress, &format!("{} is replaced", path.display())),
        Err(_) => {}
    }
    let folder = path.parent().unwrap_or(path);
    let write = || {
        fs::create_dir_all(folder)?;
        let file = tempfile::NamedTempFile::new_in(folder)?;
        fs::write(&file, content)?;
        file.as_file().set_permissions(PermissionsExt::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        fs::File::open(folder)?.sync_all()
    };
    write().context(|| format!("write {}", path.display()))
}

/// Runs a program of the system, and returns its output.
fn run(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let what = || format!("run {program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).output().context(what)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(Failure::failed(format!("{}: {}", what(), text(&output.stderr)))),
    }
}
