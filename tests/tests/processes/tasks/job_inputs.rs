//! Tests that scripts can do with `job:` inputs and their streams what they could in release 0.3.0.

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
fn a_task_of_root_changes_its_job_inputs_privately() {
    if !has(Need::Root) {
        return;
    }
    let cluster = with_results();
    let steps = "head -n 1 data; gunzip packed.gz; sed -i 1d data; chmod +x data; mv data moved; touch moved.index; perl -e \"rename q(small), q(gone) or die\"; rm -r gone; ls | xargs";
    for (input, folder) in [("job:made", "p/0"), ("job:made/0", "p"), ("job:made/{task}", "p")] {
        cluster.prints(
            &format!("run --array 0-1 --at-most 1 --input p={input} -- sh -ec 'cd $REMUDA_INPUTS/{folder}; rm -f std*; {steps}'"),
            &"1\nmoved moved.index packed\n".repeat(2),
        );
    }
    for input in ["job:made/0/data", "job:made/{task}/data"] {
        cluster.prints(
            &format!("run --array 0-1 --at-most 1 --input p={input} -- sh -ec 'echo >>$REMUDA_INPUTS/p; wc -l <$REMUDA_INPUTS/p'"),
            "400001\n400001\n",
        );
    }
    cluster.prints("grep -c \"$PWD/.*/tasks/\" /proc/mounts || true", "0\n");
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
fn a_walk_that_would_miss_a_single_file_is_named_and_writable_inputs_mend_it() {
    with_results().prints(
        r#"pack='readlink $REMUDA_INPUTS/q >&2; tar -c -C $REMUDA_INPUTS p | tar -tv | cut -c1'
        remuda submit --dry-run --input p=job:made/0/stdout -- sh -c "$pack" 2>&1 | grep -o 'p is a link'
        echo a >a.txt; remuda submit --wait --writable-inputs --input p=a.txt --input q=job:made/0 -- sh -c "$pack" 2>&1 | grep -c link || :
        remuda logs last --stdout"#,
        "p is a link\n0\n-\n",
    );
}

#[test]
fn single_files_are_real_for_a_command_or_script_that_walks_them() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    let of_root = Lab::start(1, Equipment::default());
    for lab in [of_root, with_ordinary_worker("mount"), with_ordinary_worker("materialise")] {
        lab.site.prints(
            r#"mkdir ref parts; echo r >ref/a; echo one >one; seq 400000 >parts/0
            submit --name made -- sh -c 'echo printed; seq 400000 >$REMUDA_OUTPUTS/data'
            walk='cd $REMUDA_INPUTS; echo $(find . -type f | wc -l) $(tar -c . | tar -xO | wc -l)'
            { echo '#!/bin/sh'; seq -f '# %g' 40000; echo "$walk"; } >long.sh; chmod +x long.sh
            inputs='--input ref --input one --input part=parts/{index} --input all=job:made/0/data'
            run $inputs --input small=job:made/{task}/stdout --input large=job:made/{task}/data -- sh -ec "$walk"
            run $inputs --script long.sh
            remuda submit --dry-run $inputs -- sh -ec "$walk" 2>&1 | grep -c 'is a link' || :
            mkdir code; echo 'cd $REMUDA_INPUTS; find . -type f | grep -vc part' >code/walk.sh
            printf '#!/bin/sh\nhere=$(dirname $(readlink -f "$0"))\nsh -eu $here/walk.sh\n' >code/start; chmod +x code/start
            run $inputs --workdir code -- ./start
            run $inputs --input code/walk.sh -- sh -c 'sh "$REMUDA_INPUTS/walk.sh"'
            echo 'find $REMUDA_INPUTS/one -type f | wc -l' >code/one.sh
            run $inputs --input code/one.sh --input-paths -- sh -c 'sh "$0"' {input:one.sh}
            run $inputs --input-paths -- sh -ec 'tar -cP {input:one} {input:ref} {input:part} | tar -xPO | wc -l'
            run $inputs --input-paths -- find {input:one} -type f -printf '%f\n'
            run $inputs --input-paths -- sh -ec 'find "$1" -type f -printf "%f\n"' _ {input:one}
            run $inputs -- sh -ec 'for it in $REMUDA_INPUTS/ref $REMUDA_INPUTS/one; do find $it -type f -name "o*"; done | wc -l'
            mkdir -p samples/0; touch samples/0/a; echo 'find "$1" -type f -printf "%f\n"' >code/list.sh
            run --input sample=samples/{index} --workdir code -- sh -c 'sh list.sh $REMUDA_INPUTS/sample'"#,
            "6 1200003\n4 800002\n0\n3\n4\n1\n400002\none\none\n1\na\n",
        );
    }
}

