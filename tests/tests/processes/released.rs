//! Tests compatibility with earlier releases: their data opens, and their clusters can be upgraded
//! while running.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use client::logic::jobs::Submission;
use cluster_tests::needs::{Need, has, released_program};
use cluster_tests::wait::until;
use proto::description::{Calls, JobDescription, PYTHON, Runtime};
use proto::ids::JobId;
use proto::time::Duration;
use rustix::process::Signal;
use serde_json::Value;

use crate::interfaces::third_party::repository;
use crate::support::cluster::{Cluster, CommandOutput, LONG, kill, program};
use crate::support::http::Dashboard;
use crate::support::lab::{Equipment, Lab};
use crate::support::work::{ended, until_it_goes_on};

/// The data formats of the releases, 0.1.0 to 0.4.0.
const RELEASED: [u32; 4] = [1, 2, 3, 4];

/// Unpacks the C header, clients, configurations, help and JSON fields of the release that
/// introduced a data format.
pub(crate) fn interfaces(format: u32) -> tempfile::TempDir {
    let root = tempfile::tempdir().expect("a folder");
    let mut unpack = Command::new("tar");
    unpack.arg("-xf").arg(repository(&format!("tests/released/{format}/interfaces.tar.zst")));
    assert!(unpack.current_dir(&root).status().expect("tar runs").success());
    root
}

/// Returns a held job of Python calls, which is never dispatched.
fn calls() -> Submission {
    let runtime = Runtime::Calls(Calls {
        language: PYTHON.into(),
        version: "3.11".into(),
        interpreter: String::new(),
        client_interpreter: String::new(),
        code: Vec::new(),
        files: Vec::new(),
        is_fresh: false,
    });
    let description = JobDescription { is_held: true, ..JobDescription::new(runtime) };
    Submission::new(JobId(2), &description, 1, Vec::new()).expect("a short description")
}

/// Returns every flag in the help and every JSON field with its type and its possible words, each
/// prefixed with its command. Other tests check that the program matches these two files.
fn flags_and_fields(root: &Path) -> BTreeSet<String> {
    // Releases before 0.4.0 had the page in another folder.
    let page =
        ["docs/reference/json.md", "docs/json.md"].into_iter().find(|it| root.join(it).exists());
    let files = ["tests/tests/processes/cli/snapshots/help.txt", page.expect("the page on JSON")];
    let text = files.map(|it| fs::read_to_string(root.join(it)).expect("a file")).concat();
    let (mut found, mut command) = (BTreeSet::new(), "");
    for line in text.lines().map(str::trim) {
        if line.starts_with("$ ") || line.starts_with("## ") {
            command = line;
        } else if line.starts_with("| `") {
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            let (words, mut kinds): (BTreeSet<&str>, BTreeSet<&str>) = cells[2]
                .split(", ")
                .flat_map(|it| it.split(" or "))
                .map(|it| if it == "array of UUIDs" { "array of strings" } else { it })
                .partition(|it| it.starts_with('`'));
            kinds.extend(words.first().map(|_| "string"));
            found.insert(format!("{command} {} {kinds:?}", cells[1]));
            found.extend(words.iter().map(|word| format!("{command} {} {word}", cells[1])));
        }
        let flags =
            line.split([' ', ',', '[']).take_while(|it| it.is_empty() || it.starts_with('-'));
        found.extend(flags.map(|flag| format!("{command} {flag}")));
    }
    found
}

#[test]
fn commands_flags_and_json_fields_of_every_release_are_still_there() {
    for (format, newest_flag) in
        RELEASED.into_iter().zip(["--array", "--table", "--image", "--checkpoint"])
    {
        let released = flags_and_fields(interfaces(format).path());
        let flag = format!("$ remuda submit --help {newest_flag}");
        assert!(released.contains(&flag) && released.len() > 400, "{released:?}");
        assert_eq!(&released - &flags_and_fields(&repository("")), BTreeSet::new());
    }
}

/// Returns the path to each value of an OpenAPI document, without its prose.
fn leaves(path: &str, value: &Value) -> BTreeSet<String> {
    let is_prose = |key: &str, it: &Value| {
        it.is_string() && ["description", "summary", "title", "version"].contains(&key)
    };
    let inner: Vec<(&str, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(key, it)| (&**key, it)).collect(),
        Value::Array(items) => {
            items.iter().map(|it| (it["name"].as_str().unwrap_or(""), it)).collect()
        }
        _ => return [format!("{path} = {value}")].into(),
    };
    let inner = inner.into_iter().filter(|(key, it)| !is_prose(key, it));
    inner.flat_map(|(key, it)| leaves(&format!("{path} {key}"), it)).chain([path.into()]).collect()
}

