//! Tests the HTTP interface of `remuda dashboard`. See `python/tests/test_dashboard.py` for its pages.

use std::io::{Read, Write};
use std::net::TcpStream;

use cluster_tests::wait::until;
use serde_json::{Value, json};

use crate::support::closed_site::Site;
use crate::support::cluster::{Cluster, Frozen, LONG};
use crate::support::http::Dashboard;

const SMALL: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1", "--slots", "2"];

#[test]
fn every_route_needs_a_login_and_every_change_a_right() {
    let cluster = Cluster::start(SMALL);
    let dashboard = Dashboard::of(&cluster, &["--url", "https://hub.example/user/anna/proxy"]);
    let ended = dashboard.log_in();
    dashboard.send("POST /api/v1/logout", &[("Remuda-Login", &ended)], "").json();
    let unused_link = dashboard.link_secret();
    let (document, mut change_count) = (dashboard.send("GET /openapi.json", &[], "").json(), 0);
    for (path, methods) in document["paths"].as_object().unwrap() {
        if path != "/api/v1/login" {
            for method in methods.as_object().unwrap().keys() {
                let line = format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], ""));
                assert_eq!(dashboard.send(&line, &[], "").code(), "401 no_login", "{line}");
                for wrong in ["", "00", &ended, &unused_link] {
                    let refused =
                        dashboard.send(&line, &[("Authorization", &format!("Bearer {wrong}"))], "");
                    assert_eq!(refused.code(), "401 no_login", "{line}");
                }
                if method != "get" && !["/api/v1/logout", "/api/v1/tickets"].contains(&&**path) {
                    assert_eq!(dashboard.ask(&line, "").code(), "403 not_allowed", "{line}");
                    change_count += 1;
                }
            }
        }
    }
    assert!(change_count >= 9, "{change_count}");
    assert_eq!(dashboard.ask("GET /read/7", "").code(), "403 not_allowed");
    let link = json!({ "secret": unused_link }).to_string();
    assert_eq!(dashboard.send("POST /api/v1/login", &[], &link).json()["is_read_only"], true);
    assert_eq!(dashboard.send("POST /api/v1/login", &[], &link).code(), "401 no_login");

    for (host, origin, status) in [
        ("localhost:9999", "http://localhost:9999", 200),
        ("[::1]:1", "http://[::1]:1", 200),
        ("HUB.example", "https://hub.example", 200),
        ("127.0.0.1:7410", "https://hub.example", 200),
        ("localhost:9999", "http://localhost:8888", 403),
        ("localhost", "null", 403),
        ("localhost", "https://hub.example:8443", 403),
        ("localhost.other.example", "http://localhost.other.example", 403),
    ] {
        let answer = dashboard.send("GET /", &[("Host", host), ("Origin", origin)], "");
        assert_eq!(answer.status, status, "{host} {origin}");
        assert!(answer.header("content-security-policy").starts_with("default-src 'none'"));
    }
    assert_eq!(dashboard.send("GET /", &[("Host", "other.example")], "").code(), "403 not_allowed");
}

