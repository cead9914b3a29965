//! Tests runs on this machine, without a cluster of the user's.

use cluster_tests::needs::{Need, has};

use crate::support::closed_site::Site;
use crate::support::small_disk::SmallDisk;

#[track_caller]
fn prints(script: &str, wanted: &str) {
    super::project::prints(&Site::empty().home, "", script, wanted);
}

#[test]
fn tasks_have_this_shell_and_no_other_command_finds_their_cluster() {
    prints(
        r#"export WORD=confidential TMPDIR=$PWD; ulimit -Sn 333; umask 027; twice() { echo $1$1; }; export -f twice
        run 'echo ${#WORD} $(ulimit -n) $(umask) ${PWD##*/} ${TMPDIR##*/} $(twice {})' ::: a 2>&1
        run -kj1 "remuda run -k twice ::: {} c" ::: b 2>&1
        run 'remuda jobs --cluster local --unfinished | wc -l; remuda jobs 2>&1 | grep -c "none runs"; ! grep -rs $WORD' ::: $TOP/state
        run -j12 'touch {}; until test $(ls | wc -l) = 12; do sleep 0.1; done' ::: {1..12} 2>&1"#,
        "12 333 0027 project project aa\nbb\ncc\n2\n1\n",
    );
}

#[test]
fn items_come_from_all_sources() {
    prints(
        r#"printf '\357\273\277a\r\nb\r\n\r\n' >list; printf 's;n\r\nx;1\r\n' >sheet
        show() { run --dry-run "$@" 2>&1 | paste -sd,; }
        show e ::: 1 2 :::: list; show e {2}{1} ::: 1 2 :::+ x y; show --table sheet --param k=1..2 e {s}{k}
        show --each-file 'l*' e {stem} {dir}; show --array 1,5 e {index}; show --param k=7 e {k} {} <list
        printf 'a b\0' | show -0 e; printf 'a\tb' | show --colsep '\t' e {2}; show ::: 'a | b'
        printf 'Title\nS,N\ny,2\n' | run --dry-run --table - e {s} {n}
        seq 3 | show -n2 e -{}; seq 4 | show -Xj2 e; show -n0 e f ::: 1; run e 2>&1
        seq -f %040g 9000 | run -X echo | wc -w; show -m e | grep -c -e '-X gives'; show -C '||' e | grep -c 'empty text'
        touch $'\xe9.doc'; run --each-file '*.doc' echo 2>&1 | od -An -tx1 -N1; show --each-file ./ e
        run --each-file '*.none' e 2>&1 | grep -c 'no file'; run --each-file '*.none' e; run --each-file absent e || echo $?
        ln -s nowhere a.link; show --each-file '[^b].link' e
        for it in '**' 's{1..2}*'; do run --each-file "$it" e || echo $?; done | xargs"#,
        "e 1 a,e 1 b,e 2 a,e 2 b\ne x1,e y2\ne x1,e x2\ne list .\ne 1,e 5\ne 7 a,e 7 b\ne 'a b'\ne b\na | b\ne y 2\ne -1 -2,e -3\ne 1 2,e 3 4\ne f\n9000\n1\n1\n e9\ne .\n1\n2\ne a.link\n2 2\n",
    );
}

#[test]
fn output_is_whole_and_comes_as_early_as_asked() {
    prints(
        r#"{ echo a; await test -s out; echo b; } | run echo >out; cat out
        run -kj2 --tag 'touch {}; until test -e 2; do sleep 0.3; done; echo x' ::: 1 2
        run --line-buffer 'printf "c\nd"; until test -s live; do sleep 0.1; done; echo' ::: e >live; cat live
        run -j2 'yes {} | head -c 20M' ::: f g | uniq -c | sort | xargs
        run -j1 'echo {}; sleep {}' ::: 0 600 | head -1"#,
        "a\nb\n1\tx\n2\tx\nc\nde\n10485760 f 10485760 g\n0\n",
    );
}