/// Returns the type of each metric, and its name with those of its labels.
fn metrics(text: &str) -> BTreeSet<String> {
    let series =
        text.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.rsplit_once(' '));
    let types = text.lines().filter(|it| it.starts_with("# TYPE")).map(str::to_owned);
    series.map(|it| it.0.split('"').step_by(2).collect()).chain(types).collect()
}

/// Returns the keys of the chart's values, also those in the example of a pool.
fn chart_values(root: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(root.join("deploy/helm/values.yaml")).expect("a file");
    let lines = text.lines().filter(|it| it.starts_with("#  ") || !it.trim().starts_with('#'));
    let (mut found, mut table) = (BTreeSet::new(), "");
    for (key, _) in lines.filter_map(|it| it.split_once(':')) {
        table = if key.starts_with([' ', '#']) { table } else { key };
        found.insert(format!("{table} {key}"));
    }
    found
}

#[test]
fn routes_metrics_and_chart_values_of_every_release_are_still_there() {
    let cluster =
        Cluster::start(&["--closed", "--masters", "1", "--storage", "1", "--workers", "1"]);
    // The bytes of an owner are known only after a garbage collection.
    cluster.says("seq 9 >file; remuda put file kept; remuda ring sweep --wait", 0, "");
    let dashboard = Dashboard::of(&cluster, &[]);
    let mut today = leaves("", &dashboard.ask("GET /openapi.json", "").json());
    today.extend(chart_values(&repository("")));
    // These fields still take all that they did, and now also a job's name.
    for (route, field) in ["/api/v1/jobs post", "/api/v1/jobs/{job} put"]
        .into_iter()
        .flat_map(|it| [(it, "after"), (it, "after_any")])
    {
        let schema = "requestBody content application/json schema properties";
        today.insert(format!(r#" paths {route} {schema} {field} items format = "uuid""#));
    }
    for root in RELEASED.into_iter().filter(|format| *format >= 3).map(interfaces) {
        let read = |name| fs::read_to_string(root.path().join(name)).unwrap();
        let routes = leaves("", &serde_json::from_str(&read("openapi.json")).unwrap());
        let (values, series) = (chart_values(root.path()), metrics(&read("metrics.txt")));
        assert!(routes.len() > 1_000 && values.len() > 30 && series.len() > 45);
        assert_eq!(&(&routes | &values) - &today, BTreeSet::new());
        // Some metrics appear only with a node's first report.
        until(&format!("all of {series:?}"), LONG, || {
            series.is_subset(&metrics(&dashboard.ask("GET /metrics", "").body)).then_some(())
        });
    }
}

#[test]
fn configurations_of_every_release_are_still_accepted() {
    let home = Cluster::home();
    for format in RELEASED {
        let (root, gateway) = (interfaces(format), (format >= 3).then_some("gateway"));
        for tier in ["master", "balancer", "storage", "worker"].into_iter().chain(gateway) {
            let config = root.path().join(format!("deploy/{tier}.toml"));
            home.run(&["serve", tier, "--show-config", "--config", config.to_str().unwrap()]).ok();
        }
    }
}

#[test]
fn the_data_folder_of_every_format_opens_without_loss() {
    for format in 1..=5 {
        open("open-data", format);
    }
}

/// Their logs have a digest of the state, so the masters halt if `apply` has changed for their format.
#[test]
fn the_aged_cluster_of_every_format_replays_to_the_same_state() {
    for format in 1..=4 {
        open("open-aged", format);
    }
}

/// Runs a script of `tests/released` on the recorded data of a format.
fn open(script: &str, format: u32) {
    let home = Cluster::home();
    let data = repository(&format!("tests/released/{format}"));
    let mut check = home.command_of(&repository(&format!("tests/released/{script}")), &[]);
    let said = CommandOutput::of(check.arg(program()).arg(data).output().unwrap()).ok();
    assert!(said.ends_with("\n0 differences\n"), "format {format}: {said}");
}

#[test]
fn a_cluster_of_the_first_release_is_upgraded_node_by_node_while_a_job_runs() {
    upgrade_from(1);
}

#[test]
fn a_cluster_of_the_second_release_is_upgraded_node_by_node_while_a_job_runs() {
    upgrade_from(2);
}

#[test]
fn a_cluster_of_the_third_release_is_upgraded_node_by_node_while_a_job_runs() {
    upgrade_from(3);
}

#[test]
fn a_cluster_of_the_fourth_release_is_upgraded_node_by_node_while_a_job_runs() {
    upgrade_from(4);
}

#[test]
fn a_worker_of_an_earlier_release_gets_only_the_jobs_that_it_can_read() {
    if !has(Need::Released(2)) {
        return;
    }
    let cluster = Cluster::small();
    unpack_program(&cluster, 2);
    let script = "TMPDIR=$PWD REMUDA_WORKER_USER=$(id -u) ./old serve worker --cluster .remuda >log 2>&1 &
        trap 'kill $!; wait' EXIT
        used() { submit --array 1-12 \"$@\" -- sh -c 'sleep 0.1; pwd'; remuda logs last | grep -c remuda-worker-; }
        until used >&2; do :; done
        used --duplicate-after 100 || remuda wait last";
    cluster.prints(script, "0\n");
}

#[test]
fn checkpoints_and_two_sizes_wait_for_a_current_worker() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    lab.site.ok("remuda submit --name a --checkpoint 0 -- remuda checkpoint; remuda submit --name b --mem 50M,1G -- true");
    lab.site.await_ok("remuda explain a | grep 'upgrade it'; remuda explain b | grep 'upgrade it'");
    lab.site.restart("worker-1");
    lab.site.ok("remuda wait a; remuda wait b");
}

#[test]
fn files_for_get_avoid_a_released_worker_and_its_tasks_are_not_reused() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    let get = "remuda submit --name j --reuse=rows --param n=1..12 --get 'out/{n}.j' -- sh -c 'sleep 0.2; touch {n}.j'";
    lab.site.says(get, 1, "");
    lab.site.restart("worker-1");
    // A job that only a current worker takes shows that the balancer knows it.
    lab.site.ok("submit --checkpoint 0 -- true");
    lab.site.prints(&format!("{get} >&2; ls out | wc -l"), "12\n");
}

#[test]
fn reuse_repeats_the_tasks_whose_released_worker_has_dropped_their_files() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    // Otherwise the balancer waits a minute for the newer worker that has just left.
    lab.site.restart("balancer-1");
    let work =
        "echo {n} >>$HERE/runs; test {n} = 1 -o -e $HERE/go || exit 1; test {n} = 3 || touch {n}.j";
    let submit = |flags: &str| {
        format!(
            "remuda submit --name j {flags} --env HERE=$PWD --param n=1..3 --get out/ -- sh -c '{work}'"
        )
    };
    let first = submit("");
    let again = submit("--reuse=rows");
    lab.site.says(&format!("chmod a+rwx .; {first}"), 1, "");
    lab.site.stop("worker-old", Signal::TERM);
    lab.site.restart("worker-1");
    lab.site.ok("touch go; remuda retry --failed --wait j; rm runs");
    lab.site.says("remuda get job:j --as out/", 1, "1 done tasks have lost their files");
    lab.site.prints(
        &format!("for it in 1 2; do {again} >&2; done; cat runs; ls -A out"),
        "1\n1.j\n2.j\n",
    );
}