#[test]
fn views_equal_the_commands_and_filters_come_before_the_limit() {
    let cluster = Cluster::start(SMALL);
    let held = cluster.submit(&["--name", "a/b ä", "--hold", "--noop"]);
    let jobs: Vec<String> = (0..5).map(|_| cluster.submit(&["--wait", "--noop"])).collect();
    let dashboard = Dashboard::of(&cluster, &[]);
    let listed = |query: &str| {
        let (mut all, mut next) = (Vec::new(), Some(format!("?{query}")));
        while let Some(query) = next {
            let page = dashboard.ask(&format!("GET /api/v1/jobs{query}"), "");
            all.extend(
                page.json()
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["job"].as_str().unwrap().to_owned()),
            );
            next = page.header("link").split(['<', '>']).nth(1).map(str::to_owned);
        }
        all
    };
    assert!(listed("state=done&limit=2").iter().eq(jobs.iter().rev()));
    for query in ["unfinished=true&limit=1", "name=b+%C3%A4&limit=1"] {
        assert_eq!(listed(query), [&*held]);
    }
    assert!(listed("owner=nobody").is_empty() && listed("state=done&unfinished=true").is_empty());
    let tasks = dashboard.ask("GET /api/v1/jobs/a%2Fb%20%C3%A4/tasks", "").json();
    assert_eq!(tasks, cluster.run(&["tasks", &held, "--json"]).json());

    // A reader sees their own change at once.
    let status = format!("GET /api/v1/jobs/{held}");
    assert_eq!(dashboard.ask(&status, "").json()["priority"], 0);
    dashboard
        .ask(&format!("POST /api/v1/jobs/{held}/priority"), "\u{feff}{\"priority\": 5}\r\n")
        .json();
    assert_eq!(dashboard.ask(&status, "").json()["priority"], 5);

    let written =
        dashboard.ask("POST /write", r#"{"addr": 18446744073709551615, "value": "text"}"#).json();
    assert_eq!(written, cluster.run(&["register", "get", "0xffffffffffffffff", "--json"]).json());
    for route in ["read", "registers"] {
        assert_eq!(dashboard.ask(&format!("GET /{route}/{}", u64::MAX), "").json(), written);
    }
    dashboard.ask("PUT /api/v1/kv/a/b", r#"{"value": "1"}"#).json();
    assert_eq!(
        dashboard.ask("GET /api/v1/kv/a/b", "").json(),
        cluster.run(&["kv", "get", "a/b", "--json"]).json()
    );

    for (line, body, code) in [
        ("GET /api/v1/jobs?stat=failed", "", "400 invalid"),
        ("GET /api/v1/jobs?limit=0", "", "400 invalid"),
        ("GET /api/v1/jobs/%FF", "", "400 invalid"),
        ("GET /api/v1/jobs/missing", "", "404 not_found"),
        ("GET /api/v1/jobs/last/tasks/1", "", "404 not_found"),
        ("GET /api/v1/jobs/last/tasks/18446744073709551615/log", "", "404 not_found"),
        ("GET /api/v1/jobs/last/tasks/-1", "", "400 invalid"),
        ("POST /api/v1/jobs/last/retry", "", "404 not_found"),
        ("POST /api/v1/jobs/last/retry?cause=signal", "", "400 invalid"),
        ("POST /api/v1/jobs/last/retry", r#"{"mem": "much"}"#, "400 invalid"),
        ("POST /write", "addr=7&value=1", "400 invalid"),
        ("GET /write", "", "405 wrong_method"),
        ("GET /../Cargo.toml", "", "404 not_found"),
    ] {
        assert_eq!(dashboard.ask(line, body).code(), code, "{line}");
    }
}

#[test]
fn the_example_of_the_page_on_http_runs() {
    let cluster = Cluster::start(SMALL);
    let dashboard = Dashboard::of(&cluster, &[]);
    let example = crate::interfaces::manual::block("docs/guides/dashboard.md", "sh", 0);
    let said = cluster.shell(&format!("LINK='{}'\n{example}", dashboard.link())).ok();
    assert!(said.starts_with("[]\n") && said.matches("\"text\":\"text\"").count() == 2, "{said}");
}

#[test]
fn the_map_and_the_report_agree_with_the_tasks_of_a_large_job() {
    let cluster = Cluster::start(SMALL);
    cluster.run(&["submit", "--wait", "--array", "0-699999", "--noop", "--noop-failed", "300"]);
    let runs = cluster.run(&["tasks", "last", "--failed", "--json"]).json();
    let failed: Vec<(u64, &Value)> = runs
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|run| {
            let first = run["first_task"].as_u64().unwrap();
            (first..first + run["task_count"].as_u64().unwrap())
                .map(|task| (task, &run["exit_code"]))
        })
        .collect();
    let dashboard = Dashboard::of(&cluster, &[]);
    let view = |path: &str| dashboard.ask(&format!("GET /api/v1/jobs/last/{path}"), "").json();
    for (query, first, cell_tasks) in
        [("", 0, 1_000), ("?first=690001&tasks=99999999", 690_001, 10)]
    {
        let map = view(&format!("map{query}"));
        let mut wanted = vec![0; (700_000u64 - first).div_ceil(cell_tasks) as usize];
        failed
            .iter()
            .filter(|it| it.0 >= first)
            .for_each(|it| wanted[((it.0 - first) / cell_tasks) as usize] += 1);
        assert_eq!((&map["failed"], &map["tasks"]), (&json!(wanted), &json!(700_000 - first)));
    }
    let report = until("a complete report", LONG, || {
        Some(view("report")).filter(|it| it["usage"]["tasks"] == 700_000)
    });
    let counts = report["usage"]["wall_us"]["counts"].as_array().unwrap();
    assert_eq!(counts.iter().filter_map(Value::as_u64).sum::<u64>(), 700_000);

    let group = &report["failures"][1];
    let count = failed.iter().filter(|it| *it.1 == group["exit_code"]).count();
    let retry =
        json!({ "exit_code": group["exit_code"], "job": "00000000-0000-4000-8000-000000000001" });
    let line = format!("POST /api/v1/jobs/{}/retry", report["status"]["job"].as_str().unwrap());
    let [first, second] = [(); 2].map(|()| dashboard.ask(&line, &retry.to_string()).json());
    assert!(
        count > 0 && group["tasks"] == count && first["tasks"] == count && first == second,
        "{group} {first}"
    );
}

#[test]
fn a_report_groups_failures_and_its_advice_makes_the_retry_succeed() {
    let cluster = Cluster::start(SMALL);
    let lines = "ok\r\nslow\r\nkey 7\r\nkey 23\r\nother\r\n";
    std::fs::write(cluster.place().join("lines"), lines).unwrap();
    let code = r#"case $REMUDA_LINE in ok) ;; slow) test -e "$0" || sleep 600;;
        *) printf 'a\n\033[1mno %s in /%s\n\n' "$REMUDA_LINE" $$ >&2; exit 3; esac"#;
    let quick = cluster.place().join("quick").display().to_string();
    let submit = ["submit", "--wait", "--name", "j", "--each-line", "lines", "--time-limit", "3s"];
    cluster.run(&[&submit[..], &["--", "sh", "-c", code, &quick]].concat());
    let text = cluster.run(&["report", "j"]).ok();
    for words in [
        "3 failed with exit code 3\n  2, such as task 2 (key 7): no key 7 in /",
        "  1, such as task 4 (other): no other in /",
        "1 failed with time_limit\n",
        "1 task reached the time limit of 3.0 s. Try: --time-limit 6s\n",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    std::fs::write(quick, "").unwrap();
    let retry = ["retry", "j", "--failed", "--cause", "time_limit", "--time-limit", "6s", "--wait"];
    cluster.run(&retry).ok();
    let task = Dashboard::of(&cluster, &[]).ask("GET /api/v1/jobs/last/tasks/0", "").json();
    assert_eq!((&task["line"], &task["state"]), (&"slow".into(), &"done".into()));
}

#[test]
fn a_report_names_a_worker_only_if_the_failures_cling_to_it() {
    let cluster = Cluster::start(&["--masters", "1", "--workers", "2", "--slots", "1"]);
    let suspect = |tasks: &str, code: &str| {
        cluster.run(&["submit", "--wait", "--array", tasks, "--", "sh", "-c", code]);
        cluster.run(&["report", "--json"]).json()["failures"][0]["worker"].clone()
    };
    cluster.allow_warning("it keeps failing tasks that succeed on other workers");
    let on_first =
        "case $PWD in */worker-1/*) sleep 0.2; test $((REMUDA_TASK % 2)) = 0;; *) sleep 0.1; esac";
    assert_eq!(suspect("1-90", on_first), "worker-1");
    cluster.run(&["nodes", "drain", "worker-1", "--wait"]).ok();
    assert_eq!(suspect("1-20", "test $((REMUDA_TASK % 2)) = 0"), Value::Null);
}

#[test]
fn outputs_are_attachments_and_a_running_task_shows_its_last_lines() {
    let cluster = Cluster::start(SMALL);
    let code = r#"cd "$REMUDA_OUTPUTS"; seq 1500000 > big; echo '<b>' > "$(printf 'a\377.html')"; : > empty
        ln -s /etc/hostname link; mkdir folder; echo > folder/one"#;
    let job = cluster.submit(&["--wait", "--", "sh", "-c", code]);
    let dashboard = Dashboard::of(&cluster, &[]);
    let folder = format!("/api/v1/jobs/{job}/tasks/0/outputs");
    let get = |name: &str| dashboard.ask(&format!("GET {folder}/{name}"), "");
    let html = get("a%FF.html");
    assert_eq!((&*html.body, html.header("content-type")), ("<b>\n", "application/octet-stream"));
    assert_eq!(html.header("content-disposition"), "attachment; filename*=UTF-8''a%FF%2Ehtml");
    assert_eq!(html.header("content-security-policy"), "sandbox");
    assert!(get("big").body.lines().map(|it| it.parse::<u32>().unwrap()).eq(1..=1_500_000));
    assert_eq!((get("empty").status, get("stdout").status, get("missing").status), (200, 200, 404));
    for name in ["link", "folder", "../../x", "%2E%2E%2Fx"] {
        assert_eq!(get(name).code(), "400 invalid", "{name}");
    }
    let path = json!({ "path": format!("{folder}/%65mpty") }).to_string();
    let ticket = dashboard.ask("POST /api/v1/tickets", &path).json()["ticket"].clone();
    let with_ticket = |name| {
        dashboard
            .send(&format!("GET {folder}/{name}?ticket={}", ticket.as_str().unwrap()), &[], "")
            .status
    };
    assert_eq!(["empty", "big"].map(with_ticket), [200, 401]);

    cluster.submit(&["--", "sh", "-c", "seq 300000; exec sleep 600"]);
    let tail = until("the last line", LONG, || {
        let tail = dashboard.ask("GET /api/v1/jobs/last/tasks/0/log", "").json();
        tail["text"].as_str()?.ends_with("\n300000\n").then_some(tail)
    });
    assert!(
        tail["running_on"].is_string() && tail["offset"] == 1_988_895 - 65_536,
        "{}",
        tail["offset"]
    );
}

#[test]
fn clients_beyond_the_limits_get_an_answer_and_leave_the_others_alone() {
    let cluster = Cluster::start(SMALL);
    cluster.submit(&[
        "--wait",
        "--",
        "sh",
        "-c",
        "head -c 60M /dev/zero > \"$REMUDA_OUTPUTS/big\"",
    ]);
    let dashboard = Dashboard::of(&cluster, &[]);
    assert_eq!(dashboard.ask("POST /write", &" ".repeat((1 << 20) + 1)).code(), "413 too_large");
    assert_eq!(dashboard.send("GET /", &[("Cookie", &"x".repeat(17_000))], "").status, 431);
    let download = "GET /api/v1/jobs/last/tasks/0/outputs/big";
    let open = |text: String| {
        let mut stream = dashboard.connect();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    };
    let head = |line: &str, more: &str| {
        format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nRemuda-Login: {}\r\n{more}\r\n",
            dashboard.login
        )
    };
    let mut never_read: Vec<TcpStream> = (0..4).map(|_| open(head(download, ""))).collect();
    never_read.iter_mut().for_each(|it| it.read_exact(&mut [0]).unwrap());
    let (half_body, half_head) =
        (open(head("POST /write", "Content-Length: 9\r\n")), open("GET / HT".into()));
    let half_upload = open(head("PUT /api/v1/names/half", "Content-Length: 9\r\n") + "four");
    let follow = |_| {
        let (mut stream, mut status) = (open(head("GET /api/v1/events/stream", "")), [0; 12]);
        stream.read_exact(&mut status).unwrap();
        (status.ends_with(b"200"), stream)
    };
    let streams: Vec<(bool, TcpStream)> = (0..128).map(follow).collect();
    assert!(streams.iter().all(|(is_open, _)| *is_open));
    assert_eq!(dashboard.ask("GET /api/v1/events/stream", "").code(), "503 busy");
    assert_eq!(dashboard.ask("GET /api/v1/health", "").json()["state"], "ok");

    let idle: Vec<TcpStream> = (0..512).map(|_| dashboard.connect()).collect();
    let said = |stream: &TcpStream| std::io::read_to_string(stream).unwrap();
    assert!(said(&idle[511]).contains("too many connections"));
    assert!(said(&half_body).starts_with("HTTP/1.1 408") && said(&half_head).is_empty());
    assert_eq!(said(&idle[0]), "");
    drop((idle, streams));
    until("a free stream", LONG, || follow(0).0.then_some(()));
    assert!(said(&half_upload).starts_with("HTTP/1.1 408"));
    assert_eq!(dashboard.ask("GET /api/v1/names/half", "").code(), "404 not_found");
    let body = until("a free download", LONG, || {
        Some(dashboard.ask(download, "")).filter(|it| it.status != 503)
    })
    .body;
    assert_eq!(body.len(), 60 << 20);
}

