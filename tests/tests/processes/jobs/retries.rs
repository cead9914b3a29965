//! Tests what people do after a first run: retry, repair, cancel some tasks, and submit again.

use crate::support::cluster::{Cluster, Frozen};
use crate::support::http::Dashboard;

/// Submits `fit`, in which the samples b and d fail, and `merge`, which waits for it.
const FLOW: &str = r#"
printf 'sample,dose\na,1\nb,2\nc,3\nd,4 mg\n' >sheet; mkdir w
printf '#!/bin/sh\ncase $1 in b) exit 2;; d) exit 3;; esac; echo old $1\n' >w/fit.sh; chmod +x w/fit.sh
remuda submit --reuse --name fit --table sheet --workdir w -- ./fit.sh {sample} >first
remuda submit --name merge --input p=job:fit -- sh -c 'cat $REMUDA_INPUTS/p/*/stdout'
remuda wait merge"#;

fn failed_flow() -> Cluster {
    let cluster = Cluster::small();
    cluster.says(FLOW, 1, "remuda retry fit --failed");
    cluster
}

#[test]
fn a_repair_keeps_the_done_tasks_and_starts_the_jobs_that_wait() {
    let cluster = failed_flow();
    cluster.prints(r"cp -a w old; printf '#!/bin/sh\necho new $* $V\n' >w/fit.sh", "");
    cluster.says("remuda retry fit --failed --wait", 1, "runs the stored program");
    cluster.says("remuda retry fit --failed -- ./none.sh", 2, "none.sh");
    cluster.says(
        "remuda retry fit --failed --exit-code 2 --workdir w --wait",
        0,
        "the whole job is fit",
    );
    cluster.prints("remuda logs last --stdout", "new b\n");
    cluster.says("remuda wait fit", 1, "1 of 4");
    cluster.says(
        "remuda retry fit --failed --env V=x -- sh fit.sh {dose}; remuda wait fit",
        0,
        "2 tasks by version 1",
    );
    for reader in
        ["wait merge; remuda logs merge", "logs fit", "logs fit --follow", "logs $(cat first)"]
    {
        cluster.prints(&format!("remuda {reader} --stdout"), "old a\nnew b\nold c\nnew 4 mg x\n");
    }
    cluster.prints(
        "remuda logs fit/1; remuda accounting fit --csv | cut -d, -f1,11-",
        "new b\ntask,row,version\n0,sample=a dose=1,1\n1,sample=b dose=2,2\n2,sample=c dose=3,1\n\
         3,\"sample=d dose=\"\"4 mg\"\"\",3\n",
    );
    let again = "--reuse --table sheet -- ./fit.sh {sample}";
    cluster.says(&format!("submit --workdir old {again}"), 1, "another version");
    cluster.prints(&format!("run --workdir w {again}"), "new a\nnew b\nnew c\nnew d\n");
    cluster.says("remuda forget fit", 0, "is left, with 3 of 4 tasks done");
}

