//! Tests which files `--get` and `get --as` choose, and which they replace.

use crate::support::cluster::Cluster;

#[test]
fn no_other_file_takes_the_place_of_a_missing_one() {
    let cluster = Cluster::small();
    let sort = "sh -c 'echo raw >$0.raw.bam; test $0 = bad || echo sorted >$0.bam' {s}";
    for samples in ["bad,a", "a,bad,b"] {
        let script =
            format!("submit --param s={samples} --output '*' --get 'out/{{s}}.bam' -- {sort}");
        cluster.says(&script, 0, "1 done tasks have no output");
        cluster.prints("test ! -e out/bad.bam; cat out/a.bam", "sorted\n");
    }
    // One sample has the name of the file that all tasks write.
    cluster.prints(
        "submit --param s=a,x --output x.bam --get 'all/{s}.bam' -- sh -c 'echo $0 >x.bam' {s}
         cat all/a.bam all/x.bam",
        "a\nx\n",
    );
}

/// `align WORD [FLAGS]` submits a job that prints the word, and `fetch JOB [FLAGS]` puts that into `out`.
const STEPS: &str = r#"align() { remuda submit --wait --name align "${@:2}" -- echo $1; }
fetch() { remuda get job:$1 --as stdout=out "${@:2}"; }
"#;

#[test]
fn a_fetch_leaves_the_files_of_another_project() {
    let cluster = Cluster::small();
    let in_mouse = |script: &str| format!("{STEPS}mkdir -p mouse/copy yeast; cd mouse; {script}");
    cluster.shell(&in_mouse("align mouse --get stdout=out")).ok();
    for elsewhere in ["cd ../yeast", "cd copy", "cd ..", "export XDG_CACHE_HOME=$PWD/other"] {
        cluster.says(
            &in_mouse(&format!("({elsewhere}; align yeast); fetch align")),
            2,
            "another project",
        );
        cluster.prints("cat mouse/out", "mouse\n");
    }
    cluster.says(&in_mouse("mv out aside; trap 'mv aside out' EXIT; fetch align"), 2, "now means");
    cluster.prints(&in_mouse("fetch align --overwrite; cat out"), "yeast\n");
    cluster.prints(&in_mouse("fetch $(align again); cat out"), "again\n");
    cluster.shell(&in_mouse("cd ../yeast; align yeast")).ok();
    for script in [
        "remuda get job:align all",
        "remuda put job:align kept",
        "remuda get job:align --as stdout=new",
        "submit --input p=job:align -- true",
    ] {
        cluster.says(&in_mouse(script), 0, "yeast; this folder's is job");
    }
    // A project may keep its results outside its folder.
    for word in ["one", "two"] {
        let script = in_mouse(&format!("align {word} >&2; cd ../yeast; fetch align; cat out"));
        cluster.prints(&script, &format!("{word}\n"));
    }
}

#[test]
fn a_fetch_goes_back_to_an_older_run_only_on_request() {
    let cluster = Cluster::small();
    // With another cache, the jobs seem to come from another machine.
    for cache in ["cache", "other"] {
        let steps = format!(
            "{STEPS}again() {{ XDG_CACHE_HOME=$PWD/{cache} align $1 --reuse --env CACHE={cache}; }}\n"
        );
        cluster.says(
            &format!("{steps}rm -f out; again old >old; fetch $(again new); fetch $(cat old)"),
            2,
            "a newer run",
        );
        cluster.prints(
            &format!("{steps}cat out; fetch $(cat old) --overwrite; cat out"),
            "new\nold\n",
        );
        cluster.prints(
            &format!("{steps}fetch align; cat out; fetch $(again old); cat out"),
            "new\nold\n",
        );
    }
}

#[test]
fn a_fetch_of_a_retry_leaves_the_files_of_other_tasks() {
    let cluster = Cluster::small();
    let script =
        "submit --name j --array 0-1 --get 'stdout=x{task}' -- sh -c 'echo first; exit {index}' ||
        remuda retry j --failed --wait -- echo second";
    cluster.shell(script).ok();
    cluster.says("remuda get job:last --as 'stdout=x{task}'", 2, "those of other tasks");
    cluster.prints("remuda get job:j --as 'stdout=x{task}'; cat x0 x1", "first\nsecond\n");
}

#[test]
fn an_old_file_does_not_pass_for_a_missing_output() {
    let cluster = Cluster::small();
    let job = |word: &str| {
        format!(
            "submit --name j --param s=a,b --get 'out/{{s}}.txt' -- sh -c 'test {{s}}{word} = bnew || echo {word} >{{s}}.txt'"
        )
    };
    cluster.shell(&job("old")).ok();
    cluster.says(&job("new"), 1, "out/b.txt");
    cluster.prints("cat out/a.txt out/b.txt", "new\nold\n");
}

#[test]
fn a_file_in_the_way_holds_back_no_other() {
    let cluster = Cluster::small();
    cluster.says(
        "echo mine >a; submit --param s=a,b --get 'stdout={s}' -- echo {s}",
        1,
        "--overwrite",
    );
    cluster.prints("cat a b", "mine\nb\n");
}
