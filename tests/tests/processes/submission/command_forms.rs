//! Tests commands that people write out of habit: each does what they expect, or says that it does not.

use crate::support::cluster::Cluster;

#[test]
fn placeholders_are_filled_in_outputs_and_noted_elsewhere() {
    let cluster = Cluster::small();
    cluster.says(
        r#"printf '\357\273\277Sample;dose\r\na;1\r\n*;2\r\n../x;3\r\n' >sheet
           submit --name align --table sheet --output '{sample}.bam' -- touch a.bam '*.bam' || remuda logs align/2"#,
        0,
        "not a path inside its working folder",
    );
    cluster.prints("remuda get job:align out; ls out/*/*.bam", "out/0/a.bam\nout/1/*.bam\n");
    cluster.says("remuda get job:align out", 0, "the files are in out/align");
    for (flags, note) in [
        ("--table sheet --env D={dose} -- true", "{dose} is not replaced in the variable D"),
        ("--input {index}=sheet -- true", "not replaced in the name of the input"),
        ("--each-file sheet --in-place -- gzip {file}", "{path} is the file itself"),
        ("--each-file sheet -- md5sum", "lacks {file}"),
        ("--array 008-010 -- true", "drops the zeros of 008"),
        ("--mem 4000 -- true", "written as 4000M"),
    ] {
        cluster.says(&format!("remuda submit --dry-run {flags}"), 0, note);
    }
    for (flags, word) in [
        ("--each-line sheet -- flac {} -o {.}.flac", "{line}"),
        ("--each-file sheet -- sh -c 'echo ${file}'", "${file}"),
        ("--array 0-1 -- echo {task}", "{index}"),
    ] {
        cluster.says(&format!("remuda submit --dry-run {flags}"), 2, word);
    }
    cluster.prints(
        "seq 2 | submit --each-line - --array 0-1 --mem 1gb --time-limit 01:00:00 -- find . -exec true {} + 2>&1",
        "",
    );
}

#[test]
fn a_task_that_cannot_start_in_its_memory_fails_at_once() {
    let cluster = Cluster::small();
    for bytes in [1, 4_000, 16_000, 64_000] {
        cluster.says(&format!("submit --mem {bytes} -- sleep 9"), 1, "(memory_limit)");
        assert_eq!(cluster.job("last")["lost_attempts"], 0);
    }
}

#[test]
fn tasks_that_get_another_samples_results_cause_a_warning() {
    let cluster = Cluster::small();
    cluster.prints(
        r"printf 'a\nb\nc' >all; printf 'a\nb\nc\n' >same; printf 'a\nc\n' >fewer
          submit --name lines --each-line all -- true; submit --name numbers --array 1-4 -- true",
        "",
    );
    for (tasks, input, pair) in [
        ("--each-line all --array 1-2", "lines/{task}", r#""b" gets the results of "a""#),
        ("--each-line fewer", "lines/{task}", r#""c" gets the results of "b""#),
        ("--array 1-2", "numbers/{index}", "number 1 gets the results of number 2"),
        ("--array 1,3", "numbers/{task}", "number 3 gets the results of number 2"),
        ("--each-line all --array 1-2", "lines/{index}", ""),
        ("--each-line same", "lines/{task}", ""),
        ("--array 1-3", "lines/{task}", ""),
        ("--array 1-4", "numbers/{task}", ""),
    ] {
        let said = cluster
            .shell(&format!("submit {tasks} --input p=job:{input}/stdout -- true 2>&1"))
            .ok();
        assert_eq!(said.trim().rsplit("the task of ").next(), Some(pair), "{tasks} {input}");
    }
}

#[test]
fn reuse_in_place_compares_the_program() {
    let cluster = Cluster::small();
    let run = |word: &str| {
        let write = format!(r"printf '#!/bin/sh\necho {word} >>ran\n' >fit; chmod +x fit");
        cluster.prints(&format!("{write}; submit --in-place --reuse -- ./fit"), "");
    };
    ["old", "new", "new"].into_iter().for_each(run);
    cluster.prints("cat ran", "old\nnew\n");
    let each = "submit --in-place --reuse --array 0-1 -- sh -c 'ls >/dev/null; cat data | tee -a log >out{index}'";
    cluster.prints(
        &format!("for data in 1 1 2; do echo $data >data; {each}; done; xargs <log"),
        "1 1 2 2\n",
    );
}

#[test]
fn harmless_values_in_code_get_no_note() {
    Cluster::small().prints("submit --param n=1..2 -- sh -c 'echo {n}' 2>&1; echo 'echo a' | submit --each-line - -- sh -c {line} 2>&1", "");
}

#[test]
fn a_wait_names_the_failed_row_with_its_error_and_the_reason_of_a_stuck_job() {
    let cluster = Cluster::small();
    cluster.says("submit --param n=1,0 -- expr 1 / {n}", 1, "n=0: expr: division by zero");
    cluster.prints("remuda submit --resource fpga=1 -- true >&2; remuda wait 2>said & until grep -q fpga said; do sleep 0.1; done; kill $!", "");
}
