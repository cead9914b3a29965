//! Tests which files the tasks of a run on a cluster get, and which they are refused.

use super::cluster::{prints, prints_on_both_workers};

#[test]
fn a_file_leaves_when_a_task_opens_it_and_a_private_one_is_named() {
    prints(
        "auto",
        r#"git init -q; echo secret >.gitignore; mkdir ../taxes; echo MARKtaxes >../taxes/a
        for it in secret .env plain; do echo MARK${it#.} >$it; done
        run 'echo {} .env secret; ls -lA >/dev/null' ::: $TOP/taxes plain 2>&1 | wc -l; stored
        run wc -l plain ::: /dev/null 2>&1 >../out; run 'cat .env secret {} >/dev/null' ::: plain 2>&1 | sed 's/\].*: / /'; stored
        run --dry-run cat ::: ../taxes/a 2>&1 | grep -o 'the files in ../taxes' "#,
        "2\n\nnote: [sending .env, secret\nMARKenv MARKplain MARKsecret\nthe files in ../taxes\n",
    );
}

#[test]
fn a_file_of_an_installation_brings_the_like_ones_of_its_package() {
    prints(
        "auto",
        r#"mkdir -p ../tool/{bin,lib/{one/inner,other}} own; cd ../tool/lib
        echo MARKasked >one/a.x; echo MARKlike >one/inner/b.x; echo MARKunlike >one/c.y; echo MARKother >other/d.x
        ln -s $TOP/project/own one/link; cd - >/dev/null; touch own/a.x; echo MARKown >own/b.x
        PATH=$TOP/tool/bin:$PATH run 'cat ../tool/lib/one/a.x own/a.x; :' ::: 1; stored"#,
        "MARKasked\nMARKasked MARKlike\n",
    );
}

#[test]
fn the_project_is_the_work_tree_and_an_item_brings_the_files_beside_it() {
    prints(
        "auto",
        r#"git init -q; mkdir in include ../data{,/old}; echo 1 >include/h; echo 2 | tee ../data/{a,a.index,old/b} >../out; cd in
        run 'cat ../include/h {}.index; gzip -k {}; mkdir -p {}.d/e; echo 3 >{}.d/e/f' ::: $TOP/data/a; cat $TOP/data/a.d/e/f; ls $TOP/data/a.gz | wc -l
        try 'cat {//}/old/b' ::: ../../data/a; ln -s $TOP/data/old/b link; try 'cat link; :' ::: 1; run cat ::: link"#,
        "1\n2\n3\n1\n--include ../../data/old\n--include ../../data\n2\n",
    );
}

#[test]
fn a_refusal_fails_the_task_leaves_the_files_alone_and_names_the_flag_that_mends_it() {
    prints(
        "auto",
        r#"mkdir ../ref ../results; touch ../ref/g.{fa,bwt,sa}; echo 1 >../near
        for work in 'cat ../ref/g.fa ../ref/g.bwt ../ref/g.sa' 'echo 1 >../results/a' 'echo 1 >~/new' 'ls ..' '../near'; do
            flags=$(try "touch made; $work; :" ::: 1); echo $flags $(ls)
            test "$work" = 'ls ..' || try --resume $flags "touch made; $work; :" ::: 1; rm -f made
        done; cat ../results/a ~/new; try --include '../r*/g.*' 'cat ../ref/g.* {}' ::: /dev/null"#,
        "--include ../ref\nworks\n--include ../results\nworks\n--include ../home/new\nworks\n--include ..\n--include ../near\nworks\n1\n1\nworks\n",
    );
}

#[test]
fn keys_never_leave_and_a_task_goes_on_without_them_only_if_that_is_allowed() {
    prints(
        "auto",
        r#"mkdir .ssh; echo MARKssh >.ssh/config; mkfifo pipe
        { seq 100000; printf -- '-----BEGIN %s KEY-----\nMARKpem0%060d\n' PRIVATE 0; } >chain.pem; ln -s ../.remuda cluster
        for it in .ssh/config chain.pem pipe cluster/dev.toml; do try --include . "timeout 1 cat $it; :" ::: 1; done
        try cat ::: chain.pem; try --allow-missing '*.pem' 'cat chain.pem; :' ::: 1; stored"#,
        "--allow-missing .ssh\n--allow-missing chain.pem\n--allow-missing pipe\n--allow-missing ../.remuda\n--allow-missing chain.pem\nworks\n\n",
    );
}

#[test]
fn the_hidden_entries_of_the_home_are_the_workers() {
    prints(
        "auto",
        r#"echo MARKtoken >~/.token
        run -j1 'test ! -e ~/.token -a ! -e ~/.made && mkdir ~/.made && echo {} >~/.made/b; cat ~/.made/b' ::: 1 2 | xargs; ls -A ~; stored
        run 'cat ~/.token {}' ::: /dev/null 2>&1 | grep -c '^hint.*\.token.*--include'
        run --include ~/.token 'cat ~/.token; :' ::: 1 2>&1"#,
        "1 2\n.token\n\n1\nMARKtoken\n",
    );
}

#[test]
fn no_file_of_the_user_vanishes_among_them() {
    prints_on_both_workers(
        r#"echo 1 | tee a >~/b; try 'mkdir ~/.old; mv {} ~/.old' ::: a; cat a
        cd ~; try 'cp {} .copy' ::: b; try --include .copy 'cp {} .copy' ::: b; cat .copy"#,
        "--include ../home/.old\n1\n--include .copy\nworks\n1\n",
    );
}

#[test]
fn a_link_that_a_task_makes_opens_nothing() {
    prints(
        "auto",
        r#"mkdir ../other; echo MARKother >../other/a
        try 'ln -s ../other/a {}' ::: link; try 'ln -s . here; ln -s here/../other {}' ::: link; ls
        run 'ln -s /bin/sh {}; ln -s $PWD/{} own' ::: shell; readlink -f own | grep -c sh; stored"#,
        "--include ../other\n--include ../other\n1\n\n",
    );
}

#[test]
fn the_folders_of_the_system_are_the_workers() {
    prints(
        "auto",
        r#"try md5sum ::: /etc/passwd; try --allow-missing /etc md5sum ::: /etc/passwd; try echo ::: /no/such/path
        (cd /; run true ::: 1 2>/dev/null || echo $?); run --include /etc true ::: 1 2>../said || echo $?"#,
        "fails\nworks\nworks\n2\n2\n",
    );
}

#[test]
fn a_file_that_the_user_may_not_read_gives_a_task_the_same_error() {
    prints(
        "auto",
        r#"echo 1 >a; mkdir -m 0 closed; test $(id -u) != 0 || AS_USER='setpriv --bounding-set -dac_override,-dac_read_search'
        ${AS_USER-} remuda run $WHERE 'cat {}; ls closed 2>&1 | grep -c denied' ::: a; rmdir closed"#,
        "1\n1\n",
    );
}
