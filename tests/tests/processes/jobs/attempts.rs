//! Tests the addresses of attempts that were cancelled or repeated.

use crate::support::cluster::Cluster;

#[test]
fn a_cancelled_attempt_keeps_its_outputs_under_its_own_address() {
    let cluster = Cluster::small();
    let script = "remuda submit --name md --output traj --env HERE=$PWD -- sh -c 'seq 300000 >traj; echo a >$REMUDA_OUTPUTS/small
          head -c 20M /dev/zero; touch $HERE/started; sleep 100'
        until test -e started; do sleep 0.1; done; remuda cancel md
        until remuda ls job:md/0@1; do sleep 0.2; done; remuda ring sweep --wait; remuda ring sweep --wait
        remuda get job:md/0@1 kept; seq 300000 | cmp - kept/traj";
    cluster.shell(script).ok();
    cluster.prints("remuda cat job:md/0@last/small; wc -c <kept/stdout", "a\n20971520\n");
    cluster.says("remuda cat job:md/0/traj", 1, "job:md/0@1");
    cluster.prints("remuda get job:md all; find all -type f", "");
    cluster.says("remuda submit --input a=job:md/0@1/traj -- true", 2, "is an attempt");
}

#[test]
fn attempts_keep_their_numbers_through_retries() {
    let cluster = Cluster::small();
    let script = "remuda submit --name md --array 0-1 --retries 1 --env HERE=$PWD -- sh -c 'test {index} = 0 && exit
          echo >>$HERE/runs; n=$(wc -l <$HERE/runs); echo log $n; echo $n >$REMUDA_OUTPUTS/state
          case $n in 3) touch $HERE/started; sleep 100;; 4) ;; *) exit 1;; esac' >first
        remuda wait md || remuda retry md --failed; until test -e started; do sleep 0.1; done";
    cluster.shell(script).ok();
    cluster.prints("remuda cat job:$(cat first)/1/state", "2\n");
    cluster.says("remuda cat job:md/1/state", 1, "job:md/1@1, job:md/1@2");
    cluster.says("remuda logs md/1 --attempts", 0, "/1@2");
    cluster.shell("remuda cancel md; until remuda ls job:md/1@3; do sleep 0.2; done; remuda retry md --cancelled --wait").ok();
    cluster.prints("for n in 1 2 3 4; do remuda cat job:md/1@$n/state; done", "1\n2\n3\n4\n");
    cluster
        .prints("remuda cat job:md/1@2/stdout; remuda cat job:$(cat first)/1/state", "log 2\n4\n");
    cluster.prints("remuda ls job:md/1@ | grep -o '1@[0-9.]*' | xargs", "1@1 1@2 1@3 1@4\n");
    cluster.says("remuda ls job:md/1@5", 1, "no stored attempt");
}
