//! `remuda up`: brings the hosts of a cluster to the state that the record and this program describe.
//!
//! A new cluster is made whole or not at all. In an existing one, a host that fails its checks is left
//! as it is, and the others go on. Each step can be repeated, so another run completes a killed one.

use client::Code;
use node::keys::{Credentials, KeyFile};
use node::stop::Stop;
use proto::access::MIXING_REMEDIES;
use proto::access::with_key;
use proto::status::Role;
use proto::time::Duration;
use remuda::flags::ClusterArgs;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::host_node::HostNode;
use super::record::{BALANCERS, Files, Host, Record, assign_tiers};
use super::requests::{Entrance, Reply, Request};
use super::settling::{Admin, errors_of, is_at};
use super::ssh::{Ssh, for_all};
use super::survey::{Python, Survey, Surveyed, named};
use super::{adoption, down};
use crate::flags::Up;

/// How long a run waits for a healthy cluster: after each restart, and at its end.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(20);

struct Run {
    files: Files,
    record: Record,
    ssh: Ssh,
    stop: Stop,
    /// The hosts that have passed the checks.
    hosts: Vec<Surveyed>,
    /// The errors of the other hosts.
    errors: Vec<String>,
}

/// Runs `remuda up`.
pub fn run(flags: &Up) -> Result<(), Failure> {
    let named = named(flags)?;
    let python = Python::find();
    let mut run = Run::open(flags, &named)?;
    let names = run.names(&named, flags.remove.as_deref())?;
    let is_founding = run.record.hosts.is_empty();
    let result =
        run.check(&names, &named, flags, &python).and_then(|()| run.start(flags, is_founding));
    let result = result.map_err(|failure| match run.stop.is_requested() {
        true => Failure::interrupted(&run.stop),
        false if failure.is_unreachable() => run.explain(failure),
        false => failure,
    });
    if result.is_err() {
        // A new host of an existing cluster may be a member once it has keys.
        run.take_back(|it| is_founding || it.is_new && it.state.keys.is_empty())?;
        output::notes(Code::NodeTrouble, &run.errors);
        if run.stop.is_requested() && !is_founding {
            output::note(
                Code::Continues,
                "the changes so far stay; the same command completes them",
            );
        }
    }
    result?;
    run.conclude(&python)
}

impl Run {
    fn open(flags: &Up, named: &[String]) -> Result<Run, Failure> {
        let files = Files::open(flags.cluster.as_deref())?;
        let mut record = files.read()?.map_or_else(Record::new, Ok)?;
        if flags.cluster.is_none() && flags.remove.is_some() {
            files.refuse_other_variable(&record)?;
        }
        if flags.ssh.as_ref().is_some_and(|it| shlex::split(it).is_none()) {
            return Err(Failure::usage("--ssh has a quote that is not closed"));
        }
        record.ssh = flags.ssh.clone().or(record.ssh);
        record.data = flags.data.as_ref().map(|it| it.trim_end_matches('/').into()).or(record.data);
        record.network = flags.network.clone().or(record.network);
        record.port = flags.port.or(record.port);
        let stop = Stop::on_signals().context(|| "watch for signals".into())?;
        let ssh = Ssh::of(&record, stop.clone());
        adoption::adopt(&files, &mut record, &ssh, named)?;
        flags.lost_disk.iter().try_for_each(|it| record.host(it).map(drop))?;

        Ok(Run { files, record, ssh, stop, hosts: Vec::new(), errors: Vec::new() })
    }

