//! Tests what newcomers type with `submit`, and what the other commands then show them.

use crate::support::cluster::Cluster;

fn cluster(inputs: &str) -> Cluster {
    Cluster::start(&[
        "--masters",
        "1",
        "--storage",
        "1",
        "--workers",
        "1",
        "--slots",
        "1",
        "--inputs",
        inputs,
    ])
}

#[test]
fn a_job_without_output_keeps_what_it_makes_or_changes() {
    for inputs in ["auto", "materialise"] {
        let cluster = cluster(inputs);
        cluster.shell("mkdir p; echo a >p/a; echo secret | remuda secret set S").ok();
        for (job, wanted) in [
            ("-- sh -c 'mkdir d; touch d/b d/.c .cache $TMPDIR/b'", "0/d/.c 0/d/b"),
            ("-- sh -c 'touch half; exit 1'", "0/half"),
            ("-- touch outputs/b c", "0/b 0/c"),
            ("-- sh -c 'echo 1 >outputs/b; echo 2 >b; echo 3 >stdout'", "0/b 0/b.1 0/stdout.1"),
            ("-- sh -c 'echo 1 >b; cp b outputs'", "0/b"),
            ("--workdir p -- cp a c", "0/c"),
            ("--workdir p -- sed -i s/a/b/ a", "0/a"),
            ("--workdir p -- cat a", "0/stdout"),
            ("--output '{a,b}' -- touch b c", "0/b"),
            ("--secret S -- touch outputs/b c", "0/b"),
            ("--in-place -- sh -c 'touch b; echo'", "0/stdout"),
        ] {
            let script = format!(
                "submit {job} || :; rm -rf got; remuda get job:last/0 got >&2
                 find got -type f -printf '0/%P\\n' | LC_ALL=C sort | xargs"
            );
            cluster.prints(&script, &format!("{wanted}\n"));
        }
    }
}

#[test]
fn a_name_keeps_left_files_and_a_later_job_reads_them_only_by_their_paths() {
    cluster("auto").prints(
        r#"submit --name first --array 0-1 -- sh -c 'echo kept >outputs/a; echo scratch >b'
        run --input p=job:first -- sh -c 'cat $REMUDA_INPUTS/p/*/*'
        run --after-each first --input p=job:first/{task}/b -- cat {input:p}
        remuda put job:first all >&2; remuda put job:first/0 one >&2; remuda cat name:all/1/b; remuda cat name:one/b"#,
        &("kept\n".repeat(2) + &"scratch\n".repeat(4)),
    );
}

#[test]
fn a_job_that_gets_no_file_of_tasks_which_have_left_some_says_so() {
    for inputs in ["auto", "materialise"] {
        cluster(inputs).prints(
            r#"submit --name left -- sh -c 'echo 1 >a; echo log'
            submit --name declared -- sh -c 'echo 1 >a; echo 2 >outputs/b'
            for input in left left/0 'left/{task}' left/0/a declared; do
                submit --input "p=job:$input" -- true 2>&1 | grep -c incomplete_input || :
            done"#,
            "1\n1\n1\n0\n0\n",
        );
    }
}

#[test]
fn get_keeps_the_files_that_it_names() {
    for inputs in ["auto", "materialise"] {
        cluster(inputs).prints(
            r#"mkdir -p p/in/x; cd p; echo a >a.png; echo b >in/x/b.gif; echo old >old.jpg
            submit() { remuda submit "$@" >/dev/null; }
            submit --each-file '**/*.{png,gif}' --get '../1/{dir}/{stem}.jpg' -- cp {file} {stem}.jpg
            submit --workdir . --get '../2/{task}.jpg' -- sh -c 'cp a.png new; ln -s new 0.jpg'
            submit --workdir . --get '../3/old.jpg' -- sed -i s/old/new/ old.jpg
            submit --each-file a.png in/x/b.gif --get '../4/{dir}/' -- cp {file} copy
            submit --output log --get 'd=../5/{task}' -- sh -c 'mkdir d; echo c | tee d/c log'
            cd ..; grep -r . [1-5] | sort"#,
            "1/a.jpg:a\n1/in/x/b.jpg:b\n2/0.jpg:a\n3/old.jpg:new\n4/copy:a\n4/in/x/copy:b\n5/0/c:c\n");
    }
}

