//! Tests that links, modes and times are the same after a run on a cluster as after a loop.

use cluster_tests::{Need, has};

use super::cluster::{prints, prints_on_both_workers};
use crate::support::lab::{Equipment, Lab};

#[test]
fn times_and_modes_come_home() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"umask 022; mkdir d; echo 1 | tee a b d/c >/dev/null; touch -d @1500000000 a b d/c d
            run 'stat -c %Y d; touch a; gzip -k b; chmod 750 d; mkdir -m 700 {}; touch {}/f .changes' ::: new
            test a -nt b -a ! -s .changes; stat -c %Y b b.gz d/c; stat -c %a d new"#,
            "1500000000\n1500000000\n1500000000\n1500000000\n750\n700\n",
        );
    }
}

#[test]
fn links_have_their_times_and_a_folder_the_one_that_a_task_sets_again() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"mkdir d; ln -s d link; touch -hd @1500000000 d link
            run 'stat -c %Y link; touch d/{}; touch -d @1500000000 d; touch -hd @1600000000 link' ::: new; stat -c %Y d link"#,
            "1500000000\n1500000000\n1600000000\n",
        );
    }
}

#[test]
fn a_changed_file_keeps_its_attributes_and_is_not_taken_from_a_writer() {
    prints(
        "auto",
        r#"echo 1 | tee a log >/dev/null; python3 -c 'import os; os.setxattr("a", "user.k", b"v")'
        run 'echo 1 2 >{}' ::: a 4<a; xargs <a; python3 -c 'import os; print(os.getxattr("a", "user.k"))'
        exec 3>>log; run 'echo 2 >{}' ::: log 2>&1 3>&- | grep -c 'open for writing' || true
        echo 3 >&3; xargs <log"#,
        "1 2\nb'v'\n1\n1 3\n",
    );
}

#[test]
fn special_bits_and_closed_folders_are_as_after_a_loop() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"umask 022; mkdir team closed; chmod 555 closed
            run 'stat -c %a closed; chmod u+w closed; chmod g+s team; mkdir -m 1777 {}' ::: open
            stat -c %a closed team open
            run 'touch {}; chmod u+s {}' ::: tool 2>&1 | grep -c 'tool: .*setuid'"#,
            "555\n755\n2755\n1777\n1\n",
        );
    }
}

#[test]
fn a_task_knows_its_folder_by_the_links_that_the_shell_has_followed() {
    prints_on_both_workers(
        r#"mkdir -p real/inner; ln -s $PWD/real/inner link; echo near >name; echo far >real/name
        cd link; run 'basename $PWD; echo {} >made' ::: a 2>&1; cat made
        run --include ../../name 'cd .. && cat {}' ::: name"#,
        "link\na\nnear\n",
    );
}

#[test]
fn absolute_links_come_home_as_such() {
    prints_on_both_workers(
        r#"mkdir template runs; echo right >ref; echo other >runs/ref; ln -s $PWD/ref template/ref
        run 'cp -r template runs/{}; cat runs/{}/ref; ln -s $PWD/ref runs/{}/new' ::: 1
        readlink runs/1/ref runs/1/new | grep -cx $PWD/ref"#,
        "right\n2\n",
    );
}

#[test]
fn a_task_that_only_needs_a_folder_leaves_the_mode_that_another_has_chosen() {
    prints(
        "auto",
        "umask 022; run 'mkdir -p new; touch new/{}; test {} != 2 || chmod 750 new' ::: 1 2 3; stat -c %a new",
        "750\n",
    );
}

#[test]
fn no_change_reaches_a_hard_link_outside() {
    prints(
        "auto",
        "echo a >a; chmod 644 a; ln a ../backup; run 'sed -i s/x/y/ {}; chmod 600 {}' ::: a 2>../said; stat -c %a a ../backup",
        "600\n644\n",
    );
}

/// Without this capability, a run of root obeys modes too.
const PLAIN_RUN: &str = r#"run() { setpriv --bounding-set -dac_override remuda run $WHERE "$@"; }
"#;

#[test]
fn a_task_writes_into_a_read_only_folder_that_it_opens_for_a_moment() {
    if !has(Need::Root) {
        return;
    }
    let lab = Lab::start(1, Equipment::default());
    let script = r#"mkdir closed; echo 1 >closed/old; chmod 555 closed
        run 'echo 2 >>{}/old; chmod u+w {}; mkdir {}/in; echo 3 >{}/in/new; chmod u-w {}' ::: closed
        cat closed/old closed/in/new | xargs; stat -c %a closed"#;
    let script = format!("{PLAIN_RUN}{script}");
    super::project::prints(&lab.site.home, "--cluster default", &script, "1 2 3\n555\n");
}