    /// Returns all hosts that shall run, the known ones first.
    fn names(&self, named: &[String], removed: Option<&str>) -> Result<Vec<String>, Failure> {
        let known = self.record.hosts.iter().map(|it| it.name.clone());
        let new = named.iter().filter(|it| self.record.host(it).is_err()).cloned();
        let names: Vec<String> = known.chain(new).filter(|it| Some(&**it) != removed).collect();
        if let Some(host) = removed.map(|it| self.record.host(it)).transpose()? {
            self.record.refuse_partial()?;
            if host.tiers.contains(&Role::Master) && self.record.master_count() == 1 {
                return Err(Failure::usage(format!("{} has the only master", host.name))
                    .hint("first add hosts, until there are three"));
            } else if host.tiers.contains(&Role::Master) && names.len() < 3 {
                return Err(Failure::usage(format!(
                    "the master of {} needs a successor",
                    host.name
                ))
                .hint(format!("name another host: remuda up NEW --remove {}", host.name)));
            }
        }
        if names.is_empty() {
            return Err(Failure::usage("name the hosts").hint("remuda up host1 host2 host3"));
        }
        Ok(names)
    }

    /// Checks the hosts, copies the program, and records the hosts with their tiers.
    fn check(
        &mut self,
        names: &[String],
        named: &[String],
        flags: &Up,
        python: &Python,
    ) -> Result<(), Failure> {
        let is_founding = self.record.hosts.is_empty();
        let needs_successor =
            self.leaving(flags).is_some_and(|it| it.tiers.contains(&Role::Master));
        let refuse = |errors: &mut Vec<String>| {
            let lacks_successor = needs_successor && names.len() < 3 + errors.len();
            match !errors.is_empty() && (is_founding || lacks_successor) {
                false => Ok(()),
                true => Err(Failure::failed(std::mem::take(errors).join("\n")).hint(
                    match is_founding {
                        true => "no host was changed; repair these or leave them out",
                        false => "no host was removed, because three must remain for the masters",
                    },
                )),
            }
        };
        let (hosts, errors) = Survey::new(&self.ssh, &self.record, &self.files.name, python)?
            .probe(names, named, flags);
        self.errors = errors;
        refuse(&mut self.errors)?;
        if hosts.is_empty() {
            return Err(Failure::unreachable(std::mem::take(&mut self.errors).join("\n")));
        }
        self.hosts = hosts;
        self.remember(|host, it| {
            host.mounts.clone_from(&it.host.mounts);
            host.disks.clone_from(&it.host.disks);
        });
        // `remuda down` must know a host before anything is on it.
        self.record
            .hosts
            .extend(self.hosts.iter().filter(|it| it.is_new).map(|it| it.host.clone()));
        self.files.write(&self.record)?;
        let survey = Survey::new(&self.ssh, &self.record, &self.files.name, python)?;
        let states = for_all(&self.hosts, |it| survey.stage(it));
        let mut failed = Vec::new();
        for (it, state) in self.hosts.iter_mut().zip(states) {
            match state {
                Ok(state) => it.state = state,
                Err(error) => {
                    self.errors.push(format!("{}: {error}", it.host.name));
                    failed.push(it.host.name.clone());
                }
            }
        }
        if self.stop.is_requested() {
            self.errors.clear();
            return Err(Failure::interrupted(&self.stop));
        }
        refuse(&mut self.errors)?;
        self.take_back(|it| it.is_new && failed.contains(&it.host.name))?;
        self.hosts.retain(|it| !failed.contains(&it.host.name));
        // A third balancer would begin a group of its own, and stay without an auxiliary.
        let is_leaving = self.leaving(flags).is_some_and(|it| it.tiers.contains(&Role::Balancer));
        self.assign_tiers(flags, BALANCERS - usize::from(is_leaving))
    }

    /// Returns the host of `--remove`, until it is removed.
    fn leaving(&self, flags: &Up) -> Option<&Host> {
        self.record.host(flags.remove.as_ref()?).ok()
    }

    /// Records the tiers of the hosts that stay.
    fn assign_tiers(&mut self, flags: &Up, balancer_count: usize) -> Result<(), Failure> {
        let staying =
            self.record.hosts.iter_mut().filter(|it| Some(&it.name) != flags.remove.as_ref());
        let mut staying = Vec::from_iter(staying);
        // A host that has failed its checks is the last to get another tier.
        staying.sort_by_key(|host| self.hosts.iter().all(|it| it.host.name != host.name));
        assign_tiers(&mut staying, balancer_count, self.record.is_partial);
        for it in &mut self.hosts {
            it.host = self.record.host(&it.host.name)?.clone();
        }
        self.files.write(&self.record)
    }

