//! Tests `remuda up` with a stand-in for `ssh`, and masters whose keys were drawn beforehand.
//!
//! `make test-ssh` and `make test-kubernetes` run the same on real hosts and pods.

use cluster_tests::needs::{self, Need};

use crate::support::cluster::Cluster;

/// Runs a script in its own network, in which all of 127.0.0.0/8 is free. Its processes end with it.
fn prints(script: &str, wanted: &str) {
    if !needs::has(Need::Root) || !needs::has(Need::Netns) {
        return;
    }
    let head = "set -e; ip link set lo up; unset REMUDA_CLUSTER XDG_CONFIG_HOME; export HOME=$PWD\n\
                mount -t tmpfs tmpfs /run; await() { until eval \"$1\"; do sleep 0.2; done; }";
    let run = "unshare --net --pid --fork --kill-child --mount-proc bash script";
    Cluster::small()
        .prints(&format!("cat >script <<'SCRIPT'\n{head}\n{script}\nSCRIPT\n{run}"), wanted);
}

/// Makes this machine a host, with the test's folder at `/run/disk`.
const HOST: &str = r#"
    chmod 755 .; mkdir -m 777 /run/disk; mount --bind . /run/disk
    printf '#!/bin/sh\nfor it; do command=$it; done; printf hello\nSSH_CONNECTION="a b 127.0.0.1 22" sh -c "$command"' >ssh"#;

#[test]
fn up_makes_a_cluster_that_down_stops_and_purges() {
    let script = r#"
        printf '\357\273\277only\r\n' >hosts
        up() { remuda up --cluster lab --ssh "sh $PWD/ssh" --data "/run/disk/my data/deep" "$@" >said 2>&1; }
        up only only || grep -o 'named twice' said
        up -- -oProxyCommand=true || grep -o 'not the name of a host' said
        up --hosts hosts || cat said
        grep -o 'does not survive the loss of only' said
        remuda submit --cluster lab --wait -- echo kept >/dev/null
        remuda down --cluster lab
        up || cat said
        remuda logs --cluster lab last --stdout
        remuda down --cluster lab --purge
        ls .config/remuda; [ ! -e 'my data' ]"#;
    let wanted = "named twice\nnot the name of a host\ndoes not survive the loss of only\n\
                  1 of 1 hosts are stopped\nkept\n1 of 1 hosts are purged\n";
    prints(&format!("{HOST}{script}"), wanted);
}

#[test]
fn up_and_down_delete_only_what_is_known_to_be_needless() {
    let script = r#"
        mkdir disk data; mount --bind disk /run/disk/data
        remuda up only --ssh "sh $PWD/ssh" --data /run/disk/data >said 2>&1 || cat said
        echo 'addresses = ["tcp://127.0.0.9:7101"]' >.config/remuda/scratch.toml
        for other in scratch unknown tcp://127.0.0.9:7101; do for command in down 'down --purge' 'up --remove only'; do
            REMUDA_CLUSTER=$other remuda $command 2>&1 || true
        done; done | grep -c 'would change the cluster default'
        export REMUDA_CLUSTER=$PWD/.config/remuda/default.toml
        mv disk/cluster-default/remuda program
        remuda down >said 2>&1 || grep -o 'cannot stop the nodes' said
        mv program disk/cluster-default/remuda; : >disk/cluster-default/cluster
        remuda down; flock -n disk/cluster-default/master/lock true
        umount /run/disk/data
        remuda up >said 2>&1 || grep -o 'mount /run/disk/data;' said
        ls data; mount --bind disk /run/disk/data
        remuda down --purge 2>&1 | grep -o 'cluster default'; ls disk"#;
    let wanted = "9\ncannot stop the nodes\n1 of 1 hosts are stopped\n\
                  mount /run/disk/data;\ncluster default\n";
    prints(&format!("{HOST}{script}"), wanted);
}

#[test]
fn a_further_disk_must_exist_and_be_another_one() {
    let script = r#"
        up() { remuda up only --ssh "sh $PWD/ssh" --data /run/disk/data "$@" >said 2>&1; }
        up --disk /run/disk/absent || grep -o 'is no folder' said
        mkdir plain; up --disk /run/disk/plain || grep -o 'has a storage node already' said"#;
    prints(&format!("{HOST}{script}"), "is no folder\nhas a storage node already\n");
}