#[test]
fn get_keeps_the_hidden_files_of_its_folders_and_those_that_it_names() {
    cluster("auto").prints(
        r#"remuda submit --get 'all/{task}/' -- sh -c 'mkdir r .cache; touch r/x r/.zarray .zgroup .cache/a' >&2
        remuda submit --get 'one/.{task}.txt' -- touch .0.txt >&2
        remuda submit --param s=.e --get 'one/{s}.txt' -- sh -c 'touch {s}.txt # not in outputs/' >&2
        remuda submit --param s=.5,1 --get 'one/{s}/m' -- sh -c 'mkdir {s} .cache; touch {s}/m .cache/m' >&2; find all one -type f | LC_ALL=C sort"#,
        "all/0/.zgroup\nall/0/r/.zarray\nall/0/r/x\none/.0.txt\none/.5/m\none/.e.txt\none/1/m\n",
    );
}

#[test]
fn get_changes_neither_what_a_job_has_chosen_to_keep_nor_its_reuse() {
    cluster("auto").prints(
        r#"submit() { remuda submit --array 0-1 "$@" -- sh -c 'touch {index}.bam; echo >outputs/log; test {index} = 0 || cp {index}.bam outputs'; }
        first=$(submit --reuse --get 'one/{task}.bam' --get 'all/{task}/'); find one all -type f | sort
        test $(submit --reuse) = $first
        first=$(submit --name n --reuse tasks --wait)
        test $(submit --name n --reuse tasks --get 'two/{task}.bam') = $first; ls two"#,
        "all/0/log\nall/1/1.bam\nall/1/log\none/1.bam\n1.bam\n");
}

#[test]
fn jobs_and_tasks_can_be_told_apart() {
    cluster("auto").prints(
        r#"touch a; remuda submit --each-file a --wait -- wc -l {file} >/dev/null; remuda jobs | grep -o 'wc.*'
        try() { remuda submit --param n=0..4:4 "$@" -- expr {n} + 0; }
        try --dry-run | grep example; try --wait >/dev/null || remuda logs --tag; remuda logs --failed
        remuda retry --failed last --wait >/dev/null || remuda submit --hold -- true >/dev/null
        remuda forget --all | wc -l; remuda jobs | awk 'NR > 1 { print $NF }'"#,
        "wc -l {file}\nexample  expr 0 + 0\nexample  expr 4 + 0\nn=0\t0\nn=4\t4\n0\n2\ntrue\n");
}

#[test]
fn forgetting_all_spares_what_a_run_still_needs() {
    cluster("auto").prints(
        r#"export REMUDA_CLUSTER=$PWD/.remuda; top=$PWD; mkdir p; cd p; echo mine >out
        mkdir ../marks; line="echo {} | tee out >>$top/marks/log; until test -e $top/marks/go; do sleep 0.05; done"
        remuda run --allow-missing ../marks "$line" ::: a & until test -s ../marks/log; do sleep 0.05; done
        echo edited >out; touch ../marks/go; wait $! || rm out
        remuda forget --all | wc -l; remuda run --resume "$line" ::: a; cat out ../marks/log
        remuda wait last; remuda forget --all | wc -l"#,
        "0\na\na\n1\n");
}

#[test]
fn what_tasks_lack_of_the_shell_is_named() {
    cluster("auto").prints(
        r#"mkdir venv; ln -s /bin/true venv/cat; notes() { remuda submit --hold "$@" 2>&1 >/dev/null | wc -l; }
        export REMUDA_CLUSTER=$PWD/.remuda
        seq 2 | { read; notes -- echo; notes -- echo $REPLY; }
        PATH=$PWD/venv:$PATH; notes -- cat; notes --env PATH -- cat; notes -- ls
        (cd venv; remuda dev status 2>&1 | grep -c 'a folder above')
        trap 'remuda dev stop' EXIT; restart() { remuda dev stop; remuda dev --detach "$@" 2>&1 >/dev/null; }
        word() { remuda submit --wait -- sh -c 'echo ${WORD:-none}' >/dev/null; remuda logs; }
        restart --inherit-env | grep -c 'another PATH'
        export WORD=kept; restart; word; restart --no-inherit-env; word"#,
        "1\n0\n1\n0\n0\n1\n1\nkept\nnone\n");
}

