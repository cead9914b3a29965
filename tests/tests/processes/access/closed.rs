//! Tests who gets into a closed cluster, and who is kept out.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::ports::Ports;

/// Either end may notice the missing key first, so the client tries many times.
#[track_caller]
fn assert_refused_without_a_key(site: &Site) {
    let address = site.master_address(1);
    for _ in 0..20 {
        site.says(&format!("as eve remuda jobs --cluster {address}"), 1, "the cluster is closed");
        site.await_log("master-1", "a peer without a key");
    }
}

#[test]
fn a_closed_local_cluster_admits_only_its_user_and_keeps_its_keys() {
    let (cluster, ports) = (Cluster::home(), Ports::claim());
    cluster.allow_warning("a peer without a key");
    cluster.run(&["dev", "--detach", "--closed", "--workers", "1"]).ok();
    let job = cluster.submit(&["--wait", "--", "echo", "before"]);
    cluster.stop();
    let started =
        cluster.run(&["dev", "--detach", "--workers", "2", "--tcp", &ports.first.to_string()]);
    assert_eq!(started.stderr, "");
    assert_eq!(cluster.run(&["logs", "--cluster", started.ok().trim(), &job]).ok(), "before\n");
    assert_eq!(cluster.shell("remuda access | grep -c ' worker .* valid '").ok(), "2\n");
    let refused = cluster.run(&["jobs", "--cluster", &cluster.leader("master").address]);
    assert!(refused.exit == 1 && refused.stderr.contains("the cluster is closed"), "{refused:?}");
}

#[test]
fn only_invited_people_get_in_and_an_invitation_works_once() {
    let site = Site::closed();
    let address = site.master_address(1);
    site.prints("echo text > in; run --input in -- sh -c 'cat $REMUDA_INPUTS/in'", "text\n");
    site.prints(&format!("remuda jobs --cluster {address} | grep -c ' ada '"), "1\n");
    assert_refused_without_a_key(&site);
    let keyed = "--cluster $(grep -o 'tcp://[^\"]*' config/remuda/default.toml)";
    site.says(&format!("as eve remuda jobs {keyed}"), 1, "does not know this key");
    site.await_log("master-1", "is unknown");

    site.ok("remuda invite anna > anna; sed 's/$/\\r/' anna | as anna remuda join");
    site.prints("stat -c %a home-anna/remuda/default.toml master-1 storage-1", "600\n700\n700\n");
    site.says("as eve remuda join < anna", 1, "this invitation was used");
    site.says("remuda invite eve --for 0 | as eve remuda join", 1, "has expired");
    site.says("remuda invite eve | cut -c-100 | as eve remuda join", 2, "not a whole invitation");
    site.says("remuda invite worker | cut -d\\' -f2 | as eve remuda join", 1, "is for a worker");
    site.says("as anna remuda invite eve", 1, "only an admin");
    site.says("as anna remuda invite anna --admin", 1, "only an admin");
    site.says("as anna remuda ring scrub", 1, "only an admin");
    site.says("as anna remuda revoke ada", 1, "only an admin");
    site.says("remuda revoke ada", 1, "lock yourself out");
    site.says("remuda submit --cluster worker-1 -- true", 1, "worker may not send job_submit");
    site.await_log("master-1", "worker may not send job_submit");

    site.ok("cp -r home-anna home-old; as anna remuda join --renew; as anna remuda jobs");
    site.says("as old remuda jobs", 1, "revoked");
    site.ok(
        "remuda invite bob --admin --as master-1 | as bob remuda join; as bob remuda revoke ada",
    );
    site.says("remuda jobs", 1, "revoked");
    site.prints(
        "as anna remuda access | awk '$4 == \"valid\" { print $2 }' | paste -s",
        "admin\tperson\tbalancer\tmaster\tstorage\tworker\n",
    );
    let keys = site.home.shell("XDG_CONFIG_HOME=$PWD/home-bob remuda access --all --json").ok();
    assert_eq!(crate::cli::documented::read()["remuda access"].differences(&keys), [""; 0]);
    site.prints("timeout 5 env XDG_CONFIG_HOME=$PWD/home-bob remuda nodes --follow --json | grep -m1 -c free_slots", "1\n");
    site.prints("sed -n 's/^key = \"\\(.*\\)\"/\\1/p' */key.toml */remuda/*.toml > secrets; cat *.log | grep -cFf secrets || true", "0\n");
}

