//! Tests the course of a run on a cluster: its paths and programs, and its ends and beginnings.

use crate::support::cluster::Cluster;

/// Tasks and the script share `$TOP/marks`. `try` prints whether a run works, or else the flags of its hint.
const FUNCTIONS: &str = r#"mkdir -m 777 $TOP/marks $TOP/home; export HOME=$TOP/home
try() { run "$@" 2>$TOP/said >$TOP/out && echo works || { grep -o '`--[^`]*' $TOP/said || echo fails; } | tr -d '`' | xargs; }
stored() { grep -rhoa -D skip 'MARK[a-z]*' $TOP/.remuda/storage-1 | sort -u | xargs; }
"#;

#[track_caller]
pub(super) fn prints(inputs: &str, script: &str, wanted: &str) {
    let cluster = Cluster::start(&[
        "--masters",
        "1",
        "--storage",
        "1",
        "--workers",
        "1",
        "--slots",
        "2",
        "--inputs",
        inputs,
    ]);
    let script = format!("{FUNCTIONS}{script}");
    super::project::prints(&cluster, "--cluster $PWD --allow-missing $PWD/marks", &script, wanted);
}

/// The second worker has no FUSE.
#[track_caller]
pub(super) fn prints_on_both_workers(script: &str, wanted: &str) {
    for inputs in ["auto", "materialise"] {
        prints(inputs, script, wanted);
    }
}

#[test]
fn tasks_have_the_paths_the_language_and_the_time_zone_of_the_shell() {
    prints_on_both_workers(
        r#"mkdir '../my data' deep; echo é >'../my data/a'; export TZ=XYZ-9
        work='sha256sum {}; echo $PWD $HOME; realpath deep; cd deep; wc -m <{}; date -d @0 +%H; echo {} | cut -d/ -f2'
        run "$work" ::: "$TOP/my data/a" 2>&1 | diff - <(remuda run "$work" ::: "$TOP/my data/a")
        LC_ALL=C.UTF-8 run 'wc -m <{}; date -d @0 +%H' ::: '../my data/a' | xargs"#,
        "2 09\n",
    );
}

