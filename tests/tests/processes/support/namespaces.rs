//! A network of machines, each with its own address and network namespace, so that a test can
//! partition any two or make links slow and lossy.
//!
//! A bridge in one more namespace connects the machines, so nothing outside the namespaces is touched.
//! Each namespace lives as long as a holder process, which exits when its standard input closes.
//! Everything therefore disappears with the test, however the test ends.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Child, ChildStdin, Command, Stdio};

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;

use crate::support::cluster::LONG;

/// The initial packet filter of each machine, with sets of blocked peers and a chain for packet
/// loss.
const FILTER: &str = "table inet links {
    set cut { type ipv4_addr; }
    set unheard { type ipv4_addr; }
    chain hear { type filter hook input priority 0; ip saddr @cut drop; ip saddr @unheard drop; }
    chain wall { type filter hook input priority 0; }
    chain reach { type filter hook output priority 0; ip daddr @cut drop; }
    chain lose { type filter hook input priority 1; }
}
";

/// A process that keeps a network namespace alive.
struct Holder {
    child: Child,
    stdin: Option<ChildStdin>,
}

impl Holder {
    fn new() -> Holder {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.spawn().expect("unshare a network");
        let stdin = child.stdin.take();
        let holder = Holder { child, stdin };
        let own = std::fs::read_link("/proc/thread-self/ns/net").expect("a network of this thread");
        until("a network namespace", LONG, || {
            std::fs::read_link(holder.path()).is_ok_and(|its| its != own).then_some(())
        });
        holder
    }

    fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.child.id())
    }

    /// Builds a command that runs inside the namespace.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).arg("--").arg(program);
        command
    }

    /// Runs a command inside the namespace with `text` as its standard input.
    #[track_caller]
    fn feed(&self, program: &str, arguments: &[&str], text: &str) {
        let mut command = self.command(program);
        let mut child = command.args(arguments).stdin(Stdio::piped()).spawn().expect("run it");
        child.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("feed it");
        assert!(child.wait().expect("it ends").success(), "{program} {arguments:?}: {text}");
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        drop(self.stdin.take());
        let _ = self.child.wait();
    }
}

/// The machines by name, each with its address.
pub(crate) struct Network {
    machines: BTreeMap<String, (Holder, String)>,
    /// The namespace that contains the bridge.
    switch: Holder,
}

impl Network {
    /// Returns a network without machines, or `None` if this machine cannot create namespaces.
    pub(crate) fn new() -> Option<Network> {
        if !has(Need::Root) || !has(Need::Netns) || !has(Need::Nft) {
            return None;
        }
        let switch = Holder::new();
        switch.feed("ip", &["-batch", "-"], "link add hub type bridge\nlink set hub up\n");
        Some(Network { machines: BTreeMap::new(), switch })
    }

    /// Adds a machine. `number` makes its address.
    pub(crate) fn add(&mut self, name: &str, number: u16) {
        let (holder, [high, low]) = (Holder::new(), number.to_be_bytes());
        let (address, process) = (format!("10.77.{high}.{low}"), holder.child.id());
        let plug = format!(
            "link add port{number} type veth peer name wire netns {process}\n\
             link set port{number} master hub up\n"
        );
        self.switch.feed("ip", &["-batch", "-"], &plug);
        let own = format!("link set lo up\naddr add {address}/16 dev wire\nlink set wire up\n");
        holder.feed("ip", &["-batch", "-"], &own);
        holder.feed("nft", &["-f", "-"], FILTER);
        self.machines.insert(name.to_owned(), (holder, address));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.machines.remove(name);
    }

    pub(crate) fn address(&self, name: &str) -> &str {
        &self.machines[name].1
    }

    /// Returns the file that stands for a machine's namespace.
    pub(crate) fn path(&self, name: &str) -> String {
        self.machines[name].0.path()
    }

    /// Builds a command that runs on a machine.
    pub(crate) fn command(&self, name: &str, program: impl AsRef<std::ffi::OsStr>) -> Command {
        self.machines[name].0.command(program)
    }

    /// Partitions a machine from `others` by silently dropping packets in both directions.
    #[track_caller]
    pub(crate) fn cut(&self, one: &str, others: &[&str]) {
        self.block(one, "cut", others);
    }

    /// Drops the packets from `others` to a machine, but not those that it sends.
    #[track_caller]
    pub(crate) fn cut_one_way(&self, one: &str, others: &[&str]) {
        self.block(one, "unheard", others);
    }

    /// Drops the packets from `others` to one port of a machine. Its own connections go on.
    #[track_caller]
    pub(crate) fn refuse(&self, one: &str, port: u16, others: &[&str]) {
        let from = others.iter().map(|name| self.address(name)).collect::<Vec<_>>().join(", ");
        let rule =
            format!("add rule inet links wall ip saddr {{ {from} }} tcp dport {port} drop\n");
        self.filter(one, &rule);
    }

    #[track_caller]
    fn block(&self, one: &str, set: &str, others: &[&str]) {
        let addresses: Vec<&str> =
            others.iter().filter(|name| **name != one).map(|name| self.address(name)).collect();
        self.filter(one, &format!("add element inet links {set} {{ {} }}\n", addresses.join(", ")));
    }

    /// Restores all links that were cut for this machine.
    #[track_caller]
    pub(crate) fn heal(&self, one: &str) {
        let parts = ["set inet links cut", "set inet links unheard", "chain inet links wall"];
        self.filter(one, &parts.map(|it| format!("flush {it}\n")).concat());
    }

    #[track_caller]
    fn filter(&self, name: &str, rules: &str) {
        self.machines[name].0.feed("nft", &["-f", "-"], rules);
    }

    /// Makes every link drop the given percentage of packets.
    #[track_caller]
    pub(crate) fn lose(&self, lost_percent: u32) {
        for name in self.machines.keys() {
            let rule = format!(
                "add rule inet links lose iifname \"wire\" numgen random mod 100 < {lost_percent} \
                 drop\n"
            );
            self.filter(name, &rule);
        }
    }

    /// Returns the bytes that have reached a machine.
    pub(crate) fn received_bytes(&self, name: &str) -> u64 {
        let table = std::fs::read_to_string(self.path(name).replace("ns/net", "net/dev"));
        let table = table.expect("the counters of its links");
        let mut words = table.split([' ', ':']).skip_while(|it| *it != "wire");
        words.find_map(|it| it.parse().ok()).expect("a number")
    }

    /// Limits the send rate of every machine to `kbit` kbit/s.
    #[track_caller]
    pub(crate) fn slow_down(&self, kbit: u32) {
        for (holder, _) in self.machines.values() {
            let shape =
                format!("qdisc add dev wire root tbf rate {kbit}kbit burst 32kb latency 400ms\n");
            holder.feed("tc", &["-batch", "-"], &shape);
        }
    }
}