#[test]
fn a_failure_is_named_and_resume_runs_only_what_is_not_done() {
    prints(
        r#"work='echo {} >>ran; cat {}'; touch a c
        run -j1 "$work" ::: a b c 2>said || echo $? $(tail -1 said)
        touch b; run -j1 --resume "$work" ::: a b c a; xargs <ran; rm ran
        run -j1 --halt now,fail=1 "$work" ::: a x c 2>said || xargs <ran
        run --timeout 0.2 sleep ::: 600 2>&1 | grep -c time_limit
        run 'echo >>once; kill -9 $PPID; :' ::: a 2>said || wc -l <once"#,
        "1 error: 1 of 3 tasks failed: b: exit code 1: cat: b: No such file or directory\na b c b a\na x\n1\n1\n",
    );
}

#[test]
fn tasks_end_with_their_run_and_resume_goes_on() {
    prints(
        r#"work='echo {} >>ran; test -e {} || { echo $$ >pid; exec sleep 600; }; echo {}'
        for signal in TERM KILL; do
            rm -f *; touch a c; remuda run -j1 "$work" ::: a b c >out &
            await test -s pid -a -s out; sleep 0.5; kill -$signal $!; wait $! || echo $?
            await test ! -e /proc/$(cat pid); await has_no_servers
            touch b; run -j1 --resume "$work" ::: a b c >out; xargs <ran
        done"#,
        "143\na b b c\n137\na b b c\n",
    );
}

#[test]
fn a_run_waits_until_the_tasks_of_a_killed_run_have_stopped() {
    prints(
        r#"work='test -e {} && { echo new >>{}; exit; }; trap "sleep 2; echo old >>$PWD/a; exit 1" TERM; touch {}; sleep 600 & wait'
        for flag in --resume -k; do
            remuda run "$work" ::: a & await test -e a; sleep 0.5; kill -9 $!; wait $! || :
            run $flag "$work" ::: a 2>said; xargs <a; rm a
        done; find $TOP/state -name '*.writer'"#,
        "old new\nold new\n",
    );
}

#[test]
fn no_item_and_no_part_of_one_is_left_out() {
    prints(
        r#"echo a,b >list
        run --dry-run -Xj1 e {1} ::: a b c; run --dry-run -Xj1 e {2}-{1} ::: a b ::: c
        run --dry-run --colsep , --each-line list --each-file 'l*' e {line} {2} {file}
        run --param n=1 echo {n} {} </dev/null || echo $?
        run -j1 --halt now,fail=1 --array 5-6 'echo $REMUDA_INDEX {}' | xargs; run A=1 ::: id || echo $?
        run 'yes {} | head -c 20M >&2' ::: a 2>&1 | wc -c"#,
        "e a b c\ne c-a c-b\ne 'a,b' b list\n2\n5 5 6 6\n2\n20971520\n",
    );
}

#[test]
fn a_job_of_a_run_shows_its_command_and_is_not_retried() {
    prints(
        r#"{ echo a; await grep -q . said; await sh -c 'remuda status --cluster local | grep "state.*failed"'
          remuda status --cluster local | tail -1 >shown; remuda retry --failed --cluster local last 2>refused || :
        } | run 'cat {} >{.}.out' 2>said || cat shown; grep -c -e --resume refused"#,
        "command  cat {} >{.}.out\n1\n",
    );
}

#[test]
fn the_index_counts_through_all_jobs_of_a_run_and_stays_after_a_resume() {
    prints(
        r#"printf '#!/bin/sh\ntest -e $1 && echo $1$REMUDA_INDEX\n' >script; chmod +x script; touch b d
        run -k ./script ::: a b c d 2>/dev/null | xargs; touch a c; run -k --resume ./script ::: a b c d | xargs
        run -j1 --halt now,fail=1 ./script ::: a b c | xargs; run -k --array 3,7 'echo $REMUDA_INDEX={}' | xargs"#,
        "b1 d3\na0 c2\na0 b1 c2\n3=3 7=7\n",
    );
}

#[test]
fn a_low_limit_of_open_files_gives_fewer_slots_and_loses_no_task() {
    prints(
        r#"ulimit -n 256; seq 60 | run -j0 'sleep 0.2; echo' 2>said | wc -l; cut -d, -f1 said"#,
        "60\nnote: [fewer_slots] only 13 tasks run at once instead of 250\n",
    );
}

#[test]
fn the_hint_for_a_lone_redirection_is_a_command_that_works() {
    prints(
        r#"echo x >a; run 'wc -l {}' '>' {}.o ::: a 2>said || eval "$(sed -n 's/.*one word: remuda //p' said) ::: a"; cat a.o
        run 'f={};' 'echo "$f"' ::: a 2>said || eval "$(sed -n 's/.*one word: remuda //p' said) ::: a""#,
        "1 a\na\n",
    );
}

