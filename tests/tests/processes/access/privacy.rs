//! Tests that only a person, the admins and their nodes read that person's jobs, files and results.

use std::collections::BTreeSet;

use client::logic::answers::NodeSummary;
use cluster_tests::needs::{Need, has};
use node::keys::{KeyFile, KeyPair};
use proto::status::KeyRole;
use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::outsider::{Findings, Outsider, marks};

/// Anna puts a mark into all that she gives the cluster. She leaves jobs in every state.
const ANNA: &str = r#"export XDG_CONFIG_HOME=$PWD/home-anna
for word in input kept removed flowfile; do (umask 077; echo MARK-$word >$word); done
echo MARK-row >rows; mkdir folder; echo MARK-inside >folder/MARK-path; echo MARK-shared >shared
echo MARK-secret | remuda secret set TOKEN
remuda put kept records; remuda put folder MARK-name; remuda put removed draft; remuda rm draft
remuda put shared public --shared >shared-address
submit --name MARK-job --each-line rows --input f=input --env WORD=MARK-variable -- \
    sh -c 'printf "MARK-%s " stdout; printf "MARK-%s " output >$REMUDA_OUTPUTS/o' MARK-argument
submit --name records -- sh -c 'printf "MARK-%s " failure >&2; seq 99999; printf "MARK-%s " long; false' || :
remuda submit --hold -- echo MARK-held
remuda submit --hold -- echo MARK-cancelled; remuda cancel last
cat >flow.toml <<'END'
flow = "study"
[[job]]
name = "first"
input = "f=flowfile"
shell = "printf 'MARK-%s ' step"
[[job]]
name = "second"
input = "a=job:first/stdout"
shell = "cat {inputs:a}"
END
remuda submit --file flow.toml --wait
remuda submit --checkpoint 0 --cpus 0.1 --input f=input --input d=name:MARK-name --env WORD=MARK-variable -- sh -c '
    mark() { printf "MARK-%s " $1; }
    mark checkpoint >state; remuda checkpoint --now; mark running | tee records >$REMUDA_OUTPUTS/o; mark temporary >$TMPDIR/t
    cat $REMUDA_INPUTS/f $REMUDA_INPUTS/d/* >/dev/null; mark live; remuda progress 50% "$(mark progress)"; sleep 600'
"#;

/// What Anna's key must find through messages. Nobody gets the value of a secret.
const MARKS: &str = "argument cancelled checkpoint command failure flowfile held input inside job kept live long \
                     name output path progress removed row running shared stdout step variable";

/// Prints what the caller can read of the files and folders that root has listed, and of the table of mounts.
/// It spells the marks differently, because Anna's own search becomes one of her results.
const SEARCH: &str = r#"{ cat /proc/mounts; xargs -0 grep -ahso 'MARK-[a-z]*' -- <"$1"
xargs -0 ls -- <"$1".folders 2>/dev/null | grep -v /; } | sed -n 's/MARK[-]/SEEN-/gp'"#;

fn site_of_anna_and_bob() -> Site {
    let site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    site
}

fn key_in(site: &Site, path: &str) -> KeyPair {
    KeyFile::read(&site.home.place().join(path)).expect("a file").key.expect("a key")
}

fn token(site: &Site, command: &str) -> KeyPair {
    KeyPair::of_token(site.ok(command).trim()).expect("a token")
}

fn nodes(site: &Site) -> Vec<NodeSummary> {
    let file = site.home.place().join("config/remuda/default.toml");
    let admin =
        remuda::blocking::Cluster::connect_to(file.to_str().expect("UTF-8")).expect("a cluster");
    admin.client().roster().expect("the nodes").nodes
}

fn words(found: impl IntoIterator<Item = String>) -> String {
    // Other text may follow a mark directly. Commands have marks without a word.
    let known = |found: String| match MARKS.split(' ').find(|it| found.starts_with(it)) {
        _ if found.is_empty() => "command".to_owned(),
        known => known.map_or(found, str::to_owned),
    };
    Vec::from_iter(BTreeSet::from_iter(found.into_iter().map(known))).join(" ")
}

fn words_of(findings: &Findings) -> String {
    words(findings.marks.keys().cloned())
}

#[test]
fn no_message_and_no_file_of_a_worker_gives_an_outsider_anything_of_anna() {
    if !has(Need::Root) {
        return;
    }
    let mut site = site_of_anna_and_bob();
    site.invite("gateway-1", "REMUDA_NODE_LISTEN=tcp://127.0.0.1:0");
    site.serve(
        "worker-2",
        "XDG_CONFIG_HOME=$PWD/home-bob REMUDA_NODE_DATA=worker-2 REMUDA_WORKER_SLOTS=1 remuda serve worker --cluster default",
    );
    site.await_log("gateway-1", "the gateway listens");
    site.await_ok("test $(remuda nodes | grep -c worker) = 2");
    // Bob's tasks end beside Anna's, so that they could share segments.
    site.ok("as bob remuda submit --name beside --cpus 0.1 --array 1-100000 -- sh -c 'echo own; sleep 0.2'");
    site.ok(ANNA);
    site.await_ok("as anna remuda tasks last --running | grep -q MARK-progress");
    site.ok("as bob remuda cancel beside");
    search_the_worker(&mut site);

    let nodes = nodes(&site);
    let search = |key: &KeyPair, role, makes_changes| {
        Outsider::connect(key, role, &nodes).search(makes_changes)
    };
    let bob = key_in(&site, "home-bob/remuda/default.toml");
    let outsiders = [
        ("bob", bob.clone(), KeyRole::Person),
        ("his deputy", token(&site, "as bob remuda token new --write"), KeyRole::Deputy),
        ("his viewer", token(&site, "as bob remuda token new"), KeyRole::Viewer),
        ("a monitor", token(&site, "remuda token new prometheus"), KeyRole::Viewer),
        ("his worker", key_in(&site, "worker-2/key.toml"), KeyRole::PersonalWorker),
        ("the gateway", key_in(&site, "gateway-1/key.toml"), KeyRole::Viewer),
    ];
    let found = outsiders.map(|(who, key, role)| (who, search(&key, role, true)));
    // This also shows that none of their requests has changed anything of Anna's.
    let own = search(&key_in(&site, "home-anna/remuda/default.toml"), KeyRole::Person, false);
    assert_eq!(words_of(&own), MARKS);
    for (who, findings) in found {
        assert_eq!(words_of(&findings), "shared", "{who}: {:?}", findings.marks);
        assert_eq!((&findings.blocks & &own.blocks).len(), 1, "{who} reads only the shared block");
    }

    site.ok("remuda cluster setting members_read_all 1");
    site.await_ok("as bob remuda nodes log worker-1");
    let trusted = search(&bob, KeyRole::Person, false);
    // Only its owner looks into the folder of a running task.
    assert_eq!(words_of(&trusted), MARKS.replace(" running", ""));
}

/// Root lists all that Anna's running task has on the shared worker, and the others try to read it.
fn search_the_worker(site: &mut Site) {
    std::fs::write(site.home.place().join("search.sh"), SEARCH).expect("write");
    site.ok("find $PWD/worker-1/ -type f -size -1000 -print0 >paths || :
        find $PWD/worker-1/ -type d -print0 >paths.folders || :
        grep -lsZ MARK-variable /proc/[0-9]*/environ >>paths || :
        chmod 644 paths paths.folders search.sh");
    let found = |site: &Site, line: &str| {
        words(marks(
            site.ok(&format!("{line} sh $PWD/search.sh $PWD/paths | sed s/SEEN-/MARK-/g"))
                .as_bytes(),
        ))
    };
    // Nothing that Bob's own worker was sent, asked for or not, is in its memory.
    let memory = format!(
        "grep ' rw-p ' /proc/{0}/maps | while IFS='- ' read -r from to _; do
            dd if=/proc/{0}/mem bs=64K iflag=skip_bytes,count_bytes skip=$((16#$from)) count=$((16#$to - 16#$from))
        done 2>/dev/null | grep -aoE 'MARK-[a-z]*|echo own' | sort -u",
        site.pid("worker-2")
    );
    site.prints(&memory, "echo own\n");
    site.stop("worker-2", Signal::TERM);
    let of_anna = "checkpoint input inside live path progress running temporary variable";
    assert_eq!(found(site, "as anna run --cpus 0.1 --"), of_anna);
    assert_eq!(found(site, "as bob run --cpus 0.1 --"), "");
    for account in [65_534, 54_323] {
        assert_eq!(
            found(site, &format!("setpriv --reuid {account} --regid {account} --clear-groups")),
            ""
        );
    }
    site.restart("worker-2");
}

#[test]
fn a_colleague_sees_the_queue_and_reads_what_is_shared_by_name() {
    if !has(Need::Root) {
        return;
    }
    let site = site_of_anna_and_bob();
    site.ok("echo a >a; as anna remuda put a records
        as anna remuda submit --name fit --wait --array 1-2 -- sh -c 'echo hers; test $REMUDA_TASK = 0' >job || :");
    for command in
        ["jobs", "status $J", "tasks $J", "explain $J", "df", "ls", "events", "health", "check"]
    {
        let said = site.ok(&format!("J=$(cat job); as bob remuda {command} 2>&1"));
        assert!(!said.contains("fit") && !said.contains("records"), "{command}: {said}");
    }
    for command in [
        "logs $J",
        "logs $J/0",
        "debug $J/0",
        "get job:$J here",
        "retry $J --failed",
        "put job:$J copy",
        "submit --input job:$J -- true",
        "cat name:records",
        "put name:records copy",
        "submit --input name:records -- true",
    ] {
        site.says(&format!("J=$(cat job); as bob remuda {command}"), 1, "private");
    }
    site.says("as bob remuda ring lacking", 1, "only an admin");
    site.says("as bob remuda status last", 1, "no job");
    site.says("as bob remuda status fit", 1, "no job");
    site.prints("as bob run --after-any $(cat job) -- echo his", "his\n");

    site.ok("as anna remuda put job:fit fitted --shared; as anna remuda put name:records records --shared");
    site.prints(
        "as bob run --input name:fitted -- sh -c 'cat $REMUDA_INPUTS/fitted/0/stdout'",
        "hers\n",
    );
    site.says("echo b >b; as anna remuda put b records", 0, "[security]");
    site.prints("as bob remuda cat name:records", "b\n");
    for end in ["undo name:records", "rm records; as anna remuda put a records"] {
        site.ok(&format!("as anna remuda put name:records records --shared; as anna remuda {end}"));
        site.says("as bob remuda cat name:records", 1, "private");
    }
    site.says("as anna remuda put a --shared bob", 2, "all members");

    // An admin's retry stays Anna's.
    site.ok("remuda retry $(cat job) --failed --wait >retry || :");
    site.prints(
        "as anna remuda logs $(cat retry) --stdout | uniq; remuda status $(cat retry) | grep -c '^owner *anna'",
        "hers\n1\n",
    );
}

#[test]
fn reuse_takes_only_the_results_of_the_same_person() {
    if !has(Need::Root) {
        return;
    }
    let site = site_of_anna_and_bob();
    let line = "run --reuse -- cat /proc/sys/kernel/random/uuid";
    site.prints(
        &format!("for round in 1 2; do as anna {line}; as bob {line}; {line}; done | sort | uniq -c | cut -c7"),
        "2\n2\n2\n",
    );
    site.ok(r#"printf 'flow = "f"\n[[job]]\nname = "a"\nshell = "true"\n' >flow.toml; as anna submit --file flow.toml"#);
    for other in ["as bob", ""] {
        site.says(&format!("{other} submit --file flow.toml"), 1, "another person");
    }
}

#[test]
fn a_worker_that_cannot_keep_people_apart_needs_the_choice_of_an_admin() {
    let mut site = Site::closed();
    site.stop("worker-1", Signal::TERM);
    site.invite("worker-2", "REMUDA_WORKER_SLOTS=2 REMUDA_WORKER_USER=$(id -u)");
    site.prints("run -- echo alone", "alone\n");
    site.ok("remuda invite ben --admin | as ben remuda join; as ben submit -- true");
    for command in ["invite anna", "token new anna --write", "access set ben --admin false"] {
        site.says(&format!("remuda {command}"), 1, "members_read_all");
    }
    site.ok("remuda cluster setting members_read_all 1");
    site.welcome("anna");
    site.prints("as anna run -- echo trusted", "trusted\n");

    site.ok("remuda cluster setting members_read_all 0");
    site.await_ok("remuda health 2>&1 | grep -q members_read_all");
    site.ok("as anna remuda submit -- true");
    site.await_ok("as anna remuda explain last | grep -q members_read_all");
    site.ok("remuda cluster setting members_read_all 1; as anna remuda wait last");
}