#[test]
fn get_reuses_no_task_whose_file_was_dropped_and_guesses_no_name() {
    cluster("auto").prints(
        r#"for unit in job rows; do
            submit() { remuda submit --name $unit --reuse $unit --param n=1,2 --output 'log*' --wait "$@" -- touch {n}.$unit; }
            { submit; submit --get "out/{n}.$unit"; submit --get "out/{n}.$unit"; } | uniq | wc -l
        done
        remuda submit --get 'out/{task}.csv' -- touch other.txt 2>&1 | grep -o 'one has.*'
        remuda get job:last --as other.txt=out/chosen; ls out | xargs"#,
        "2\n2\none has other.txt\n1.job 1.rows 2.job 2.rows chosen\n");
}

#[test]
fn get_reuses_a_task_that_has_left_no_file() {
    cluster("auto").prints(
        r#"for unit in job rows; do
            get() { remuda submit --name $unit --reuse $unit --param n=1,2 --get "$unit/{n}/" -- sh -c 'test {n} = 1 || touch a'; }
            { get; get; } | uniq | wc -l; find $unit -mindepth 2
        done"#,
        "1\njob/2/a\n1\nrows/2/a\n");
}

#[test]
fn get_names_the_files_that_do_not_count_beside_the_outputs_of_a_repair() {
    cluster("auto").says(
        r#"remuda submit --name repaired --array 1-2 --get 'o/{index}.out' -- sh -c 'touch {index}.out; test {index} = 1' || :
        remuda retry repaired --failed --wait -- sh -c 'touch $REMUDA_OUTPUTS/{index}.out'
        remuda get job:repaired --as 'all/{index}.out'"#,
        0, "[incomplete]");
}

#[test]
fn get_fetches_no_file_that_every_task_has_rejected() {
    cluster("auto").prints(
        r#"mkdir p; cd p; echo 'echo bad >0.bam; grep -q good 0.bam && cp 0.bam $REMUDA_OUTPUTS; true' >check.sh
        try() { remuda submit --get '../out/{task}.bam' "$@" >/dev/null || echo refused; }
        try -- sh -c "$(cat check.sh)"; try --workdir . -- sh check.sh; try -- sh $PWD/check.sh
        try --workdir . -- sh -c 'sh check.sh; true'; test ! -e ../out
        try --output '*.log' -- touch 0.bam 0.log; ls ../out"#,
        &format!("{}0.bam\n", "refused\n".repeat(4)));
}

#[test]
fn a_code_silences_its_notes_and_no_others() {
    cluster("auto").prints(
        r#"echo secret | remuda secret set S
        notes() { REMUDA_SILENCE=$1 remuda submit --wait --array 5 --secret S -- touch left 2>&1 >/dev/null | cut -d' ' -f2 | xargs; }
        notes later_code; notes array_text; notes dropped_files; notes 'array-text, dropped_files'"#,
        "[array_text] [dropped_files]\n[dropped_files]\n[array_text]\n\n");
}

#[test]
fn another_get_runs_the_tasks_that_have_not_kept_its_files() {
    cluster("auto").prints(
        r#"for unit in job rows; do
            get() { remuda submit --name $unit --reuse $unit --param n=$unit --output 'log*' --get "$1" -- touch {n}.a {n}.b {n}.c; }
            { get 'a/{n}.a'; get 'b/{n}.b'; get 'all/{n}/'; get 'c/{n}.c'; } | uniq | wc -l; ls all/$unit | xargs
        done"#,
        "3\njob.a job.b job.c\n3\nrows.a rows.b rows.c\n");
}

#[test]
fn reuse_counts_a_given_number_of_threads_but_no_step_behind_a_cancelled_one() {
    Cluster::small().prints(
        r#"threads() { run --name threads --reuse=rows --cpus 2 "$@" -- printenv OMP_NUM_THREADS; }
        threads; threads --env OMP_NUM_THREADS=1
        printf '[[job]]\nname="a"\ncommand=["true"]\n[[job]]\nname="b"\ninput=["job:a"]\ncommand=["true"]\n' >jobs.toml
        remuda submit --file jobs.toml --reuse --wait >first
        { remuda submit --file jobs.toml --hold; remuda cancel a; } >/dev/null
        remuda submit --file jobs.toml --reuse | diff - first"#,
        "2\n1\n");
}
