//! Tests that no hidden file or key leaves this machine unasked, and that results get this machine's rights.

use crate::support::cluster::Cluster;

/// `stored` prints the marks that the cluster's storage has.
const FUNCTIONS: &str = r#"stored() { grep -rhoa -D skip 'MARK[a-z]*' $TOP/.remuda/storage-1 | sort -u | xargs; }
key() { printf -- '-----BEGIN %s KEY-----\nMARK%s0%060d\n' PRIVATE $1 0; }
"#;

#[track_caller]
fn prints(script: &str, wanted: &str) {
    let script = format!("export REMUDA_CLUSTER=$TOP/.remuda; {FUNCTIONS}{script}");
    super::project::prints(&Cluster::small(), "", &script, wanted);
}

#[test]
fn a_working_folder_leaves_out_keys_and_its_hidden_entries_unless_they_are_included() {
    prints(
        r#"mkdir -p .config in/.ssh; echo MARKenv >.env; echo MARKa >.config/a; echo MARKb >.config/b
        echo MARKinner >in/.inner; echo MARKssh >in/.ssh/id; key pem >in/pem
        list() { remuda "$@" --wait --workdir . -- sh -c 'find . -type f -size +1c | sort | xargs; false' >/dev/null 2>$TOP/said || remuda logs last --stdout; }
        list submit; stored; grep -o '"[^"]*"' $TOP/said | head -3 | xargs
        list submit --include ./.config/a --include in/pem
        remuda retry --failed last --workdir . || echo $?
        list retry --failed last --include .env --include .config/a --include in/pem
        remuda submit --workdir . --include .none -- true || echo refused; remuda submit --include .env -- true || echo $?"#,
        "./in/.inner\nMARKinner\n.config .env in/.ssh\n./.config/a ./in/.inner ./in/pem\n2\n./.config/a ./.env ./in/.inner ./in/pem\nrefused\n2\n",
    );
}

#[test]
fn no_link_and_no_included_folder_of_a_flow_takes_hidden_entries_or_keys_along() {
    prints(
        r#"mkdir ../.aws ../data w; echo MARKaws >../.aws/keys; echo MARKdata >../data/a
        ln -s ../../.aws ../../data w; mv w/.aws w/aws; ln -s ../../.aws/keys w/keys
        submit --workdir w -- ls data; remuda logs last --stdout
        mkdir code; echo MARKenv >code/.env; echo MARKnamed >code/.named; key pem >code/id; touch code/a
        printf '%s\n' 'flow="f"' '[[job]]' 'name="a"' 'include=["code", "code/.named"]' 'shell="ls -A code"' 'get="stdout=out"' >f.toml
        remuda run --file f.toml; LC_ALL=C sort out | xargs; stored"#,
        "a\n.named a\nMARKdata MARKnamed\n",
    );
}

#[test]
fn fetched_files_follow_a_default_access_list() {
    // The list gives the owner and the group all rights, and others none.
    prints(
        r#"umask 022; chmod g+s .; python3 -c 'import os, struct
entries = [struct.pack("<HHi", tag, rights, -1) for tag, rights in [(1, 7), (4, 7), (32, 0)]]
os.setxattr(".", "system.posix_acl_default", struct.pack("<I", 2) + b"".join(entries))'
        make='mkdir d; echo >d/plain; echo >d/own; chmod 600 d/own'
        run "$make; : {}" ::: 1; stat -c %a d d/own d/plain | xargs
        submit --output d -- sh -c "$make"; remuda get job:last/0/d got; stat -c %a got got/own got/plain | xargs
        remuda get job:last/0/d/plain one; stat -c %a one"#,
        "2770 600 660\n2770 600 660\n660\n",
    );
}

#[test]
fn a_task_fails_if_it_opens_what_its_working_folder_has_left_out() {
    for inputs in ["auto", "materialise"] {
        super::cluster::prints(
            inputs,
            r#"export REMUDA_CLUSTER=$TOP/.remuda; git init -q; mkdir .cache; touch .cache/CACHEDIR.TAG; echo A=1 >.env
            printf -- '-----BEGIN %s KEY-----\n%064d\n' PRIVATE 0 >id
            for work in '. ./.env' 'git rev-parse HEAD' 'tar cf a.tar id' 'ls -lA; mkdir .cache; touch made'; do
                remuda submit --wait --workdir . -- sh -c "$work; :" >../out 2>&1 || remuda logs last 2>&1 | grep -o 'used "[^"]*"'
            done
            remuda get job:last/0 ../got; ls -A ../got | xargs
            remuda submit --wait --workdir . --checkpoint 1s --autosave -- sleep 2.5 >../out 2>&1
            remuda submit --wait --workdir . --include .env -- sh -c '. ./.env; echo $A' >../out 2>&1; remuda logs last"#,
            "used \".env\"\nused \".git\"\nused \"id\"\nmade stdout\n1\n",
        );
    }
}
