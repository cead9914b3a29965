//! Tests what a run sends to a cluster, and what it writes here.

use crate::support::cluster::Cluster;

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
    super::project::prints(&cluster, "--cluster $PWD", script, wanted);
}

#[test]
fn changes_come_home_and_no_task_sees_those_of_another() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"umask 022; mkdir old; echo 1 >a; echo 2 >b; echo 3 >old/c; chmod 600 a; echo far >../far
            run -kj1 'cat a b old/c | xargs; echo {} >>{}; mv old new-{}; cp new-{}/c stdout; ln -s {} to-{}; mkdir -p e/{}' ::: a b 2>../said
            cat to-a to-b new-b/c old/c stdout | xargs; stat -c %a a stdout; ls e; grep -c 'deleted files, such as "old"' ../said
            run cat ::: ../far $TOP/far
            { echo a; await test -e a.gz; echo late >late; echo late; } | run gzip -k; zcat late.gz
            run chmod 640 ::: b; stat -c %a a.gz b"#,
            "1 2 3\n1 2 3\n1 a 2 b 3 3 3\n600\n644\na\nb\n1\nfar\nfar\nlate\n600\n640\n",
        );
    }
}

#[test]
fn a_worker_without_mounts_copies_the_folder_once_for_all_tasks_of_a_slot() {
    prints(
        "materialise",
        "touch large; run -j1 'stat -c %z large; sleep 0.05; touch' ::: 1 2 3 | uniq | wc -l",
        "1\n",
    );
}

#[test]
fn no_version_of_a_file_is_lost() {
    prints(
        "auto",
        r#"versions() { grep -o 'job:[^: ]*' ../said | xargs -n1 remuda cat | sort | xargs; }
        run 'echo {} >same' ::: a b 2>../said || versions
        WHERE+=" --allow-missing ."; echo old >text; edit="echo theirs >{}; echo mine >$PWD/text; echo >>$TOP/ran"
        run "$edit" ::: text 2>../said || echo $(versions) $(cat text)
        run --resume "$edit" ::: text more || cat text more
        mv text mine; run --resume "$edit" ::: text; cat text; wc -l <../ran
        run 'echo half >{}; false' ::: part 2>../said || remuda cat job:last/0/part; test ! -e part"#,
        "a b\ntheirs mine\nmine\ntheirs\ntheirs\n2\nhalf\n",
    );
}

#[test]
fn only_what_is_meant_travels() {
    prints(
        "auto",
        r#"mkdir venv .git ../elsewhere; touch venv/pyvenv.cfg .env .named plain; export A=a B=b
        printf -- '-----BEGIN OPENSSH PRIVATE KEY-----\n%064d\n' 0 >id; f() { g; }; g() { echo $A$(env | grep ^B=); }; export -f f g
        run --env A 'ls -A | xargs; f; : id' ::: .named 2>../said; grep -c 'members can read.*; hidden' ../said
        run 'd=.; touch ${d}hidden' ::: .wanted; test -e .wanted -a ! -e .hidden
        mkdir p; touch p/.in; run ls ::: p 2>&1 | grep -c "p/.in. (needs"
        run touch ::: ../outside || test ! -e ../outside
        run --allow-missing . "mkdir d; touch d/{}; ln -s ../elsewhere $PWD/d" ::: x || ls ../elsewhere | wc -l
        HOME=$PWD run true ::: a || echo $?; truncate -s 2G large; run true ::: a || echo $?
        run --in-place rm ::: large 2>&1; test ! -e large"#,
        ".named plain\na\n1\n1\n0\n2\n2\n",
    );
}

