//! Tests that `job:` and per-task inputs are real and read-only, on every kind of worker.

use cluster_tests::needs::{Need, has};
use rustix::process::Signal;

use crate::support::cluster::Cluster;
use crate::support::lab::{Equipment, Lab};

fn with_results() -> Cluster {
    let cluster = Cluster::small();
    let script =
        "submit --name made --array 0-1 -- sh -c 'cd $REMUDA_OUTPUTS; mkdir small; echo a >small/a
        seq 400000 >data; seq 100000 | gzip >packed.gz'";
    cluster.shell(script).ok();
    cluster
}

#[test]
fn a_write_fails_with_the_flag_that_allows_it() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for lab in all_kinds_of_worker() {
        lab.site.ok("submit --name made --array 0-1 -- sh -c 'seq 3 | gzip >$REMUDA_OUTPUTS/a.gz'");
        for (input, folder) in [("job:made", "p/0"), ("job:made/{task}", "p")] {
            let job = format!(
                "--array 0-1 --input p={input} -- sh -ec 'cd $REMUDA_INPUTS/{folder}; touch index; gunzip a.gz; wc -l <a'"
            );
            lab.site.says(&format!("run {job} || remuda logs last >&2"), 0, "--writable-inputs");
            lab.site.prints(&format!("run --writable-inputs {job}"), "3\n3\n");
        }
        lab.site.await_ok("test $(grep -c \"$PWD/.*/tasks/\" /proc/mounts) = 0");
    }
}

#[test]
fn find_and_tar_see_the_files_of_input_folders() {
    if !has(Need::Root) {
        return;
    }
    let cluster = with_results();
    cluster.shell("mkdir local; echo b >local/a").ok();
    for input in ["job:made/0", "job:made/{task}", "job:made/{task}/small"] {
        for flags in ["", "--checkpoint 1h", "--name rows --reuse=rows"] {
            cluster.prints(
                &format!("run --array 0-1 {flags} --input local --input p={input} -- sh -ec 'ln -s $REMUDA_INPUTS/local/a $REMUDA_OUTPUTS
                    cd $REMUDA_INPUTS; find local p -type f -name a; tar -c p | tar -t | grep /a$' | sed s,small/,,
                    remuda cat job:last/0/a"),
                "local/a\np/a\np/a\nlocal/a\np/a\np/a\nb\n",
            );
        }
    }
}

#[test]
fn harmless_additions_to_a_command_change_no_file_that_it_sees() {
    const ADDITIONS: [&str; 10] = [
        "# find, tar and make",
        "perl -e 1",
        ": ln a b",
        "realpath . >/dev/null",
        "readlink -f $REMUDA_INPUTS/part >/dev/null",
        "flock $REMUDA_INPUTS/one true",
        "false && mv $REMUDA_INPUTS/ref .",
        "false && cp -r $REMUDA_INPUTS/ref x && rm -r x",
        "python3 -S -c pass",
        "cd /",
    ];
    // The path is not spelled out, so that only the additions could show what the task does.
    const LOOK: &str = r#"cd "$(printenv REMUDA_INPUTS)"; find . -mindepth 1 -printf "%y %P\n" | sort | xargs
        tar -c . | tar -xO | wc -l"#;
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    let seen = "d own d ref f all f one f own/data f own/stdout f part f ref/a f small\n1200004\n";
    let mut random = fastrand::Rng::with_seed(96);
    for lab in all_kinds_of_worker() {
        lab.site.ok("mkdir ref parts; echo r >ref/a; echo one >one; seq 400000 | tee parts/0 >parts/1
            submit --name made --array 0-1 -- sh -c 'echo printed; seq 400000 >$REMUDA_OUTPUTS/data'");
        for count in 0..5 {
            let mut lines = random.choose_multiple(ADDITIONS, count);
            lines.insert(random.usize(..=count), LOOK);
            let job = format!(
                "run --array 0-1 --input ref --input one --input part=parts/{{index}} --input all=job:made/0/data \
                 --input small=job:made/{{task}}/stdout --input own=job:made/{{task}} -- sh -ec '{}\ntrue'",
                lines.join("\n")
            );
            lab.site.prints(&job, &seen.repeat(2));
        }
    }
}

#[test]
fn a_worker_of_root_makes_no_copy_of_a_large_file() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    with_results().prints(
        r#"seq 600000 >large
        run --input large --input p=job:made/0/small -- sh -ec 'cd $REMUDA_INPUTS; find . -type f | sort; stat -fc %T large | grep -cE "fuse|erofs|e0f5e1e2"; wc -l <large'
        grep -c "$PWD/.*/tasks/" /proc/mounts || true"#,
        "./large\n./p/a\n1\n600000\n0\n",
    );
}

#[test]
fn the_placeholder_of_a_single_file_has_its_own_name() {
    Cluster::small().prints(
        r#"submit --name made -- sh -c 'echo >$REMUDA_OUTPUTS/model.csv'
        for path in 0 '{task}'; do run --input m=job:made/$path/model.csv -- basename {input:m}; done"#,
        &"model.csv\n".repeat(2),
    );
}

#[test]
fn a_lock_on_a_shared_file_holds_back_the_other_tasks() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for lab in all_kinds_of_worker() {
        lab.site.prints(
            r#"mkdir -m 777 ref parts marks; touch one ref/a parts/{0,1}
            submit --name made -- sh -c 'echo >$REMUDA_OUTPUTS/p'
            for file in one ref/a p; do
                run --array 0-1 --input one --input ref --input p=job:made/0/p --input own=parts/{index} --env HERE=$PWD -- \
                    sh -ec "flock \$REMUDA_INPUTS/$file flock -n \$HERE/marks/lock sleep 0.5; echo alone"
            done"#,
            &"alone\n".repeat(6),
        );
    }
}