#[test]
fn a_released_balancer_loses_no_task_with_checkpoints_or_two_sizes() {
    if !has(Need::Released(3)) {
        return;
    }
    let mut lab = Lab::start(1, Equipment::default());
    unpack_program(&lab.site.home, 3);
    lab.site.stop("balancer-1", Signal::TERM);
    let master = lab.site.master_address(1);
    lab.site.serve("balancer-old", &format!("REMUDA_NODE_DATA=balancer-old REMUDA_NODE_MASTERS={master} REMUDA_NODE_LISTEN=ipc://$PWD/old.socket ./old serve balancer"));
    lab.site.ok("submit -- true
        remuda submit --name a --checkpoint 0 --retries 1 -- sh -c 'cat word && exit; echo saved >word; remuda checkpoint; exit 1'
        remuda submit --name b --mem 40M,300M --array 0-3 --at-most 1 -- sh -c '(head -c 100M /dev/zero; sleep 1) | tail >/dev/null; echo $REMUDA_MEMORY_MIB'");
    lab.site.prints(
        "for it in a b; do remuda wait $it; remuda logs $it --stdout; done",
        "saved\n300\n300\n300\n300\n",
    );
}

#[test]
fn nothing_is_deleted_on_the_word_of_a_released_worker() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    let file = lab.site.ok("run -- true; echo a >a; remuda put a");
    lab.site.says("timeout 6 remuda ring sweep --wait", 124, "");
    lab.site.prints(&format!("remuda cat {file}"), "a\n");
    lab.site.restart("worker-1");
    lab.site.says(
        &format!("remuda ring sweep --wait; remuda cat {file}"),
        1,
        "no storage node has",
    );
}