#[test]
fn each_further_disk_has_a_storage_node_and_is_given_up_only_on_request() {
    let script = r#"
        mkdir a b 'first disk' second; mount --bind 'first disk' /run/disk/a; mount --bind second /run/disk/b
        up() { remuda up only --ssh "sh $PWD/ssh" --data /run/disk/data "$@" >said 2>&1; }
        stores() { remuda nodes | grep -c '^storage'; }
        up --disk /run/disk/a || cat said; export REMUDA_CLUSTER=$PWD/.config/remuda/default.toml; stores
        mkdir files; for n in {1..30}; do head -c 99999 /dev/urandom >files/$n; done
        remuda put --replicas 2 files files >said 2>&1
        up --disk /run/disk/a/ --disk /run/disk/b || cat said; stores
        remuda ring rebalance --wait >said 2>&1; remuda down; umount /run/disk/a
        up || grep -o 'mount /run/disk/a;' said; ls a
        mount --bind 'first disk' /run/disk/a; rm -r /run/disk/a/cluster-default
        up || cat said; stores; remuda get name:files back >said 2>&1; diff -r files back
        remuda down --purge; find 'first disk' second -mindepth 1"#;
    let wanted = "2\n3\n1 of 1 hosts are stopped\n\
                  mount /run/disk/a;\n3\n1 of 1 hosts are purged\n";
    prints(&format!("{HOST}{script}"), wanted);
}

#[test]
fn masters_with_drawn_keys_found_one_cluster_and_a_lost_first_master_joins_it() {
    let script = r#"
        remuda cluster keys --kubernetes lab/it 2>/dev/null | python3 -c '
import json, re, sys
for name, text in json.load(sys.stdin)["stringData"].items():
    open(name, "w").write(re.sub(r"it-master-(\d)[a-z.-]*", r"127.0.1.1\1", text))'
        as() { n=$1; shift; REMUDA_NODE_DATA=data$n REMUDA_NODE_LISTEN=tcp://127.0.1.1$n:7101 exec remuda "$@"; }
        start() { REMUDA_MASTER_FOUNDERS=founders as $1 serve master 2>>log$1 & }
        start 0; first=$!; start 1
        await '(as 0 health --node alive) 2>/dev/null && (as 1 health --node alive) 2>/dev/null || [ $SECONDS -gt 3 ]'
        ls data0 | grep -c consensus || true
        start 2
        await '(as 1 health --node) 2>/dev/null && (as 2 health --node) 2>/dev/null'
        remuda kv put --cluster admin word kept
        kill -9 $first; wait $first || true; rm -r data0
        start 0
        await '(as 0 health --node) 2>/dev/null'
        remuda kv get --cluster data0 word; echo
        grep -c 'founds the cluster' log0"#;
    prints(script, "0\nkept\n1\n");
}

#[test]
fn a_second_admin_runs_up_and_down_and_sees_the_error_of_a_node() {
    let script = r#"
        up() { remuda up --ssh "sh $PWD/ssh" --data /run/disk/data "$@" >said 2>&1; }
        up --cluster lab only || cat said
        remuda invite --cluster lab second --admin >invitation 2>said
        export HOME=$PWD/second; mkdir second; sh invitation >said 2>&1
        up || grep -o 'name its hosts' said
        up only || cat said
        grep -o 'after a reboot' said
        remuda down
        echo 'slots = 1' >>data/cluster-lab/worker.toml
        up || grep 'its worker cannot start' said | grep -c slots
        sed -i '$d' data/cluster-lab/worker.toml
        up || cat said
        remuda down >said; rm -r data/cluster-lab/balancer
        up || grep -o 'its balancer has no key' said
        mv ssh away; remuda down --purge 2>&1 | grep -o default.hosts
        mv away ssh; remuda down --purge >said; ls data"#;
    let wanted = "name its hosts\nafter a reboot\n1 of 1 hosts are stopped\n1\n\
                  its balancer has no key\ndefault.hosts\n";
    prints(&format!("{HOST}{script}"), wanted);
}

#[test]
fn a_task_that_outlasts_its_worker_is_explained() {
    let script = r#"
        remuda dev --detach --workers 0 --masters 1 --storage 1 --dir it >said 2>&1; export REMUDA_CLUSTER=$PWD/it
        remuda submit --wait -- sleep 1000 >said 2>&1 &
        remuda serve worker --cluster it --until 12s 2>log
        await 'grep -q "longer --time" said'; echo named"#;
    prints(script, "named\n");
}

#[test]
fn a_node_that_chose_its_address_follows_its_machine_to_a_new_one() {
    let script = r#"
        ip netns add far; ip link add near up type veth peer eth0 netns far
        ip address add 192.0.2.1/24 dev near
        ip -n far address add 192.0.2.2/24 dev eth0; ip -n far link set eth0 up
        printf '[node]\ndata = "master"\nlisten = "tcp://192.0.2.1:7101"\n' >master.toml
        join=$(remuda cluster init --closed --config master.toml 2>&1 | grep 'remuda join')
        remuda serve master --config master.toml 2>master.log &
        await "$join >said 2>&1"
        export REMUDA_CLUSTER=default
        REMUDA_NODE_DATA=storage ip netns exec far env -u REMUDA_CLUSTER sh -c "$(remuda invite storage 2>said)" 2>storage.log &
        await 'remuda nodes --json | grep 192.0.2.2: >said'
        ip -n far address del 192.0.2.2/24 dev eth0; ip -n far address add 192.0.2.22/24 dev eth0
        await 'remuda nodes --json | grep 192.0.2.22: >said'
        remuda nodes | grep -c '^storage'"#;
    prints(script, "1\n");
}
