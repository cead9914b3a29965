//! Tests `remuda serve gateway` with curl: tokens, TLS, uploads, submissions, streams and metrics.

use std::io::{Read, Write};
use std::net::TcpListener;

use rustix::process::Signal;
use serde_json::json;

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::http::Dashboard;

/// `ask TOKEN PATH [OPTION…]` prints the body. `code` prints the status and the code of a problem.
const CURL: &str = r#"set -o pipefail
GATEWAY=$(sed -n 's/.*the gateway listens address=//p' gateway-1.log | tail -1)
ask() { local token=$1 path=$2; shift 2; curl -sS --noproxy '*' -m 100 -H "Authorization: Bearer $(cat "$token")" "$@" "$GATEWAY/$path"; }
code() { ask "$@" -o body -w '%{http_code}'; sed -n 's/^{"code":"\([a-z_]*\)".*/ \1/p' body | tr -d '\n'; echo; }
eventually() { for _ in $(seq 300); do if eval "$1"; then return; fi; sleep 0.2; done; false; }
"#;

/// Starts a gateway, and leaves tokens: bob's in `bob`, one of his that only reads in `reader`, and
/// a monitor's in `viewer`.
fn with_gateway(site: &mut Site, variables: &str) {
    site.invite("gateway-1", &format!("REMUDA_NODE_LISTEN=tcp://127.0.0.1:0 {variables}"));
    site.await_log("gateway-1", "the gateway listens");
    site.ok("remuda token new bob --write >bob; remuda token new bob >reader; remuda token new wall >viewer");
}

impl Site {
    #[track_caller]
    fn answers(&self, script: &str, wanted: &str) {
        self.prints(&format!("{CURL}{script}"), wanted);
    }
}

#[test]
fn the_examples_of_the_page_on_the_gateway_run() {
    let mut site = Site::closed();
    with_gateway(&mut site, "");
    let example = crate::interfaces::manual::block("docs/guides/http.md", "sh", 0);
    let said = site.ok(&format!(
        "{CURL}TOKEN=$(cat bob); printf 'b\\na\\n' >words.txt\n{example}\ncat sorted.txt"
    ));
    let shown = crate::interfaces::manual::block("docs/guides/http.md", "text", 0) + "a\nb\n";
    assert_eq!(said.lines().count(), shown.lines().count(), "{said}");
    for (line, shown) in said.lines().zip(shown.lines()) {
        let has_all = shown.contains('…') && shown.split('…').all(|it| line.contains(it));
        assert!(line == shown || has_all, "{said}");
    }
    // Every view works with a key that only reads.
    let paths = "health nodes ring df access names totals events jobs entries?source=name:words.txt jobs/last/{description,explain,map,\
                 failures,report,running,tasks,tasks/0,tasks/0/log,accounting}";
    site.answers(&format!("for path in {paths}; do code reader api/v1/$path; done | sort -u; code reader registers/7"), "200\n200\n");
    site.answers("ask reader api/v1/jobs/last/accounting | cmp - <(remuda accounting last --json); ask viewer metrics >metrics
        grep -c -x -e 'remuda_health{tier=\"worker\",state=\"ok\"} 1' -e 'remuda_tasks_ended_total{state=\"done\",cause=\"none\"} 1' \
            -e 'remuda_slots{group=\"1\",state=\"free\"} 4' -e 'remuda_reachable 1' metrics
        remuda events --person bob --json | grep -o '\"kind\":\"[a-z_]*\",\"actor\":\"bob' | cut -d '\"' -f 4
        remuda nodes log worker-1 | grep -c 'the node listens'; grep -c 'access refused' master-1.log storage-1.log worker-1.log || :",
        "4\nname_set\njob_submitted\n1\nmaster-1.log:0\nstorage-1.log:0\nworker-1.log:0\n");
}