    /// Finds out why no master answers, before the logs of a new cluster are purged.
    fn explain(&self, failure: Failure) -> Failure {
        match for_all(&self.hosts, |it| errors_of(&self.ssh, &it.host)).concat() {
            _ if self.hosts.is_empty() => failure,
            errors if errors.is_empty() => failure.hint(
                "most masters must run, and this machine must reach the ports of the hosts \
                 without ssh; check the firewall, choose other addresses with --network, or run \
                 `remuda up` on one of the hosts",
            ),
            errors => Failure::unreachable(errors.join("\n")),
        }
    }

    /// Updates the record's entry of each host that has passed the checks.
    fn remember(&mut self, update: impl Fn(&mut Host, &Surveyed)) {
        for host in &mut self.record.hosts {
            if let Some(it) = self.hosts.iter().find(|it| it.host.name == host.name) {
                update(host, it);
            }
        }
    }

    /// Purges hosts that this run has added.
    fn take_back(&mut self, is_meant: impl Fn(&Surveyed) -> bool) -> Result<(), Failure> {
        let hosts: Vec<Host> =
            self.hosts.extract_if(.., |it| is_meant(it)).map(|it| it.host).collect();
        let errors = down::end(&self.ssh.steady(), &self.files, &mut self.record, &hosts, true)?;
        // A purge of an existing cluster would delete the other hosts too.
        let is_all = self.record.hosts.len() == errors.len();
        let command = if is_all { "down --purge" } else { "up --remove HOST" };
        let name = &self.files.name;
        output::notes(
            Code::Leftovers,
            errors.iter().map(|it| format!("{it}; to clean up: remuda {command} --cluster {name}")),
        );
        Ok(())
    }

    fn start(&mut self, flags: &Up, is_founding: bool) -> Result<(), Failure> {
        if Credentials::read(&self.files.key).context(|| "read your key".into())?.is_none() {
            self.found()?;
        }
        // Stopped hosts come first, because the masters may need them for a majority.
        let started = self.start_all(|it| !it.state.is_running && !it.state.keys.is_empty())?;
        let admin = Admin::connect(&self.files.key, &self.stop)?;
        self.skip_removed(&admin, &flags.lost_disk)?;
        if let Some(host) = self.leaving(flags)
            && !admin.answers(host, Role::Balancer)?
        {
            self.assign_tiers(flags, BALANCERS)?;
        }
        self.run_tiers(&admin, started, is_founding)?;
        self.hosts
            .iter()
            .filter(|it| it.may_replace_nodes)
            .try_for_each(|it| admin.retire(&it.host, &it.state))?;
        self.remember_keys()?;
        if let Some(host) = self.leaving(flags).cloned() {
            self.remove(&admin, &host, flags.lost_disk.contains(&host.name))?;
            self.assign_tiers(flags, BALANCERS)?;
            self.run_tiers(&admin, Vec::new(), false)?;
            self.remember_keys()?;
        }
        for Surveyed { host, state, .. } in &self.hosts {
            for node in admin.drained_storage(host, state)? {
                output::note(
                    Code::NextStep,
                    &format!(
                        "{0}: its storage node is drained, and gets no files; finish its removal with \
                     `remuda up --remove {0}`, or keep it: remuda ring add {node}",
                        host.name
                    ),
                );
            }
        }
        // After an interrupted removal, the fourth master is a successor that waits.
        if self.errors.is_empty() && !admin.await_voters(self.record.master_count().min(3))? {
            self.errors.push("not all masters vote: see `remuda cluster masters`".into());
        }
        if self.errors.is_empty() && !admin.await_health(HEALTH_TIMEOUT)? {
            self.errors.push("the cluster is not healthy: see `remuda health`".into());
        }
        Ok(())
    }