/// A form that fails prints its exit code, the number of hints, and the files here. The last three work.
const LISTS_A_PARTIAL_FOLDER: &str = r#"mkdir ../data; touch ../data/a_{1,2}.fq
    echo 'import glob, sys; print(glob.glob(sys.argv[1][:-4] + "*"))' >mates.py
    for it in 'ls ${f%_1.fq}_*.fq' 's=${f%_1.fq}; echo "$s"_[12].fq' 'ls "$(dirname $f)"/*' 'python3 mates.py $f' \
        'echo $(echo $f | sed s/1/*/)' 'cd $(dirname $f); echo *' 'p="_*.fq"; echo ${f%_1.fq}$p' \
        'echo ../data/*.txt ${f%_1.fq}_*' 'echo ${f##*/} "$*" *' 'gzip -c $f; t=$(mktemp -d); echo $t/*' 'echo ../data/*.txt $f'; do
        run "f={}; ($it) >>\$TMPDIR/out; : >made" ::: ../data/a_1.fq 2>../said ||
            echo $? $(grep -c "^error.*only in part: ../data$" ../said) $(ls)
    done | uniq -c | xargs"#;

#[test]
fn a_task_fails_if_it_lists_a_folder_that_is_sent_in_part() {
    for inputs in ["auto", "materialise"] {
        prints(inputs, LISTS_A_PARTIAL_FOLDER, "8 1 1 mates.py\n");
    }
}

#[test]
fn the_folders_around_all_that_a_command_names_are_watched() {
    prints(
        "auto",
        r#"mkdir -p ../data/old ../s/{x,y} .hid; touch ../data/{,old/}a_{1,2}.fq ../s/{x,y}/1 .hid/{a,b}
        ln -s ../data/a_1.fq in.fq; echo 'ls ${1%/*}' >list; echo 'import json' >../data/tool.py
        try() { run "$@" 2>../said >../out && echo works || sed -n 's/^.*only in part: //p' ../said | sort -u; }
        try sh list ../data/{}_1.fq ::: a
        try 'sh list $(dirname {})' ::: ../s/x/1
        try sh list ::: .hid/a
        try 'sh list $(readlink -f {})' ::: in.fq
        try --include ../data/tool.py 'find $(dirname {1}) -name b' ::: ../data/a_{1,2}.fq ../data/old/a_1.fq
        try 'tar --atime-preserve=system -c -C $(dirname {}) . | wc' ::: ../data/a_1.fq
        try python3 ::: ../data/tool.py
        mkdir ../many; (cd ../many; seq -f %060g 1500 | xargs mkdir; for it in *; do : >$it/a; : >$it/b; done)
        try -Xj1 cat ::: ../many/*/a
        run -n 1500 cat ::: ../many/*/a 2>&1 | grep -c 'too many folders' || :"#,
        "../data\n../s\n./.hid\n../data\n../data/old\n../data\nworks\nworks\n1\n",
    );
}

#[test]
fn an_absolute_item_behind_a_folder_stays_inside_that_folder() {
    prints(
        "auto",
        r#"echo raw >../n.txt; echo mine >n.txt
        run 'mkdir -p out/{//} && tr a-z A-Z <{} >"out/"{1}' ::: $TOP/n.txt; cat n.txt out/$TOP/n.txt
        run rm ::: $TOP/n.txt 2>&1 | grep -o 'such as [^;]*'"#,
        "mine\nRAW\nsuch as \"../n.txt\"\n",
    );
}

#[test]
fn an_absolute_item_leads_to_its_file_after_a_change_of_folder() {
    prints(
        "auto",
        r#"mkdir -p deep/er '../my data'; echo 1 >'../my data/a'; echo 2 >'../my data/a.index'; echo 3 >b
        for it in 'cd deep/er && cat {}' 'f={}; cd /; cat "$f"' 'pushd deep >&2; test ! -e "{}" || cat "{}"' \
            "cd {//}; cat '{}'" "sh -c 'cd deep; cat {}'" 'cd deep; echo `cat {}`'; do
            run -k "$it" ::: "$TOP/my data/a" $PWD/b | xargs
        done | uniq -c | xargs
        run -Xj1 sh -c 'cd deep && cat {} {}.index' ::: "$TOP/my data/a"
        run 'cd deep && cat {}' ::: "$TOP/my data/a" ::: ../b ::: $PWD/b | xargs
        f() { cd deep; cat "${1#-i}"; }; export -f f; echo 'cd /; cat "$1"' >show.sh
        for it in 'f {}' 'f -i{}' 'sh show.sh {}'; do run $it ::: "$TOP/my data/a"; run "$it" ::: $PWD/b; done | xargs
        run sh -c 'cd deep && cat "$1"' _ {} ::: $PWD/b; run 'cd deep; cat {//}/*.index' ::: "$TOP/my data/a"
        run 'cd deep; cp {} "$(ls {} | sed "s|.*/tasks/||" | tr / _ | head -c 200)"' ::: $PWD/b 2>&1 | grep -c '^error.*after a path'
        run 'cd deep && cp {} {.}.copy && cp {} {/}.in' ::: $PWD/b; cat b.copy deep/b.in"#,
        "6 1 3\n1\n2\n1 3 3\n1 3 1 3 1 3\n3\n2\n1\n3\n3\n",
    );
}

