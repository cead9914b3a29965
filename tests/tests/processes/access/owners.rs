//! Tests a closed cluster with several people: ownership, shares, limits and system users.

use cluster_tests::needs::{Need, has};

use crate::support::closed_site::Site;

/// Prints the running tasks of anna and bob.
const RUNNING: &str = "remuda df | awk '$1 == \"anna\" || $1 == \"bob\" { print $4 }' | paste -s";

#[test]
fn only_the_owner_and_admins_change_a_job_or_a_name() {
    let site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    site.ok("as anna remuda submit --hold -- true >job; seq 30000 > data; as anna remuda put data set --shared");
    for change in
        ["cancel $J", "release $J", "priority $J 5", "forget $J", "rm set", "put data set"]
    {
        site.says(&format!("J=$(cat job); as bob remuda {change}"), 1, "anna");
    }
    site.says("as anna remuda priority last 5 --across-owners", 1, "only an admin");
    site.says("as anna remuda access set anna --weight 9", 1, "only an admin");
    site.prints(
        "as bob remuda cat name:set | wc -l; as bob remuda jobs | grep -c anna",
        "30000\n1\n",
    );

    site.ok("remuda access set anna --max-jobs 1 --max-bytes 100K");
    site.says("as anna remuda submit -- true", 1, "limit of 1 unfinished jobs");
    site.ok("remuda cancel last; as anna submit -- true; remuda ring sweep --wait");
    site.prints("remuda df | grep -c '^anna .* 16[0-9].[0-9] KiB of 100.0 KiB'", "1\n");
    site.says("as anna remuda submit -- true", 1, "the limit is 102400");
    site.says("as anna remuda put data more", 1, "the limit is 102400");
    site.ok("as bob submit -- true; as anna remuda rm set; remuda ring sweep --wait; as anna submit -- true");
}

#[test]
fn an_admin_is_told_of_replacing_the_name_of_somebody_else() {
    let site = Site::closed();
    site.welcome("anna");
    site.ok("echo 1 >one; echo 2 >two; as anna remuda put one set");
    site.says("remuda put two set", 0, "replaced a name of anna; `remuda undo name:set`");
    site.prints(
        "{ remuda put two set; remuda put one own; remuda put two own; as anna remuda put one set; } >said 2>&1
         grep -c replaced said || :",
        "0\n",
    );
}

#[test]
fn last_and_names_mean_the_own_jobs_and_for_an_admin_without_any_the_newest() {
    let site = Site::closed();
    site.welcome("anna");
    site.ok("as anna submit --name fit -- echo hers");
    site.says("remuda logs last", 0, "of anna");
    site.ok("submit --name fit -- echo own; as anna submit --name fit -- echo newest");
    site.prints(
        "for job in fit last; do remuda logs $job 2>&1; as anna remuda logs $job 2>&1; done",
        &"own\nnewest\n".repeat(2),
    );
    site.prints("remuda forget fit >/dev/null; as anna remuda logs fit", "newest\n");
}

#[test]
fn slots_are_shared_among_owners_by_weight() {
    let site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    // These are more jobs than one plan of a balancer holds.
    let file = site.home.place().join("home-anna/remuda/default.toml");
    let anna =
        client::Client::connect(client::find::read_cluster_file(&file).unwrap().addresses).unwrap();
    for _ in 0..300 {
        let program = proto::description::Program::Path(b"sleep".to_vec());
        let runtime =
            proto::description::Runtime::Command { program, arguments: vec![b"1".to_vec()] };
        let description = proto::description::JobDescription::new(runtime);
        let submission = anna.submission(client::new_job_id().unwrap(), 1, description, Vec::new());
        anna.submit(submission.unwrap()).unwrap();
    }
    site.ok("as anna remuda submit --name urgent --priority 100 --array 1-1000 -- sleep 1");
    site.ok("as bob remuda submit --name modest --array 1-1000 -- sleep 1");
    site.await_ok(&format!("test \"$({RUNNING})\" = $'2\\t2'"));
    site.ok("remuda access set bob --weight 3");
    site.await_ok(&format!("test \"$({RUNNING})\" = $'1\\t3'"));
    site.await_ok("remuda explain modest | grep -q 'the share of bob is 75%'");
    site.ok("remuda priority urgent 1 --across-owners");
    site.await_ok(&format!("test \"$({RUNNING})\" = $'4\\t0'"));
}

