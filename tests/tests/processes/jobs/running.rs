//! Tests what an owner can do with running tasks: look at their files, change their time, and move them.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::lab::{Equipment, Lab};

/// `running JOB COUNT` waits until so many tasks of a job run.
const RUNNING: &str = r#"running() { until remuda status $1 | grep -q "^running *$2"; do sleep 0.1; done; }
chmod 777 .
"#;

#[test]
fn the_files_of_a_running_task_can_be_read_and_no_link_leads_out() {
    let script = r#"echo secret >outside; remuda submit --name md --env HERE=$PWD -- sh -c 'mkdir -p d/e; seq 500000 >d/e/long
            echo out >$REMUDA_OUTPUTS/md.log; ln -s $HERE/outside link; ln -s $HERE way; mkfifo pipe; touch ready; sleep 100' >&2
        until remuda ls job:md/0@now/ready >&2; do sleep 0.1; done
        remuda ls job:md/0@now | awk 'NR > 1 { print $1, $2 }'
        remuda cat job:md/0@now/md.log; remuda cat job:md/0@now/d/e/long | cmp - <(seq 500000)
        remuda get job:md/0@now/d copy; cmp copy/e/long <(seq 500000); remuda get job:md/0@now/md.log; cat md.log
        for path in link way/outside pipe absent d; do remuda cat job:md/0@now/$path 2>/dev/null || echo refused; done
        remuda cat job:md/0/md.log 2>&1 | grep -o 'job:md/0@now'"#;
    let listed = "d/e/long file\nlink link\nmd.log file\nready file\nway link\n";
    Cluster::small()
        .prints(script, &format!("{listed}out\nout\n{}job:md/0@now\n", "refused\n".repeat(5)));
}

#[test]
fn only_the_owner_and_admins_see_or_move_a_running_task() {
    let site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    site.ok("as anna remuda submit --name md --preemptible -- sh -c 'echo mine >file; sleep 100'");
    site.await_ok("as anna remuda cat job:md/0@now/file | grep mine");
    site.prints("remuda cat job:md/0@now/file", "mine\n");
    // Even those who may read all jobs are refused.
    site.ok("remuda cluster setting members_read_all 1");
    for command in [
        "cat job:md/0@now/file",
        "ls job:md/0@now",
        "update md --requeue",
        "update md --time-limit 1s",
    ] {
        site.says(&format!("as bob remuda {command}"), 1, "belongs to \"anna\"");
    }
    site.ok("remuda update md --requeue");
}

#[test]
fn a_followed_log_goes_on_behind_its_head() {
    let script = r#"chmod 777 .; remuda submit --name md --env HERE=$PWD -- sh -c 'seq 3000000; seq 3000000 >&2; sleep 1; echo LATEST | tee /dev/stderr
            until test -e $HERE/seen; do sleep 0.1; done; echo LAST | tee /dev/stderr; exit 1' >&2
        until remuda logs md/0 --stdout | tail -1 | grep -q LATEST; do sleep 0.2; done
        remuda logs -f md/0 >out 2>err & until grep -q LATEST out && grep -q LATEST err; do sleep 0.1; done
        touch seen; wait $! || true
        cmp out <(seq 3000000; echo LATEST; echo LAST); grep -c -e '^LA' -e 'bytes are missing here' err"#;
    Cluster::small().prints(script, "3\n");
}

#[test]
fn the_time_limit_of_running_tasks_can_rise_and_fall() {
    let script = r#"remuda submit --name more --time-limit 12s -- sleep 14 >&2; remuda submit --name less -- sleep 100 >&2
        running more 1; remuda update more --time-limit 1h >&2
        running less 1; remuda update less --time-limit 1s >&2
        remuda wait less >&2 || remuda tasks less | grep -o time_limit; remuda wait more >&2
        remuda update more --time-limit 2h 2>&1 | grep -o 'retry --time-limit'"#;
    Cluster::small().prints(&format!("{RUNNING}{script}"), "time_limit\nretry --time-limit\n");
}

#[test]
fn the_folder_of_a_task_that_rotates_its_files_can_be_fetched() {
    let script = r#"remuda submit --name md -- sh -c 'echo out >$REMUDA_OUTPUTS/d; mkdir d; touch d/f; n=0
            while :; do n=$((n + 1)); for part in $(seq 20); do echo >$n.$part; done; rm -f $((n - 1)).*; touch ready; done' >&2
        until remuda ls job:md/0@now/ready >&2; do sleep 0.1; done
        remuda get job:md/0@now copy >&2; cat copy/d"#;
    Cluster::small().prints(script, "out\n");
}

#[test]
fn a_task_knows_when_its_time_ends() {
    let script = r#"left='echo $(( (${REMUDA_END_TIME:-$(date +%s)} - $(date +%s) + 1800) / 3600 ))'
        submit --time-limit 5h -- sh -c "$left"; remuda cat job:last/0/stdout
        submit -- sh -c 'echo ${REMUDA_END_TIME-none}'; remuda cat job:last/0/stdout"#;
    Cluster::small().prints(script, "5\nnone\n");
}