#[test]
fn a_token_has_only_its_rights_and_only_until_it_ends() {
    let mut site = Site::closed();
    with_gateway(&mut site, "");
    site.welcome("eve");
    site.ok("remuda submit --name theirs --hold -- true >theirs; remuda token new --write >ada; printf 'remuda_%064d' 7 >wrong; : >none");
    site.says("as eve remuda token new bob", 1, "only an admin");
    site.answers(
        r#"for token in none wrong; do code $token api/v1/jobs; code $token metrics; done
        code viewer api/v1/jobs -d '{"command": ["true"]}'; code viewer api/v1/names/x -T none; code viewer read/7
        code bob api/v1/jobs/$(cat theirs)/cancel -X POST
        code bob api/v1/jobs -d '{"command": ["true"], "hold": true}'; code ada api/v1/jobs/$(cut -d '"' -f 4 body)/cancel -X POST
        code ada api/v1/jobs/theirs/cancel -X POST
        remuda events --kind refused,job_cancelled | tr -s ' ' | cut -d ' ' -f 5,7-8"#,
        "401 no_login\n401 no_login\n401 no_login\n401 no_login\n403 not_allowed\n403 not_allowed\n403 not_allowed\n\
         403 not_allowed\n200\n403 not_allowed\n200\nrefused by eve\nrefused by bob\nrefused by ada\njob_cancelled by ada\n",
    );
    // The masters refuse the same if a token's key is used without a gateway.
    site.ok("for token in ada viewer; do sed \"s/^key = .*/key = '$(cut -c 8- $token)'/\" gateway-1/key.toml >$token.toml; done");
    site.says("remuda invite worker --cluster ./ada.toml", 1, "may not send access_invite");
    site.says("remuda token new --cluster ./ada.toml", 1, "may not send access_token");
    site.says("remuda submit --cluster ./viewer.toml -- true", 1, "may not send job_submit");
    site.says(
        "remuda invite gateway | sed 's/.*=//; s/ .*//' | as zoe remuda join",
        1,
        "is for a gateway",
    );
    site.answers(
        r#"ask none api/v1/login -d "{\"secret\": \"$(cat bob)\"}" | cut -d '"' -f 4 >login; code login api/v1/jobs
        ask bob api/v1/events/stream -N >stream & eventually 'test -s stream'
        remuda revoke bob >&2; wait; tail -2 stream | grep -c no_login
        code bob api/v1/jobs; code login api/v1/jobs
        remuda token new brief --for 8s >brief; code brief api/v1/jobs
        eventually 'remuda events --kind key_revoked | grep -q "brief .*expired"'; eventually 'code brief api/v1/jobs | grep -q 401'
        grep -c -r -e "$(cut -c 8- bob)" -e "$(cut -c 8- viewer)" gateway-1.log || :"#,
        "200\n1\n401 no_login\n401 no_login\n200\n0\n",
    );
}

#[test]
fn only_the_owners_token_sees_the_files_of_a_running_task() {
    let mut site = Site::closed();
    with_gateway(&mut site, "");
    site.answers(
        r#"code bob api/v1/jobs -d '{"name": "md", "command": ["sh", "-c", "echo mine >file; sleep 100"]}'
        job=$(cut -d '"' -f 4 body); remuda cluster setting members_read_all 1 >&2
        running=api/v1/jobs/$job/tasks/0/running; : >none; remuda token new eve --write >eve
        eventually 'ask bob $running/file | grep -q mine'; ask bob $running | grep -o '"name":"file"'
        for path in $running $running/file "api/v1/entries?source=job:$job/0@now"; do ask eve $path | grep -o 'belongs to\|names a running task'; done
        for path in $running $running/file; do code eve $path; done
        for token in bob eve; do
            ticket=$(ask $token api/v1/tickets -d "{\"path\": \"/$running/file\"}" | cut -d '"' -f 4)
            ask none "$running/file?ticket=$ticket" | grep -o 'mine\|belongs to'
        done"#,
        "200\n\"name\":\"file\"\nbelongs to\nbelongs to\nnames a running task\n403 not_allowed\n403 not_allowed\nmine\nbelongs to\n",
    );
}