#[test]
fn a_change_of_folder_needs_bash_only_for_an_absolute_item() {
    prints(
        "auto",
        r#"mkdir deep ../bin; echo 1 >a; echo 2 >'deep/b c'; echo 'cd deep; read it <"$1"; echo $it' >show.sh
        ln -s /bin/sh ../bin; run --env PATH=$TOP/bin sh show.sh ::: 'b c'
        run -k sh show.sh ::: 'b c' $PWD/a ../a"#,
        "2\n2\n1\n1\n",
    );
}

#[test]
fn an_absolute_item_keeps_the_names_on_its_way() {
    prints(
        "auto",
        r#"mkdir ../raw links; echo a >../raw/a; ln -s raw ../sample; echo b >b
        run -k 'echo {/} $(basename {//})' ::: $PWD $PWD/b $TOP/sample/a | sed "s/ ${TOP##*/}$//"
        run 'tar -c {} | tar -t' ::: $TOP/sample/a | sed "s|^${TOP#/}||"
        echo 'mkdir -p out/$(dirname $1) && cp $1 out/$1' >../copy.sh
        run 'ln -s {} links/' ::: $TOP/raw/a; test $(readlink links/a) = $TOP/raw/a
        run sh ../copy.sh ::: $TOP/raw/a || find raw -type f,l 2>&- | wc -l
        ln -s $TOP/raw/a link; run sed -i s/a/c/ ::: link; cat link ../raw/a"#,
        "project\nb project\na sample\n/sample/a\n0\nc\na\n",
    );
}

#[test]
fn paths_in_functions_flags_and_deep_patterns_travel_with_the_logs_of_databases() {
    prints(
        "auto",
        r#"mkdir -p ../a ../lib ../d/e/f; echo 1 >../a/x; echo 2 >../lib/h; touch ../d/{,e/,e/f/}{1.txt,other}
        f() { cat ../a/*; }; export -f f; run f ::: 1
        echo 'cat ${1#-I}/h' >cc; run sh cc -I../lib ::: 1
        mkdir sub; run 'cd {} && cat ../../a/* && awk "BEGIN { getline <\"../../lib/h\"; print }"' ::: sub
        echo 4 >../a/p.png; echo 'cat ${1%[*}' >page; run sh page '../a/p.png[0]' ::: 1
        run python3 -c 'import glob, sys; print(len(glob.glob(sys.argv[1], recursive=True)))' '../d/**/*.txt' ::: 1
        python3 -c 'import os, sqlite3; it = sqlite3.connect("../a/db"); it.executescript("create table t(a); pragma journal_mode=wal; insert into t values(1)"); os._exit(0)'
        echo 'import shutil, sqlite3, sys
for end in "", "-wal": shutil.copy(sys.argv[1] + end, "__pycache__/db" + end)
print(*sqlite3.connect("__pycache__/db").execute("select count(*) from t").fetchone())' >count.py
        run 'mkdir __pycache__; python3 count.py {}' ::: ../a/db
        mkdir in; cd in; run --include .. 'ls .. >/dev/null; :' ::: 1 2>&1 | grep -c 'not sent' || :"#,
        "1\n2\n1\n2\n4\n3\n1\n0\n",
    );
}

#[test]
fn only_the_listings_that_a_command_explains_pass() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"mkdir ../data; touch ../data/{a.csv,b.txt,other}; echo 'ls ../data' >list
            echo 'import json' >../data/tool.py; echo 'import glob; glob.glob("../data/*")' >../data/lists.py
            printf '#!/usr/bin/env python3\nimport json\n' >../data/tool; chmod +x ../data/tool
            try() { run "$@" 2>../said >../out && echo works || grep -c '^error.*only in part' ../said; }
            try 'cat ../data/*.csv ../data/*.csv {}' ::: ../data/b.txt
            try 'cat ../data/*.csv {}; sh list' ::: ../data/b.txt
            try python3 ../data/tool.py ::: ../data/b.txt
            try ../data/tool ::: 1
            try python3 ../data/lists.py ::: ../data/b.txt
            try python3 -c 'import os; os.system("sh list")' ::: ../data/tool.py"#,
            "works\n1\nworks\nworks\n1\n1\n",
        );
    }
}

