//! Tests `--reuse=tasks` and `rows`. `life/sheet.rs` has random edits.

use crate::support::cluster::Cluster;

/// `again FLAGS` submits a job whose tasks print their file and a random word.
const AGAIN: &str = r#"again() { submit --name j --table s.csv --input reads={sample}.fq "$@" -- ./p.sh {input:reads}; }
"#;

fn with_sheet() -> Cluster {
    let cluster = Cluster::small();
    cluster.prints(
        r#"printf 'sample\na\nb\nc\n' >s.csv; for it in a b c d; do echo $it >$it.fq; done
        printf '#!/bin/sh\n! grep -q bad $1 || exit 3\necho $(cat $1) $(mktemp -u)\nseq 100000 >$REMUDA_OUTPUTS/large\n' >p.sh; chmod +x p.sh"#,
        "",
    );
    cluster
}

/// Asserts that a dry run and the submission say the same.
#[track_caller]
fn reuses(cluster: &Cluster, edit: &str, flags: &str, words: &str) {
    let dry = AGAIN.replace("submit", "remuda submit --dry-run");
    cluster.says(&format!("{dry}{edit}; again {flags}"), 0, words);
    cluster.says(&format!("{AGAIN}again {flags} || true"), 0, words);
}

#[test]
fn one_line_says_why_tasks_run() {
    let cluster = with_sheet();
    reuses(&cluster, ":", "--reuse=tasks", "j: 0 of 3 tasks reused; 3 new");
    cluster.prints("remuda logs j >before", "");
    reuses(
        &cluster,
        "echo d >>s.csv; echo bad >b.fq",
        "--reuse=tasks --mem 1G",
        "j: 2 of 4 tasks reused; 1 new, 1 changed (b.fq)",
    );
    reuses(
        &cluster,
        "echo a >>s.csv",
        "--reuse=tasks",
        "j: 3 of 5 tasks reused; 1 new, 1 failed before",
    );
    reuses(
        &cluster,
        r"printf 'sample\nc\nb\na\n' >s.csv; echo b >b.fq",
        "--reuse=rows",
        "j: 3 of 3 tasks reused",
    );
    cluster.prints(
        "remuda logs j | tac | diff - before; remuda status j | grep ^reused",
        "reused   3 of the done tasks\n",
    );
    cluster
        .prints("remuda report j --json | tr -d ' \n' | grep -c '\"usage\":{\"tasks\":0'", "1\n");
    reuses(
        &cluster,
        "echo 'echo more' >>p.sh",
        "--reuse=rows",
        "0 of 3 tasks reused; 3 again because the program differs",
    );
    cluster.says("submit --reuse=tasks -- true", 2, "--name");
    cluster.says("submit --name j --reuse=tasks --in-place -- true", 2, "--in-place");
}

#[test]
fn reused_results_outlive_their_first_job_and_a_fresh_run_ends_them() {
    let cluster = with_sheet();
    let first =
        "again; old=$(remuda jobs --json | grep -o '[0-9a-f-]\\{36\\}'); remuda logs j >before";
    let second = "echo d >>s.csv; again --reuse=tasks --accept; remuda forget $old >&2; remuda ring sweep --wait >&2";
    let read = "remuda logs j | head -3 | diff - before; remuda cat job:j/0/large | wc -l";
    cluster.prints(&format!("{AGAIN}{first}; {second}; {read}"), "100000\n");
    let fresh = r"printf 'sample\na\n' >s.csv; again; remuda logs j >fresh; echo b >>s.csv";
    cluster.says(
        &format!("{AGAIN}{fresh}; again --reuse=tasks --accept"),
        0,
        "1 of 2 tasks reused",
    );
    cluster.prints("remuda logs j | head -1 | diff - fresh", "");
}

#[test]
fn reused_outputs_get_the_replicas_of_their_new_job() {
    let cluster = Cluster::start(&["--masters", "1", "--storage", "3", "--workers", "1"]);
    let job = "submit --name j --reuse=tasks $@ -- seq 10000{index}";
    let jobs = format!("job() {{ {job}; }}; job --replicas 2; job --replicas 3 --array 0-1");
    cluster.says(&jobs, 0, "further replicas");
    cluster.prints("remuda ring rebalance --wait >&2; remuda check >&2", "");
}