#[test]
fn the_order_holds_through_an_interruption() {
    prints(
        r#"work='for it in {}; do echo $it >>$it; [[ $it != [ac] ]] || test -e go || sleep 600; echo $it; done'
        has_held() { test $(find $TOP/state/remuda/run/journals -name '*.out' | wc -l) = $1 && sleep 0.2; }
        for signal in TERM KILL; do
            remuda run -kj3 "$work" ::: a b c d >out 2>said & await test -e d; await has_held 2; kill -$signal $!; wait $! || true
            await has_no_servers; run --dry-run --resume "$work" ::: a b c d | wc -l
            touch go; run -k --resume "$work" ::: a b c d >>out; cat out b d | xargs; rm a b c d go
        done
        remuda run -kXj2 "$work" ::: a e b d >out 2>said & await has_held 1; kill $!; wait $! || true
        touch go; run -kXj1 --resume "$work" ::: a e b d f >>out; cat out b d | xargs; has_held 0
        rm go; remuda run -kj2 "$work" ::: a b >out 2>said & await has_held 1; kill $!; wait $! || true
        run "$work" ::: b >out; has_held 0"#,
        "2\na b c d b d\n2\na b c d b d\na e b d f b d\n",
    );
}

#[test]
fn the_items_of_a_held_task_run_again_if_its_output_is_gone_or_their_order_differs() {
    prints(
        r#"work='for it in {}; do [[ $it != a ]] || test -e go || sleep 600; echo $it; done'
        held() { find $TOP/state/remuda/run/journals -name '*.out' "$@" | grep -q .; }
        stop() { rm -rf go $TOP/state/remuda/run/journals; remuda run -kXj2 "$work" ::: a b c d >out 2>said & await held; kill $!; wait $! || true; await has_no_servers; touch go; }
        stop; held -print -delete; run -kXj2 --resume "$work" ::: a b c d | xargs
        for items in 'a b d' 'a b c' 'd c b a' 'b c a d'; do stop; run -kXj2 --resume "$work" ::: $items | xargs; done"#,
        "a b c d\na b d\na b c\nd c b a\nb c a d\n",
    );
}

#[test]
fn a_program_is_found_as_the_shell_finds_it() {
    prints(
        r#"mkdir bin; printf '#!/bin/sh\necho mine\n' | tee bin/sort >wc; chmod +x bin/sort wc; echo theirs >a
        PATH=bin:$PATH run sort ::: a; PATH=:$PATH run wc -l ::: a; run --env PATH=./bin:$PATH sort -r ::: a
        PATH=bin:$PATH run cat ::: a; env -u PATH $(which remuda) run cat ::: a
        echo 'echo bare' >bin/bare; chmod +x bin/bare; PATH=$PWD/bin:$PATH run bare ::: a; run echo ::: --version
        echo 'cat() { echo function; }' >functions; BASH_ENV=$PWD/functions run cat ::: a
        cp functions .bashrc; env -u SHLVL HOME=$PWD SSH_CLIENT='x 5 22' remuda run 'cat <{}' ::: a"#,
        "mine\nmine\nmine\ntheirs\ntheirs\nbare\n--version\nfunction\ntheirs\n",
    );
}

#[test]
fn a_value_that_another_shell_would_read_as_code_is_refused() {
    prints(
        r#"for it in 'bash <<<"echo {}"' '. <(echo "echo {}")' 'echo "echo {}" | timeout 5 bash -e' 'cat <<<{}' 'echo {} | grep bash' '. <(:); echo {}'; do
            run --dry-run "$it" ::: 'x;y' 2>&1 | grep -c 'part of its code' || :
        done | xargs
        notes() { run --dry-run "$@" ::: 'x;y' 2>&1 | grep -c 'part of its code' || :; }
        { notes split '--filter=echo {}'; notes git -c 'alias.a=!echo {}' a; notes git -c user.name={}; } | xargs"#,
        "1 1 1 0 0 0\n1 1 0\n",
    );
}