#[test]
fn standard_output_that_a_released_worker_has_cut_is_neither_read_nor_reused() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    let (print, count) =
        ("submit --name a --reuse -- seq 5000000", "run --stdin job:a/0/stdout -- wc -l");
    lab.site.ok(print);
    lab.site.stop("worker-old", Signal::TERM);
    lab.site.restart("worker-1");
    lab.site.says(
        "submit --stdin job:a/0/stdout -- wc -l || remuda logs last",
        0,
        "the middle of 0/stdout is missing",
    );
    lab.site.prints(&format!("{print}; {count}"), "5000000\n");
}

#[test]
fn a_job_that_reads_results_avoids_a_released_worker_once_it_has_a_choice() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    // Otherwise the balancer waits a minute for the newer worker that has just left.
    lab.site.restart("balancer-1");
    lab.site.ok("submit --name a -- seq 5000000");
    let read = "remuda submit --wait --reuse --stdin job:a/0/stdout -- true";
    lab.site.says(read, 0, "1 task: workers before 0.4.0 may have passed on a standard output");
    lab.site.says(read, 0, "is the same, but workers before 0.4.0");
    lab.site.says("submit --input earlier=job:last -- true", 0, "1 task of its source");
    lab.site.await_ok("remuda health | grep '1 before 0.4.0'");
    lab.site.ok("remuda submit --name parts --input a=job:a -- sh -c 'cat $REMUDA_PARTS/a'");
    lab.site.await_ok("remuda explain parts | grep -i upgrade");
    lab.site.restart("worker-1");
    lab.site.prints("remuda wait parts; remuda logs parts", "0\n");
    lab.site.says(
        "submit --array 1-40 --stdin job:a/0/stdout -- true",
        1,
        "40 of 40 tasks (input_failed)",
    );
}