#[test]
fn wrong_uploads_and_submissions_are_refused_and_ranges_are_exact() {
    let mut site = Site::closed();
    with_gateway(&mut site, "");
    for job in [
        r#"{"command": ["./gateway-1.sh"]}"#,
        r#"{"command": ["cat"], "inputs": {"key": "gateway-1/key.toml"}}"#,
        r#"{"command": ["cat"], "stdin": "/etc/hostname"}"#,
        r#"{"command": ["echo"], "each_line": "/etc/hostname"}"#,
        r#"{"command": ["cat"], "inputs": {"key": "name:a/../../b"}}"#,
        r#"{"command": ["true"], "workdir": "."}"#,
        r#"{"command": ["true"], "array": [2, 1]}"#,
        r#"{"command": ["true"], "array": [1, 2], "lines": ["a"]}"#,
        r#"{"script": "echo"}"#,
        "{}",
    ] {
        site.answers(&format!("code bob api/v1/jobs -d '{job}'"), "400 invalid\n");
    }
    site.answers(
        r#"seq 1500000 >big; remuda jobs --json
        code bob api/v1/names/big -X PUT -d @big; code bob api/v1/files -F file=@big; rm body; code bob api/v1/names/big -T big -C 5
        code bob api/v1/files -X POST -H 'Content-Length: 99999999999999'
        ask bob api/v1/names/big -T - -m 3 --limit-rate 2M <big || code bob api/v1/names/big
        ask bob api/v1/names/big -T - <big | grep -c "$(remuda put big)"
        ask reader api/v1/names/big -r 4194300-8388700 | cmp - <(tail -c +4194301 big | head -c 4194401)
        ask reader "api/v1/files/$(remuda put big | cut -c 6-)" -r -8; code reader api/v1/names/big -r 99999999-
        code reader api/v1/files/00000000-0000-4000-8000-000000000001
        code reader api/v1/names/big -r 5- -H 'If-Range: "other"'; cmp body big
        printf '\357\273\277x,y\r\n1,ä\r\n' >table; ask bob api/v1/names/table -T table >&2
        job=api/v1/jobs/00000000-0000-4000-8000-000000000001
        for _ in 1 2; do code bob $job -X PUT -d '{"command": ["echo", "{y}{x}"], "table": "name:table", "hold": true}'; done
        code bob $job -X PUT -d '{"command": ["true"]}'; code reader "$job/wait?timeout=1s"
        ask bob $job/release -X POST >&2; code reader $job/wait; ask reader $job/tasks/0/outputs/stdout"#,
        "[]\n400 invalid\n400 invalid\n400 invalid\n413 too_large\n404 not_found\n1\n1500000\n416 wrong_range\n404 not_found\n200\n\
         200\n200\n400 invalid\n408 not_ended\n200\nä1\n",
    );
}