#[test]
fn a_repair_keeps_to_the_folder_of_its_job() {
    let cluster = failed_flow();
    cluster.prints(
        r"printf '#!/bin/sh\necho other\n' >fit.sh; chmod +x fit.sh; sed s/other/own/ fit.sh >w/fit.sh
          remuda retry fit --failed --wait -- ./fit.sh >&2; remuda logs fit/1", "own\n");
    cluster.says(
        "submit --in-place -- false || remuda retry --failed --workdir w -- last",
        2,
        "leave --workdir out",
    );
}

#[test]
fn failed_tasks_are_shown_by_their_rows() {
    let cluster = failed_flow();
    let rows = "sample=b dose=2\nsample=d dose=\"4 mg\"\n";
    cluster.prints("remuda tasks fit --failed | grep -o 'sample=.*'", rows);
    cluster.prints("remuda report fit | grep 'such as' | grep -o 'sample=[^)]*' | sort", rows);
    cluster.prints(
        "echo =1+1 | submit --each-line - -- true; remuda accounting last --csv | cut -d, -f11",
        "row\n'=1+1\n",
    );
}

#[test]
fn a_name_follows_its_last_submission_also_if_that_is_reused() {
    let cluster = Cluster::small();
    cluster.prints(
        "for it in A B A; do remuda submit --wait --reuse --name fit -- echo $it; done | sort -u | wc -l
         remuda logs fit; remuda logs last; run --input p=job:fit/0/stdout -- sh -c 'cat $REMUDA_INPUTS/p'
         submit --reuse --name other -- echo B; remuda logs other; remuda logs fit",
        "2\nA\nA\nA\nB\nA\n",
    );
    cluster.says("submit --reuse --name thesis -- echo A; ! remuda forget fit", 0, "thesis");
    cluster.prints("remuda forget thesis >&2; remuda logs fit; remuda forget fit >&2", "A\n");
}

#[test]
fn reuse_takes_a_retried_job_but_no_merge_of_a_part_of_it() {
    Cluster::small().prints(
        r#"parts() { remuda submit --wait --reuse --name p --array 0-3 -- sh -c "test {index} != 2 || test -e $PWD/ok && echo x"; }
           merge() { run --reuse --after-any $first --input p=job:p -- sh -c 'wc -l <$REMUDA_PARTS/p'; }
           first=$(parts) || merge 2>said; grep -c 'only 3 of 4 tasks' said
           touch ok; remuda retry p --failed --wait >&2; test $(parts) = $first; merge"#,
        "3\n1\n4\n",
    );
}

#[test]
fn a_cancelled_task_stops_and_the_others_go_on() {
    let cluster = Cluster::small();
    cluster.prints(
        r#"remuda submit --name a --array 0-7 -- sh -c "echo \$\$ >$PWD/pid{index}; until test -e $PWD/go; do sleep 0.05; done; echo {index}" >&2
           remuda submit --name a/2 --hold -- true >&2; until test -s pid1; do sleep 0.05; done
           remuda cancel a/1,6-7 a/2 >&2; while kill -0 $(cat pid1); do sleep 0.05; done
           touch go; remuda wait a || remuda logs a --stdout | xargs
           remuda retry a --cancelled >&2; remuda wait a; remuda logs a --stdout | xargs"#,
        "0 2 3 4 5\n0 1 2 3 4 5 6 7\n",
    );
    assert_eq!(cluster.job("a/2")["state"], "cancelled");
    cluster.says("remuda cancel a/3", 0, "had ended already");
    cluster.says("remuda cancel a/5-3", 2, "it is empty");
    cluster.says("! remuda cancel a/8", 0, "no task 8");
}

#[test]
#[ignore = "make test-long"]
fn a_job_with_many_scattered_cancellations_ends() {
    let cluster = Cluster::small();
    cluster.says(
        "remuda submit --name a --hold --noop --array 0-199999
         remuda cancel a/0-199999:2; remuda release a; remuda wait a",
        1,
        "cancelled",
    );
    let job = cluster.job("a");
    assert!(job["done"] == 100_000 && job["cancelled"] == 100_000, "{job}");
}

#[test]
fn retries_with_stored_descriptions_add_up_also_while_storage_is_away() {
    let cluster = Cluster::small();
    cluster.prints(
        r#"remuda submit --name a --array 0-2 --env LONG=$(seq -s, 2000) -- sh -c 'exit ${CODE:-$REMUDA_INDEX}' >&2
           remuda submit --name b --after a -- echo merged >&2
           for code in 1 2; do remuda wait b || remuda retry a --failed --exit-code $code --env CODE=0 >&2; done
           remuda wait b; remuda logs b"#,
        "merged\n",
    );
    let _away = Frozen::freeze(cluster.tier("storage")[0].pid.expect("the node runs"));
    assert_eq!(cluster.job("a")["done"], 3);
    cluster.says("remuda tasks a; remuda wait a", 0, "2 tasks by version 2");
}

#[test]
fn old_files_are_named_and_can_be_left_out() {
    let cluster = Cluster::small();
    cluster.says(
        "mkdir w; echo 1 | tee w/old.bam w/edit.bam; submit --workdir w --output '*.bam' -- true",
        0,
        "old.bam",
    );
    for start in ["--workdir .", "--in-place"] {
        let task = "cp -p edit.bam was; echo 2 >edit.bam; touch -r was edit.bam; touch new.bam";
        cluster.prints(
            &format!(
                "(cd w; submit {start} --only-changed --output '*.bam' -- sh -c '{task}')
                      remuda ls job:last/0 | grep -o '^.*bam'"
            ),
            "edit.bam\nnew.bam\n",
        );
    }
    cluster.says("submit --workdir w --only-changed --output '*.bam' -- true", 0, "nothing new");
}

#[test]
fn a_notice_reaches_the_user_once_with_its_number_of_tasks() {
    Cluster::small().prints(
        "(submit --array 0-4 --output {index}.bam -- touch 0.bam 3.bam; remuda report last) 2>&1 | grep -o '3 tasks.*'",
        &"3 tasks, such as task 1: nothing in the working folder matches --output {index}.bam\n".repeat(2),
    );
}

#[test]
fn a_notice_is_no_part_of_the_streams_or_files_of_a_done_task() {
    Cluster::small().prints(
        r#"submit --name a --array 0-1 --output none --reuse=rows -- sh -c 'printf own >&2'
           submit --input a=job:a -- sh -c 'cat {input:a}/0/stderr; echo; ls -A {input:a}/0/'; remuda logs last --stdout
           remuda get job:a/0 got; ls -A got; remuda logs a/1 2>&1 | grep -o 'own\|.unmatched_output. task 1'
           submit --name a --array 0-2 --output none --reuse=rows -- sh -c 'printf own >&2'
           remuda logs a 2>&1 | grep -c unmatched_output
           submit --output '.remuda*' -- sh -c 'echo mine >.remuda-notices'; remuda cat job:last/0/.remuda-notices.1
           top=$PWD; mkdir project; cd project
           remuda run --cluster $top/.remuda 'sleep 600 & echo {}' ::: item 2>&1 | grep -o '.killed_processes. "item"'"#,
        "own\nstderr\nstderr\nown\n[unmatched_output] task 1\n3\nmine\n[killed_processes] \"item\"\n",
    );
}

#[test]
fn output_through_another_process_is_whole_or_has_a_notice() {
    let cluster = Cluster::small();
    cluster.prints(
        "run --array 1-4 -- bash -c 'exec > >(sleep 0.1; tee /dev/null); seq 1000' 2>said | wc -l
         grep -c killed said || true",
        "4000\n0\n",
    );
    cluster.says("submit -- bash -c 'seq 9; sleep 100 &'", 0, "[killed_processes]");
}

#[test]
fn a_file_of_a_process_without_the_streams_is_whole_or_has_a_notice() {
    let cluster = Cluster::small();
    cluster.prints(
        "submit --name late --output z -- bash -c 'exec &>/dev/null; seq 1000 > >(sleep 0.1; cat >z)'
         remuda cat job:late/0/z | wc -l",
        "1000\n",
    );
    cluster.says("submit -- bash -c 'sleep 100 &>/dev/null &'", 0, "output may be incomplete");
    cluster.prints(
        "run -- bash -c 'setsid sleep 100 &>/dev/null & sleep 0.1' 2>&1 | grep -c killed || true",
        "0\n",
    );
}

#[test]
fn shared_results_have_an_ordered_list_and_no_task_changes_them() {
    let cluster = Cluster::small();
    cluster.prints(
        "submit --name p --array 0-11 -- echo {index}
         run --array 1-2 --at-most 1 --input p=job:p -- sh -c 'cd $REMUDA_INPUTS/p
           xargs -I% cat %/stdout <$REMUDA_PARTS/p | xargs; sed -i s/1/x/ 1/stdout; rm -f 2/stdout; true'",
        &"0 1 2 3 4 5 6 7 8 9 10 11\n".repeat(2),
    );
    cluster.stop();
    cluster.prints("! grep $PWD /proc/mounts", "");
}

#[test]
fn a_second_retry_of_the_same_tasks_changes_no_done_result() {
    failed_flow().prints(
        r#"remuda retry fit --failed -- sh -c 'test {sample} = b || sleep 100; echo slow' >slow
           until remuda status fit | grep -q 'done *3'; do sleep 0.05; done
           remuda retry $(cat first) --failed --wait -- echo fast 2>&1 | grep -c 'retried before'
           remuda logs fit --stdout; remuda cancel $(cat slow) >&2"#,
        "1\nold a\nslow\nold c\nfast\n",
    );
}

#[test]
fn of_two_open_retries_the_first_done_outcome_counts_for_good() {
    failed_flow().prints(
        r#"retry() { remuda retry $(cat first) --failed -- sh -c "until test -e $PWD/$1-{sample}; do sleep 0.05; done; echo $1"; }
           has_done() { until remuda status $1 | grep -q "done *$2"; do sleep 0.05; done; }
           one=$(retry one); two=$(retry two)
           touch two-b; has_done $two 1; touch one-d; has_done $one 1
           remuda wait merge; remuda logs merge --stdout | xargs
           read_all() { remuda submit --reuse --wait --input p=job:fit -- true; }
           reader=$(read_all); time=$(remuda status fit | grep time)
           touch one-b; remuda wait $one; remuda logs fit --stdout | xargs
           sleep 1; test $reader = $(read_all); test "$time" = "$(remuda status fit | grep time)"
           touch two-d; remuda wait $two; remuda logs fit --stdout | xargs"#,
        &"old a two old c one\n".repeat(3),
    );
}

#[test]
fn a_cancelled_retry_hides_no_failure_and_its_output_keeps_its_place() {
    let cluster = failed_flow();
    cluster.says(
        r#"remuda retry fit --failed --exit-code 2 -- sh -c "echo begun; touch $PWD/runs; sleep 100"
           until test -e runs; do sleep 0.05; done; remuda cancel fit/1"#,
        0,
        "task 1 is sample=b dose=2",
    );
    cluster.says("remuda wait fit", 1, "failed: 1 of 4");
    cluster.prints(
        "until remuda logs fit/1 | grep begun >&2; do sleep 0.05; done; remuda logs fit --stdout",
        "old a\nbegun\nold c\n",
    );
}

#[test]
fn a_user_hears_if_an_input_is_not_what_its_name_suggests() {
    let cluster = failed_flow();
    cluster.says(
        "remuda cancel merge; submit --name fit -- true; remuda retry merge --cancelled",
        0,
        "although \"fit\" now means",
    );
    cluster.says(
        "remuda retry $(cat first) --failed -- true; remuda wait merge; remuda forget $(cat first)
         submit --after fit -- true",
        0,
        "the other tasks were forgotten",
    );
}

#[test]
fn reuse_takes_no_result_of_a_forgotten_repair_or_of_an_edited_program() {
    let cluster = failed_flow();
    cluster.prints(
        "count() { run --reuse --after-any fit --input p=job:fit -- sh -c 'wc -l <$REMUDA_PARTS/p'; }
         remuda retry fit --failed -- echo {sample} >&2; remuda wait merge; count; remuda forget fit >&2; count
         count 2>&1 | grep -c 'nothing new runs'", "4\n2\n1\n");
    cluster.prints(
        "remuda submit --hold --reuse --in-place -- w/fit.sh a >&2; sed -i s/old/new/ w/fit.sh
         remuda release last >&2; remuda wait last 2>&1 | grep -c 'program has changed'
         sed -i s/new/old/ w/fit.sh; run --reuse --in-place -- w/fit.sh a",
        "1\nold a\n",
    );
}

#[test]
fn a_report_names_the_limit_that_a_task_has_reached() {
    Cluster::small().prints(
        "remuda submit --hold --name a --array 0-1 --time-limit 1s -- sleep {index}00 >&2
         remuda cancel a/0 >&2; remuda release a >&2
         remuda wait a || remuda retry a --cancelled --time-limit 1h --wait >&2
         remuda report a | grep -o -- '--time-limit [^ ]*' | sort -u",
        "--time-limit 2s\n",
    );
}

#[test]
fn the_reason_of_lost_attempts_reaches_the_user() {
    let cluster = Cluster::small();
    cluster.allow_warning("the folder of a task cannot be made");
    cluster.says(
        "tasks=$(find .remuda/worker-1 -name tasks); mv $tasks away; remuda submit -- true
         until remuda status last | grep -q 'lost *[1-9]'; do sleep 0.05; done
         mv away $tasks; remuda wait last",
        0,
        "the last reason: cannot make the task's folder",
    );
}

#[test]
fn a_reused_job_that_is_unfinished_says_which_limits_it_keeps() {
    Cluster::small().says(
        "remuda submit --reuse --hold --time-limit 1s -- true; remuda submit --reuse --time-limit 1h -- true",
        0,
        "it keeps its own --time-limit;",
    );
}

#[test]
fn a_retry_without_its_first_job_is_no_input() {
    let cluster = Cluster::small();
    cluster.says(
        "first=$(remuda submit --name fit -- false); remuda wait fit || remuda retry fit --failed --wait -- true
         remuda forget $first; remuda submit --input job:fit -- true",
        1,
        "first job was forgotten",
    );
    let dashboard = Dashboard::of(&cluster, &[]);
    for route in ["/api/v1/jobs/fit", "/api/v1/jobs/fit/wait"] {
        assert!(
            dashboard
                .ask(&format!("GET {route}"), "")
                .body
                .contains("the other tasks were forgotten"),
            "{route}"
        );
    }
}

#[test]
fn reuse_compares_scripts_by_absolute_paths_and_names_newer_secrets() {
    let cluster = Cluster::small();
    cluster.prints(
        r#"mkdir w; printf '#!/bin/sh\n%s\n' $PWD/one >w/sent; chmod +x w/sent
           all() {
             run --reuse -- $PWD/one; run --reuse -- sh -c "cd $PWD && sh two.sh|cat"
             run --reuse -- w/sent; run --reuse --workdir w -- sh sent
           }
           for it in A B; do
             printf '#!/bin/sh\necho %s\n' $it | tee one >two.sh; chmod +x one; all; all
           done 2>said | uniq -c | xargs; grep -c 'nothing new runs' said"#,
        "8 A 8 B\n8\n",
    );
    cluster.prints(
        "again() { submit --name h --reuse=rows $@ -- sh $PWD/two.sh; }; echo echo A >two.sh
         remuda submit --name h --reuse=rows --hold -- sh $PWD/two.sh >&2; echo echo B >two.sh
         remuda release h >&2; remuda wait h; echo echo A >two.sh; again; remuda logs h",
        "A\n",
    );
    cluster.prints(
        "again() { submit $@ --secret S -- true 2>&1 | grep -c 'S was set again' || true; }
         echo 1 | remuda secret set S >&2; again --reuse; again --reuse; again --name s --reuse=tasks
         echo 2 | remuda secret set S >&2; again --reuse; first=$(remuda status s --json | cut -d '\"' -f 4)
         for array in 5-5 0-1 0-2; do again --name s --reuse=tasks --array $array; done
         remuda forget $first >&2; for array in 0-2 0-3; do again --name s --reuse=tasks --array $array; done
         for last in 1 2; do again --name s --reuse=tasks --env OTHER=1 --array 0-$last; done",
        "0\n0\n0\n1\n0\n1\n1\n1\n1\n0\n0\n",
    );
}
