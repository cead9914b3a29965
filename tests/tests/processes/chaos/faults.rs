//! The faults of a chaos run. Each ends before the next begins.

use std::fs;

use cluster_tests::wait::until;
use fastrand::Rng;
use rustix::process::Signal;

use super::machines::{Machines, PORT};
use super::users::SICK;
use crate::support::cluster::{Frozen, LONG};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    KillLeader,
    KillWorker,
    Freeze,
    OneWayCut,
    FullDisk,
    ClockStep,
    ReplaceMaster,
    RevokeWorker,
    RevokePerson,
    /// A storage node or a balancer gets a clone on a new machine.
    Clone,
    /// A node that is not a master is rolled back to before its last start.
    RollBack,
    /// The primary balancer pauses for longer than the worker timeout.
    PausePrimary,
    /// A further worker fails every task.
    SickWorker,
    /// Some machines cannot connect to a node, although it can connect to them.
    Firewall,
    /// A master is killed while another node is frozen.
    TwoAtOnce,
}

fn pick(mut names: Vec<String>, rng: &mut Rng) -> String {
    names.swap_remove(rng.usize(..names.len()))
}

impl Fault {
    pub(super) const ALL: [Fault; 16] = [
        Fault::Kill,
        Fault::KillLeader,
        Fault::KillWorker,
        Fault::Freeze,
        Fault::OneWayCut,
        Fault::FullDisk,
        Fault::ClockStep,
        Fault::ReplaceMaster,
        Fault::RevokeWorker,
        Fault::RevokePerson,
        Fault::Clone,
        Fault::RollBack,
        Fault::PausePrimary,
        Fault::TwoAtOnce,
        Fault::SickWorker,
        Fault::Firewall,
    ];

    fn victim(self, machines: &Machines, rng: &mut Rng) -> String {
        let names = match self {
            Fault::KillLeader | Fault::PausePrimary => until("a leader", LONG, || {
                let tier = if self == Fault::KillLeader { "master" } else { "balancer" };
                let (name, _) =
                    machines.listed(|it| it["tier"] == tier && it["leads"] == true).pop()?;
                Some(vec![name])
            }),
            Fault::KillWorker | Fault::RevokeWorker => machines.names("worker"),
            Fault::ReplaceMaster | Fault::TwoAtOnce => machines.names("master"),
            Fault::Clone => [machines.names("storage"), machines.names("balancer")].concat(),
            Fault::RollBack => {
                ["storage", "balancer", "worker"].map(|it| machines.names(it)).concat()
            }
            Fault::FullDisk => [machines.names("master"), machines.names("storage")].concat(),
            Fault::RevokePerson => vec![format!("guest{}", rng.u32(..))],
            Fault::SickWorker => vec!["worker".to_owned()],
            Fault::Kill | Fault::Freeze | Fault::OneWayCut | Fault::Firewall | Fault::ClockStep => {
                machines.names("")
            }
        };
        pick(names, rng)
    }

    /// Causes the fault, lets it last, and ends it.
    pub(super) fn cause(self, machines: &mut Machines, rng: &mut Rng) {
        let (name, length) =
            (self.victim(machines, rng), std::time::Duration::from_millis(rng.u64(500..6_000)));
        println!("{self:?} {name} {length:?}");
        let last = || std::thread::sleep(length);
        match self {
            Fault::Kill | Fault::KillLeader | Fault::KillWorker => {
                machines.site.stop(&name, Signal::KILL);
                last();
                machines.site.restart(&name);
            }
            Fault::Freeze => {
                let _frozen = Frozen::freeze(machines.site.pid(&name));
                last();
            }
            Fault::PausePrimary => {
                let _frozen = Frozen::freeze(machines.site.pid(&name));
                std::thread::sleep(length.max(std::time::Duration::from_secs(4)));
            }
            Fault::TwoAtOnce => {
                let others =
                    ["storage", "balancer", "worker"].map(|it| machines.names(it)).concat();
                let _frozen = Frozen::freeze(machines.site.pid(&pick(others, rng)));
                machines.site.stop(&name, Signal::KILL);
                last();
                machines.site.restart(&name);
            }
            Fault::Clone => {
                let clone = machines.add_clone(&name);
                machines.site.await_log(&clone, "has dismissed this");
                machines.destroy(&clone);
            }
            Fault::RollBack => machines.roll_back(&name),
            Fault::SickWorker => {
                let name = machines.add_with("worker", SICK);
                let address = machines.address(&name);
                machines.site.await_ok(&format!("remuda nodes | grep {address}"));
                last();
                machines.destroy(&name);
                machines.site.await_ok(&format!("remuda nodes forget {address}"));
            }
            Fault::OneWayCut | Fault::Firewall => {
                let mut others = machines.names("");
                others.retain(|it| *it != name);
                rng.shuffle(&mut others);
                let others: Vec<&str> =
                    others.iter().map(String::as_str).take(rng.usize(1..=9)).collect();
                match self {
                    Fault::Firewall => machines.network.refuse(&name, PORT, &others),
                    _ => machines.network.cut_one_way(&name, &others),
                }
                last();
                machines.network.heal(&name);
            }
            Fault::FullDisk => {
                let disk = &machines.disks[&name];
                until("a disk without room", LONG, || {
                    let found = rustix::fs::statvfs(disk.folder()).ok()?;
                    disk.resize((found.f_blocks - found.f_bfree) * found.f_frsize).then_some(())
                });
                last();
                assert!(disk.resize(64 << 30));
            }
            Fault::ClockStep => {
                let maps = fs::read_to_string(format!("/proc/{}/maps", machines.site.pid(&name)));
                assert!(
                    maps.is_ok_and(|it| it.contains("libfaketime")),
                    "{name} has the machine's clock"
                );
                machines.set_clock(&name, ["+400d", "-400d", "+1h", "-90"][rng.usize(..4)]);
                last();
            }
            Fault::ReplaceMaster => {
                machines.add("master");
                machines.site.await_ok("remuda cluster masters | grep -q 'learner *yes'");
                machines.site.ok(&format!("remuda cluster remove {}", machines.address(&name)));
                machines.destroy(&name);
            }
            Fault::RevokeWorker => {
                let (_, node) = machines
                    .listed(|_| true)
                    .into_iter()
                    .find(|it| it.0 == name)
                    .expect("it is listed");
                machines.site.ok(&format!("remuda revoke {node}"));
                machines.site.await_log(&name, "revoked");
                last();
                machines.destroy(&name);
                machines.site.await_ok(&format!(
                    "remuda nodes forget {node}; ! remuda nodes --json | grep -q {node}"
                ));
                machines.add("worker");
            }
            Fault::RevokePerson => {
                let site = &machines.site;
                site.welcome(&name);
                site.ok(&format!("as {name} remuda kv put {name} before && remuda revoke {name}"));
                site.prints(
                    &format!("! as {name} remuda kv put {name} after && remuda kv get {name}"),
                    "before",
                );
            }
        }
    }
}