#[test]
fn root_edits_a_large_file_that_it_has_walked_and_moves_a_large_folder() {
    if !has(Need::Root) {
        return;
    }
    with_results().prints(
        r#"remuda submit --wait --name large -- sh -c 'seq 600000 >$REMUDA_OUTPUTS/data' >&2
        remuda submit --wait --input p=job:large/0/data -- sh -ec 'cd $REMUDA_INPUTS; find . -type f; sed -i 1d p; wc -l <p' >&2
        remuda logs last --stdout; mkdir lib; seq 600000 >lib/a
        remuda submit --wait --input lib --input p=job:large/0 -- sh -ec 'mv $REMUDA_INPUTS/lib $REMUDA_INPUTS/p .; cat lib/a p/data | wc -l' >&2
        remuda logs last --stdout"#,
        "./p\n599999\n1200000\n",
    );
}

#[test]
fn a_link_that_a_named_script_would_miss_gets_a_notice() {
    with_results().prints(
        r#"echo 'find $REMUDA_INPUTS -type f | perl -pe 1' >walk.sh
        remuda submit --wait --input walk.sh --input p=job:made/0/data -- sh -c 'sh $REMUDA_INPUTS/walk.sh' 2>&1 | grep -o 'p is a link'"#,
        "p is a link\n",
    );
}

#[test]
fn a_walk_costs_a_worker_of_root_no_copy_of_a_large_file() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    with_results().prints(
        r#"seq 600000 >large
        run --input large --input p=job:made/0/small -- sh -ec 'cd $REMUDA_INPUTS; find . -type f | sort; du -xsm . | cut -f1; wc -l <large'
        grep -c "$PWD/.*/tasks/" /proc/mounts || true"#,
        "./large\n./p/a\n1\n600000\n0\n",
    );
}

#[test]
fn an_ordinary_user_removes_a_copy_of_an_input_folder() {
    if !has(Need::Root) {
        return;
    }
    with_ordinary_worker("materialise").site.prints(
        r#"mkdir ref; echo r >ref/a; submit --name made -- sh -c 'echo p >$REMUDA_OUTPUTS/a'
        run --input ref --input p=job:made/0 -- sh -ec 'for it in ref p; do cp -r $REMUDA_INPUTS/$it work; cat work/a; rm -r work; done'
        run --input ref --input p=job:made/0 -- sh -ec 'find $REMUDA_INPUTS/p -name a | wc -l; cp -r $REMUDA_INPUTS/ref work; rm -r work'
        run --input ref --input p=job:made/{task} -- sh -ec 'cp -r $REMUDA_INPUTS/ref .; mkdir db; mv ref db
            tar -c -C $REMUDA_INPUTS ref | tar -x; cat ref/a; rm -rf ref'"#,
        "r\np\n1\nr\n",
    );
}

#[test]
fn a_single_file_of_a_job_keeps_its_own_name() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for lab in [Lab::start(1, Equipment::default()), with_ordinary_worker("materialise")] {
        lab.site.prints(
            r#"submit --name made -- sh -c 'echo >$REMUDA_OUTPUTS/model.csv'
            name='import pathlib; print(pathlib.Path("m").resolve().name)'
            for path in 0 '{task}'; do
                for walk in : 'find . -type f'; do
                    run --input m=job:made/$path/model.csv -- sh -ec "cd \$REMUDA_INPUTS; $walk; /usr/bin/python3 -c '$name'" 2>said
                done
                run --input-paths --input m=job:made/$path/model.csv -- basename {input:m}
            done"#,
            &"model.csv\n".repeat(6),
        );
    }
}

