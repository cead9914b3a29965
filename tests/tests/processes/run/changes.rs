//! Tests how the changes of tasks on a cluster come home, and what happens if they collide.

use super::cluster::{prints, prints_on_both_workers};

#[test]
fn writes_deletions_moves_and_hidden_files_come_home_without_a_word() {
    prints_on_both_workers(
        r#"umask 022; mkdir -p old out/a a/.git; echo 1 >old/c; echo stale >out/a/9; echo 2 >b; echo h >a/.git/HEAD; chmod 600 b
        run 'rm -r out/{}; mkdir out/{}; echo new >out/{}/1; mv old new; gzip b; cp new/c stdout; ln -s {} to; tar cf .tar {}' ::: a 2>../said
        ls -A | xargs; cat out/a/* new/c stdout to/.git/HEAD | xargs; stat -c %a b.gz stdout; tar tf .tar | grep -c HEAD
        cat $TOP/state/remuda/run/trash/*$PWD/{b,out/a/9} | xargs; grep -vc sending ../said || :"#,
        ".tar a b.gz new out stdout to\nnew 1 1 h\n600\n644\n1\n2 stale\n0\n",
    );
}

#[test]
fn a_move_an_append_and_a_deletion_send_no_file() {
    prints(
        "auto",
        r#"mkdir d; for it in d/a log gone; do echo MARK >$it; done
        run 'mv d e; echo {} >>log; rm gone' ::: 1; stored; cat e/a log | xargs"#,
        "\nMARK MARK 1\n",
    );
}

#[test]
fn appends_add_up_unless_they_depend_on_what_is_there() {
    prints(
        "auto",
        r#"echo first >old; run 'echo x >>old; echo x >>new; touch empty; mkdir -p d; : >d/{}' ::: 1 2 3; cat old new | xargs; ls d | xargs
        header='test -s table || echo name >>table; echo {} >>table'; count='n=$(cat count); echo $((n + 1)) >count; : {}'; echo 0 >count
        both="touch $TOP/marks/{}; until test \$(ls $TOP/marks | wc -l) -ge 2; do sleep 0.05; done"
        for work in "$header" "$count"; do
            rm -f ../marks/*; try "$work; $both" ::: a b; run --resume -j1 "$work; $both" ::: a b
        done; sort table | xargs; cat count"#,
        "first x x x x x x\n1 2 3\n--resume -j1\n--resume -j1\na b name\n2\n",
    );
}

#[test]
fn with_one_slot_each_task_sees_the_changes_of_those_before_it() {
    prints_on_both_workers(
        r#"echo 0 >count; run -j1 'n=$(cat count); echo $((n + {})) >count; echo {} >last' ::: 1 2 3; cat count last | xargs"#,
        "6 3\n",
    );
}

#[test]
fn no_version_of_a_file_is_lost_and_a_task_changes_all_or_nothing() {
    prints(
        "auto",
        r#"versions() { grep -o 'job:[^: ]*/[^: ]*/[^: ]*' ../said | xargs -n1 remuda cat | xargs; }
        run 'echo {} >same' ::: a b 2>../said || (versions; cat same) | sort | xargs; rm same
        echo old | tee text gone >log
        edit="echo theirs >{}; rm gone; echo more >>log; touch new $TOP/marks/begun; until test -e $TOP/marks/go; do sleep 0.05; done"
        run "$edit" ::: text 2>../said & await test -e ../marks/begun; touch -r text ../time; echo own >text; touch -r ../time text ../marks/go
        wait $! || echo $(versions) $(cat text log) $(ls -A)
        mv text mine; rm ../marks/begun; run --resume "$edit" ::: text; cat text log | xargs; ls . ../marks | xargs"#,
        "a b\ntheirs own old gone log text\ntheirs old more\n.: log mine new text ../marks: go\n",
    );
}

#[test]
fn a_step_that_fails_undoes_those_before_it() {
    prints(
        "auto",
        r#"mkdir d; echo old | tee a log >d/b
        work="echo new >a; echo more >>log; mv d e; echo {} >z; touch $TOP/marks/begun; until test -e $TOP/marks/go; do sleep 0.05; done"
        run "$work" ::: 1 2>../said & await test -e ../marks/begun; echo own >z; touch ../marks/go
        wait $! || cat a log d/b z | xargs; ls -A | xargs; rm z; run --resume "$work" ::: 1; cat a log e/b z | xargs"#,
        "old old old own\na d log z\nnew old more old 1\n",
    );
}

