//! Tests that secrets reach the tasks of their owner and nobody else, and the key of tasks.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::ports::Ports;

const PLANTED: &str = "pl4nted-va1ue";

/// Prints the secret in a form that no mask matches.
const REVERSED: &str = r#"run --secret TOKEN -- sh -c 'echo "$TOKEN" | rev'"#;

#[test]
fn a_secret_reaches_its_tasks_and_appears_nowhere_else() {
    let site = Site::closed();
    site.says(REVERSED, 1, "remuda secret set TOKEN");
    site.ok(&format!("echo {PLANTED} | remuda secret set TOKEN"));
    site.prints(REVERSED, "eu1av-detn4lp\n");
    site.prints("run -- sh -c 'echo \"[$TOKEN]\"'", "[]\n");

    // The output is too long for a segment, and the task waits while its live output is read.
    site.ok(
        r#"mkdir -m 777 gate; remuda submit --name leak --secret TOKEN -- sh -c 'seq 99999
           echo "<$TOKEN>"; echo $TOKEN >&2; until test -e $0/open; do sleep 0.1; done; false' $PWD/gate"#,
    );
    site.await_ok("timeout 2 remuda logs leak --follow | grep -qF '<*************>'");
    site.says("touch gate/open; remuda wait leak", 1, "failed");
    site.prints("remuda logs leak | tail -1", "<*************>\n");
    site.ok("remuda logs leak --stderr 2>&1 | grep -q 'standard output contained a secret'");
    site.ok(
        "remuda secret list --json >said; remuda events --json >>said; remuda kv list >>said
         remuda report leak --json >>said; remuda logs leak --stderr &>>said; remuda get job:leak got",
    );
    site.prints("remuda events | grep -c 'secret_changed.*TOKEN'", "1\n");
    let places = "said got *.log storage-1 balancer-1 worker-1/tasks";
    site.prints(&format!("grep -rlF {PLANTED} {places} || test $? = 1"), "");

    site.ok("remuda submit --name late --hold --secret TOKEN -- true; remuda secret rm TOKEN");
    site.says("remuda release late; remuda wait late", 1, "failed");
    site.ok("remuda logs late --stderr | grep -q 'there is no secret TOKEN'");
}

#[test]
fn several_people_have_their_own_secrets_and_choose_their_workers() {
    let mut site = Site::closed();
    site.welcome("anna");
    site.ok("echo of-ada | remuda secret set TOKEN");
    site.prints("as anna remuda secret list --json", "[]\n");
    site.says(&format!("as anna {REVERSED}"), 1, "there is no secret TOKEN");
    site.says("as anna remuda secret rm TOKEN", 1, "there is no secret TOKEN");
    site.ok("echo of-anna | as anna remuda secret set TOKEN");
    site.says("remuda secret list --cluster worker-1", 1, "worker may not send secret_list");

    let refusal = |words: &str| {
        site.ok(&format!(
            "as anna remuda submit --secret TOKEN -- true >job
             if remuda wait $(cat job); then exit 1; fi
             remuda logs $(cat job) --stderr | grep -q '{words}'"
        ));
    };
    refusal("secret trust-workers");
    site.ok("remuda cluster setting members_read_all 1");
    site.says(
        "remuda retry --failed $(cat job)",
        1,
        "would give your secrets to a program of anna",
    );
    site.says("as anna remuda secret trust-workers", 1, "only an admin");
    site.ok("remuda secret trust-workers");
    refusal("as one user");
    site.ok("remuda secret trust-workers --same-user");
    site.prints(&format!("as anna {REVERSED}; {REVERSED}"), "anna-fo\nada-fo\n");

    site.ok("remuda cluster setting members_read_all 0; remuda secret trust-workers");
    site.await_ok(&format!("as anna {REVERSED} | grep -qx anna-fo"));

    site.ok("remuda secret trust-workers --off");
    site.serve(
        "worker-2",
        "XDG_CONFIG_HOME=$PWD/home-anna REMUDA_NODE_DATA=worker-2 remuda serve worker --cluster default",
    );
    site.await_ok("test $(remuda nodes | grep -c worker) = 2");
    site.stop("master-1", Signal::KILL);
    site.restart("master-1");
    site.await_ok(&format!("as anna {REVERSED} | grep -qx anna-fo"));

    site.ok("remuda revoke anna");
    site.ok("remuda invite anna | as new remuda join");
    site.prints("as new remuda secret list --json", "[]\n");
}