#[test]
fn debugging_a_task_that_runs_in_place_says_so() {
    let script = r#"remuda submit --name long --in-place -- sh -c 'mkdir first && sleep 100; true' >&2
        running long 1; until test -e first; do sleep 0.1; done
        remuda debug long/0 --run 2>&1 | grep -o 'both write into'"#;
    Cluster::small().prints(&format!("{RUNNING}{script}"), "both write into\n");
}

#[test]
fn an_urgent_job_preempts_as_many_tasks_as_it_needs_and_they_lose_nothing() {
    let script = r#"remuda submit --name long --array 1-4 --preemptible --checkpoint 1h --time-request 1s --autosave \
            --max-crashes 0 --env HERE=$PWD -- sh -c 'echo start >>starts; trap exit TERM; touch $HERE/began-$REMUDA_TASK
            until test -e $HERE/enough; do sleep 0.1; done; wc -l <starts' >&2
        until test $(ls | grep -c began) = 4; do sleep 0.1; done
        remuda submit --name equal -- true >&2; sleep 2; remuda status equal | grep -o '^state *queued' | xargs
        submit --priority 5 --cpus 2 -- true; touch enough; remuda wait long >&2
        remuda logs long --stdout | sort | xargs; remuda status long --json | grep -o '"lost_attempts": *[0-9]*' | tr -d ' '"#;
    Cluster::small()
        .prints(&format!("{RUNNING}{script}"), "state queued\n1 1 2 2\n\"lost_attempts\":0\n");
}

#[test]
fn no_further_task_is_preempted_on_another_worker_when_the_first_has_gone() {
    let script = r#"remuda submit --name long --array 1-4 --preemptible --env HERE=$PWD -- sh -c '
            trap "echo >>$HERE/stopped; sleep 1.5; exit" TERM; echo >>$HERE/began; sleep 100 & wait' >&2
        until test $(wc -l <began) = 4; do sleep 0.1; done 2>/dev/null; sleep 2
        submit --priority 5 -- sleep 1; wc -l <stopped"#;
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "2", "--slots", "2"]);
    cluster.prints(&format!("{RUNNING}touch began; chmod 666 began\n{script}"), "1\n");
}

#[test]
fn a_requeued_program_below_timeout_is_saved_and_one_that_does_not_save_is_named() {
    let script = r#"long() { name=$1; shift; remuda submit --name $name --checkpoint 1h --time-request 1s --env HERE=$PWD "$@" >&2
            until test -e $name; do sleep 0.1; done; remuda update $name --requeue >&2; remuda wait $name 2>&1 >/dev/null; }
        long saves --autosave -- sh -c 'cat state && exit
            timeout 1000 sh -c "trap \"echo saved >state; exit\" TERM; touch $HERE/saves; sleep 100 & wait"; :' | grep -c repeats || :
        remuda logs saves --stdout
        long never -- sh -c 'mkdir $HERE/never && sleep 100; true' | grep -o 'queued again, and repeats its work'"#;
    let wanted = "0\nsaved\nqueued again, and repeats its work\n";
    Cluster::small().prints(&format!("{RUNNING}{script}"), wanted);
}

#[test]
fn the_last_save_of_a_requeued_task_waits_for_storage() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!(
        r#"{RUNNING}remuda submit --name md --checkpoint 1h --time-request 1s --autosave --env HERE=$PWD -- sh -c '
               cat state && exit; echo saved >state; touch $HERE/started; sleep 1000'
           until test -e started; do sleep 0.1; done"#
    ));
    lab.site.stop("storage-1", Signal::TERM);
    // A save gives up after half a minute.
    lab.site.ok("remuda update md --requeue; sleep 35");
    lab.site.restart("storage-1");
    lab.site.prints("remuda wait md; remuda logs md --stdout", "saved\n");
}

#[test]
fn a_drain_moves_the_tasks_that_can_save_and_leaves_the_others() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!(
        r#"{RUNNING}remuda submit --name md --checkpoint 1h --time-request 1s --env HERE=$PWD -- sh -c 'cat restart && exit
               trap "echo moved >restart; remuda checkpoint; exit" TERM; touch $HERE/started; sleep 100 & wait'
           remuda submit --name plain -- sleep 100; running plain 1; until test -e started; do sleep 0.1; done"#
    ));
    lab.site.says("remuda update plain --requeue", 2, "would lose their work");
    lab.serve("worker-2", "");
    lab.site.prints(
        "remuda nodes drain --requeue worker-1 >&2; remuda wait md; remuda logs md --stdout
         remuda ls job:plain/0@now >&2",
        "moved\n",
    );
}
