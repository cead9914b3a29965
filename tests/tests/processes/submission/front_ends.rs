//! Sends one table of jobs through flags, Rust, HTTP and Python, and compares what the masters store.

use std::path::Path;
use std::time::Duration;

use proto::ids::JobId;
use remuda::{Command, Input, Limits, NoteKind, Source, blocking};
use serde_json::json;

use crate::support::cluster::{Cluster, CommandOutput, program};
use crate::support::http::Dashboard;

/// One job in four spellings. All get the program `true`, unless they have a script.
struct Row {
    flags: &'static str,
    rust: fn(&mut Command, &Path),
    /// Empty if the job needs a local file.
    http: &'static str,
    python: &'static str,
}

const SCRIPT: &str = "#!/bin/sh\n#REMUDA --retries 2 --mem 1G --output a --env A=low --env B=b\n";

const ROWS: &[Row] = &[
    Row { flags: "", rust: |_, _| {}, http: "{}", python: "" },
    Row {
        flags: "--cpus 1 --mem 1G,2G --checkpoint 5m --autosave --preemptible --resource gpu=2 --time-limit 90s --time-request 1m --grace 0 --retries 3 \
                --at-most 4 --at-most lab=5",
        rust: |it, _| {
            it.cpus(1.0).memory(1 << 30).time_limit(Duration::from_secs(90)).retries(3);
            it.time_request(Duration::from_secs(60)).grace(Duration::ZERO);
            it.memory_sizes(1 << 30, 2 << 30).checkpoint(Duration::from_secs(300));
            it.autosave(true).preemptible(true);
            it.limits(Limits::new().resource("gpu", 2).at_most(4).at_most_named("lab", 5));
        },
        http: r#"{"cpus": 1, "mem": "1G,2G", "checkpoint": 300, "autosave": true, "preemptible": true,
                  "resources": {"gpu": 2}, "time_limit": 90, "time_request": "1m",
                  "grace": 0, "retries": 3, "at_most": {"": 4, "lab": 5}}"#,
        python: r#"cpus=1, mem=("1G", 2 << 30), checkpoint="5m", autosave=True, preemptible=True,
                   gpus=2, time_limit=90, time_request="1m", grace=0, retries=3,
                   at_most={"": 4, "lab": 5}"#,
    },
    Row {
        flags: "--cpus all --duplicate-after 3 --max-fails 0 --max-crashes 1 --priority -2 --replicas 1 \
                --secret A --access --keep-scratch --writable-inputs --register 0x10 --name n --env B=b",
        rust: |it, _| {
            it.limits(Limits::new().all_cpus()).duplicate_after(3).max_fails(0).max_crashes(1);
            it.priority(-2).replicas(1).secret("A").access(true).keep_scratch(true);
            it.writable_inputs(true).near_register(16).name("n").env("B", "b");
        },
        http: r#"{"cpus": "all", "duplicate_after": 3, "max_fails": 0, "max_crashes": 1, "priority": -2,
                  "replicas": 1, "secrets": ["A"], "access": true, "keep_scratch": true,
                  "writable_inputs": true, "registers": [16], "name": "n", "env": {"B": "b"}}"#,
        python: r#"cpus="all", duplicate_after=3, max_fails=0, max_crashes=1, priority=-2, replicas=1,
                   secrets=["A"], access=True, keep_scratch=True, writable_inputs=True, registers=[16],
                   name="n", env={"B": "b"}"#,
    },
    Row {
        flags: "--array 5-11:3 --output ./out.txt --output . --only-changed --stdin name:table",
        rust: |it, _| {
            it.array(5..=11).step(3).output("./out.txt").output(".").only_changed(true);
            it.stdin(Source::name("table"));
        },
        http: r#"{"array": [5, 11], "step": 3, "outputs": ["./out.txt", "."], "only_changed": true,
                  "stdin": "name:table"}"#,
        python: r#"array=range(5, 12, 3), outputs=["./out.txt", "."], only_changed=True, stdin="name:table""#,
    },
    Row {
        flags: "--each-line lines --input a=job:first/{task}/x --after-any first",
        rust: |it, _| {
            let input = Input::parse("job:first/{task}/x").expect("it is an address");
            it.lines(["a b", "c"]).input("a", input).after_any_job("first");
        },
        http: r#"{"lines": ["a b", "c"], "inputs": {"a": "job:first/{task}/x"}, "after_any": ["first"]}"#,
        python: r#"lines=["a b", "c"], inputs={"a": "job:first/{task}/x"}, after_any="first""#,
    },
    Row {
        flags: "--table table --output {sample}.bam --after first --image name:w",
        rust: |it, at| {
            it.table(at.join("table")).output("{sample}.bam").after_job("first");
            it.image(Source::name("w"));
        },
        http: r#"{"table": "name:table", "outputs": ["{sample}.bam"], "after": ["first"], "image": "name:w"}"#,
        python: r#"table=[{"sample": "s1", "dose": 3}], outputs="{sample}.bam", after=client.job("first"),
                   image="name:w""#,
    },
    Row {
        flags: "--param a=1..2 --param f=name:w/0 --input x={f} --input-paths",
        rust: |it, _| {
            _ = it
                .param("a", ["1", "2"])
                .param("f", ["name:w/0"])
                .input("x", "{f}")
                .input_paths(true)
        },
        http: r#"{"params": {"a": [1, 2], "f": ["name:w/0"]}, "inputs": {"x": "{f}"}, "input_paths": true}"#,
        python: r#"params={"a": [1, 2], "f": ["name:w/0"]}, inputs={"x": "{f}"}, input_paths=True"#,
    },
    Row {
        flags: "--after-each first",
        rust: |it, _| _ = it.after_each("first"),
        http: r#"{"after_each": ["first"]}"#,
        python: r#"after_each="first""#,
    },
    Row {
        flags: r#"--each-file "$PWD/w/*""#,
        rust: |it, at| _ = it.each_file(format!("{}/w/*", at.display())),
        http: "",
        python: r#"each_file=os.path.abspath("w/*")"#,
    },
    Row {
        flags: "--workdir w --input a=lines --input b=w/{index} --image w",
        rust: |it, at| {
            it.workdir(at.join("w")).input("a", at.join("lines")).input("b", at.join("w/{index}"));
            it.import_image(at.join("w"));
        },
        http: "",
        python: r#"workdir="w", inputs={"a": "lines", "b": "w/{index}"}, image="w""#,
    },
    Row {
        flags: "--script script --retries 1 --output b --env A=top",
        rust: |it, _| {
            *it = Command::script(SCRIPT);
            it.directives(true).retries(1).output("b").env("A", "top");
        },
        http: r#"{"script": "", "directives": true, "retries": 1, "outputs": ["b"], "env": {"A": "top"}}"#,
        python: r#"script=open("script").read(), directives=True, retries=1, outputs=["b"], env={"A": "top"}"#,
    },
];

