//! Runs commands on hosts with the system's `ssh`, so that agents, jump hosts and host keys work.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;

use node::stop::Stop;
use node::text::quoted;
use parking_lot::Mutex;
use proto::time::Duration;
use tempfile::TempDir;

use super::record::{Host, Record};
use super::requests::{MARK, Reply, Request};
use crate::child;

/// The most hosts that are called at once.
const AT_ONCE: usize = 32;

/// The most logins at once. A jump host begins to refuse them at ten.
const LOGINS: usize = 8;

/// The time for a script. Stopping a host may take 75 s.
const TIMEOUT: Duration = Duration::from_secs(150);

/// The time for copying the program.
const COPY_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The user's options come first, because `ssh` takes the first value of each.
const OPTIONS: [&str; 8] = [
    "-T",
    "-oBatchMode=yes",
    "-oConnectTimeout=10",
    "-oServerAliveInterval=10",
    "-oLogLevel=INFO",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "--",
];

/// The words in errors of `ssh`, each with its remedy.
const REMEDIES: [(&str, &str); 2] = [
    ("Permission denied", "it must let you in without a password: use ssh-copy-id or ssh-add"),
    ("Host key verification failed", "log in once with ssh, and check its host key"),
];

#[derive(Clone)]
pub(super) struct Ssh {
    connections: Arc<Connections>,
    /// A request of it ends the running commands.
    stop: Stop,
}

/// Keeps one connection to each host open, because firewalls limit the rate of logins.
struct Connections {
    words: Vec<String>,
    sockets: Option<TempDir>,
    /// The options that share the connection of each host.
    options: Mutex<BTreeMap<String, Vec<String>>>,
    logins: [Mutex<()>; LOGINS],
}

impl Connections {
    fn command(&self, options: &[String], host: &str) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).args(options).args(OPTIONS).arg(host);
        command
    }

    /// Returns no options for another program than OpenSSH, or if the user shares a connection already.
    fn sharing(&self, host: &str, stop: &Stop) -> Option<Vec<String>> {
        let settings =
            child::run(self.command(&["-G".into()], host).arg("true"), b"", TIMEOUT, stop)
                .ok()?
                .stdout;
        let has = |line: &str| settings.lines().any(|it| it.starts_with(line));
        let socket = self.sockets.as_ref()?.path().join(node::machine::id(host).to_string());
        if has("controlpath ") || !has("controlmaster ") {
            return None;
        }
        let own = format!("-oControlPath={}", socket.display());
        Some(vec![own, "-oControlMaster=auto".into(), "-oControlPersist=600".into()])
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        let all = std::mem::take(self.options.get_mut());
        for_all(&Vec::from_iter(all.iter().filter(|it| !it.1.is_empty())), |(host, options)| {
            let mut command = self.command(&[options[0].clone(), "-Oexit".into()], host);
            child::run(&mut command, b"", Duration::from_secs(5), &Stop::new()).is_ok()
        });
    }
}

impl Ssh {
    pub(super) fn of(record: &Record, stop: Stop) -> Ssh {
        let words = record.ssh.as_deref().and_then(shlex::split).filter(|it| !it.is_empty());
        // The path of a socket must be short.
        let sockets = tempfile::Builder::new()
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir_in("/tmp")
            .ok();
        let (words, (options, logins)) =
            (words.unwrap_or_else(|| vec!["ssh".into()]), Default::default());
        Ssh { connections: Arc::new(Connections { words, sockets, options, logins }), stop }
    }

    /// Returns one whose commands go on after Ctrl-C.
    pub(super) fn steady(&self) -> Ssh {
        Ssh { connections: self.connections.clone(), stop: Stop::new() }
    }

    /// Runs a script with `sh`, and returns the first word and the rest of each marked line.
    pub(super) fn script(
        &self,
        host: &str,
        variables: &[(&str, &str)],
        script: &str,
    ) -> Result<BTreeMap<String, String>, String> {
        let lines = variables.iter().map(|(name, value)| format!("{name}={}\n", quoted(value)));
        // The braces make `sh` read the whole script before a command can read from it.
        let script =
            format!("{{\n{}{script}\necho; echo '{MARK}end'\n}}\n", lines.collect::<String>());
        let input = child::input(script.as_bytes()).map_err(|error| error.to_string())?;
        let said = self.run(host, "sh -s", input, TIMEOUT)?;
        let marked = said.lines().filter_map(|it| it.split_once(MARK)).map(|it| it.1.trim_end());
        let pairs = marked.map(|line| line.split_once(' ').unwrap_or((line, "")));
        let found: BTreeMap<_, _> = pairs.map(|(key, value)| (key.into(), value.into())).collect();
        match found.contains_key("end") {
            true => Ok(found),
            false => Err(format!(
                "its login does not run commands; check that .bashrc neither reads input nor \
                 starts another shell; it said: {}",
                child::last_lines(&said)
            )),
        }
    }

    /// Copies this program to `remuda.new` in the host's folder.
    pub(super) fn copy_program(&self, host: &Host) -> Result<(), String> {
        let program = File::open("/proc/self/exe").map_err(|error| error.to_string())?;
        let path = quoted(&format!("{}/remuda.new", host.folder));
        let command = format!("rm -f {path} && cat >{path} && chmod 755 {path}");
        self.run(&host.name, &command, program, COPY_TIMEOUT).map(drop)
    }

    /// Sends a request to the newest program in the host's folder.
    pub(super) fn ask(&self, host: &Host, request: &Request) -> Result<Reply, String> {
        const SCRIPT: &str = "program=$folder/remuda.new\n[ -x \"$program\" ] || program=$folder/remuda\n\
                              \"$program\" host <<END || exit\n$request\nEND";
        let request = serde_json::to_string(request).map_err(|error| error.to_string())?;
        let said =
            self.script(&host.name, &[("folder", &host.folder), ("request", &request)], SCRIPT)?;
        serde_json::from_str(said.get("reply").map_or("", |it| it)).map_err(|it| it.to_string())
    }

    fn run(
        &self,
        host: &str,
        remote: &str,
        input: File,
        timeout: Duration,
    ) -> Result<String, String> {
        let Connections { words, options, logins, .. } = &*self.connections;
        let options = || options.lock();
        let known = options().get(host).cloned();
        let mut _login = None;
        let sharing =
            known.unwrap_or_else(|| self.connections.sharing(host, &self.stop).unwrap_or_default());
        if options().insert(host.into(), sharing.clone()).is_none() {
            let turn = options().len() % LOGINS;
            _login = Some(logins[turn].lock());
        }
        let ended = child::run_on(
            self.connections.command(&sharing, host).arg(remote),
            input,
            timeout,
            &self.stop,
        );
        let ended = ended.map_err(|error| format!("{}: {error}", words[0]))?;
        if ended.code == Some(0) {
            return Ok(ended.stdout);
        }
        let own = ended.stderr.rsplit_once("error: ").map_or(&*ended.stderr, |it| it.1);
        let said = child::last_lines(own);
        let remedy = REMEDIES.iter().find(|it| ended.code == Some(255) && said.contains(it.0));
        Err(remedy.map_or(said.clone(), |it| format!("{said}; {}", it.1)))
    }
}

/// Calls `work` for several items at once, and returns the results in order.
pub(super) fn for_all<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let run = |some: &[T]| -> Vec<R> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = some.iter().map(|item| scope.spawn(|| work(item))).collect();
            let joined = threads.into_iter().map(|thread| thread.join());
            joined.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        })
    };
    items.chunks(AT_ONCE).flat_map(run).collect()
}