#[test]
fn released_scripts_still_read_the_links_of_folders() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for lab in [Lab::start(1, Equipment::default()), with_ordinary_worker("mount")] {
        lab.site.prints(
            r#"mkdir -p ref samples/s1; touch ref/a samples/s1/a; echo s1 >list
            submit --name made -- sh -c 'echo >$REMUDA_OUTPUTS/data'
            inputs='--each-line list --input ref --input sample=samples/{line} --input all=job:made/0'
            run $inputs -- /usr/bin/python3 -c 'import os, pathlib; print(pathlib.Path(os.environ["REMUDA_INPUTS"], "sample").resolve().name)'
            run $inputs -- sh -ec 'cd $REMUDA_INPUTS; for it in ref all; do ls $(readlink $it)/ | head -1; done'
            run --input all=job:made/0 -- sh -ec 'cd $(readlink $REMUDA_INPUTS/all); ls data'
            run $inputs -- sh -ec 'cd $REMUDA_INPUTS; find sample -type f'
            remuda submit --dry-run $inputs -- sh -ec 'cd $REMUDA_INPUTS; realpath sample; find sample' 2>&1 | grep -o 'sample is a link'
            remuda submit --dry-run --each-file list -- sh -ec 'cd $REMUDA_INPUTS; realpath file; find . -type f' 2>&1 | grep -o 'file is a link'
            name='import pathlib; print(pathlib.Path("file").resolve().name)'
            both="cd \$REMUDA_INPUTS; find . -type f >/dev/null; /usr/bin/python3 -c '$name'"
            run --each-line list --input file=samples/{line}/a -- sh -ec "$both" 2>said
            remuda submit --dry-run --each-file list -- sh -ec "$both" 2>&1 | grep -o 'file is a link'
            both="cd \$REMUDA_INPUTS; find file -name '*.tmp'; /usr/bin/python3 -c '$name'"
            run --each-line list --input file=samples/{line} -- sh -ec "$both" 2>said"#,
            "s1\na\ndata\ndata\nsample/a\nsample is a link\nfile is a link\na\nfile is a link\ns1\n",
        );
    }
}

#[test]
fn a_task_makes_hard_links_to_small_job_inputs() {
    let cluster = with_results();
    let steps = "ln -L $REMUDA_INPUTS/p x.gz; zcat <x.gz | wc -l";
    for input in ["job:made/0/packed.gz", "job:made/{task}/packed.gz"] {
        cluster.prints(
            &format!("run --array 0-1 --input p={input} -- sh -ec '{steps}'"),
            "100000\n100000\n",
        );
    }
}

#[test]
fn small_inputs_keep_the_order_of_the_mount_and_share_their_locks() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    let script = r#"mkdir -m 777 six parts marks; touch parts/{0,1}; for it in {1..6}; do echo $it >six/$it.txt; done
        submit --name made --array 1-5 -- sh -c 'echo $REMUDA_INDEX >$REMUDA_OUTPUTS/p.txt'
        list='for it in p six; do find $REMUDA_INPUTS/$it/ -name "*.txt" | xargs -r cat | xargs; done'
        run --input p=job:made --input six -- sh -ec "$list"
        run --input p=job:made --input six --input own=parts/{index} -- sh -ec "$list"
        run --input p=job:made --input six -- sh -ec "cd \$REMUDA_INPUTS/p; $list >\$TMPDIR/a; mv \$TMPDIR/a \$TMPDIR/b; cat \$TMPDIR/b"
        run --array 0-1 --input p=job:made/0/p.txt --env HERE=$PWD -- sh -ec 'flock $REMUDA_INPUTS/p flock -n $HERE/marks/lock sleep 1; echo alone'
        run --array 0-1 --input p=job:made/0/p.txt --input one=six/1.txt --env HERE=$PWD -- sh -ec 'exec 8<$REMUDA_INPUTS/p 9<$REMUDA_INPUTS/one
            flock 9; flock -n $HERE/marks/lock sleep 0.5; flock -u 9; flock 8; flock -n $HERE/marks/other sleep 1
            find $REMUDA_INPUTS -type f >list; ln list copy; rm list copy; echo alone'"#;
    let wanted = "1 2 3 4 5\n1 2 3 4 5 6\n".repeat(3) + &"alone\n".repeat(4);
    Cluster::small().prints(script, &wanted);
    with_ordinary_worker("mount").site.prints(script, &wanted);
    with_ordinary_worker("materialise").site.prints(
        r#"mkdir ref parts; touch ref/a parts/{0,1}
        run --array 0-1 --input ref --input own=parts/{index} -- sh -ec 'flock $REMUDA_INPUTS/ref/a stat -c %i $REMUDA_INPUTS/ref/a; sleep 0.5' | uniq | wc -l"#,
        "1\n",
    );
}