fn connect(local: &Cluster) -> blocking::Cluster {
    blocking::Cluster::connect_to(&local.folder().display().to_string()).expect("connect")
}

/// Runs code with the Python package of this checkout. Returns what it prints.
pub(super) fn python(local: &Cluster, code: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (package, module) = (root.join("python/remuda"), program().with_file_name("lib_native.so"));
    let (package, module) = (package.display(), module.display());
    local
        .shell(&format!(
            "mkdir remuda; (cd '{package}'; cp --parents *.py */*.py \"$OLDPWD/remuda\"); ln -s '{module}' remuda/_native.so"
        ))
        .ok();
    let code = format!("import os, remuda\nclient = remuda.Client({:?})\n{code}", local.folder());
    let mut python = local.command_of(&root.join(".venv/bin/python"), &["-c", &code]);
    CommandOutput::of(python.output().expect("run Python")).ok()
}

#[test]
fn all_front_ends_give_equal_descriptions() {
    let local = Cluster::small();
    std::fs::write(local.place().join("script"), SCRIPT).unwrap();
    let prepare = "printf 'a b\\nc\\n' >lines; printf 'sample,dose\\ns1,3\\n' >table; mkdir w; echo x >w/0
        echo value | remuda secret set A
        remuda put table table; remuda put w w; remuda submit --name first --hold --array 0-1 -- true";
    local.shell(prepare).ok();
    let (cluster, dashboard) = (connect(&local), Dashboard::of(&local, &[]));
    let stored =
        |job: &str| cluster.client().describe_fully(job.trim().parse::<JobId>().unwrap()).unwrap();
    let has_script = |row: &Row| row.flags.contains("--script");
    let calls = ROWS.iter().map(|row| {
        let args = if has_script(row) { "[]" } else { "['true']" };
        format!("print(client.submit_command({args}, hold=True, umask=0o027, {}).id)\n", row.python)
    });
    for (row, of_python) in ROWS.iter().zip(python(&local, &calls.collect::<String>()).lines()) {
        let words = if has_script(row) { "" } else { "-- true" };
        let wanted = stored(
            &local.shell(&format!("umask 027; remuda submit --hold {} {words}", row.flags)).ok(),
        );
        assert_eq!(stored(of_python), wanted, "Python: {}", row.flags);

        let mut command = Command::new("true");
        (row.rust)(&mut command, local.place());
        let of_rust = cluster.submit(command.hold(true).umask(0o027)).unwrap();
        assert_eq!(stored(&of_rust.id().to_string()), wanted, "Rust: {}", row.flags);

        let Ok(mut body) = serde_json::from_str::<serde_json::Value>(row.http) else {
            assert_eq!(row.http, "");
            continue;
        };
        (body["hold"], body["umask"]) = (json!(true), json!("027"));
        match has_script(row) {
            true => body["script"] = json!(SCRIPT),
            false => body["command"] = json!(["true"]),
        }
        let answer = dashboard.ask("POST /api/v1/jobs", &body.to_string()).json();
        assert_eq!(stored(answer["job"].as_str().unwrap()), wanted, "HTTP: {}", row.flags);
    }
}

