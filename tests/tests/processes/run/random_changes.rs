//! Applies random file operations in tasks and in a shell's loop, and compares the folders.

use std::fmt::Write;

use crate::support::cluster::Cluster;

const SEED: u64 = 1;
const TASKS: usize = 24;
const STEPS: usize = 14;

/// `A` and `B` stand for paths in the task's own folder. Many fail, and must do so in both places.
const OPERATIONS: [&str; 16] = [
    "echo $step >A",
    "echo $step >>A",
    "cat A >>B",
    "cp -r A B",
    "mv A B",
    "mv -T A B",
    "rm A",
    "rm -r A",
    "rmdir A",
    "mkdir -p A",
    "ln -s a A",
    "chmod 750 A",
    "truncate -s 3 A",
    "sed -i s/^/x/ A",
    "printf y | dd of=A bs=1 seek=5 conv=notrunc",
    "ls -A A; cat B",
];

const PATHS: [&str; 8] = ["a", ".b", "new", "d", "d/a", "d/e", "d/e/f", "new/g"];

const BEGINNING: &str = r#"umask 022; for task in $(ls ../tasks); do mkdir -p $task/d/e; for it in a .b d/a d/e/f; do echo $it >$task/$it; done; done
    cp -a . ../loop; (cd ../loop; for task in $(ls ../tasks); do bash ../tasks/$task; done >../wanted)
    state() { (cd $1; find . -printf '%p %y %m %l\n' | sort; find . -type f ! -name log | sort | xargs md5sum; sort log); }
    start() { remuda run $WHERE -k --include ../tasks "$@" 'bash ../tasks/{}' ::: $(ls ../tasks) >>../printed 2>../said & }
    "#;

fn compare(inputs: &str, masters: &str, course: &str) {
    let flags = ["--masters", masters, "--storage", "1", "--workers", "2", "--slots", "1"];
    let cluster = Cluster::start(&[&flags[..], &["--inputs", inputs]].concat());
    let mut random = fastrand::Rng::with_seed(SEED);
    let folder = cluster.place().join("tasks");
    std::fs::create_dir(&folder).expect("write the tasks");
    for task in 0..TASKS {
        // A copy cannot tell an append from a write.
        let log = if inputs == "auto" || task == 0 { "echo $0 >>log" } else { ":" };
        let mut script = format!("{log}; cd t{task}; exec 2>/dev/null; sleep 0.1\n");
        for step in 0..STEPS {
            let operation = random.choice(OPERATIONS).expect("write the tasks");
            let mut path = || random.choice(PATHS).expect("write the tasks");
            let operation = operation
                .replace(" A", &format!(" {}", path()))
                .replace(">A", &format!(">{}", path()));
            let operation = operation.replace("=A", &format!("={}", path())).replace('B', path());
            writeln!(script, "step={step}; {operation}; echo $?").expect("write the tasks");
        }
        std::fs::write(folder.join(format!("t{task}")), script).expect("write the tasks");
    }
    let script = format!("{BEGINNING}{course}; diff <(state .) <(state ../loop); wc -l <log");
    let wanted = if inputs == "auto" { format!("{TASKS}\n") } else { "1\n".to_owned() };
    super::project::prints(&cluster, "--cluster $PWD", &script, &wanted);
}

#[test]
fn random_operations_give_the_files_and_the_output_of_a_loop() {
    for inputs in ["auto", "materialise"] {
        compare(inputs, "1", "start; wait $! || cat ../said; diff ../printed ../wanted");
    }
}

#[test]
fn they_do_so_through_kills_of_the_run_a_worker_and_the_leader() {
    let course = r#"has() { test $(wc -l <log) -ge $1; }
        first() { remuda dev status --dir ../.remuda --json | python3 -c "import json, sys; print(next(it['pid'] for it in json.load(sys.stdin) if $1))"; }
        start; await has 3; kill -9 $!; wait $! || :
        start --resume; await has 8; kill -9 $(first "it['tier'] == 'worker'"); await has 12
        kill -9 $(first "it['tier'] == 'master' and it['leads']")
        await has 16; kill -9 $! || :; wait $! || :; start --resume; wait $! || cat ../said"#;
    compare("auto", "3", course);
}