#[test]
fn each_task_is_compared_with_the_version_that_made_it() {
    let cluster = Cluster::small();
    let job =
        |version: &str| format!("-- sh -c 'test {version}$0 != oldb && echo {version}' {{s}}");
    let repair = format!("remuda retry j --failed {} >&2; remuda wait j", job("new"));
    cluster.prints(
        &format!("submit --name j --param s=a,b --reuse=tasks {} || {{ {repair}; }}", job("old")),
        "",
    );
    cluster.says(
        &format!("submit --name j --param s=a,b --reuse=tasks {}", job("new")),
        0,
        "1 of 2 tasks reused",
    );
    cluster
        .prints("remuda results j | cut -d, -f1,5,9", "s,reused,result\na,false,new\nb,true,new\n");
    cluster.says(
        "touch a.txt; submit --name f --each-file '*.txt' --reuse=rows -- false || remuda retry f --failed --wait -- cat {file}
         submit --name f --each-file '*.txt' --reuse=rows -- cat {file}",
        0,
        "1 of 1 tasks reused",
    );
}

#[test]
fn a_merge_runs_again_only_if_one_of_its_inputs_has_changed() {
    let cluster = Cluster::small();
    let flow = |values: &str| {
        format!(
            r#"printf '%s\n' '[[job]]' 'name = "each"' 'param = {{ n = [{values}] }}' 'command = ["echo", "{{n}}"]' '[[job]]' 'name = "sum"' \
            'input = ["all=job:each"]' 'command = ["sh", "-c", "cat $0/*/stdout", "{{input:all}}"]' | submit --file - --reuse=rows"#
        )
    };
    cluster.says(&flow("1, 2"), 0, "sum: 0 of 1");
    cluster.says(
        &flow("1, 2, 3"),
        0,
        "sum: 0 of 1 tasks reused; 1 with an input that is yet to be computed",
    );
    cluster.says(&flow("2, 1"), 0, "sum: 0 of 1 tasks reused; 1 changed (all)");
    cluster.prints("remuda logs sum", "2\n1\n");
    cluster.prints(&format!("{}; remuda logs sum", flow("1, 2")), "1\n2\n");
}

#[test]
fn a_task_depends_on_nothing_that_is_not_compared() {
    let cluster = with_sheet();
    let beside = "mkdir in; echo 1 | tee in/a.bam >in/a.bam.bai; submit --param s=a --input b=in/{s}.bam -- sh -c 'cat $0 && ! cat $0.bai' {input:b}";
    cluster.prints(beside, "");
    for (name, flags) in [("sent", "-- ./x.sh"), ("inside", "--workdir w -- sh x.sh")] {
        let script = r"mkdir -p w; printf '#!/bin/sh\necho $1 $REMUDA_INDEX\n' | tee x.sh >w/x.sh; chmod +x x.sh";
        let moved = format!(
            "for rows in a,b b,a; do submit --name {name} --param s=$rows --reuse=rows {flags} {{s}}; done"
        );
        cluster.prints(&format!("{script}; {moved}; remuda logs {name}"), "b 0\na 1\n");
    }
}

