//! Runs the servers and the peers of the benchmarks that reach outside the cluster.

use std::process::{Command, Stdio};

use node::clock::Clock;
use proto::time::Duration;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, memory};
use super::files::timed;
use super::site::output_of;

/// A server on loopback, and shell commands that know it as `$SERVER`, and this program as `$REMUDA`.
pub(super) struct Outside<'a> {
    cluster: &'a BenchCluster,
    address: String,
    /// Shell code that runs before each command.
    prelude: &'static str,
}

impl<'a> Outside<'a> {
    pub(super) fn without_server(cluster: &'a BenchCluster) -> Self {
        Outside { cluster, address: String::new(), prelude: "" }
    }

    /// Starts a server that ends with the cluster.
    pub(super) fn serve(
        cluster: &'a BenchCluster,
        prelude: &'static str,
        server: &str,
    ) -> Result<Self, Failure> {
        let address = node::bare::free_address().context(|| "find a free port".into())?;
        let outside = Outside { cluster, address: address.replace("tcp://", ""), prelude };
        let mut command = outside.command(server)?;
        cluster.adopt(command.stdout(Stdio::null()).spawn().context(|| "start a server".into())?);
        let clock = Clock::start();
        while outside.run("curl --silent --max-time 5 $SERVER").is_err() {
            if clock.now().0 > Duration::from_secs(20).0 {
                return Err(Failure::failed(
                    "the server does not start: see `remuda bench --help`",
                ));
            }
            super::idle::pause(clock, Duration::from_millis(100));
        }
        Ok(outside)
    }

    /// Returns a command without the user's keys, proxies and configurations.
    pub(super) fn command(&self, line: &str) -> Result<Command, Failure> {
        let folder = self.cluster.folder().canonicalize().context(|| "find the folder".into())?;
        let mut command = Command::new("sh");
        command
            .args(["-ec", &format!("{}\n{line}", self.prelude)])
            .current_dir(&folder)
            .env_clear();
        command
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("SERVER", &self.address);
        command.env("REMUDA", std::env::current_exe().context(|| "find this program".into())?);
        command.env("HOME", &folder).env("REMUDA_CLUSTER", &folder).stdin(Stdio::null());
        Ok(command)
    }

    /// Runs a command that begins with `exec`. Returns its peak memory in bytes and its seconds.
    pub(super) fn peak_memory(&self, line: &str) -> Result<(u64, f64), Failure> {
        let failed = || format!("run {line}");
        let clock = Clock::start();
        let mut peak = 0;
        let mut child = self.command(line)?.stdout(Stdio::null()).spawn().context(failed)?;
        while let Ok(so_far) = memory(child.id(), "VmHWM:") {
            peak = so_far;
            super::idle::pause(clock, Duration::from_millis(10));
        }
        if !child.wait().context(failed)?.success() {
            return Err(Failure::failed(format!("{line} failed")));
        }
        Ok((peak, Duration(clock.now().0).as_secs_f64()))
    }

    /// Runs a command on a quiet disk. Returns its output and its seconds.
    pub(super) fn run(&self, line: &str) -> Result<(String, f64), Failure> {
        rustix::fs::sync();
        let (output, time) = timed(Clock::start(), || output_of(&mut self.command(line)?))?;
        Ok((output, time.as_secs_f64()))
    }
}