#[test]
fn tasks_stay_in_the_folder_of_their_run() {
    prints(
        r#"mkdir old new; ln -s old link; cd link
        run -j1 'touch {}; ln -sfn new ../link' ::: a b; ls ../old | xargs
        run -j1 'touch {}; test {} = d || { mv ../old ../moved; mkdir ../old; }' ::: c d; ls ../moved | xargs
        cd ../new; run -j1 'rmdir ../new; :' ::: e f 2>&1 | grep -c '^error.*current folder is gone'"#,
        "a b\na b c d\n1\n",
    );
}

#[test]
fn a_run_outlasts_a_stall_of_its_servers() {
    prints(
        r#"remuda run -j1 'echo {} >>ran; until test -e go; do sleep 0.2; done' ::: a b 2>said & await test -e ran
        servers=$(pgrep -P $! -f -- --own-servers)
        kill -STOP $servers; sleep 35; kill -CONT $servers; touch go; wait $!; xargs <ran"#,
        "a b\n",
    );
}

#[test]
fn a_run_works_under_a_parent_that_ignores_or_blocks_signals() {
    prints(
        r#"env --ignore-signal=CHLD remuda run echo ::: a
        env --block-signal remuda run 'touch {}; sleep 600' ::: started 2>said & await test -e started
        kill $!; wait $! || echo $?"#,
        "a\n143\n",
    );
}

#[test]
fn slips_in_a_command_get_an_error_that_names_the_right_form() {
    prints(
        r#"slip() { wanted=$1; shift; ! run "$@" 2>../said && grep -c -F -- "$wanted" ../said; }
        slip 'is {lr}' --param lr=1 'echo --lr ${lr} lr=$lr'; slip --colsep 'echo {1} >chr{2}.txt' ::: a
        own() { :; }; slip 'export -f own' 'own {}' ::: a; run {} ::: 'echo a'
        run --param lr=1 'lr={lr}; echo ${lr}'; run echo '\d{2}.txt' 'ab{2}' ::: a"#,
        "1\n1\n1\na\n1\n\\d{2}.txt ab{2} a\n",
    );
}

/// Works like [`prints`], with the state folder on a disk of 300 MiB.
#[track_caller]
fn prints_with_small_state(script: &str, wanted: &str) {
    if !has(Need::Root) {
        return;
    }
    let site = Site::empty();
    let _disk = SmallDisk::mount(site.home.place().join("disk"), "300m");
    let await_end = "while ls -d $TOP/disk/machines/*/*/cluster >&2; do sleep 0.2; done";
    let script = format!("export REMUDA_RUN_FOLDER=$TOP/disk; {script}; {await_end}");
    super::project::prints(&site.home, "", &script, wanted);
}

#[test]
fn a_run_prints_more_than_its_state_folder_holds_also_to_a_slow_reader() {
    prints_with_small_state(
        r#"run -j2 'yes {} | head -c 5M' ::: {1..80} | { sleep 3; wc -c; }
        slow='test {} != 1 || test -e once || { touch once; sleep 4; exit 1; }; yes {} | head -c 5M'
        run -k -j2 --retries 1 "$slow" ::: {1..70} | wc -c
        big='yes {} | head -c 40M'; run -k --tag "$big | tr -d '\n'; echo" ::: a b | cut -c-4
        run "$big >&2; echo last >&2; false" ::: a 2>&1 | tail -n 1 | grep -o 'code 1: last'
        run --retries 1 "test -e again && echo few || { touch again; $big; false; }" ::: a
        find $TOP/disk -path '*/streams/*' | wc -l"#,
        "419430400\n367001600\na\taa\nb\tbb\ncode 1: last\nfew\n0\n",
    );
}

#[test]
fn a_run_fails_if_the_output_that_waits_for_its_turn_fills_the_disk() {
    prints_with_small_state(
        r#"fill='until test -e b; do sleep 0.05; done; fallocate -l $(($(df -k --output=avail ../disk | tail -1) - 20000))k ../disk/full
            until remuda health --cluster local 2>&1 | grep -q "worker run-.*is full"; do sleep 0.2; done'
        work="echo {}; if test {} = a && ! test -e a; then $fill; touch a; exit 1; fi; touch {}"
        run -k -j2 --retries 1 "$work" ::: a b 2>&1 | grep -o 'no room for the output' || true
        rm ../disk/full; run -k --resume --retries 1 "$work" ::: a b"#,
        "no room for the output\na\nb\n",
    );
}

