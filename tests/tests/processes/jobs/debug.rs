//! Tests `remuda debug`.

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;

#[test]
fn a_rebuilt_task_does_what_it_did_on_its_worker_and_records_nothing() {
    let cluster = Cluster::small();
    let script = r#"mkdir w in temp; echo here >w/note; echo shared >data; seq 5 >in/x; seq 7 >in/y; printf 'x\ny\n' >list
        remuda put in in >&2; submit --name up --each-line list -- echo up-{line}
        submit --name a --each-line list --workdir w --env WORD=set --stdin data --input own=name:in/{line} --input up=job:up/{task}/stdout -- \
            sh -c 'cat note - $REMUDA_INPUTS/up; wc -l <$REMUDA_INPUTS/own; echo $WORD $MINE {line} | tee new $REMUDA_OUTPUTS/o; test {line} = x || exit 7' || true
        remuda retry --failed --wait a >&2 || true
        remuda events --job a >before; export TMPDIR=$PWD/temp MINE=leaked; line=$(remuda report a | grep -o 'remuda debug.*')
        $line --run --dir kept >said || echo $?; remuda cat job:a/1/stdout | diff - said; xargs <said; cat kept/work/new kept/outputs/o
        echo 'cat note; echo $REMUDA_LINE' | remuda debug a/0 2>notes; grep -c "^sh -c .* <.*stdin" notes
        ls -A temp kept w | xargs; remuda events --job a | diff - before; ! grep $PWD/temp /proc/mounts"#;
    cluster.prints(
        script,
        "7\nhere shared up-y 7 set y\nset y\nset y\nhere\nx\n1\nkept: outputs work temp: w: note\n",
    );
    cluster.says("remuda debug a/0 --dir w", 2, "not an empty folder");
    cluster.says("remuda debug a", 2, "JOB/TASK");
    cluster.says("remuda debug a/2", 1, "task 2");
    cluster.says(
        "job=$(remuda submit --wait -- true); remuda forget $job; remuda debug $job/0",
        1,
        "forgotten",
    );
}

#[test]
fn a_rebuilt_task_has_its_checkpoint_and_saves_none() {
    Cluster::small().prints(
        "submit --checkpoint 0 -- sh -ec 'echo >>n; wc -l <n; remuda checkpoint; test $(wc -l <n) -gt 1' || true
         remuda debug last/0 --run; remuda debug last/0 --run; ! remuda debug last/0 --run --fresh",
        "2\n2\n1\n",
    );
}

#[test]
fn secrets_are_named_and_code_of_another_owner_needs_a_flag() {
    let site = Site::closed();
    site.welcome("bob");
    site.ok("printf hidden-value | remuda secret set TOKEN; remuda submit --name a --hold --secret TOKEN -- sh -c 'echo [$TOKEN]'");
    site.says("remuda debug a/0 --run | grep -Fx []", 0, "the secret \"TOKEN\" is not rebuilt");
    site.prints("TOKEN=mine remuda debug a/0 --run", "[mine]\n");
    site.ok("remuda cluster setting members_read_all 1");
    let as_bob = |more: &[&str]| {
        site.command_as("bob", &[&["debug", "a/0", "--run"], more].concat()).output().unwrap()
    };
    let refused = as_bob(&[]);
    assert!(
        refused.stdout.is_empty()
            && String::from_utf8_lossy(&refused.stderr).contains("--trust-owner"),
        "{refused:?}"
    );
    assert_eq!(as_bob(&["--trust-owner"]).stdout, b"[]\n");
}

#[test]
fn kept_links_lead_to_kept_files_and_a_retried_input_is_named() {
    Cluster::small().says(
        r"submit --name up -- false || submit --name a --after-any up --input x=job:up -- sh -c 'echo hi >data; ln -s $PWD/data outputs/link'
          remuda retry --failed up; remuda debug a/0 --run --dir kept; grep hi kept/outputs/link",
        0,
        "its job was retried since",
    );
}