/// Starts one cluster after another, whose workers have and lack root and FUSE.
fn all_kinds_of_worker() -> impl Iterator<Item = Lab> {
    let starts: [fn() -> Lab; 4] = [
        || Lab::start(1, Equipment::default()),
        with_root_worker_without_mount,
        || with_ordinary_worker("mount"),
        || with_ordinary_worker("materialise"),
    ];
    starts.into_iter().map(|start| start())
}

fn with_root_worker_without_mount() -> Lab {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.serve("worker-2", "REMUDA_WORKER_INPUTS=materialise REMUDA_WORKER_SLOTS=2");
    lab
}

fn with_ordinary_worker(way: &str) -> Lab {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    // In this namespace the worker has another user's ID.
    let right_to_mount = if way == "mount" { "--mount --keep-caps" } else { "" };
    lab.serve(
        "worker-2",
        &format!(
            "REMUDA_WORKER_INPUTS={way} REMUDA_WORKER_MOUNT_WAY=plain \
            unshare --map-user 1000 --map-group 1000 {right_to_mount}"
        ),
    );
    lab
}

#[test]
fn no_task_sees_what_another_has_written_into_a_fetched_job_input() {
    if !has(Need::Root) {
        return;
    }
    let lab = with_ordinary_worker("materialise");
    lab.site.ok("submit --name made -- sh -c 'echo old >$REMUDA_OUTPUTS/data'");
    for (flags, file) in
        [("--input p=job:made", "p/0/data"), ("--input p=job:made/0/data --at-most 1", "p")]
    {
        lab.site.prints(&format!("rm -f runs; run --array 0-2 {flags} --env HERE=$PWD -- sh -ec 'echo >>$HERE/runs; cd $REMUDA_INPUTS
                ln -L {file} $OLDPWD/x; chmod u+w $OLDPWD/x; echo {{index}} >>$OLDPWD/x; sleep 1; xargs <{file}'"), "old 0\nold 1\nold 2\n");
    }
    // A task that was alone keeps its result.
    lab.site.prints("wc -l <runs", "3\n");
}

#[test]
fn no_task_sees_what_another_has_written_into_a_fetched_upload() {
    if !has(Need::Root) {
        return;
    }
    let mut of_root = Lab::start(1, Equipment::default());
    of_root.site.stop("worker-1", Signal::TERM);
    // The disk has no room for a second copy of `large`. As in a container, this root can mount nothing.
    of_root.serve(
        "worker-2",
        "REMUDA_WORKER_INPUTS=materialise REMUDA_WORKER_USER=root REMUDA_WORKER_SLOTS=3 \
         REMUDA_WORKER_INPUTS_BYTES=3000000 setpriv --bounding-set -sys_admin",
    );
    for lab in [of_root, with_ordinary_worker("materialise")] {
        lab.site
            .ok("mkdir ref; echo old >ref/g; echo 'value = 1' >ref/module.py; seq 300000 >large");
        for (flags, change, read) in [
            ("", "echo {index} >>ref/g", "cat ref/g"),
            ("--input large", "echo {index} >>ref/g", "cat ref/g"),
            ("--input one=ref/g", "echo {index} >>one.index", "cat one one.index"),
            ("", "sed -i \"s/$/ {index}/\" ref/g", "cat ref/g"),
        ] {
            lab.site.prints(
                &format!("run --array 0-3 --input ref {flags} -- sh -ec 'cd $REMUDA_INPUTS; chmod -R u+w .
                    {change}; sleep 0.2; {read} | xargs'"),
                "old 0\nold 1\nold 2\nold 3\n",
            );
        }
        // After the first task has spoiled the shared copy, only what has changed is fetched again.
        lab.site.prints(
            "mkdir -p ref/deep/er; echo a >ref/deep/er/a
            run --array 0-3 --at-most 1 --input ref -- sh -ec 'cd $REMUDA_INPUTS/ref; echo $(stat -c %z module.py) $(stat -c %y g deep/er/a) >&2
                echo $(find . -type f | sort) $(cat g deep/er/a)
                chmod -R u+w deep g; chmod u+w .; gzip g; rm -r deep; mkdir new' | uniq
            remuda logs last --stderr | grep ^20 | uniq | wc -l",
            "./deep/er/a ./g ./module.py old a\n2\n",
        );
        // The kernel reports no write through a mapping that is still open.
        lab.site.prints(
            r#"run --array 0-1 --input ref --env HERE=$PWD -- python3 -c 'if 1:
                import mmap, os, time
                path, flag = os.environ["REMUDA_INPUTS"] + "/ref/g", os.environ["HERE"] + "/mapped"
                if {index} == 0:
                    os.chmod(path, 0o644)
                    file = open(path, "r+b"); mapping = mmap.mmap(file.fileno(), 0); mapping[:3] = b"new"
                    open(flag, "w"); time.sleep(0.5)
                else:
                    while not os.path.exists(flag): time.sleep(0.01)
                    print(open(path).read(), end="")'"#,
            "old\n",
        );
        // These tasks leave the content as it is, so they keep sharing it, and each runs once.
        lab.site.prints(
            "run --array 0-3 --input ref --env HERE=$PWD -- sh -ec 'echo >>$HERE/runs; ln $REMUDA_INPUTS/ref/g .
                cd $REMUDA_INPUTS/ref; chmod u+w . g; exec 3<>g; python3 -c \"import module\"; sleep 0.2; pwd' >folders
            uniq folders | wc -l; wc -l <runs",
            "1\n4\n",
        );
    }
}

#[test]
fn job_inputs_are_folders_on_a_worker_that_is_not_root() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for way in ["mount", "materialise"] {
        let lab = with_ordinary_worker(way);
        lab.site.ok("echo b >local
            submit --name made --array 0-1 -- sh -c 'echo printed; seq 400000 >$REMUDA_OUTPUTS/data'");
        for input in ["job:made", "job:made/0", "job:made/{task}"] {
            lab.site.prints(
                &format!("run --array 0-1 --input local --input in/p={input} -- sh -ec 'cd $REMUDA_INPUTS
                    ln -s $PWD/local $(find $PWD/in/p -type f -name data | head -n 1) $REMUDA_OUTPUTS
                    cat local $(find in/p -type f -name stdout) | uniq; test $(tar -c in/p | wc -c) -gt 2000000'
                    remuda cat job:last/0/local; remuda cat job:last/0/data | wc -l"),
                "b\nprinted\nb\nprinted\nb\n400000\n",
            );
        }
    }
}

#[test]
fn shared_folders_stay_folders_beside_per_task_inputs_on_a_worker_that_is_not_root() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for way in ["mount", "materialise"] {
        let lab = with_ordinary_worker(way);
        lab.site.ok("mkdir -p ref/deep parts/{0,1,2}; echo r >ref/deep/a; for n in 0 1 2; do echo $n >parts/$n/a; done
            submit --name made --array 0-2 -- sh -c 'mkdir $REMUDA_OUTPUTS/d; seq 400000 >$REMUDA_OUTPUTS/d/a'
            submit --name small --array 0-2 -- sh -c 'echo s >$REMUDA_OUTPUTS/a'");
        for (flags, count) in [
            ("--input p=parts/{index}/a", 2),
            ("--input p=parts/{index}", 3),
            ("--input p=job:made/{task}", 3),
            ("--input p=job:small/{task}", 3),
            ("--input p=job:made/{task} --checkpoint 1h", 3),
        ] {
            // In the mount a file has one inode for all tasks, so they share its cached pages.
            let inode = if way == "mount" { "$(stat -c %i in/ref/deep/a)" } else { "" };
            lab.site.prints(
                &format!("run --array 0-2 --input in/ref=ref --input all=job:made/0 {flags} -- sh -ec 'cd $REMUDA_INPUTS
                    echo $(find in/ref all p -type f -name a | wc -l) $(tar -c in/ref | tar -xO) {inode}' >lines
                    uniq lines | cut -d' ' -f1,2"),
                &format!("{count} r\n"),
            );
        }
    }
}

#[test]
fn a_fetched_folder_is_not_copied_again_by_a_worker_that_is_not_root() {
    if !has(Need::Root) {
        return;
    }
    with_ordinary_worker("materialise").site.prints(
        "submit --name sparse -- sh -c 'truncate -s 64M $REMUDA_OUTPUTS/s; echo >>$REMUDA_OUTPUTS/s'
        run --input p=job:sparse/{task} -- sh -ec 'test $(du -sm $REMUDA_INPUTS/p | cut -f1) -lt 32; stat -c %a $REMUDA_INPUTS/p'",
        "555\n",
    );
}