#[test]
fn a_resume_waits_for_the_items_of_a_run_that_goes_on() {
    prints(
        r#"work='echo x >>{}; until test -e go -o {} = c; do sleep 0.05; done'
        remuda run "$work" ::: a b & await test -e a
        for it in 1 2; do remuda run --resume "$work" ::: a b c 2>../said$it & await grep -q waiting ../said$it; done
        touch go; wait; cat a b c | wc -l"#,
        "3\n",
    );
}

#[test]
fn overlapping_runs_take_each_item_once_and_repeat_only_failures() {
    prints(
        r#"work='for it in {}; do echo x >>$it; done; until test -e c; do sleep 0.05; done'
        piped() { printf '%s\n' "$@" | remuda run --resume -Xj1 "$work" | cat; }
        piped a & await test -e a; piped a b c; wait; cat a b c | wc -l
        work='echo x >>{}; mkdir first-{} 2>&- || exit 0; until test -e go; do sleep 0.05; done; test {} = d'
        remuda run --resume -j2 "$work" ::: d e & await test -e first-d -a -e first-e
        run --resume "$work" ::: d e 2>../said & second=$!; await grep -q waiting ../said
        touch go; wait $second; wait; cat d | wc -l; cat e | wc -l"#,
        "3\n1\n2\n",
    );
}

#[test]
fn a_waiting_resume_keeps_the_order_or_fails() {
    prints(
        r#"work='echo x >>{}; until test {} != 1 -o -e go; do sleep 0.05; done; echo {}'
        overlap() {
            rm -f go 1 2 3 ../said; remuda run -kj2 "$work" ::: 1 2 & first=$!
            await eval 'ls $TOP/state/remuda/run/journals/*/*.out'
            run -k --resume "$work" ::: "$@" 2>../said & second=$!; await grep -q waiting ../said
            kill $first; wait $first || :; touch go; wait $second || grep -c 'passed its place' ../said
        }
        overlap 1 2; cat 2; overlap 1 3"#,
        "1\n2\nx\n3\n1\n",
    );
}

#[test]
fn runs_of_one_command_may_feed_each_other() {
    prints(
        r#"up() { run --resume dirname "$@"; }
        up ::: a/b/c a/b | up; up :::: <(up ::: d/e/f); { sleep 0.5; up ::: g/h/i >list; cat list; } | up
        echo 'test $1 = b || env -u REMUDA_TASK remuda run --resume sh nest ::: b; echo $1' >nest; run sh nest ::: a"#,
        ".\nd\ng\nb\na\n",
    );
}

#[test]
fn an_item_at_another_place_is_another_task_if_its_index_counts() {
    prints(
        r#"echo 'echo $1 >part$REMUDA_INDEX' >work
        run sh work ::: b c; run --resume sh work ::: a b c; cat part*; run --resume --dry-run sh work ::: a b c
        mkdir bin; { echo '#!/bin/sh'; cat work; } >bin/put; chmod +x bin/put; PATH=$PWD/bin:$PATH
        for it in put $PWD/bin/put "sh $PWD/work"; do run "$it" ::: b; run --resume --dry-run "$it" ::: a b; done | wc -l
        run -Xj2 : {#} {} ::: a b c d; run -Xj4 --resume --dry-run : {#} {} ::: a b c d
        put() { run "$@" 'echo {} >n{#}' ::: $list; }
        for flags in '' --resume; do list='a b' put; list='b a' put $flags; list='a b' put --resume; cat n1; done"#,
        "a\nb\nc\n6\na\na\n",
    );
}

#[test]
fn the_order_holds_through_a_resume_whose_output_breaks() {
    prints(
        r#"work='touch {}; until test {} != 1 -o -e go; do sleep 0.05; done; echo {}'
        remuda run -kj2 --line-buffer "$work" ::: {1..4} 2>../said & first=$!
        await eval 'test $(ls $TOP/state/remuda/run/journals/*/*.out | wc -l) = 3'
        kill $first; wait $first || :; grep -c outage ../said || :; touch go
        run -k --resume "$work" ::: {1..8} >/dev/full || :
        run -k --resume "$work" ::: {1..8} | xargs"#,
        "0\n1 2 3 4 5 6 7 8\n",
    );
}