#[test]
fn the_log_of_a_failed_task_comes_home() {
    prints_on_both_workers(
        r#"run '{ echo why; false; } >{}.log' ::: a 2>../said || cat a.log"#,
        "why\n",
    );
}

#[test]
fn a_late_item_of_a_pipe_replaces_no_file_of_an_earlier_one() {
    prints(
        "auto",
        r#"items() { echo a; until [ -e out ]; do sleep 0.1; done; echo b; }
        items | run 'echo {} >out' 2>&1 | grep -c 'written it too'; cat out"#,
        "1\na\n",
    );
}

#[test]
fn a_database_and_its_log_come_home_together_or_not_at_all() {
    prints(
        "auto",
        r#"echo 'import os, sqlite3, sys
it = sqlite3.connect("db", isolation_level=None)
for line in sys.argv[2].split(";"): rows = it.execute(line).fetchall()
print(*(row[0] for row in rows)); sys.stdout.flush()
it.close() if sys.argv[1] == "close" else os._exit(0)' >sql
        PATH=/usr/bin:$PATH; python3 sql close 'pragma journal_mode=wal; create table t(a)' >../out
        run python3 sql close 'select count(*) from t where {}' ::: 1 2 3 | xargs; ls | xargs
        run python3 sql stop 'insert into t values({})' ::: 1 >../out; run python3 sql close 'insert into t values({})' ::: 2 >../out
        both="touch $TOP/marks/{1}; until test \$(ls $TOP/marks | wc -l) = 2; do sleep 0.05; done"
        run "python3 sql {1} 'insert into t values({2})'; $both" ::: close stop :::+ 3 4 >../out 2>&1 || python3 sql close 'select * from t' | wc -w"#,
        "0 0 0\ndb sql\n3\n",
    );
}

#[test]
fn a_file_is_not_replaced_beside_the_log_of_another_task() {
    prints(
        "auto",
        r#"echo old >db; upon() { echo "until test -e $TOP/marks/$1; do sleep 0.05; done"; }
        run ::: "$(upon written); : <>db; echo 1 >db-wal" "echo new >db; touch $TOP/marks/written; $(upon go)" 2>../said &
        timeout 60 sh -c 'until test -e db-wal; do sleep 0.05; done'; touch $TOP/marks/go; wait $! || echo failed; cat db"#,
        "failed\nold\n",
    );
}

#[test]
fn git_commits_and_packs_as_in_a_loop() {
    prints_on_both_workers(
        r#"git init -q r; echo 1 >r/a; export GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b
        git -C r add a; git -C r commit -qm first; echo 2 >r/a
        run $(env | sed -n 's/^\(GIT_[AC][A-Z_]*\)=.*/--env \1/p') 'cd {}; git commit -qam second && git gc -q' ::: r 2>../said
        git -C r log --format=%s | xargs; git -C r fsck; git -C r status --short
        cd r; git tag -am v1 v1; touch a; run "git describe --dirty; sleep 0.2; :" ::: 1 2 3 2>../../said | xargs"#,
        "second first\nv1 v1 v1\n",
    );
}

#[test]
fn a_write_beside_a_reader_of_a_large_file_reaches_no_other_slot() {
    prints(
        "auto",
        r#"head -c 20M /dev/urandom >large; sum=$(md5sum <large)
        meet() { touch $1/$2$3; until test $(ls $1 | grep -c $2) = 2; do sleep 0.05; done; }; export -f meet
        run -k "md5sum <large >/dev/null; meet $TOP/marks read {}; exec 3<large; test {} = b || printf 1 | dd of=large conv=notrunc status=none
            meet $TOP/marks wrote {}; test {} = a && head -c1 large || md5sum <large" ::: a b | sed "s/$sum/ old/"; head -c1 large; wc -c <large"#,
        "1 old\n120971520\n",
    );
}

#[test]
fn a_folder_with_the_cache_of_python_can_be_moved_and_deleted() {
    prints_on_both_workers(
        r#"mkdir -p {a,b}/__pycache__; touch {a,b}/{m.py,__pycache__/m.pyc}; run 'mv a {}; rm -r b' ::: c; ls . c | grep -v __ | xargs"#,
        ".: c c: m.py\n",
    );
}