#[test]
fn rust_submits_a_job_file_and_gets_notes_with_kinds() {
    let local = Cluster::small();
    let jobs = r#"[[job]]
        name = "make"
        array = "1-3"
        command = ["echo", "{index}"]
        [[job]]
        name = "sum"
        input = "parts=job:make"
        command = ["sh", "-c", "cat $REMUDA_INPUTS/parts/*/stdout"]"#;
    std::fs::write(local.place().join("jobs.toml"), jobs).unwrap();
    let (cluster, commands) =
        (connect(&local), Command::from_file(local.place().join("jobs.toml")).unwrap());
    assert_eq!(cluster.plan(&commands).unwrap()[1].after, ["make"]);
    let jobs = cluster.submit_all(&commands).unwrap();
    jobs[1].wait_for_success().unwrap();
    assert_eq!(jobs[1].result(0).unwrap().unwrap().text(), "1\n2\n3\n");

    let job = cluster.submit(Command::new("true").env("A", "{line}").lines(["a"])).unwrap();
    let kinds = Vec::from_iter(job.notes_with_kinds().iter().map(|(kind, _)| kind));
    assert_eq!(kinds, [NoteKind::Tasks]);
}

#[test]
fn http_imports_a_url_repairs_a_job_and_reuses_one() {
    let local = Cluster::small();
    let dashboard = Dashboard::of(&local, &[]);
    let post = |path: &str, body: serde_json::Value| {
        dashboard.ask(&format!("POST /api/v1/{path}"), &body.to_string())
    };
    // The dashboard itself is the web server.
    let url = format!("http://{}/openapi.json", dashboard.connect().peer_addr().unwrap());
    let script = "#!/bin/sh\ngrep -c openapi $REMUDA_INPUTS/api; exit ${CODE-0}";
    let body =
        json!({ "script": script, "inputs": { "api": url }, "env": { "CODE": "1" }, "name": "j" });
    assert_eq!(post("plans", body.clone()).json()["inputs"][0]["source"], url);
    post("jobs", body).json();
    assert_eq!(local.run(&["wait", "j"]).exit, 1);
    post("jobs/j/retry", json!({ "env": { "CODE": "0" }, "grace": "3s", "cpus": 0.5 })).json();
    assert_eq!(local.shell("remuda wait j >&2; remuda logs j").ok(), "1\n");
    let description = dashboard.ask("GET /api/v1/jobs/j/description", "").json();
    assert_eq!(description["options"], json!({ "cpus": 0.5, "grace": 3.0 }));

    let file = post("imports", json!({ "url": url, "name": "api" })).json()["file"].clone();
    assert_eq!(description["inputs"]["api"], format!("file:{}", file.as_str().unwrap()));
    let [first, second] =
        [(); 2].map(|()| post("jobs", json!({ "command": ["true"], "reuse": true })).json());
    assert_eq!((&second["job"], &second["note_kinds"]), (&first["job"], &json!(["reuse"])));

    for values in [json!(["b"]), json!(["a", "b"])] {
        post("jobs", json!({ "command": ["echo", "{s}"], "name": "rows", "params": { "s": values }, "reuse": "rows" })).json();
        local.run(&["wait", "rows"]).ok();
    }
    let table = dashboard.ask("GET /api/v1/jobs/rows/results", "").body;
    assert!(table.contains(&local.run(&["results", "rows"]).ok()), "{table}");
    assert_eq!(
        dashboard.ask("GET /api/v1/jobs/rows/rows?search=s%3Db", "").json()[0]["reused"],
        true
    );

    for (path, body) in [
        ("jobs", json!({ "command": ["true"], "image": "/etc" })),
        ("jobs", json!({ "command": ["true"], "inputs": { "a": "/etc/hostname" } })),
        (
            "jobs",
            json!({ "command": ["true"], "params": { "f": ["/etc/hostname"] }, "inputs": { "a": "{f}" } }),
        ),
        (
            "jobs",
            json!({ "command": ["true"], "params": { "f": ["file:///etc/hostname"] }, "stdin": "{f}" }),
        ),
        ("jobs", json!({ "command": ["true"], "retries": "3" })),
        ("jobs", json!({ "command": ["true"], "retry": 3 })),
        ("jobs/j/retry", json!({ "command": ["./remuda"] })),
        ("jobs/j/retry", json!({ "priority": 1 })),
        ("imports", json!({ "url": "/etc/hostname" })),
    ] {
        assert_eq!(post(path, body.clone()).status, 400, "{body}");
    }
}

#[test]
fn an_import_that_outlasts_its_request_submits_nothing() {
    let local = Cluster::small();
    let dashboard = Dashboard::of(&local, &[]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/a", silent.local_addr().unwrap());
    let body = json!({ "command": ["true"], "inputs": { "a": url }, "name": "j", "timeout": "1s" });
    let answer = dashboard.ask("POST /api/v1/jobs", &body.to_string());
    assert_eq!(answer.status, 408, "{answer:?}");
    assert_eq!(local.run(&["status", "j"]).exit, 1);
}
