//! Tests the saves that a worker makes unasked, for programs that one cannot change.

use cluster_tests::needs::{Need, has};
use rustix::process::Signal;

use crate::support::cluster::{Cluster, Frozen};
use crate::support::lab::{Equipment, Lab};

#[test]
fn a_frozen_save_outlives_a_killed_worker_and_the_task_keeps_its_paths() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(
        r#"chmod 777 .; echo given >data; cat >md.sh <<END
#!/bin/sh
test -e paths || echo "\$REMUDA_OUTPUTS \$REMUDA_INPUTS \$PWD" >paths
read outputs inputs folder <paths
until test -e $PWD/enough; do echo step >>\$outputs/steps; wc -l <\$outputs/steps >>$PWD/seen; sleep 0.1; done
cat \$inputs/data >\$folder/copy; ln -s \$folder/copy \$outputs/linked
END
        chmod +x md.sh; remuda submit --checkpoint 1s --autosave --input data -- ./md.sh"#,
    );
    lab.site.await_ok("remuda tasks last | grep file:");
    lab.site.stop("worker-1", Signal::KILL);
    lab.site.ok("sleep 1; rm seen");
    lab.site.restart("worker-1");
    lab.site.await_ok("test -s seen");
    lab.site.prints(
        "test $(head -1 seen) -gt 1; touch enough; remuda wait last; remuda cat job:last/0/linked
         remuda logs last --stderr",
        "given\n",
    );
}

#[test]
fn frozen_time_does_not_count_against_the_time_limit() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.ok(
        r#"chmod 777 .; remuda submit --checkpoint 1s --autosave --time-limit 5s --env HERE=$PWD -- \
           sh -c 'touch $HERE/started; until test -e $HERE/go; do date +%N >state; sleep 0.1; done'
           until test -e started; do sleep 0.1; done"#,
    );
    let storage = Frozen::freeze(lab.site.pid("storage-1"));
    lab.site.ok("sleep 6; touch go");
    drop(storage);
    lab.site.ok("remuda wait last");
}

#[test]
fn a_task_that_stops_cleanly_is_saved_with_its_whole_grace() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(
        r#"chmod 777 .; remuda submit --checkpoint 1h --time-request 1s --autosave --grace 60s --env HERE=$PWD -- \
           sh -c 'cat restart && exit; trap "sleep 12; echo resumed >restart; exit 1" TERM
                  touch $HERE/started; sleep 100 & wait'"#,
    );
    lab.site.await_ok("test -e started");
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.restart("worker-1");
    lab.site.prints("remuda wait last; remuda logs last --stdout", "resumed\n");
}

#[test]
fn a_task_that_fails_on_a_torn_save_goes_on_from_the_one_before() {
    let script = r#"chmod 777 .; remuda submit --name md --checkpoint 8s --autosave --env HERE=$PWD -- sh -c '
            if test -e state; then grep whole state; exit; fi
            echo whole >state; until test -e $HERE/tear; do sleep 0.1; done; echo torn >state; sleep 100' >&2
        until remuda tasks md | grep -q file:; do sleep 0.1; done
        touch tear; until remuda cat job:md/0@now/state | grep -q torn; do sleep 0.1; done
        remuda hold md >&2; remuda update md --requeue >&2
        while remuda ls job:md/0@now >&2; do sleep 0.1; done
        remuda get $(remuda tasks md | grep -o 'file:.*') saved >&2; cat saved/scratch/state saved/before/scratch/state >seen
        remuda release md >&2; remuda wait md >&2; remuda logs md --stdout; cat seen
        remuda logs md --stderr 2>&1 | grep -o 'from the save before'"#;
    Cluster::small().prints(script, "whole\ntorn\nwhole\nfrom the save before\n");
}

#[test]
fn a_failure_keeps_the_only_save_and_a_carried_script_has_one_path() {
    let script = r#"chmod 777 .; cat >md.sh <<END; chmod +x md.sh
#!/bin/sh
test -e state && { cat state; exec test -e $PWD/licence; }
echo \$0 >state; touch $PWD/started; sleep 100
END
        remuda submit --name md --checkpoint 1h --time-request 1s --autosave -- ./md.sh >&2
        until test -e started; do sleep 0.1; done; remuda update md --requeue >&2
        remuda wait md >&2 || echo failed; touch licence; remuda retry md --failed --wait >&2; remuda logs md --stdout"#;
    if has(Need::Root) {
        Cluster::small().prints(script, "failed\n/remuda/program/program\n");
    }
}

#[test]
fn a_task_that_never_asks_for_a_save_is_reported() {
    let cluster = Cluster::small();
    cluster.prints(
        "submit --checkpoint 200ms -- sleep 1; remuda logs last --stderr 2>&1 | grep -o 'add --autosave'
         submit --checkpoint 200ms -- sh -c 'sleep 1; remuda checkpoint'; remuda logs last --stderr 2>&1
         submit --checkpoint 200ms --autosave -- sleep 1; remuda logs last --stderr 2>&1 | grep -v namespaces || true",
        "add --autosave\n",
    );
    cluster.says("remuda submit --autosave -- true", 2, "--autosave needs an interval");
}

#[test]
fn a_retry_waits_for_the_last_save_and_can_keep_it_in_spite_of_a_repair() {
    let script = r#"chmod 777 .; remuda submit --name md --checkpoint 1h --time-request 1s --grace 60s --env HERE=$PWD -- \
            sh -c 'cat restart && exit 3; trap "sleep 3; echo saved >restart; remuda checkpoint; exit" TERM
                   touch $HERE/started; sleep 100 & wait' >&2
        until test -e started; do sleep 0.1; done
        remuda cancel md >&2; remuda retry md --cancelled --wait >&2 || remuda logs md --stdout
        remuda retry md --failed --wait -- cat restart >&2 || echo fresh
        remuda retry md --failed --keep-checkpoints --wait -- sh -c 'cat restart; exit 4' >&2 || remuda logs md --stdout
        remuda retry md --failed --wait >&2 || remuda logs md --stdout"#;
    Cluster::small().prints(script, "saved\nfresh\nsaved\nsaved\n");
}