#[test]
fn an_error_names_the_folder_of_a_file_that_was_not_sent() {
    prints(
        "auto",
        r#"mkdir ../ref; touch ../ref/r{,.index}; echo 'cat $1.index' >read; echo 'echo new >$1.index' >build
        echo 'import json; __import__("helper")' >../ref/tool.py; touch ../ref/helper.py
        run python3 ../ref/tool.py ::: 1 2>&1 | grep -o 'named files of [^;]*'
        run --allow-missing r.index sh build ::: ../ref/r 2>&1 | grep -c 'yours was not sent'
        run --include '../ref/r.*' --include ../nope sh read ::: ../ref/r 2>&1 | grep -o 'not sent.*'
        run false ::: read 2>&1 | grep -c include || :"#,
        "named files of \"../ref\"\n1\nnot sent: \"../nope\" (does not exist)\n0\n",
    );
}

#[test]
fn a_program_that_walks_the_workers_disk_fails_no_task_and_excuses_none() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"mkdir ../data; touch ../data/{a,b}; echo 'ls ../data' >list
            for last in : 'sh list'; do
                run --env TOP=$TOP "touch \$TOP/began; until test -e \$TOP/walked; do sleep 0.05; done; $last; : {}" ::: ../data/a >../out 2>&1 &
                await test -e ../began; for flags in -s -sx; do du $flags $TOP/.remuda >../size 2>&1 || :; done
                touch ../walked; wait $! && echo works || grep -c '^error.*has listed' ../out; rm ../began ../walked
            done"#,
            "works\n1\n",
        );
    }
}

#[test]
fn a_task_finds_the_files_of_other_items_also_with_resume_and_halt() {
    prints(
        "auto",
        r#"mkdir ../data; touch ../data/{a,b,c}; echo 'test -e ok -o $1 != ../data/b && echo $(ls ../data)' >list
        run sh list ::: ../data/* || touch ok; run --resume sh list ::: ../data/*
        run -j1 --halt now,fail=1 sh list ::: ../data/*"#,
        &"a b c\n".repeat(6),
    );
}

#[test]
fn an_absolute_item_that_does_not_exist_yet_means_a_path_of_this_machine() {
    prints(
        "auto",
        r#"mkdir ../out; run 'echo made >{}' ::: $TOP/out/new 2>../said || ls ../out | wc -l
        remuda get $(grep -o 'job:[^:]*/new' ../said) ../out/new >&2; run --resume 'echo made >{}' ::: $TOP/out/new
        run -k 'echo https://host{} -I{}' ::: /no-such-folder/a $TOP/out/new | sed "s|$TOP|TOP|g; s|-I[./]*[.]|-I..|""#,
        "0\nhttps://host/no-such-folder/a -I/no-such-folder/a\nhttps://hostTOP/out/new -I..TOP/out/new\n",
    );
}

#[test]
fn an_odd_item_brings_its_own_files_and_no_others() {
    prints(
        "auto",
        r#"mkdir ../data '../data old' ../data,2 .hid; echo secret >../data/other; echo "cd \$REMUDA_INPUTS/.workdir$TOP && { test -e data || echo alone; }" >look
        for it in '../data old' ../data,2; do
            echo 1 >"$it/a"; echo 2 >"$it/a.index"; run 'cat {} {}.index; sh look' ::: "$it/a"
        done
        echo 3 >.hid/a; run cp {} {}.copy ::: $PWD/.hid/a; cat .hid/a.copy
        mkdir -p ../disk/me; echo 4 >../disk/me/a; ln -s disk ../mount; ln -s $TOP/mount/me ../mine
        run 'test $(realpath {}) = $(realpath ..)/disk/me/a && cat {}' ::: $TOP/mine/a"#,
        "1\n2\nalone\n1\n2\nalone\n3\n4\n",
    );
}

