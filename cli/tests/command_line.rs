//! Tests the command line without a cluster: exit codes, output streams and error messages.

use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Runs the program in a folder from which it finds no cluster.
fn remuda(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_remuda"))
        .args(arguments)
        .current_dir(folder)
        .env("XDG_RUNTIME_DIR", folder)
        .env("XDG_CONFIG_HOME", folder)
        .env("REMUDA_SEARCH_ROOT", folder)
        .env_remove("REMUDA_CLUSTER")
        .stdin(Stdio::null())
        .output()
        .expect("run the program")
}

/// Runs a command that must fail with this exit code and print nothing on standard output. Returns
/// its standard error.
#[track_caller]
fn fails(folder: &Path, arguments: &[&str], exit: i32) -> String {
    let output = remuda(folder, arguments);
    let said = String::from_utf8(output.stderr).expect("it says UTF-8");
    assert_eq!(output.status.code(), Some(exit), "{arguments:?}: {said}");
    assert!(output.stdout.is_empty(), "{arguments:?}");
    // A daemon's log lines may precede the error.
    assert!(said.lines().any(|line| line.starts_with("error: ")), "{arguments:?}: {said}");
    assert!(!said.contains('\u{1b}'), "{arguments:?}: {said}");
    said
}

fn config(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).expect("write a configuration");
    path.display().to_string()
}

#[test]
fn help_and_version_go_to_standard_output() {
    let folder = tempfile::tempdir().unwrap();
    for (arguments, word) in [
        (&["--help"][..], "Exit codes: 0 success, 1 the job or the command failed"),
        (&["--version"], "remuda 0."),
        (&["submit", "--help"], "0-99:10"),
        (&["submit", "--help"], "{COLUMN}"),
        (&["dev", "--help"], "--no-restart"),
    ] {
        let output = remuda(folder.path(), arguments);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{arguments:?}");
        assert!(text.contains(word), "{arguments:?}: {text}");
    }
}

#[test]
fn wrong_usage_exits_with_2() {
    let folder = tempfile::tempdir().unwrap();
    for (arguments, word) in [
        (&["frobnicate"][..], "unrecognized subcommand"),
        (&["submit", "--noop", "--array", "5-4"], "it is empty"),
        (&["submit", "--noop", "--array", "0-4294967296"], "a job has at most 4294967296 tasks"),
        (&["submit"], "the job has no program"),
        (&["submit", "true"], "unexpected argument 'true'"),
        (
            &["submit", "--hold", "true", "-x"],
            "put -- before the program and its arguments: submit -- true",
        ),
        (&["submit", "--", "./absent"], "the program ./absent cannot be read"),
        (&["submit", "--input", "absent", "--", "true"], "the input absent cannot be read"),
        (&["submit", "--each-line", "-", "--", "true"], "there would be no task"),
        (&["submit", "--each-line", "-", "--script", "-"], "standard input"),
        (&["submit", "--script", "-", "--upload"], "--upload"),
        (&["get", "job:x/y"], "is not a task index"),
        (&["submit", "--noop", "--name", "a\nb"], "name"),
        (&["dev", "--masters", "2"], "1, 3 or 5 masters"),
        (&["dev", "status"], ".remuda holds no local cluster"),
        (&["dev", "stop", "--dir", "nothing"], "nothing holds no local cluster"),
        (&["jobs", "--cluster", "nowhere"], "not a known cluster, a file or an address"),
        (&["get", "nowhere:x"], "nowhere:x"),
        (&["put", "x", "a/../b"], "a/../b"),
        (&["put", "x", "name:"], "is no name"),
        (&["cat", "data"], "hint: write name:data, or job:data for a job"),
        (&["jobs", "--limit", "0"], "'--limit <N>'"),
        (&["submit", "--script", "absent"], "cannot read the script absent: No such file"),
        (&["submit", "--each-line", "/dev/null", "--", "true"], "hint: pipe the lines into it"),
        (&["submit", "--output", "s3://a/b/", "--", "true"], "remuda get job:JOB s3://"),
        (&["submit", "--input", "gs://a/{index}", "--", "true"], "name its endpoint"),
        (&["submit", "--stdin", "file:///a", "--", "true"], "without file://"),
        (&["submit", "--table", "s3://a/b", "--", "true"], "takes no URL"),
        (&["submit", "--workdir", "s3://a/b", "--", "true"], "takes no URL"),
        (&["submit", "--image", "https://a.test/b.sif", "--", "true"], "fetch a copy"),
        (&["submit", "--", "s3://a/b"], "takes a local path"),
        (&["put", "docker://a"], "--image"),
        (&["get", "name:a", "gs://a/b/"], "write s3://"),
        (&["cat", "s3://a/b"], "import it first"),
        (&["ls", "s3://a/"], "import it first"),
    ] {
        let said = fails(folder.path(), arguments, 2);
        assert!(said.contains(word), "{arguments:?}: {said}");
    }
}