#[test]
fn without_masters_reads_fail_and_changes_have_an_unknown_outcome() {
    let cluster = Cluster::start(SMALL);
    let job = cluster.submit(&["--hold", "--noop"]);
    let dashboard = Dashboard::of(&cluster, &[]);
    let frozen = Frozen::freeze(cluster.leader("master").pid.unwrap());
    std::thread::scope(|scope| {
        let change =
            scope.spawn(|| dashboard.ask(&format!("POST /api/v1/jobs/{job}/release"), "").code());
        assert_eq!(dashboard.ask("GET /api/v1/jobs", "").code(), "503 unreachable");
        assert_eq!(change.join().unwrap(), "504 outcome_unknown");
    });
    drop(frozen);
    until("an answer", LONG, || {
        (dashboard.ask("GET /api/v1/jobs", "").status == 200).then_some(())
    });
}

#[test]
fn a_dashboard_has_the_rights_of_its_person_until_their_key_is_revoked() {
    let site = Site::closed();
    site.welcome("bob");
    let path = format!("/api/v1/jobs/{}", site.ok("remuda submit --hold -- true").trim());
    let dashboard = Dashboard::start(site.command_as("bob", &["dashboard", "--port", "0"]));
    assert_eq!(dashboard.ask(&format!("GET {path}"), "").json()["held"], true);
    assert_eq!(dashboard.ask(&format!("GET {path}/report"), "").code(), "403 not_allowed");
    assert_eq!(dashboard.ask(&format!("POST {path}/cancel"), "").code(), "403 not_allowed");
    site.ok("remuda revoke bob");
    until("a refusal", LONG, || {
        (dashboard.ask("GET /api/v1/jobs", "").status != 200).then_some(())
    });
}