#[test]
fn a_command_brings_the_files_that_its_shell_would_name_and_no_others() {
    prints(
        "auto",
        r#"mkdir ../my '../my data' ../year=1 ../a ../b; touch ../my/secret; echo 1 >'../my data/x'; echo 2 >../year=1/x
        echo 3 | tee ../{a,b}/{x,y,z} >../out; echo "cd \$REMUDA_INPUTS/.workdir$TOP && { ls -d my/* a/z 2>&- || :; }" >look
        for it in "'../my data/x'" '../my\ data/x' '../"my data"/x' ../year=1/x '../a/"x"' '../a/{x,y}' '{../a,../b}/x' \
            '../{a,year=1}/x' '{../a,../"my data"}/x' '${X:-../a/x}'; do
            run "cat $it | xargs; sh look; :" ::: 1
        done
        run "f='../my data/x'; cat \"\$f\"; sh look; :" ::: 1
        run python3 -c 'print(open("../my data/x").read(), end="")' ::: 1
        run 'case {} in ../*) echo far;; esac; [[ {} == ../* ]] || sh look' ::: 1
        truncate -s 2G ../b/large; run ls ../b ::: 1 2>&1 | grep -o 'most of it in [^,]*'"#,
        "1\n1\n1\n2\n3\n3 3\n3 3\n3 2\n3 1\n3\n1\n1\nmost of it in \"../b/large\"\n",
    );
}

#[test]
fn a_task_fails_if_it_lists_a_folder_above_or_more_than_its_pattern_matches() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"mkdir ../data; touch ../data/{a.csv,other}
            for it in 'find .. -name other' 'cd ..' 'for f in ../data/*.csv; do ls ${f%/*}; done' 'cat ../data/*.csv' \
                'for f in ../data/*.csv; do ls $f*; done' 'echo ../data/*.csv $TMPDIR/*' 'echo ../*' 'mkdir in; cd in; ls ../*/'; do
                run "$it; :" ::: 1 2>../said >../out && echo works || grep -c '^error.*only in part' ../said
            done"#,
            "1\nworks\n1\nworks\n1\nworks\n1\nworks\n",
        );
    }
}

#[test]
fn a_path_behind_any_cd_and_a_pattern_of_hidden_files_bring_their_files() {
    prints(
        "auto",
        r#"mkdir -p in/deep ../data/s; echo 1 >../conf; echo 2 >../data/ref; echo 3 >.env.a; touch .other in/x ../data/s/x
        for it in 'cd {//}' 'cd -- "$(dirname {})"' 'mkdir -p w; cd w' 'd=in; cd $d'; do
            run "$it; cat ../../conf; : {}" ::: $PWD/in/x
        done | xargs
        run 'cd $(dirname {}); cat ../ref' ::: ../data/s/x; run 'cd {}; cat ../ref' ::: $TOP/data/s
        run 'cd in && cd deep && cd ../.. && ls {}' ::: in/x 2>&1 | grep -v sending
        run --include '.env*' 'cat .env*; echo "{}" | grep ".*"; ls -A | grep -c other || :' ::: 4"#,
        "1 1 1 1\n2\n2\nin/x\n3\n4\n0\n",
    );
}

#[test]
fn an_item_that_is_a_command_brings_its_functions_and_their_files() {
    prints(
        "auto",
        r#"echo far >../far; f() { g; }; g() { cat ../far; }; add() { echo x >>log; }; export -f f g add
        run -k ::: 'f 1' 'echo near'; run --env f ::: f; run {1} {2} ::: f ::: 1
        run ::: 'add 1' 'add 2' 2>&1 | grep -c 'appended to it too'
        test "$(run --dry-run echo ::: $TOP/far)" = "echo $(run echo ::: $TOP/far)""#,
        "far\nnear\nfar\nfar\n1\n",
    );
}