    /// Makes each host run its tiers with this program. The hosts of `started` are on their way.
    fn run_tiers(
        &mut self,
        admin: &Admin,
        mut started: Vec<String>,
        is_founding: bool,
    ) -> Result<(), Failure> {
        self.prepare(admin)?;
        started.extend(
            self.start_all(|it| !it.state.is_running || is_founding && it.state.is_changed)?,
        );
        // A host whose tiers have changed lacks nodes until its restart.
        for it in
            self.hosts.iter().filter(|it| started.contains(&it.host.name) && !it.state.is_changed)
        {
            admin.await_host(&self.ssh, &it.host, &it.state)?;
        }
        let is_stale = |it: &&Surveyed| !it.has_program || it.state.is_changed;
        for it in self.hosts.iter().filter(is_stale).cloned().collect::<Vec<_>>() {
            let restarted = self.restart(admin, &it);
            restarted.and(admin.resume())?;
        }
        admin.resume()
    }

    fn remember_keys(&mut self) -> Result<(), Failure> {
        self.remember(|host, it| host.keys.clone_from(&it.state.keys));
        self.files.write(&self.record)
    }

    /// Leaves out the hosts that another admin has removed. They look like hosts with a new disk.
    fn skip_removed(&mut self, admin: &Admin, lost_disks: &[String]) -> Result<(), Failure> {
        let nodes = admin.nodes()?;
        let is_removed = |Surveyed { host, state, .. }: &mut Surveyed| {
            !host.keys.is_empty()
                && state.keys.is_empty()
                && !lost_disks.contains(&host.name)
                && !nodes.iter().any(|it| is_at(it, host))
        };
        for name in self.hosts.extract_if(.., is_removed).map(|it| it.host.name) {
            self.errors.push(format!(
                "{name}: it was removed from the cluster: confirm that with --remove {name}, or \
                 bring it back with --lost-disk {name}"
            ));
        }
        Ok(())
    }

    /// Gives a host up. Deletes its folder only if its storage node has handed over all its data.
    fn remove(&mut self, admin: &Admin, host: &Host, has_lost_disk: bool) -> Result<(), Failure> {
        let Host { name, folder, .. } = host;
        let ask = |request| self.ssh.ask(host, &request).map_err(|error| of(host, &error));
        let state = ask(Request::Show).unwrap_or_default();
        // The name may lead to the host's successor by now, so the key decides.
        let storage = admin.storage_of(host, &state)?;
        if !storage.is_empty() {
            if !has_lost_disk && admin.lacks_storage(host, &state)? {
                return Err(Failure::failed(format!(
                    "{name}: one of its disks is missing, so it cannot hand over all its files"
                ))
                .hint(format!("mount the disk; to give its files up, add --lost-disk {name}")));
            }
            output::notes(
                Code::NodeTrouble,
                self.errors.iter().map(|it| format!("{it}; moving files may wait for it")),
            );
            let started = if state.is_running { Ok(()) } else { ask(Request::Start).map(drop) };
            started.and_then(|()| admin.hand_over(&self.ssh, host, &state, &storage)).map_err(
                |it| {
                    it.hint(format!(
                        "repair that and run this again; to give up the files that only {name} \
                         has, run `remuda down {name}` and rename {folder} there first"
                    ))
                },
            )?;
            ask(Request::Stop { purge: false })?;
        }
        admin.retire(host, &Reply::default())?;
        if !storage.is_empty() {
            let hosts = std::slice::from_ref(host);
            let errors = down::end(&self.ssh, &self.files, &mut self.record, hosts, true)?;
            output::notes(
                Code::Leftovers,
                errors.iter().map(|it| format!("{it}; delete {folder} there")),
            );
        } else {
            output::note(
                Code::DataAtRisk,
                &format!(
                    "{name} has not handed its files over: keep {folder} of the old machine until \
                 `remuda check` finds nothing missing"
                ),
            );
        }
        self.record.hosts.retain(|it| it.name != *name);
        self.files.write(&self.record)
    }