#[test]
fn a_venv_runs_by_its_path_and_from_the_path_of_the_shell() {
    prints(
        "auto",
        r#"for venv in .venv $HOME/.envs/a; do
            /usr/bin/python3 -m venv --without-pip $venv; echo "word = '${venv##*/}'" >$(echo $venv/lib/*/site-packages)/module.py
            printf '#!%s/bin/python\nimport module; print(module.word)\n' $(realpath $venv) >$venv/bin/tool; chmod +x $venv/bin/tool
        done
        run .venv/bin/tool ::: a 2>&1; run '. .venv/bin/activate; tool' ::: a 2>&1
        PATH=$HOME/.envs/a/bin:$PATH; run tool ::: 1 2 3 2>&1 | xargs; find . $HOME -name __pycache__ | wc -l
        try touch $HOME/.envs/a/{} ::: new | cut -d' ' -f1"#,
        ".venv\n.venv\na a a\n0\n--include\n",
    );
}

#[test]
fn a_note_names_a_program_of_the_active_venv_only_in_place() {
    prints(
        "auto",
        r#"mkdir -p ../venv/bin; cp /bin/true ../venv/bin/cat; touch a
        notes() { VIRTUAL_ENV=$TOP/venv PATH=$TOP/venv/bin:$PATH run "$@" ::: a 2>&1 | grep -c other_program || :; }
        notes cat; notes --in-place 'cat {} | wc'; notes --in-place --env PATH cat"#,
        "0\n1\n0\n",
    );
}

#[test]
fn functions_travel_with_the_command_and_with_items() {
    prints(
        "auto",
        r#"echo near >a; f() { g; }; g() { cat a; }; export -f f g
        run -k ::: 'f 1' 'echo other'; run --env f ::: f; run {1} {2} ::: f ::: 1"#,
        "near\nother\nnear\nnear\n",
    );
}

#[test]
fn tasks_wait_for_a_killed_run_and_its_resumption_serves_their_items() {
    prints(
        "auto",
        r#"mkdir ../data; for it in a b c; do echo $it >../data/$it; done
        work="echo >>$TOP/marks/ran; until test -e $TOP/marks/go; do sleep 0.1; done; cat {} >>log"
        remuda run $WHERE "$work" ::: ../data/* & await test -e ../marks/ran; kill -9 $!; wait $! || touch ../marks/go
        run --resume "$work" ::: ../data/*; run --resume "$work" ::: ../data/*; sort log | xargs; wc -l <../marks/ran"#,
        "a b c\n3\n",
    );
}

#[test]
fn a_signal_ends_a_run_whose_upload_waits_for_storage() {
    prints(
        "auto",
        r#"storage=$(remuda dev status --dir ../.remuda | awk '$1 == "storage-1" { print $2 }'); echo a >a
        remuda run $WHERE "touch $TOP/marks/begun; until test -e $TOP/marks/go; do sleep 0.1; done; cat {}" ::: a 2>../said &
        await test -e ../marks/begun; kill -STOP $storage; touch ../marks/go; sleep 0.5
        kill $!; sleep 0.5; kill -CONT $storage; wait $! || echo $?"#,
        "143\n",
    );
}

#[test]
fn a_program_that_walks_the_workers_disk_gets_no_file_and_fails_no_task() {
    prints(
        "auto",
        r#"echo MARKunread >a; mkdir ../other
        run "touch $TOP/marks/begun; until test -e $TOP/marks/go; do sleep 0.05; done; echo {}" ::: works &
        await test -e ../marks/begun; grep -rlsa -D skip MARK $TOP/.remuda || :; touch ../marks/go; wait $!; stored"#,
        "works\n\n",
    );
}

#[test]
fn a_waiting_resume_does_not_write_over_an_edit() {
    prints(
        "auto",
        r#"echo old >a; work="echo new >{}; touch $TOP/marks/begun; until test -e $TOP/marks/go; do sleep 0.05; done"
        run "$work" ::: a & await test -e $TOP/marks/begun
        run --resume "$work" ::: a 2>../said & second=$!; await grep -q waiting ../said
        echo edit >a; touch $TOP/marks/go; wait $second || echo $?; wait; cat a"#,
        "1\nedit\n",
    );
}

#[test]
fn groups_do_not_mix_the_values_of_a_parameter() {
    prints(
        "auto",
        "touch a; run -X --param rate=1,2 --each-file a echo {rate} {file} 2>&1 | grep -c 'several values'; run -n2 --param rate=1,2 echo {rate}",
        "1\n1 2\n",
    );
}

#[test]
fn late_items_of_a_pipe_see_the_folder_as_it_is_then() {
    prints(
        "auto",
        r#"echo old >x1; echo gone >x2
        { echo a; await test -s a; echo new >x1; rm x2; echo more >x3; echo b; } | run 'cat x* >{}'; cat a b | xargs"#,
        "old gone new more\n",
    );
}

#[test]
fn a_late_item_sees_a_change_that_has_kept_size_and_time() {
    prints(
        "auto",
        r#"items() { for text in A B; do echo $text >data; touch -d 2020-01-01 data; echo data; await test -e $text; done; }
        items | run 'cat {}; touch $(cat {})'"#,
        "A\nB\n",
    );
}

#[test]
fn a_finished_task_behind_an_interrupted_one_does_not_run_again() {
    prints(
        "auto",
        r#"work='test {} != a || test -e go || sleep 600; sed -i s/^/x/ {}; echo {}; echo {} >&2'; echo 1 | tee a b c >../out
        remuda run $WHERE -k "$work" ::: a b c >../out 2>../said & await grep -q x c; kill $!; wait $! || true
        touch go; run -k --tag --resume "$work" ::: a b c >>../out 2>../said; cat ../out a b c | xargs; tail -1 ../said | xargs"#,
        "a a b b c c x1 x1 x1\nc c\n",
    );
}

#[test]
fn the_order_holds_through_any_two_ends_of_a_run() {
    prints(
        "auto",
        r#"export MARKS=$TOP/marks
        work='echo >>$MARKS/{}; test {} != a || until test -e $MARKS/go; do sleep 0.1; done; echo {}'
        stop() { remuda run $WHERE --env MARKS -k "${@:2}" "$work" ::: a b c >>../out 2>../said & await test -e $MARKS/c; sleep 2; kill -$1 $!; wait $! || true; }
        for signals in "TERM KILL" "KILL TERM"; do
            set -- $signals; rm -f ../out $MARKS/*; stop $1; stop $2 --resume
            touch $MARKS/go; run --env MARKS -k --resume "$work" ::: a b c >>../out
            run --env MARKS -k --resume "$work" ::: a b c >>../out; xargs <../out; cat $MARKS/[bc] | wc -l
        done"#,
        "a b c\n2\na b c\n2\n",
    );
}

#[test]
fn an_interrupted_run_in_place_ends_after_its_tasks() {
    prints(
        "auto",
        r#"remuda run $WHERE --in-place 'trap "sleep 2; echo last >{}; exit" TERM; touch {}; sleep 600' ::: a 2>../said &
        await test -e a; kill $!; wait $! || cat a"#,
        "last\n",
    );
}

#[test]
fn a_run_waits_for_the_tasks_that_a_killed_one_has_left_in_place() {
    prints(
        "auto",
        r#"work='test -e {} && { echo new >>{}; exit; }; trap "sleep 1; echo cancelled >>{}; exit" TERM; touch {}
            until test -e go; do sleep 0.1; done; echo old >>{}'
        leave() { rm -f a go ../said; remuda run $WHERE --in-place "$work" ::: a & await test -e a; kill -9 $!; wait $! || :; }
        again() { remuda run "$@" "$work" ::: a 2>../said & await grep waiting ../said; }
        leave; again $WHERE --in-place; touch go; wait $!; xargs <a
        leave; again; eval "$(cut -d'`' -f2 ../said)" >&2; wait $!; xargs <a
        leave; again; kill $!; wait $! || touch go; remuda run --resume "$work" ::: a 2>../said || grep -c 'resume it with' ../said
        remuda run --cluster $TOP/.remuda --in-place --resume "$work" ::: a 2>&1; xargs <a
        run --in-place "$work" ::: a 2>&1; find $TOP/state -name '*.writer'"#,
        "old new\ncancelled new\n1\nold\n",
    );
}

#[test]
fn a_run_that_sleeps_through_sweeps_sends_its_files_again() {
    let cluster = Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]);
    cluster.allow_warning("they stay until the next round agrees");
    // The run may stop when an answer has passed its check, and has not left yet. That costs its task an attempt.
    cluster.allow_warning("a block cannot be read");
    cluster.allow_warning("the task could not read one of its files");
    super::project::prints(
        &cluster,
        "--cluster $PWD",
        r#"for name in a b c d; do head -c 30M /dev/urandom >$name; done
        remuda run $WHERE -k 'cat {} | wc -c' ::: a b c d >../out 2>../said &
        until test $(du -sm $TOP/.remuda/storage-1 2>&- | cut -f1) -gt 20; do sleep 0.005; done; kill -STOP $!
        for round in 1 2 3; do remuda ring sweep --wait $WHERE >&2; done
        kill -CONT $!; wait $!; cut -d' ' -f1 ../out | uniq -c | xargs"#,
        "4 31457280\n",
    );
}

#[test]
fn a_note_names_a_task_in_place_that_has_started_again_after_an_outage() {
    prints(
        "auto",
        r#"work='echo {} >>log; test {} = a -o -e once || { touch once; kill -KILL $PPID; sleep 9; }'
        run --in-place -j1 "$work" ::: a b 2>&1 | grep -o 'for .* started again'; sort log | xargs"#,
        "for \"b\" started again\na b b\n",
    );
}

#[test]
fn resume_fetches_what_the_cluster_has_done_since_the_run_was_killed() {
    prints(
        "auto",
        r#"work="echo >>$TOP/marks/ran; until test -e $TOP/marks/go; do sleep 0.1; done; echo {} | tee {}"
        remuda run $WHERE "$work" ::: a b c & await test -e $TOP/marks/ran; kill -9 $!; wait $! || touch $TOP/marks/go
        run -k --resume "$work" ::: a b c d | xargs; cat * | xargs; wc -l <$TOP/marks/ran"#,
        "a b c d\na b c d\n4\n",
    );
}

#[test]
fn a_command_that_reads_an_unsent_variable_does_not_run() {
    prints(
        "auto",
        r#"printf 'b\na\n' >a; export SUFFIX=.sorted
        echo 'sh inner' >outer; echo 'echo ${SUFFIX:-none}' >inner; echo 'import os; os.getenv("SUFFIX")' >a.py
        mkdir code; echo 'bash "$(dirname "$0")/deep.sh"' >code/start.sh; cp inner code/deep.sh
        echo 'import a' >b.py; echo 'SUFFIX=set' >settings; echo '. ./settings; echo $SUFFIX' >sets.sh
        show() { echo $SUFFIX; }; export -f show
        refused() { ! run "$@" 2>../said && grep -o -m1 -- 'with --env SUFFIX' ../said; }
        { refused 'sort {} >{}$SUFFIX' ::: a; refused --in-place 'sort {} >{}$SUFFIX' ::: a; refused sh outer ::: 1
          refused python3 a.py ::: 1; refused show ::: 1; refused ::: 'echo $SUFFIX'; refused sh ::: inner
          refused sh code/start.sh ::: 1; refused python3 -m b ::: 1; refused --dry-run sh outer ::: 1; } | wc -l
        run --env SUFFIX 'sort {} >{}$SUFFIX' ::: a; cat a a.sorted | xargs
        run 'SUFFIX={} sh outer' ::: own; run -q echo '$SUFFIX' ::: text; run wc -l ::: inner
        run sh sets.sh ::: 1; env -u SUFFIX remuda run $WHERE sh outer ::: 1"#,
        "10\nb a a b\nown\n$SUFFIX text\n1 inner\nset\nnone\n",
    );
}

#[test]
fn a_killed_job_does_not_go_on_with_an_edited_script_or_beside_a_fresh_run() {
    prints(
        "auto",
        r#"echo "echo old \$1 >>log; touch $TOP/marks/\$1; until test -e $TOP/marks/go; do sleep 0.05; done" >work
        killed() { rm -f ../marks/* log; remuda run $WHERE sh work ::: a b c & await test -e ../marks/b; kill -9 $!; wait $! || :; }
        killed; sed -i s/old/new/ work; touch ../marks/go; run --resume sh work ::: a b c; sort log | xargs
        killed; echo : >work; run sh work ::: a b c; remuda jobs $(echo $WHERE | cut -d' ' -f1,2) | grep -c 'queued\|running' || :"#,
        "new a new b new c\n0\n",
    );
}
