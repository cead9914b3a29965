//! Tests that no task on a cluster goes on in silence without a file that is here.

use cluster_tests::{Need, has};
use rustix::process::Signal;

use super::cluster::prints;
use crate::support::lab::{Equipment, Lab};

/// `try` prints what a run's error says was missed, or else that it works.
const TRY: &str = r#"try() { run "$@" 2>$TOP/said >$TOP/out && echo works || sed -n 's/^error.*: //p' $TOP/said; }
"#;

fn prints_on_both_workers(script: &str, wanted: &str) {
    for inputs in ["auto", "materialise"] {
        prints(inputs, &format!("{TRY}{script}"), wanted);
    }
}

#[test]
fn a_task_that_looks_for_an_unsent_file_brings_nothing_home() {
    prints_on_both_workers(
        r#"mkdir -p ../ref ../data in/.cache; touch ../ref/r{,.fai} ../data/a.csv ../settings .env in/.cache/a
        echo 'test -e $1.fai; echo >made' >index; echo '[ -f .env ] && . ./.env; echo >made' >dotenv
        echo 'import glob; glob.glob("../data/*.csv"); open("made", "w")' >all.py
        echo 'cat $1/.cache/a; cd $1; cat ../../settings; echo >../made' >deep; ln -s ../data link
        try sh index ::: ../ref/r; try sh dotenv ::: 1; try python3 all.py ::: 1; try sh deep ::: in
        try 'find -L . >made; :' ::: 1; test ! -e made
        try 'sh dotenv; false' ::: 1; try sh index ::: ../ref/none; test -e made"#,
        "../ref/r.fai\n./.env\n../data\n../settings, ./in/.cache\n../data\n./.env\nworks\n",
    );
}

#[test]
fn a_named_pipe_matters_only_to_a_task_that_looks_for_it() {
    prints_on_both_workers(
        r#"mkfifo queue; try echo ::: a; grep -c queue ../said || :
        try 'test -p queue; echo {}' ::: a; grep -c 'pipes.* never sent' ../said"#,
        "works\n0\n./queue\n1\n",
    );
}

#[test]
fn resume_runs_such_a_task_with_the_file_or_keeps_its_result() {
    prints_on_both_workers(
        r#"echo 'A=set' >.env; echo "echo >>$TOP/ran; test \$1 = b || . ./.env; echo \$1\$A >\$1" >work
        for flag in include allow-missing; do
            run bash work ::: a b 2>../said || echo $(cat [ab])
            run $(grep -o -- "--resume --$flag [^\`]*" ../said) bash work ::: a b
            echo $(cat a b; wc -l <../ran); rm a b ../ran
        done"#,
        "b\naset b 3\nb\na b 2\n",
    );
}

#[test]
fn to_make_an_unsent_name_counts_but_blames_no_later_task() {
    prints_on_both_workers(
        r#"mkdir -p .state .cache in __pycache__ ../far; touch in/.hidden .env module.py .cache/CACHEDIR.TAG; echo 42 >.seed
        echo 'case $1 in make) mkdir .state;; remove) rm -r in;; look) test -e .env;; cache) mkdir .cache;;
            far) mkdir -p ../far;; [0-9]*) test -f .seed || echo $1 >.seed;; esac; :' >work
        try -j1 sh work ::: remove none cache 42; try python3 -c 'import module' ::: 1
        try sh work ::: 7; try sh work ::: far
        run -j1 sh work ::: look none make none 2>&1 | grep -o '. of . tasks failed'"#,
        "works\nworks\n./.seed\n../far\n2 of 4 tasks failed\n",
    );
}

#[test]
fn the_folders_of_included_files_and_the_modules_beside_a_script_are_watched() {
    prints(
        "auto",
        &format!(
            r#"{TRY}mkdir ../data; touch ../data/{{a.csv,b.json,local.py}}; echo 'ls ../data' >list
            printf 'try: from local import N\nexcept ImportError: pass\n' >../data/tool.py
            for it in ../data/a.csv '../data/*.json' ../data; do try --include "$it" sh list ::: 1; done
            try python3 ../data/tool.py ::: 1; try --include ../data/local.py python3 ../data/tool.py ::: 1
            echo 'import os, sys; os.listdir(sys.path[0])' >../data/tool.py; try python3 ../data/tool.py ::: 1"#
        ),
        "../data\n../data\nworks\n../data\nworks\n../data\n",
    );
}

#[test]
fn stored_results_keep_their_order_and_give_way_to_an_included_file() {
    prints(
        "auto",
        r#"echo 1 >.a; echo 2 >.b; echo 'echo $1$(cat .${1%?} 2>&-)' >work; go() { run -k "$@" 2>../said >../out && xargs <../out; }
        go --halt soon,fail=9 sh work ::: a{1..6} || go --resume --allow-missing .a sh work ::: a{1..6}
        go sh work ::: a1 b1 a2 || go --resume --allow-missing '.*' --include .b sh work ::: a1 b1 a2"#,
        "a1 a2 a3 a4 a5 a6\na1 b12 a2\n",
    );
}