    /// Makes the first master, with the user as its admin.
    fn found(&mut self) -> Result<(), Failure> {
        let failed = || "store your key".into();
        let is_member = |it: &Surveyed| it.state.is_running || it.state.keys.len() > 1;
        let first = self.hosts.iter().position(|it| it.host.tiers.contains(&Role::Master));
        let first = if self.hosts.iter().any(is_member) { None } else { first };
        let Some(first) = first else {
            return Err(Failure::failed(format!(
                "your key, {}, is missing",
                self.files.key.display()
            ))
            .hint(format!(
                "get back in as docs/operate/people.md says, or delete all its data: remuda down \
                 --purge --cluster {}",
                self.files.name
            )));
        };
        let key = KeyFile::key_or_new(&self.files.key).context(failed)?;
        let founding = Entrance::Founding {
            admin: key.public().to_string(),
            admin_name: crate::dev::admin_name(),
        };
        let it = &mut self.hosts[first];
        let request = prepare(&self.record, &it.host, [(HostNode::MASTER, founding)].into());
        it.state =
            self.ssh.steady().ask(&it.host, &request).map_err(|error| of(&it.host, &error))?;
        let master = it.state.keys.get(&HostNode::MASTER).and_then(|it| it.parse().ok());
        let master = master.ok_or_else(|| of(&it.host, "its master has no key"))?;
        let addresses = vec![with_key(&it.host.place.address(HostNode::MASTER), master)];
        KeyFile { addresses, key: Some(key) }.write(&self.files.key).context(failed)
    }

    /// Gives keys to the nodes that lack one.
    fn prepare(&mut self, admin: &Admin) -> Result<(), Failure> {
        let mut requests = Vec::new();
        for (at, it) in self.hosts.iter().enumerate() {
            let tiers = admin.invite(&it.host, &it.state)?;
            requests
                .extend((!tiers.is_empty()).then(|| (at, prepare(&self.record, &it.host, tiers))));
        }
        self.ask_all(&requests).map(drop)
    }

    /// Starts or restarts hosts at once, and returns their names.
    fn start_all(&mut self, is_meant: impl Fn(&Surveyed) -> bool) -> Result<Vec<String>, Failure> {
        let meant = self.hosts.iter().enumerate().filter(|(_, it)| is_meant(it));
        let requests: Vec<_> = meant.map(|(at, _)| (at, Request::Start)).collect();
        let names = self.ask_all(&requests)?;
        for it in self.hosts.iter_mut().filter(|it| names.contains(&it.host.name)) {
            it.has_program = true;
        }
        Ok(names)
    }

    /// Sends requests to the hosts at these positions, and returns their names. Ctrl-C waits for them.
    fn ask_all(&mut self, requests: &[(usize, Request)]) -> Result<Vec<String>, Failure> {
        // A new host that has keys is a member, and must not stay behind as a dead one.
        let is_joining =
            |(at, it): &(usize, Request)| self.hosts[*at].is_new && matches!(it, Request::Start);
        if self.stop.is_requested() && !requests.iter().any(is_joining) {
            return Err(Failure::interrupted(&self.stop));
        }
        let ssh = self.ssh.steady();
        let replies = for_all(requests, |(at, request)| ssh.ask(&self.hosts[*at].host, request));
        let mut result = Ok(requests.iter().map(|it| self.hosts[it.0].host.name.clone()).collect());
        for ((at, _), reply) in requests.iter().zip(replies) {
            match reply {
                Ok(state) => self.hosts[*at].state = state,
                Err(error) => result = Err(of(&self.hosts[*at].host, &error)),
            }
        }
        result
    }