#[test]
fn gpus_are_shared_also_if_one_owner_runs_other_tasks() {
    let mut site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    site.stop("worker-1", rustix::process::Signal::TERM);
    site.invite("worker-2", "REMUDA_WORKER_SLOTS=12 CUDA_VISIBLE_DEVICES=0,1");
    site.ok("as bob remuda submit --name other --array 1-8 -- sleep 600");
    site.await_ok("test $(remuda tasks other --running | wc -l) = 9");
    site.ok("for name in anna bob; do as $name remuda submit --name $name --resource gpu=1 --array 1-1000 -- sleep 1; done");
    site.await_ok(&format!("test \"$({RUNNING})\" = $'1\\t9'"));
    site.await_ok("remuda explain bob | grep -q 'has a free slot, but its gpu is in use'");
}

#[test]
fn a_personal_worker_needs_no_invitation_and_runs_only_its_owners_tasks() {
    let mut site = Site::closed();
    site.welcome("anna");
    site.stop("worker-1", rustix::process::Signal::TERM);
    site.serve(
        "worker-2",
        "XDG_CONFIG_HOME=$PWD/home-anna TMPDIR=$PWD remuda serve worker --cluster default",
    );
    site.ok("remuda submit --name foreign -- true");
    site.prints("as anna run -- echo mine", "mine\n");
    site.await_ok("remuda explain foreign | grep -q 'personal workers of other people'");
    site.await_ok("remuda health 2>&1 | grep -q 'all workers are personal'");
    site.ok("remuda revoke anna");
    site.await_log("balancer-1", "was revoked");
}

#[test]
fn a_worker_that_is_root_runs_tasks_as_their_owners() {
    if !has(Need::Root) || !has(Need::Netns) {
        return;
    }
    let mut site = Site::closed();
    site.welcome("anna");
    // Only this worker sees the new user, in a mount namespace of its own.
    site.ok(r#"cp /etc/passwd /etc/group .
        echo 'ann:x:54321:54321::/home/ann:/bin/sh' >> passwd
        echo 'project:x:54322:ann' >> group
        echo 'for it in passwd group; do mount --bind $it /etc/$it; done; mount -t tmpfs none /run; exec env -u _REMUDA_USER_RECORDS "$@"' > users.sh
        mkdir folder; echo a > folder/file; chmod 600 folder/file"#);
    site.stop("worker-1", rustix::process::Signal::TERM);
    site.invite(
        "worker-2",
        "REMUDA_WORKER_USER=owner REMUDA_WORKER_SLOTS=1 unshare -m sh users.sh",
    );
    let report = "as anna run -- sh -c 'id -un; id -G; test $HOME = $PWD || echo $HOME'";
    let id = proto::access::OwnerId::of("anna").user_id();
    site.prints("as anna run -- sh -c 'echo $USER; id -G'", &format!("remuda-anna\n{id}\n"));
    if site.home.shell("grep -q '^passwd:.*systemd' /etc/nsswitch.conf").exit == 0 {
        site.prints(report, &format!("remuda-anna\n{id}\n"));
    }
    site.ok("remuda access set anna --system-user ann");
    site.prints(report, "ann\n54321 54322\n/home/ann\n");
    site.prints("as anna run --input folder -- sh -c 'cat $REMUDA_INPUTS/folder/file'", "a\n");
    // No other account passes the data folder, and tasks see no more of the cluster than their inputs.
    site.prints(
        "cd worker-2; for id in 54321 65534 54323; do
            setpriv --reuid $id --regid 65534 --clear-groups test -x . && echo $id; done; true",
        "54321\n65534\n",
    );
    if has(Need::Fuse) {
        site.prints("run -- ls $PWD/worker-2/mount", "jobs\n");
    }
    site.prints("as anna run --workdir folder -- sh -c 'echo b >> file; cat file'", "a\nb\n");
    site.prints(
        "run -- sh -c 'cat /proc/$PPID/environ /proc/self/environ | grep -ac JOIN || true'",
        "0\n",
    );
    site.says(
        "submit -- cat $PWD/worker-2/key.toml || { remuda logs last >&2; exit 7; }",
        7,
        "denied",
    );
    for (user, words) in
        [("root", "below 1000"), ("daemon", "below 1000"), ("no-such-user", "has no user")]
    {
        site.ok(&format!("remuda access set anna --system-user {user}"));
        site.says("as anna submit -- true || { remuda logs last >&2; exit 7; }", 7, words);
    }
    site.prints("run -- printenv USER", "remuda-ada\n");
    site.ok("remuda cluster setting members_read_all 1");
    site.await_ok("test $(run -- id -un) = nobody");
}