#[test]
fn an_item_that_is_a_command_is_no_path() {
    prints(
        "auto",
        r#"mkdir ../bin; printf '#!/bin/sh\necho $0 $1\n' >../bin/tool; chmod +x ../bin/tool
        run -k ::: '../bin/tool a' "$TOP/bin/tool b" '/usr/bin/env echo c' | sed s,$TOP,TOP,"#,
        "../bin/tool a\nTOP/bin/tool b\nc\n",
    );
}

#[test]
fn a_database_and_its_log_come_home_together_or_not_at_all() {
    prints(
        "auto",
        r#"echo 'import os, sqlite3, sys
it = sqlite3.connect("file:" + sys.argv[2], uri=True, isolation_level=None)
for line in sys.argv[3].split(";"): rows = it.execute(line).fetchall()
print(*(row[0] for row in rows)); sys.stdout.flush()
it.close() if sys.argv[1] == "close" else os._exit(0)' >sql
        rows() { python3 sql close $1 'select * from t'; }
        for db in db .db ../db; do python3 sql close $db 'pragma journal_mode=wal; create table t(a)'; done >../out
        for db in db .db; do run --include $db python3 sql stop $db 'insert into t values({})' ::: 1 >../out; done; rows .db
        add() { run "$@" python3 sql close db 'insert into t values({})' ::: 2 >../out; }
        add 2>../said || grep -c 'would damage' ../said; mv db-wal ../moved; add --resume; rows db
        run 'python3 sql {1} db "insert into t values({2})"; :' ::: close stop :::+ 3 4 >../out || rows db | wc -w
        run python3 sql close {}?mode=ro 'select count(*) from t' ::: ../db
        f() { echo x >>log; }; export -f f; run f ::: 1 2 2>&1 | grep -c 'appended to it too'"#,
        "1\n1\n1 2\n3\n0\n1\n",
    );
}

#[test]
fn a_task_may_list_a_folder_that_is_included_or_that_its_pattern_names() {
    prints(
        "auto",
        r#"mkdir ../data; touch ../data/{a_1.fq,a_2.fq,other}
        for it in ../data ../data/other; do
            run --include $it 'f={}; echo ${f%_1.fq}_[12].fq' ::: ../data/a_1.fq 2>../said >../out &&
                sed /sending/d ../out ../said || echo $? $(grep -c '^error.*only in part' ../said)
        done
        touch '../data/b [1]'{,.x}; run 'printf "%s\n" {}*' ::: '../data/b [1]'
        run 'echo ../data/a_[[:digit:]].fq; :' ::: 1; run 'shopt -s globstar; echo ../data/**/o*; :' ::: 1"#,
        "../data/a_1.fq ../data/a_2.fq\n1 1\n../data/b [1]\n../data/b [1].x\n\
         ../data/a_1.fq ../data/a_2.fq\n../data/other\n",
    );
}

#[test]
fn folders_and_patterns_that_the_command_names_travel_and_missing_targets_are_named() {
    prints(
        "auto",
        r#"mkdir ../data ../more d z; touch ../data/{a.txt,b.log} ../more/{c.txt,e.log,.f.txt} ../target z/.zarray
        ln -s ../../target d/link; echo "cd \$REMUDA_INPUTS/.workdir$TOP || echo no tree; ls -d more/e.log more/.f.txt 2>&-" >look
        run 'find ../data -type f | sort; for f in ../more/*.txt; do echo $f; done; sh look; :' ::: 1
        run 'cp -r z {}' ::: copy 2>&1 | grep -o 'not sent.*'"#,
        "../data/a.txt\n../data/b.log\n../more/c.txt\n\
         not sent: \"./z/.zarray\" (needs --include), the target of \"./d/link\" (needs --include)\n",
    );
}

#[test]
fn resume_fetches_what_the_cluster_has_done_since_the_run_was_killed() {
    prints(
        "auto",
        r#"work="echo >>$TOP/ran; until test -e $TOP/go; do sleep 0.1; done; echo {} | tee {}"
        remuda run $WHERE "$work" ::: a b c & await test -e ../ran; kill -9 $!; wait $! || touch ../go
        run -k --resume "$work" ::: a b c d | xargs; cat * | xargs; wc -l <../ran"#,
        "a b c d\na b c d\n4\n",
    );
}