#[test]
fn a_hint_works_for_odd_names_for_many_and_for_keys() {
    prints(
        "auto",
        r#"mkdir ../bam; touch ../bam/{1..12}.bam{,.bai} $'.a\nb' $'.\xff'; echo '-----BEGIN RSA PRIVATE KEY-----' >key
        echo 'test -e $1.bai' >index; printf 'cat ".a\nb" .\377' >odd; echo 'test -e key; :' >sign
        follow() { flag=$1; shift; run "$@" 2>../said ||
            eval "run $(grep -o -- "--resume --$flag [^\`]*" ../said) \"\$@\"" && echo works; }
        follow include sh index ::: ../bam/*.bam; follow include sh odd ::: 1; follow allow-missing sh sign ::: 1
        grep -c -- --include ../said || :"#,
        "works\nworks\nworks\n0\n",
    );
}

#[test]
fn a_hidden_file_that_comes_while_a_pipe_is_open_is_watched() {
    prints(
        "auto",
        r#"echo 'test -e .late; touch $1' >work
        { echo 1; await test -e 1; touch .late; echo 2; } | run sh work 2>&1 | grep -c '^error: 1 of 2'"#,
        "1\n",
    );
}

#[test]
fn a_look_counts_though_linux_has_forgotten_it_by_the_end() {
    prints_on_both_workers(
        r#"touch .env; echo 'test -e .env; sleep 2; exec 3>.env; rm .env' >work; try sh work ::: 1"#,
        "./.env\n",
    );
}

#[test]
fn the_names_in_a_home_folder_stay_here_unless_a_task_is_likely_to_need_them() {
    prints(
        "auto",
        r#"mkdir -p home/project; cd home/project; home=${PWD%/*}
        touch ../{diary,.style,data,genome.fa,a.toml,linked} .env; mkdir ../run1; ln -s ../linked in
        echo 'DATA = "../data"' >config.py
        echo 'tr "\0" "\n" <$REMUDA_INPUTS/.workdir/.remuda-unsent' >list
        for item in 1 ../genome.fa; do HOME=$home run bash list ::: $item | sed -n "s|^${home#/}/||p" | xargs; done"#,
        ".style a.toml data linked project/.env run1\n.style a.toml data diary linked project/.env run1\n",
    );
}

#[test]
#[ignore = "make test-long"]
fn each_name_of_a_large_folder_is_watched_or_the_run_says_that_it_is_not() {
    prints(
        "auto",
        &format!(
            r#"{TRY}mkdir ../data; fill() {{ (cd ../data; seq "$@" | xargs touch); }}
            echo 'test -e ../data/$((${{1##*/}} + 41)); :' >work
            fill 10100; try sh work ::: ../data/1
            fill 100100; try sh work ::: ../data/1; grep -c 'too many unsent files in "../data"' ../said
            try --allow-missing '*' sh work ::: ../data/1; grep -c 'too many\|names' ../said || :"#
        ),
        "../data/42\nworks\n1\nworks\n0\n",
    );
}

#[test]
fn a_listing_above_this_folder_or_beside_a_script_counts_until_it_is_allowed() {
    prints_on_both_workers(
        r#"mkdir ../tools; touch ../a.csv ../tools/a.csv; echo 'ls .. >made' >list
        echo 'import glob, sys; open("made", "w").write(str(glob.glob(sys.path[0] + "/*.csv")))' >../tools/all.py
        try sh list ::: 1; try python3 ../tools/all.py ::: 1; test ! -e made
        remuda report $WHERE last | grep -c partial_folders || :
        try --resume --allow-missing .. sh list ::: 1; cat made
        try --resume --include ../tools python3 ../tools/all.py ::: 1; grep -c a.csv made"#,
        "..\n../tools\n0\nworks\nproject\nworks\n1\n",
    );
}

#[test]
fn a_worker_that_cannot_see_missed_files_says_so() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("mkdir worker-2");
    let on_tmpfs = r#"unshare --mount sh -ec 'mount -t tmpfs none worker-2; exec "$@"' sh"#;
    lab.serve("worker-2", &format!("REMUDA_WORKER_INPUTS=materialise {on_tmpfs}"));
    super::project::prints(
        &lab.site.home,
        "--cluster default",
        r#"touch .env; echo 'test -e .env || :' >script
        doubts() { run "$@" sh script ::: 1 2>&1 | grep -c 'may have missed' || :; }
        doubts; doubts --allow-missing '*'"#,
        "1\n0\n",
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
fn a_note_names_the_hidden_files_that_a_scripts_copy_would_lack_but_no_link_on_the_way_to_an_item()
{
    prints(
        "auto",
        r#"mkdir -p d/s1 ../far; touch .env d/s1/{a,.zarray} ../far/{a,b}; echo 'cp -r d/$1 $1.copy' >copy; echo 'ls d/$1' >list
        notes() { run "$@" 2>&1 | grep 'not sent' || echo none; }
        notes sh copy ::: s1; notes sh list ::: s1; ln -s ../far link; notes cat ::: link/a
        rm link; notes 'tar c d*/ >{}' ::: a.tar; notes 'tar xf {} -C . && cp -r d/s1 .' ::: a.tar | grep -c env || :
        notes 'tar c . | wc -c; : {}' ::: a | grep -o '\.env'"#,
        "note: [upload] not sent: \"./d/s1/.zarray\" (needs --include)\nnone\nnone\n\
         note: [upload] not sent: \"./d/s1/.zarray\" (needs --include)\n0\n.env\n",
    );
}

#[test]
fn a_command_with_the_absolute_path_of_this_folder_does_not_run() {
    prints(
        "auto",
        r#"echo 1 >a; echo "cp \$1 $PWD/copy" >work
        refused() { ! run "$@" 2>../said && grep -m1 'has the absolute path' ../said; }
        { refused "cp {} $PWD/copy" ::: a; refused sh work ::: a; refused ::: "cp a $PWD/copy"
          refused --env OUT=$PWD/copy 'cp {} $OUT' ::: a; HOME=$TOP refused 'cp {} ~/project/copy' ::: a
          echo "out: $PWD/copy" >a.yaml; refused cat a.yaml ::: a; } | wc -l; test ! -e copy
        run cat ::: $PWD/a; run --in-place sh work ::: a; rm copy; run --allow-missing . sh work ::: a; cat copy"#,
        "6\n1\n1\n",
    );
}