#[test]
fn the_lock_of_one_input_leaves_the_others_writable_and_real() {
    if !has(Need::Root) {
        return;
    }
    with_results().prints(
        r#"echo >lock; echo 'find $REMUDA_INPUTS/p -type f -name packed | wc -l' >unseen
        run --input lock --input p=job:made/0 --env HERE=$PWD -- sh -ec 'flock $REMUDA_INPUTS/lock gunzip $REMUDA_INPUTS/p/packed.gz; sh $HERE/unseen'"#,
        "1\n",
    );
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
    // The disk has no room for a second copy of `large`.
    of_root.serve(
        "worker-2",
        "REMUDA_WORKER_INPUTS=materialise REMUDA_WORKER_USER=root REMUDA_WORKER_SLOTS=3 \
         REMUDA_WORKER_INPUTS_BYTES=3000000",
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
        lab.site.prints(
            "run --input all=job:made --input p=job:small/{task} -- sh -ec 'ln $REMUDA_INPUTS/p/a .; cat a'",
            "s\n",
        );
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
fn small_folders_are_real_for_any_walk_and_keep_their_hard_links() {
    if !has(Need::Root) || !has(Need::Fuse) {
        return;
    }
    for way in ["mount", "materialise"] {
        let lab = with_ordinary_worker(way);
        lab.site.ok(r#"mkdir few many; echo a >few/a; touch many/{1..20}
            echo 'find $REMUDA_INPUTS -type f ! -name "std*" | wc -l' >count
            echo 'ln $REMUDA_INPUTS/p/a .' >link
            submit --name small -- sh -c 'cd $REMUDA_OUTPUTS; mkdir d; seq 20000 >d/a'"#);
        let run = "run --input p=job:small/{task}/d --env HERE=$PWD";
        lab.site
            .prints(&format!("{run} --input few -- sh -ec 'sh $HERE/link; sh $HERE/count'"), "2\n");
        // Scripts of release 0.4.0 can do both with a small input.
        for steps in [
            "sh $HERE/link; chmod -R u+w $REMUDA_INPUTS/p/; gzip -f $REMUDA_INPUTS/p/a",
            "ln $REMUDA_INPUTS/p/a .; test $(find $REMUDA_INPUTS/many -type f | wc -l) = 20",
        ] {
            lab.site
                .prints(&format!("{run} --input many -- sh -ec '{steps}; echo done'"), "done\n");
        }
        lab.site.prints(
            "run --input p=job:small -- sh -ec 'ln $REMUDA_INPUTS/p/0/d/a .; wc -l <a'",
            "20000\n",
        );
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

#[test]
fn a_task_of_root_moves_its_small_inputs() {
    if !has(Need::Root) {
        return;
    }
    with_results().prints(
        "mkdir local; echo b >local/a
        run --input local --input p=job:made/{task}/small -- sh -ec 'mv $REMUDA_INPUTS/* .; cat p/a local/a'",
        "a\nb\n",
    );
}

#[test]
fn the_report_names_the_settings_that_bring_hard_links_and_seekable_streams_back() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = with_results();
    for (setting, job) in [
        (
            "copy_job_inputs",
            "--input p=job:made -- sh -c 'ln $REMUDA_INPUTS/p/0/data x || { echo failed >&2; exit 1; }; head -n 1 x'",
        ),
        (
            "stream_files",
            "-- python3 -c 'import os, sys; os.fsync(1); print(sys.stdout.tell() + 1)'",
        ),
    ] {
        let advice = format!("remuda cluster setting {setting} 1");
        cluster.says(&format!("submit {job} || remuda report last >&2"), 0, &advice);
        cluster.prints(&format!("{advice} >&2; until run {job}; do sleep 0.2; done"), "1\n");
    }
}