#[test]
fn an_absolute_item_is_not_cut_apart_in_its_other_spelling() {
    prints(
        "auto",
        r#"touch a.txt; echo 'echo ${1%%.*}' >stem.sh
        refused() { run "$@" ::: $PWD/a.txt 2>&1 | grep -c 'give relative items' || :; }
        refused 'echo {} | cut -d/ -f2'; refused grep -F {} a.txt; refused sh stem.sh
        run 'echo {/} | cut -d. -f1' ::: $PWD/a.txt; run sh stem.sh ::: a.txt
        run --in-place 'echo {} | cut -c1' ::: $PWD/a.txt
        for it in $PWD/a.txt a.txt /no/file; do run true ::: $it 2>&1 | grep -c 'as relative paths' || :; done"#,
        "1\n1\n1\na\na\n/\n1\n0\n0\n",
    );
}

#[test]
fn a_waiting_resume_does_not_write_over_an_edit() {
    prints(
        "auto",
        r#"echo old >a; work="touch $TOP/begun; until test -e $TOP/go; do sleep 0.05; done; echo new >{}"
        chmod a+rwx $TOP; run "$work" ::: a & await test -e ../begun
        run --resume "$work" ::: a 2>../said & second=$!; await grep -q waiting ../said
        echo edit >a; touch ../go; wait $second || echo $?; wait; cat a"#,
        "1\nedit\n",
    );
}

#[test]
fn a_note_names_a_program_of_the_active_venv() {
    prints(
        "auto",
        r#"mkdir -p ../venv/bin; cp /bin/true ../venv/bin/cat; printf '#!/usr/bin/env cat\n' >work; chmod +x work
        notes() { VIRTUAL_ENV=$TOP/venv PATH=$TOP/venv/bin:$PATH run "$@" ::: work 2>&1 | grep -c 'in this shell' || :; }
        notes cat; notes --in-place 'cat {} | wc'; notes ./work; notes /bin/cat; notes grep -c cat; notes --env PATH cat"#,
        "1\n1\n1\n0\n0\n0\n",
    );
}

#[test]
fn a_search_for_programs_under_the_absolute_path_of_the_folder_is_refused() {
    prints(
        "auto",
        r#"mkdir -p venv/bin; touch venv/pyvenv.cfg venv/bin/activate; echo '. venv/bin/activate' >start.sh
        refused() { run "$@" ::: a 2>&1 | grep -c 'venv/bin/python' || :; }
        refused '. venv/bin/activate; echo {}'; refused sh start.sh; refused --env PATH=$PWD/venv/bin:$PATH echo
        refused --env PATH=venv/bin:$PATH echo; refused --in-place sh start.sh
        refused --include venv 'source "$(dirname "$0")/venv/bin/activate"; echo {}'
        echo '# . venv/bin/activate' >start.sh; refused sh start.sh; refused grep -c x venv/bin/activate"#,
        "1\n1\n1\n0\n0\n1\n0\n0\n",
    );
}