#[test]
fn a_revoked_worker_stops_counting_and_its_job_ends_with_one_result_per_task() {
    let mut site = Site::closed();
    site.welcome("anna");
    site.ok("as anna remuda submit --array 0-39 -- sh -c 'sleep 0.3; echo {index}'");
    site.await_ok("remuda tasks --state done | grep -q done");
    site.ok("remuda revoke $(remuda nodes | awk '$1 == \"worker\" { print $2 }')");
    site.await_log("balancer-1", "was revoked");
    let done = "remuda status --json | grep -o '\"done\":[0-9]*'";
    let before = site.ok(&format!("sleep 1; {done}"));
    site.prints(&format!("sleep 1.5; {done}"), &before);
    site.await_log("worker-1", "a master refuses this worker");
    site.says("(sleep 1; remuda revoke anna) & as anna remuda wait last", 1, "revoked");
    site.stop("worker-1", Signal::TERM);
    site.invite("worker-2", "REMUDA_WORKER_SLOTS=8");
    site.ok("remuda wait last; remuda get job:last out; cat out/*/stdout | sort -n | diff - <(seq 0 39)");
}

#[test]
fn a_storage_node_serves_known_keys_while_all_masters_are_down() {
    let mut site = Site::closed();
    site.welcome("anna");
    site.welcome("eve");
    site.ok("remuda revoke eve");
    site.stop("storage-1", Signal::TERM);
    let fixed = site.master_address(9);
    site.serve(
        "storage-1",
        &format!("REMUDA_NODE_DATA=storage-1 REMUDA_NODE_LISTEN={fixed} remuda serve storage"),
    );
    site.await_ok(&format!("remuda nodes | grep -q {fixed}"));
    let file = site.ok("echo content > file; remuda put file");
    let client = |name: &str| {
        let path = site.home.place().join(format!("home-{name}/remuda/default.toml"));
        client::Client::connect(client::find::read_cluster_file(&path).unwrap().addresses).unwrap()
    };
    let (anna, eve) = (client("anna"), client("eve"));
    let storage: Vec<_> = anna.storage().unwrap().into_iter().map(|(node, _)| node).collect();
    anna.ring().unwrap();
    anna.get_bytes(file.trim()["file:".len()..].parse().unwrap()).unwrap();
    site.stop("master-1", Signal::KILL);
    site.restart("storage-1");
    cluster_tests::wait::until("an answer", crate::support::cluster::LONG, || {
        anna.answering(&storage).unwrap()[0].then_some(())
    });
    assert_eq!(
        anna.get_bytes(file.trim()["file:".len()..].parse().unwrap()).unwrap(),
        b"content\n"
    );
    assert_eq!(eve.answering(&storage).unwrap(), [false]);
    site.await_log("storage-1", "is revoked");
}

#[test]
fn an_open_cluster_is_secured_with_a_job_in_it() {
    let mut site = Site::empty();
    let (first, open) = (site.master_address(1), "REMUDA_NODE_INSECURE=true");
    let names = ["master-1", "master-2", "master-3", "balancer-1", "storage-1", "worker-1"];
    site.configure_master(1, "");
    site.ok("remuda cluster init --config master-1.toml");
    let start = |site: &mut Site, mode: &str| {
        for (number, name) in (1..).zip(names) {
            let (tier, listen) = (&name[..name.len() - 2], site.master_address(number));
            let settings = format!(
                "REMUDA_NODE_DATA={name} REMUDA_NODE_LISTEN={listen} REMUDA_NODE_MASTERS={first}"
            );
            site.serve(name, &format!("{mode} {settings} remuda serve {tier}"));
        }
    };
    start(&mut site, open);
    let old = format!("export REMUDA_CLUSTER={first};");
    site.await_ok(&format!("{old} remuda health && test $(remuda nodes | wc -l) = 7"));
    site.ok(&format!("{old} echo kept > in; remuda put in data; remuda submit --input in --env GO=$PWD/go --array 0-19 -- sh -c 'sleep 0.3; until test $REMUDA_TASK != 19 -o -e $GO; do sleep 0.1; done; cat $REMUDA_INPUTS/in'"));
    site.says(&format!("{old} remuda invite anna"), 2, "remuda cluster secure");
    site.says(&format!("{old} remuda cluster secure"), 2, "add --yes");
    site.ok(&format!(
        "{old} remuda cluster secure --yes | tail -n 1 > invitation; remuda hold last"
    ));
    start(&mut site, "");
    site.await_ok("remuda join --name ada < invitation");
    site.prints("remuda release last >/dev/null; touch go; remuda wait last >/dev/null; remuda logs last --stdout | grep -c kept; remuda cat name:data", "20\nkept\n");
    site.await_health();
    assert_refused_without_a_key(&site);
}