#[test]
fn results_in_which_software_may_have_replaced_a_variable_are_not_reused() {
    if !has(Need::Released(3)) || !has(Need::Root) {
        return;
    }
    let mut lab = with_released_worker();
    lab.site.restart("balancer-1");
    lab.site.ok("mkdir -p root/.singularity.d; cp -L --parents /bin/sh $(ldd /bin/sh | grep -o '/[^ ]*') root
        cd root/.singularity.d; mkdir env actions; echo export SEED=1 >env/90.sh
        printf '#!/bin/sh\\n. /.singularity.d/env/90.sh; exec \"$@\"' >actions/exec; chmod +x actions/exec
        cd ../..; remuda put --image root image");
    let seed =
        |flags| format!("run --image name:image --env SEED=42 {flags} -- sh -c 'echo $SEED'");
    let [whole, by_task] = ["--reuse", "--name rows --reuse=tasks"].map(seed);
    lab.site.says(&whole, 0, "1 task: workers before 0.4.0 may have let a .sif or conda replace");
    lab.site.prints(&seed("--name rows"), "1\n");
    lab.site.stop("worker-old", Signal::TERM);
    lab.site.restart("worker-1");
    lab.site.prints(&format!("{by_task}; {whole}"), "42\n42\n");
    lab.site.prints(&format!("{whole} 2>&1 | grep -c 'before 0.4.0' || true"), "0\n");
}

#[test]
fn placeholders_in_outputs_wait_for_a_worker_that_fills_them() {
    let Some(mut lab) = has(Need::Released(3)).then(with_released_worker) else { return };
    lab.site.ok(
        "remuda submit --name a --array 1-20 --output {index}.x -- touch {index}.x; run -- true",
    );
    lab.site.await_ok("remuda explain a | tee /dev/stderr | grep -i upgrade");
    lab.site.restart("worker-1");
    lab.site.prints("remuda wait a; remuda get job:a; ls a/*/*.x | wc -l", "20\n");
}

/// Starts a cluster in which the worker `old` of release 0.3.0 runs in place of `worker-1`.
fn with_released_worker() -> Lab {
    let mut lab = Lab::start(1, Equipment::default());
    unpack_program(&lab.site.home, 3);
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.serve("worker-old", "TMPDIR=$PWD ./old serve worker --cluster default");
    lab
}

/// Puts the program of a release into the file `old`.
fn unpack_program(cluster: &Cluster, format: u32) {
    let file = released_program(format).expect("it is there");
    let unpack = match format {
        1 => format!("zstd -qdc {file:?} >old"),
        _ => format!("python3 -m zipfile -e {file:?} wheel; mv wheel/*.data/scripts/remuda old"),
    };
    cluster.shell(&format!("{unpack}; chmod +x old")).ok();
}

fn upgrade_from(format: u32) {
    const TASKS: u64 = 1_500;
    if !has(Need::Released(format)) {
        return;
    }
    let cluster = Cluster::home();
    let [old, installed, hurry] = ["old", "installed", "hurry"].map(|it| cluster.place().join(it));
    unpack_program(&cluster, format);
    cluster.shell("cp old installed").ok();
    let run = |program, arguments: &[&str]| {
        CommandOutput::of(cluster.command_of(program, arguments).output().expect("it runs")).ok()
    };
    run(&installed, &["dev", "--detach", "--slots", "2"]);
    fs::write(cluster.place().join("input"), "task ").expect("write a file");
    let script = format!("[ -e {hurry:?} ] || sleep 0.5; cat $REMUDA_INPUTS/input; echo {{index}}");
    let array = format!("1-{TASKS}");
    let flags =
        ["--array", &array, "--replicas", "3", "--input", "input", "--", "sh", "-c", &script];
    let job = run(&old, &[&["submit"], &flags[..]].concat());
    let job = job.trim();
    // The masters treat the same command line of the new program as a repeated submission.
    assert_eq!(cluster.submit(&[&["--job", job], &flags[..]].concat()), job);

    // The supervisor restarts a dead process from the same path.
    fs::remove_file(&installed).expect("remove a file");
    std::os::unix::fs::symlink(program(), &installed).expect("make a link");
    let mut processes = cluster.status();
    // In this order, every tier runs both versions for a while, and the masters do until the end.
    processes.sort_by_key(|it| (it.name.chars().last(), it.name == "master-3"));
    let masters = cluster.tier("master").into_iter().map(|it| it.address).collect();
    let mut client = client::Client::connect(masters).expect("a client");
    for process in processes {
        let small = cluster.submit(&["--priority", "1", "--array", "1-2", "--", "echo", "small"]);
        assert_eq!(cluster.run(&["logs", "--follow", &small]).ok(), "small\nsmall\n");
        run(&old, &["forget", &small]);
        if format == 1 && process.name == "master-3" {
            client.set_patience(Duration::from_secs(2));
            client.forget_read("", JobId(1)..=JobId(1)).expect_err("an old master is a member");
            let error = client.submit(calls()).expect_err("an old master cannot read calls");
            // The old master refuses the job too, if it gets the request first.
            let is_refused =
                ["needs data format 2", "cannot be read"].map(|it| error.to_string().contains(it));
            assert!(is_refused.contains(&true), "{error}");
        }
        let incarnation = || {
            let node = client.nodes().ok()?.into_iter().find(|it| it.address == process.address);
            node.map(|it| it.incarnation)
        };
        let before = until(&format!("{} in the roster", process.name), LONG, incarnation);
        kill(process.pid.expect("it runs"));
        until(&format!("{} with the new program", process.name), LONG, || {
            incarnation().filter(|it| *it > before)
        });
        until_it_goes_on(&cluster, job, ended(&cluster, job), LONG);
    }
    for process in cluster.status() {
        let runs = fs::read_link(format!("/proc/{}/exe", process.pid.expect("it runs")))
            .expect("its program");
        assert_eq!((runs, process.starts), (program(), 2), "{}", process.name);
    }
    assert!(ended(&cluster, job) < TASKS, "the job ran all the time");
    client.set_patience(LONG);
    client.forget_read("", JobId(1)..=JobId(1)).expect("the new format is in force");
    client.submit(calls()).expect("every master reads calls");
    fs::write(hurry, "").expect("write a file");
    cluster.run(&["wait", job]).ok();
    let events = cluster.run(&["events", "--job", job, "--json"]).ok();
    assert!(
        events.lines().count() == 1 + usize::from(format >= 3) && events.contains("job_ended"),
        "history begins with format 3: {events}"
    );
    let wanted: String = (1..=TASKS).map(|index| format!("task {index}\n")).collect();
    assert!(cluster.run(&["logs", job]).ok() == wanted && run(&old, &["logs", job]) == wanted);
}