#[test]
fn the_python_of_a_venv_brings_its_packages() {
    prints(
        "auto",
        r#"/usr/bin/python3 -m venv --without-pip venv; echo 'word = "own"' >$(echo venv/lib/*/site-packages)/module.py
        run venv/bin/python -c 'import module; print(module.word)' ::: a"#,
        "own\n",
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
fn a_result_with_a_path_of_the_worker_is_named() {
    prints(
        "auto",
        r#"touch a; named() { grep -o 'stands in .*;' || echo none; }
        run 'realpath {}' ::: a 2>&1 | named
        run '(head -c 262100 /dev/zero; pwd) >list; echo {} >plain' ::: a 2>&1 | named
        run 'pwd >&2; cp list {}' ::: copy 2>&1 | named
        run 'cksum {} >sum' ::: $PWD/a 2>&1 | grep -o 'absolute item stands in "sum"'; run cat ::: $PWD/a 2>&1 | named
        run 'mkdir -p out/$PWD; cp {} out/$PWD' ::: a 2>&1 | grep -c '^error.*after a path of the worker'; test ! -e out"#,
        "stands in \"stdout\";\nstands in \"list\";\nnone\nabsolute item stands in \"sum\"\nnone\n1\n",
    );
}

#[test]
fn equal_appends_of_two_tasks_are_a_conflict_and_equal_files_are_none() {
    prints(
        "auto",
        r#"echo first | tee old settings >/dev/null; touch .env
        run 'echo x >>./"new"; sed -i \$ax old; :' ::: 1 2 2>&1 | grep -c 'appended to it too'
        run --resume 'echo x >>./"new"; sed -i \$ax old; :' ::: 1 2 2>&1 | grep -c '/new: '
        run 'echo x >>{}' ::: old 2>&1 >>old | grep -c 'prints into it'
        run 'echo x >settings; echo x >same; :' ::: 1 2 2>&1 | grep -o 'wrote .* with'; cat settings same
        echo 'echo x >>log' >../add.sh; run sh ../add.sh ::: 1 2 2>&1 | grep -c 'appended to it too'; rm log
        run ': --exclude=.env --exclude .env {}; ls -A | xargs' ::: 1"#,
        "2\n1\n1\nwrote \"same\", \"settings\" with\nx\nx\n1\nnew old same settings\n",
    );
}

#[test]
fn a_late_item_of_a_pipe_replaces_no_file_of_an_earlier_one() {
    prints(
        "auto",
        r#"items() { echo a; until [ -e out ]; do sleep 0.1; done; echo b; }
        items | run 'echo {} >out' 2>&1 | grep -c 'written it differently'; cat out"#,
        "1\na\n",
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
fn a_signal_ends_an_upload_that_waits_for_storage() {
    prints(
        "auto",
        r#"storage=$(remuda dev status --dir ../.remuda | awk '$1 == "storage-1" { print $2 }'); echo a >a; kill -STOP $storage
        remuda run $WHERE cat ::: a 2>../said & await grep sending ../said
        kill $!; wait $! || echo $?; kill -CONT $storage; wc -l <../said"#,
        "143\n1\n",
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
        r#"mkdir -m 777 $TOP/marks; export MARKS=$TOP/marks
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
    super::project::prints(
        &cluster,
        "--cluster $PWD",
        r#"for name in a b c d; do head -c 30M /dev/urandom >$name; done
        remuda run $WHERE -k wc -c ::: a b c d >../out 2>../said &
        until test $(du -sm $TOP/.remuda/storage-1 2>&- | cut -f1) -gt 20; do sleep 0.005; done; kill -STOP $!
        for round in 1 2 3; do remuda ring sweep --wait $WHERE >&2; done
        kill -CONT $!; wait $!; cut -d' ' -f1 ../out | uniq -c | xargs"#,
        "4 31457280\n",
    );
}

#[test]
fn a_folder_that_the_user_may_not_list_stays_here_with_a_note() {
    prints(
        "auto",
        r#"echo 1 >a; mkdir -m 0 closed; test $(id -u) != 0 || AS_USER='setpriv --bounding-set -dac_override,-dac_read_search'
        ${AS_USER-} remuda run $WHERE cat ::: a 2>../said; rmdir closed; grep -c 'closed" (not readable)' ../said"#,
        "1\n1\n",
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
fn the_line_on_what_is_sent_says_that_a_pipe_may_bring_more() {
    prints(
        "auto",
        r#"{ echo a; await test -e a; } | run touch 2>&1 | grep -c 'further items'
        run touch ::: b 2>&1 | grep -c 'further items' || :"#,
        "1\n0\n",
    );
}

#[test]
fn a_pattern_of_include_sends_and_fetches_hidden_files() {
    prints(
        "auto",
        r#"mkdir -p in/a; echo 1 >in/a/.meta; echo 'mkdir -p out/$1; cp in/$1/.meta out/$1; touch out/$1/.other' >work
        run --include '**/.meta' sh work ::: a; ls -A out/a; cat out/a/.meta"#,
        ".meta\n1\n",
    );
}