#[test]
fn a_missing_cluster_exits_with_3_and_gives_a_hint() {
    let folder = tempfile::tempdir().unwrap();
    let said = fails(folder.path(), &["jobs"], 3);
    assert!(said.contains("\n\nhint: start a cluster: remuda dev --detach"), "{said}");
}

#[test]
fn a_folder_with_unrelated_files_is_left_untouched() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("thesis.tex"), "").unwrap();
    let said = fails(folder.path(), &["dev", "--dir", "."], 2);
    assert!(said.contains("it has thesis.tex"), "{said}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn a_configuration_is_shown_with_the_origin_of_each_value() {
    let folder = tempfile::tempdir().unwrap();
    let path = config(folder.path(), "worker.toml", "[node]\ndata = \"d\"\n[worker]\nslots = 3\n");
    let arguments = ["serve", "worker", "--config", &path, "--insecure", "--show-config"];
    let output = remuda(folder.path(), &arguments);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for line in [
        format!("slots = 3  # {path}:4"),
        "insecure = true  # flag --insecure".into(),
        "log = \"info\"  # default".into(),
    ] {
        assert!(text.contains(&line), "{text}");
    }
    assert!(!folder.path().join("d").exists(), "nothing is started");
}

#[test]
fn a_wrong_configuration_names_file_line_and_key() {
    let folder = tempfile::tempdir().unwrap();
    for tier in ["master", "balancer", "worker", "storage"] {
        let text = "[node]\ndata = \"d\"\nfrobs = 1\n";
        let path = config(folder.path(), "wrong.toml", text);
        let said = fails(folder.path(), &["serve", tier, "--config", &path], 2);
        assert!(said.contains(&format!("{path}:3: node.frobs: unknown key")), "{said}");
    }
    let said = fails(folder.path(), &["serve", "worker", "--config", "absent.toml"], 2);
    assert!(said.contains("absent.toml"), "{said}");
}

#[test]
fn a_cluster_is_created_only_once_in_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[node]\ndata = \"master\"\nlisten = \"tcp://127.0.0.1:7000\"\n";
    let path = config(folder.path(), "master.toml", text);
    let made = remuda(folder.path(), &["cluster", "init", "--config", &path]);
    let cluster = String::from_utf8(made.stdout).unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let said = fails(folder.path(), &["cluster", "init", "--config", &path], 2);
    assert!(
        said.contains(&format!("already belongs to a master of cluster {}", cluster.trim())),
        "{said}"
    );
    // The folder now belongs to a master of that cluster.
    let other = text.replace("[node]", "[node]\ncluster = '00000000-0000-0000-0000-000000000001'");
    let path = config(folder.path(), "other.toml", &other);
    let said = fails(folder.path(), &["serve", "master", "--config", &path], 1);
    assert!(said.contains(&format!("belongs to cluster {}", cluster.trim())), "{said}");
    let text = "[node]\ndata = \"master\"\nmasters = [\"tcp://127.0.0.1:7000\"]\n";
    let path = config(folder.path(), "worker.toml", text);
    let said = fails(folder.path(), &["serve", "worker", "--config", &path], 1);
    assert!(said.contains("belongs to a master, this is a worker"), "{said}");
}

#[test]
fn a_public_address_is_not_bound_without_keys() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[node]\ndata = \"s\"\nlisten = \"tcp://0.0.0.0:0\"\n\
                masters = [\"tcp://127.0.0.1:7000\"]\n";
    let path = config(folder.path(), "storage.toml", text);
    let said = fails(folder.path(), &["serve", "storage", "--config", &path], 1);
    assert!(said.contains("allow it with --insecure"), "{said}");
}