#[test]
fn beyond_loopback_needs_tls_and_a_new_certificate_needs_no_restart() {
    let mut site = Site::closed();
    let serve = "REMUDA_NODE_DATA=x REMUDA_NODE_LISTEN=tcp://0.0.0.0:0 remuda serve gateway";
    site.says(serve, 2, "unencrypted");
    site.ok("for name in one two; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
             -addext subjectAltName=IP:127.0.0.1 -keyout $name.key -out $name.crt; done; sed 's/$/\\r/' one.crt >crt; cp one.key key");
    let tls = "REMUDA_GATEWAY_CERTIFICATE=crt REMUDA_GATEWAY_PRIVATE_KEY";
    site.says(&format!("{tls}=two.key REMUDA_NODE_DATA=x remuda serve gateway"), 2, "does not fit");
    with_gateway(&mut site, &format!("{tls}=key"));
    site.answers(
        r#"code viewer api/v1/jobs --cacert one.crt; curl -sS --noproxy '*' "${GATEWAY/https/http}/" | grep -c 'only HTTPS'
        cp two.crt crt; eventually 'grep -q "old certificate stays" gateway-1.log'; code viewer api/v1/jobs --cacert one.crt
        cp two.key key; eventually 'ask viewer healthz --cacert two.crt'"#,
        "200\n1\n200\nok\n",
    );
}

#[test]
fn readers_of_events_miss_none_when_the_leader_dies() {
    let mut site = Site::closed();
    ["master-2", "master-3"].iter().for_each(|name| site.invite(name, ""));
    site.await_ok("remuda health | grep '^master *ok *3 of 3'");
    with_gateway(&mut site, "");
    site.ok("remuda cluster setting members_read_all 1");
    // The command fails once for each event.
    site.serve("follower", "remuda events --follow --kind job_ended --cursor cursor --exec 'test -e tried || { : >tried; exit 1; }; rm tried; cat >>told'");
    site.serve("stream", &format!("bash <<'END'\n{CURL}exec curl -sSN --noproxy '*' -H \"Authorization: Bearer $(cat viewer)\" \"$GATEWAY/api/v1/events/stream?after=0\" >stream\nEND"));
    site.await_ok("test -s cursor && test -s stream");
    site.says("remuda events --cursor cursor", 1, "another process uses");
    site.ok("submit --name first -- true");
    site.await_ok("grep -q first told && grep -q first stream");
    site.stop("follower", Signal::TERM);
    site.stop("master-1", Signal::KILL);
    site.await_ok(
        "remuda submit --job 00000000-0000-4000-8000-000000000001 --name '<b>' --wait -- true",
    );
    site.restart("follower");
    site.await_ok("remuda events --kind job_ended --json | cmp - told && test $(wc -l <told) = 2");
    site.await_ok("remuda events --after 0 --json | cmp - <(sed -n 's/^data: //p' stream)");
    site.answers(
        r#"remuda events --kind takeover | grep -q 'master-[23] *master, term'; remuda nodes drain worker-1 --reason $'\e[1mbold\xc2\x9b' >&2
        remuda events | grep -c -e $'\e' -e $'\xc2\x9b' || :
        { ask viewer api/v1/events/stream -N -m 3 -H 'Last-Event-ID: 2' || :; } | grep '^id' | sed -n 1,2p
        code viewer api/v1/events/stream -H 'Last-Event-ID: 99999'; code viewer 'api/v1/events?kind=job_done'"#,
        "0\nid: 2\nid: 3\n400 invalid\n400 invalid\n",
    );
    site.stop("master-2", Signal::KILL);
    site.await_ok("grep -q '^: .*unreachable' stream");
    site.answers(
        "ask viewer metrics | grep -c -x 'remuda_health{tier=\"master\",state=\"down\"} 1'",
        "1\n",
    );
}

#[test]
fn a_gateway_of_an_open_cluster_takes_the_token_of_its_file() {
    let cluster = crate::support::cluster::Cluster::small();
    cluster.says("remuda serve gateway", 2, "--token-file");
    cluster.says("echo short >token; remuda serve gateway --token-file token", 2, "at least 32");
    let start = "rm token; REMUDA_NODE_LISTEN=tcp://127.0.0.1:0 timeout 100 remuda serve gateway --token-file token 2>gateway-1.log &
        trap 'kill $!' EXIT; for _ in $(seq 300); do grep -q listens gateway-1.log && break; sleep 0.2; done\n";
    let script = r#"echo other >other; code other api/v1/jobs; code token api/v1/jobs -d '{"command": ["true"]}'; stat -c %a token"#;
    cluster.prints(&format!("{start}{CURL}{script}"), "401 no_login\n200\n600\n");
}

#[test]
fn an_import_that_its_server_refuses_is_not_found() {
    let cluster = Cluster::small();
    let (dashboard, server) =
        (Dashboard::of(&cluster, &[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let body = json!({ "url": format!("http://{}/absent", server.local_addr().unwrap()) });
    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            let _ = stream.read(&mut [0; 4_096]);
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
        }
    });
    assert_eq!(dashboard.ask("POST /api/v1/imports", &body.to_string()).code(), "404 not_found");
}

#[test]
fn a_token_reads_as_its_person_through_every_address() {
    let mut site = Site::closed();
    with_gateway(&mut site, "");
    site.welcome("anna");
    site.ok("as anna remuda token new >anna; remuda token new >admin; echo MARK >f; as anna remuda put f records
        as anna remuda submit --name MARK --wait --env A=MARK --array 1-2 -- sh -c 'echo MARK; false' >job || :
        as anna remuda submit -- sh -c 'echo MARK; remuda progress 1% MARK; sleep 600' >running");
    site.await_ok("as anna remuda tasks last --running | grep -q MARK");
    let paths = [
        "jobs",
        "jobs?commands=9",
        "jobs/$(cat job)",
        "jobs/$(cat job)/description",
        "jobs/$(cat job)/report",
        "jobs/$(cat job)/tasks/0/log",
        "jobs/$(cat job)/tasks/0/outputs/stdout",
        "jobs/$(cat running)/running",
        "jobs/$(cat running)/tasks/0/log",
        "names/records",
        "events",
    ];
    for path in paths {
        // Anna asks first, so that her answer is in the gateway's cache.
        let script = format!(
            "for token in anna bob viewer admin; do ask $token \"api/v1/{path}\" >body; grep -q MARK body && echo $token; done; :"
        );
        site.answers(&script, "anna\n");
    }
    site.answers(
        "ask viewer metrics | grep -c MARK || :
         for path in '' /description /map /explain /report; do code bob api/v1/jobs/$(cat job)$path; done
         code bob api/v1/jobs/$(cat running)/tasks/0/log
         code bob 'api/v1/names/notes?shared=true' -T f; ask viewer api/v1/names/notes",
        "0\n200\n200\n200\n200\n403 not_allowed\n403 not_allowed\n200\nMARK\n",
    );
}