    /// Restarts one running host without interrupting its tasks.
    fn restart(&mut self, admin: &Admin, it: &Surveyed) -> Result<(), Failure> {
        admin.drain(&it.host, &it.state)?;
        self.start_all(|other| other.host.name == it.host.name)?;
        admin.await_host(&self.ssh, &it.host, &it.state)?;
        admin.resume()?;
        output::note(Code::Progress, &format!("{}: it runs this program now", it.host.name));
        // A cluster with another fault never gets healthy, and its upgrade may be the repair.
        admin.await_health(HEALTH_TIMEOUT).map(drop)
    }

    /// Runs the doctor, and says what the cluster lacks.
    fn conclude(self, python: &Python) -> Result<(), Failure> {
        let cluster_args = ClusterArgs { cluster: Some(self.files.key.display().to_string()) };
        let diagnosis = terminal::connect::cluster(&cluster_args)
            .map_err(Failure::from)
            .and_then(|it| terminal::diagnosis::print(&it.diagnose()?, false));
        let first = self.record.hosts.first().map_or("", |it| &it.name);
        output::notes(
            Code::TooFewNodes,
            match self.record.hosts.len() {
                _ if self.record.is_partial => None,
                1 if self.record.hosts[0].place.ip.is_loopback() => Some(format!(
                    "the cluster does not survive the loss of {first}, and no host can join it at a \
                 loopback address: to grow, make one with --network"
                )),
                1 => Some(format!(
                    "with one host, the cluster does not survive the loss of {first}: add two"
                )),
                2 => Some(format!(
                    "with two hosts, the cluster does not survive the loss of {first}, which has its \
                 only master: add a third"
                )),
                _ => None,
            },
        );
        let fleeting = Vec::from_iter(
            self.hosts.iter().filter(|it| !it.state.starts_at_boot).map(|it| it.host.name.clone()),
        );
        if !fleeting.is_empty() {
            output::note(
                Code::NextStep,
                &format!(
                    "after a reboot of {}, run `remuda up` again; to avoid that, run `loginctl \
                 enable-linger` there, and then `remuda up`",
                    node::text::first_few(fleeting)
                ),
            );
        }
        let mixing =
            self.record.hosts.iter().filter(|it| !it.is_root && it.tiers.contains(&Role::Worker));
        let mixing = Vec::from_iter(mixing.map(|it| it.name.clone()));
        if !mixing.is_empty() {
            let text = format!(
                "without root, {} cannot keep people apart; before you invite a person who is no \
                 admin, {MIXING_REMEDIES}",
                node::text::first_few(mixing)
            );
            output::note(Code::Security, &text);
        }
        let lacking: Vec<String> =
            self.hosts.iter().filter(|it| !it.has_python).map(|it| it.host.name.clone()).collect();
        if !lacking.is_empty() && !python.version.is_empty() {
            let version = &python.version;
            let hosts = node::text::first_few(lacking);
            output::note(
                Code::NextStep,
                &format!("Python calls from here need python{version} on the PATH of {hosts}"),
            );
        }
        if !self.errors.is_empty() {
            return Err(Failure::failed(self.errors.join("\n")).hint(
                "run `remuda up` again when that is repaired, or give a host up with --remove",
            ));
        }
        diagnosis?;
        let name = &self.files.name;
        let count = self.hosts.len();
        let hosts = if count == 1 { "host" } else { "hosts" };
        output::print(&format!(
            "\ncluster {name} runs on {count} {hosts}, and you are its admin; try: remuda submit \
             --cluster {name} --wait -- hostname\n"
        ))
    }
}

fn prepare(
    record: &Record,
    host: &Host,
    tiers: std::collections::BTreeMap<HostNode, Entrance>,
) -> Request {
    let name = host.node_name().to_owned();
    let cluster = record.cluster.clone();
    Request::Prepare { name, place: host.place, cluster, tiers }
}

fn of(host: &Host, error: &str) -> Failure {
    Failure::failed(error).within(&host.name)
}