#[test]
fn the_next_run_closes_a_read_only_folder_that_a_killed_one_has_left_open() {
    prints(
        "auto",
        r#"mkdir -m 555 closed; work='chmod u+w {}; head -c 100M /dev/urandom >{}/large; chmod u-w {}'
        remuda run $WHERE "$work" ::: closed &
        until compgen -G 'closed/.remuda-*/.remuda-*' >/dev/null || test -e closed/large; do kill -0 $!; done
        kill -KILL $! || :; wait
        run --resume "$work" ::: closed; ls -A closed; stat -c %a closed; chmod u+w closed"#,
        "large\n555\n",
    );
}

#[test]
fn a_note_names_what_a_task_has_given_another_owner() {
    if has(Need::Root) {
        prints_on_both_workers(
            r#"mkdir d; touch a b; run 'touch b new; chown 77 a; chgrp 77 {}' ::: d 2>&1 | grep -o 'gave.*another' | sed s,$PWD/,,g"#,
            "gave \"a\", \"d\" another\n",
        );
    }
}

#[test]
fn the_time_that_a_task_gives_to_a_folder_comes_home() {
    for inputs in ["auto", "materialise"] {
        prints(
            inputs,
            r#"mkdir stamp old filled same; echo 1 >same/a; touch -d 2020-01-01 *
            run 'touch stamp; touch -d 2001-01-01 old; echo >filled/a; touch -d 2021-01-01 filled; echo {} >>same/a' ::: 2
            date -r old +%Y; date -r filled +%Y; find stamp -mmin -10; xargs <same/a"#,
            "2001\n2021\nstamp\n1 2\n",
        );
    }
}

#[test]
fn a_run_in_place_keeps_the_links_in_the_path_of_its_folder() {
    prints(
        "auto",
        r#"mkdir -p real/inner; ln -s real/inner link; echo near >name; echo far >real/name
        cd link; run --in-place 'cd .. && cat {}' ::: name"#,
        "near\n",
    );
}

#[test]
fn two_tasks_that_give_a_file_different_modes_are_an_error() {
    prints(
        "auto",
        r#"echo a >file; chmod 644 file; both="touch $TOP/marks/{}; until test \$(ls $TOP/marks | wc -l) = 2; do sleep 0.05; done"
        run "chmod {} file; $both" ::: u+x o-r 2>&1 | grep -c '^error.*not written'"#,
        "1\n",
    );
}

#[test]
fn a_folder_gets_the_mode_of_one_task_or_an_error() {
    prints(
        "auto",
        r#"umask 022; mkdir old; conflicts() { run "$@" 2>&1 | grep -c '^error.*not written' || :; }
        both="touch $TOP/marks/{}; until test \$((\$(ls $TOP/marks | wc -l) % 2)) = 0; do sleep 0.05; done"
        conflicts "chmod {} old; $both" ::: g+w o-r
        conflicts "mkdir -p new; chmod {} new; $both" ::: 700 750
        conflicts 'mkdir -p same; chmod 700 same; touch same/{}' ::: a b; stat -c %a same"#,
        "1\n1\n0\n700\n",
    );
}

/// The setuid bit keeps each task's changes from coming home.
#[test]
fn no_task_sees_what_another_has_done_to_a_folder_of_a_copy() {
    prints(
        "materialise",
        r#"mkdir -p a/b c; echo 1 >a/b/file; touch -d 2020-01-01 a a/b c
        look='stat -c %Y:%u:%g a a/b c | xargs'
        { run "$look; touch c; echo >a/b/file; touch a/x; rm a/x; chgrp 1 c || :; touch {}; chmod u+s {}" ::: $(seq 6) 2>../said || :; } | uniq | wc -l"#,
        "1\n",
    );
}

#[test]
fn hard_links_come_home_and_a_change_that_a_task_sees_in_only_one_is_an_error() {
    prints_on_both_workers(
        r#"echo 1 >a; run 'echo 2 >>{}; ln {} c; echo 3 >d; ln d e' ::: a; xargs <c; stat -c %h c e | xargs
        try 'echo 4 >{}' ::: a; try 'echo 4 >>{}' ::: a; xargs <a"#,
        "1 2\n2 2\nfails\nfails\n1 2\n",
    );
}