#[test]
fn a_task_with_access_acts_as_its_owner_but_not_as_an_admin() {
    let mut site = Site::closed();
    // The build folder may be closed to `nobody`.
    site.invite("worker-2", "REMUDA_WORKER_SLOTS=2 REMUDA_WORKER_USER=$(id -u)");
    site.stop("worker-1", Signal::TERM);
    let inside = |flags: &str, line: &str| {
        format!("run {flags} --env XDG_CONFIG_HOME=/absent -- sh -c '{line} 2>&1; true'")
    };
    site.ok(&format!("{} | grep -q 'with --access'", inside("", "remuda jobs")));
    let nested = inside("--access", "remuda submit --name inner --access --wait -- echo hello");
    site.prints(&format!("{nested} >/dev/null; remuda logs inner"), "hello\n");
    site.prints("remuda jobs | grep -c 'inner.* ada '", "1\n");
    for line in ["remuda ring scrub", "remuda invite eve", "echo x | remuda secret set A"] {
        site.ok(&format!("{} | grep -q 'may not send\\|only a'", inside("--access", line)));
    }
    site.ok(&format!("{} | grep -qx '\\**'", inside("--access", "printenv _REMUDA_KEY")));

    let key = "remuda access | grep deputy | grep -oE '[0-9a-f]{12}'";
    site.ok(&format!("{key} >old; test $(wc -l <old) = 1; remuda revoke $(cat old)"));
    site.ok(&format!("{} | grep -q inner", inside("--access", "remuda jobs")));
    site.ok(&format!("{key} >new; test -s new; ! cmp -s old new"));
}

#[test]
fn values_come_whole_from_any_tool_or_are_refused_without_being_shown() {
    let (cluster, ports) = (Cluster::home(), Ports::claim());
    cluster.run(&["dev", "--detach", "--workers", "1"]).ok();
    let digits = r#"run --secret A -- sh -c 'printf %s "$A" | od -An -tx1 | tr -d " \n"'"#;
    for (given, stored) in [
        (r"ab\n", "6162"),
        (r"\357\273\277ab\r\n", "6162"),
        (r"a\nb\n", "610a620a"),
        (r" $a\047\377 ", "20246127ff20"),
    ] {
        cluster.prints(&format!("printf '{given}' | remuda secret set A; {digits}"), stored);
    }
    let longest = "seq -s '' 9999 | cut -c-16384 | remuda secret set A";
    cluster.prints(&format!("{longest}; run --secret A -- sh -c 'echo ${{#A}}'"), "16384\n");
    for (line, words) in [
        ("remuda secret set A </dev/null", "is empty"),
        ("yes | remuda secret set A", "at most 16 KiB"),
        (r"printf 'a\0b' | remuda secret set A", "NUL"),
        (r"printf '\377\376a\0b\0' | remuda secret set A", "UTF-16"),
        ("echo x | remuda secret set 1-A", "named like a variable"),
        ("echo x | remuda secret set REMUDA_JOB", "reserved"),
        ("remuda secret set A hunter2", "can see a value"),
        ("remuda secret set A=hunter2", "can see a value"),
        ("remuda submit --secret A=hunter2 -- true", "named like a variable"),
        ("remuda submit --secret A --env A=1 -- true", "also a variable"),
    ] {
        let said = cluster.shell(line);
        let is_clear = said.stderr.contains(words) && !said.stderr.contains("hunter2");
        assert!(said.exit == 2 && is_clear, "{line}: {said:?}");
    }
    cluster.stop();
    cluster.run(&["dev", "--detach", "--tcp", &ports.first.to_string()]).ok();
    cluster.says("echo x | remuda secret set B", 1, "this cluster is open");
    cluster.prints("run --access -- echo fine", "fine\n");
}
