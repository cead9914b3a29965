//! Tests nodes whose data folder is a copy, is rolled back, or belongs to another cluster.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Frozen;

/// Copies the data folder of a running node to `NAME.old`.
fn snapshot(site: &Site, name: &str) {
    let _frozen = Frozen::freeze(site.pid(name));
    site.ok(&format!("mkdir {name}.old; tar -C {name} --exclude ./mount --exclude ./trees -c . | tar -C {name}.old -x"));
}

fn roll_back(site: &mut Site, name: &str, signal: Signal) {
    site.stop(name, signal);
    site.ok(&format!("rm -r {name}; mv {name}.old {name}"));
    site.restart(name);
}

/// Waits until a node has refused to run, and checks that it does so again.
fn await_dismissal(site: &mut Site, name: &str) {
    site.await_log(name, "the cluster has dismissed this");
    site.says(&format!("sh {name}.sh"), 2, "rm -r ");
}

#[test]
fn a_clone_of_any_tier_never_replaces_its_original() {
    let mut site = Site::closed();
    site.ok("echo text >file; remuda put file file");
    for tier in ["storage", "balancer"] {
        site.clone_node(&format!("{tier}-1"), &format!("{tier}-2"));
        await_dismissal(&mut site, &format!("{tier}-2"));
    }
    site.ok("sed -i 's/^exec env/& REMUDA_WORKER_INPUTS=materialise/' worker-1.sh");
    site.restart("worker-1");
    site.await_health();
    site.ok(&format!(
        "remuda submit --array 1-8 {} -- sh -c 'echo >>$MARKS; sleep 3'",
        site.marks()
    ));
    site.await_ok("test -s marks");
    site.clone_node("worker-1", "worker-2");
    site.await_log("worker-2", "gets a new identity");
    site.await_count("worker", 2);
    site.prints("remuda wait last; wc -l <marks; remuda cat name:file", "8\ntext\n");
    site.prints("remuda nodes | grep -c -E ' (storage|balancer)-1 '", "2\n");
}

#[test]
fn a_clone_of_a_master_never_runs() {
    let mut site = Site::closed();
    ["master-2", "master-3"].iter().for_each(|name| site.invite(name, ""));
    site.await_count("master", 3);
    snapshot(&site, "master-2");
    let (own, other) = (site.master_address(2), site.master_address(4));
    let line =
        site.ok(&format!("sed 's/^exec env //; s/master-2/&.old/g; s|{own}|{other}|' master-2.sh"));
    site.serve("master-2.old", &line);
    await_dismissal(&mut site, "master-2.old");
    site.await_count("master", 3);
    site.stop("master-3", Signal::KILL);
    site.await_ok("remuda kv put key value");
}

#[test]
fn a_node_of_any_tier_that_was_rolled_back_rejoins_or_says_how() {
    let mut site = Site::closed();
    ["master-2", "master-3", "storage-2"].iter().for_each(|name| site.invite(name, ""));
    site.await_count("master", 3);
    site.await_count("storage", 2);
    let names = ["worker-1", "balancer-1", "storage-2", "master-3"];
    names.iter().for_each(|name| snapshot(&site, name));
    for name in names {
        site.restart(name);
        site.await_ok(&format!("remuda nodes --json | grep '\"{name}\"[^}}]*incarnation\":[3-9]'"));
    }
    site.ok("head -c 100000 /dev/urandom >file; remuda put file file");
    for name in ["worker-1", "balancer-1"] {
        roll_back(&mut site, name, Signal::TERM);
        site.await_log(name, "was rolled back");
    }
    for (name, remedy) in
        [("storage-2", "rm storage-2/dismissed"), ("master-3", "rm -r master-3/consensus")]
    {
        roll_back(&mut site, name, Signal::KILL);
        await_dismissal(&mut site, name);
        site.await_named(name, "does not answer");
        site.await_log(name, remedy);
        site.ok(remedy);
        site.restart(name);
        site.await_ok("remuda health");
    }
    site.await_ok("remuda cluster masters >masters; test $(wc -l <masters) = 4");
    site.stop("master-1", Signal::KILL);
    site.stop("storage-1", Signal::KILL);
    site.await_ok("remuda cat name:file | cmp - file");
}

#[test]
fn a_master_or_storage_node_that_lost_its_last_writes_is_dismissed() {
    let mut site = Site::closed();
    ["master-2", "master-3"].iter().for_each(|name| site.invite(name, ""));
    site.await_count("master", 3);
    let names = ["storage-1", "master-3"];
    names.iter().for_each(|name| snapshot(&site, name));
    site.ok("for n in 1 2 3; do echo $n >file; remuda put file file$n; sleep 1; done; sleep 1");
    for name in names {
        roll_back(&mut site, name, Signal::KILL);
        await_dismissal(&mut site, name);
    }
}

#[test]
fn an_only_master_without_its_log_says_how_to_restore_it() {
    let mut site = Site::closed();
    let day = site.ok("date -u +%F; remuda cluster backup saved --cluster master-1 >&2");
    site.stop("master-1", Signal::TERM);
    site.says("rm -r master-1/consensus; sh master-1.sh", 1, "remuda cluster restore");
    let restore = "rm -r master-1; remuda cluster restore saved --config master-1.toml";
    // Only the year and the month are compared, because the day may end.
    site.says(restore, 0, &format!("as it was at {}", &day[..4]));
}

#[test]
fn a_folder_of_another_cluster_is_refused_with_an_invitation() {
    let (mut one, other) = (Site::closed(), Site::closed());
    for tier in ["worker", "storage"] {
        one.stop(&format!("{tier}-1"), Signal::TERM);
        let command = other.ok(&format!("remuda invite {tier}"));
        one.says(&format!("REMUDA_NODE_DATA={tier}-1 {command}"), 2, "belongs to another cluster");
    }
}

#[test]
fn a_file_with_only_an_invitation_is_enough_and_the_port_is_kept() {
    let mut site = Site::closed();
    site.ok(
        "printf '[node]\njoin = \"%s\"\n' $(remuda invite balancer | cut -d\\' -f2) >only.toml",
    );
    site.ok("remuda config check only.toml --for balancer");
    let variables = "XDG_STATE_HOME=$PWD/state REMUDA_BALANCER_SERVICE_HOST=192.0.2.1";
    site.serve("balancer-2", &format!("{variables} remuda serve balancer --config only.toml"));
    site.await_count("balancer", 2);
    let list = "remuda nodes | grep ^balancer | grep \" $(uname -n) \" | grep -o 'tcp://[^ ]*'";
    let address = site.ok(list);
    site.restart("balancer-2");
    site.await_count("balancer", 2);
    site.prints(list, &address);
}