#[test]
fn a_task_that_was_released_early_runs_again() {
    let cluster = Cluster::small();
    for flag in ["after", "after-each"] {
        let script = format!(
            "up=$(remuda submit --hold -- touch $PWD/{flag})
            down() {{ remuda submit --name {flag} --{flag} $up --reuse=tasks -- sh -c \"test -e $PWD/{flag} && echo late || echo early\"; }}
            (down; remuda release {flag}; remuda wait {flag}; remuda release $up; remuda wait $up; down; remuda wait {flag}) >&2
            remuda logs {flag}"
        );
        cluster.prints(&script, "late\n");
    }
}

#[test]
fn reuse_under_another_name_leaves_the_columns_of_the_first_job() {
    let job = |name: &str| {
        format!(r"printf '{name}\nP\n' | submit --name {name} --table - --reuse -- echo {{line}}")
    };
    Cluster::small().prints(
        &format!("{}; {}; remuda results tumor | cut -d, -f1", job("tumor"), job("dose")),
        "tumor\nP\n",
    );
}

#[test]
fn rows_keep_their_numbers_if_any_script_reads_them() {
    let cluster = Cluster::small();
    cluster.prints(
        r#"mkdir -p w/lib; echo 'echo $REMUDA_INDEX' >w/lib/f.sh; echo 'sh lib/f.sh' >w/run.sh
           moved() { name=$1; shift; for s in a z,a; do submit --name $name --reuse=rows --param s=$s "$@"; done; remuda logs $name; }
           { moved w --workdir w -- sh run.sh; moved i --input w/lib/f.sh -- sh {input:f.sh}
             moved a -- sh $PWD/w/lib/f.sh; moved t -- printenv REMUDA_TASK; } | xargs"#,
        "0 1 0 1 0 1 0 1\n",
    );
    cluster.prints(
        r#"mkdir -p v/.hidden many; echo 'echo $REMUDA_INDEX' | tee v/plain >v/.hidden/f.sh; echo '. ./plain' >v/outer
           (cd many; seq -f %g.py 2001 | xargs touch)
           moved() { name=$1; shift; for s in a z,a; do submit --name $name --reuse=rows --param s=$s "$@"; done 2>&1 | grep -o '. of 2'; }
           { moved p --workdir v -- sh plain; moved o --workdir v -- sh outer; moved h --workdir v --include .hidden -- sh .hidden/f.sh
             moved m --workdir many -- true; moved unread --workdir v -- true; } | cut -c1 | xargs"#,
        "0 0 0 0 1\n",
    );
    cluster.prints(
        r#"moved() { for s in "$2" "z,$2"; do submit --name $1 --reuse=rows --param "s=$s" -- echo {s}; done 2>&1; }
           moved row 'a $REMUDA_INDEX' | grep -c '1 rows have moved; they count as new'
           moved hidden a | grep -c '1 results are from another $REMUDA_INDEX'
           submit --name r --array 0-1 --workdir w -- sh -c 'exit $REMUDA_TASK' 2>/dev/null || remuda retry r --failed 2>&1 | grep -c 'from 0 again'"#,
        "1\n1\n1\n",
    );
}

#[test]
fn plain_reuse_brings_back_no_result_from_before_a_fresh_run() {
    let cluster = Cluster::small();
    // With `--accept`, the file `tool` stands for something that reuse cannot compare.
    let call = r#"call() { echo $1 >tool; shift; [ "${1-}" != --reuse ] || set -- "$@" --accept
        submit --env HERE=$PWD --get stdout=$out $flags "$@" -- sh -c 'cat $HERE/tool'; cat $out; }"#;
    let named = format!("{call}; out=named flags='--name call'");
    let unnamed = format!("{call}; out=unnamed flags='--env OTHER=1'");
    for head in [&unnamed, &named] {
        let script = "call 1 --reuse; submit -- true; call 2 --reuse; call 3; call 4 --reuse";
        cluster.prints(&format!("{head}; {script}"), "1\n1\n3\n3\n");
    }
    cluster.says(&format!("{named}; call 5; remuda forget call; call 4 --reuse"), 2, "a newer run");
    cluster.prints(&format!("{named}; call 6 --env MORE=1; call 7 --reuse"), "6\n7\n");
    let cancelled = "remuda cancel $(remuda submit --name call --hold -- true) >&2";
    cluster.prints(&format!("{named}; {cancelled}; call 8 --reuse"), "7\n");
    let renamed = "out=old flags='--env THIRD=1'; call 1 --reuse --name old; call 2 --name old; out=new; call 3 --reuse --name new";
    cluster.prints(&format!("{call}; {renamed}"), "1\n2\n2\n");
    // Nobody has seen what a job without reuse has read.
    cluster.prints(&format!("{named}; call 8; call 9 --reuse=job"), "8\n9\n");
}

#[test]
fn a_fresh_run_without_any_result_ends_no_older_ones() {
    crate::support::cluster::Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]).prints(
        r#"submit() { remuda submit --name n "$@" -- echo {index} >/dev/null; }
        submit --array 1-2 --reuse=tasks --wait; submit --array 1-2 --hold; remuda cancel n >/dev/null
        submit --array 1-3 --reuse=tasks --wait; remuda status n | grep reused"#,
        "reused   2 of the done tasks\n");
}

#[test]
fn other_batches_under_one_name_do_not_push_results_out() {
    Cluster::small().says(
        "batch() { submit --name j --reuse=rows --param sample=$1 -- echo {sample}; }
         for sample in $(seq 10); do batch $sample; done 2>/dev/null; batch 1,2,new",
        0,
        "j: 2 of 3 tasks reused; 1 new",
    );
}

#[test]
fn a_dry_run_prints_the_plan_and_changes_no_name() {
    Cluster::small().prints(
        r#"plan() { remuda submit --dry-run --json "$@" -- true | tr -d ' \n' | grep -o '"tasks_to_run":{[^}]*}'; }
        plan --reuse; submit --reuse --name old -- true >/dev/null; plan --reuse --name new
        plan --reuse=tasks --name old --array 0-2; remuda status new >/dev/null || echo no job"#,
        "\"tasks_to_run\":{\"new\":1}\n\"tasks_to_run\":{}\n\"tasks_to_run\":{\"new\":2}\nno job\n");
}
