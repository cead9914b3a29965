//! Tests jobs in terms of samples: rows that name files, tasks without a sheet, followers, and results.

use client::{CutStreams, ResultReader, Selection};
use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::counters::storage_counters;
use crate::tasks::images::client_of;

#[test]
fn rows_name_their_files_in_any_ordinary_spelling() {
    let cluster = Cluster::small();
    let sheet = r#"mkdir -p a 'b c' home; echo 1 >a/x.fq; echo 2 >'b c/y.fq'; echo 3 >home/z.fq; echo unnamed >a/other
        remuda put a kept >/dev/null; export HOME=$PWD/home
        printf '\357\273\277sample,fq\r\n' >s.csv
        printf 's,%s\r\n' a/x.fq "$PWD/b c/y.fq" '~/z.fq' a/../a/./x.fq 'a\x.fq' "file://$PWD/b%20c/y.fq" name:kept/x.fq '' NA >>s.csv
        run --table s.csv --input reads={fq} -- sh -c 'test -z "$0" && echo none || echo $(basename "$0") $(cat "$0")' {input:reads}"#;
    cluster.prints(sheet, "x.fq 1\ny.fq 2\nz.fq 3\nx.fq 1\nx.fq 1\ny.fq 2\nx.fq 1\nnone\nnone\n");
    let plan = r"printf 'fq\na/x.fq\n' >t.csv; remuda submit --dry-run --json --table t.csv --input reads={fq} -- true";
    assert_eq!(cluster.shell(plan).json()["inputs"][0]["bytes"], 2);
    let missing = r"printf 'sample,fq\ns1,a/x.fq\ns2,a/gone.fq\n' >t.csv; submit --table t.csv --input reads={fq} -- true";
    cluster.says(missing, 2, "row 2 (s2, a/gone.fq)");
    cluster.says("submit --param f=./x.fq,gone --input reads=a/{f} -- true", 1, "task 1 will fail");
    cluster.prints("remuda results | cut -d, -f3", "state\ndone\nfailed\n");
    cluster.says("submit --table t.csv --input reads={fastq} -- true", 2, "fastq");
    cluster.says("submit --input reads=a/x.fq -- echo {input:other}", 2, "{input:other}");
    cluster.prints(
        r#"run --writable-inputs --each-file 'a/*.fq' -- sh -c 'test ! -L $0 && sed -i a2 $0; echo ${0##*/} $(cat $REMUDA_INPUTS/file)' {file}"#,
        "x.fq 1 2\n",
    );
    cluster.prints(
        "run --param f=x.fq --input r=a/{f} -- sh -c 'test ! -L $0 && cat $0' {input:r}",
        "1\n",
    );
    cluster.prints("run --input reads=a/x.fq -- cat {input:reads}", "1\n");
}

#[test]
fn files_and_parameters_make_a_table() {
    let cluster = Cluster::small();
    let files = r"mkdir -p in/deep; echo a >'in/a b.txt'; echo c >in/deep/c.txt; echo h >in/.h.txt; echo d >in/d.png";
    let each =
        r#"run --each-file 'in/**/*.txt' -- sh -c 'echo "$1|$2|$(cat "$0")"' {file} {name} {stem}"#;
    cluster.prints(&format!("{files}; {each}"), "a b.txt|a b|a\nc.txt|c|c\n");
    cluster.prints(
        "run --param lr=0.10,1e-3 --param seed=1..2 -- echo {lr} {seed}",
        "0.10 1\n0.10 2\n1e-3 1\n1e-3 2\n",
    );
    cluster.prints(
        "remuda results | cut -d, -f1-4 | sed -n '1p;5p'",
        "lr,seed,task,state\n1e-3,2,3,done\n",
    );
    cluster.prints(
        "submit --name f --each-file 'in/*.txt' -- false || remuda retry f --failed --wait -- cat {file} >&2
         submit --name g --input in -- false || remuda retry g --failed --wait -- cat {input:in}/d.png >&2
         remuda logs f; remuda logs g",
        "a\nd\n",
    );
    cluster.says(
        "submit -- false || remuda retry last --failed -- cat {input:x}",
        2,
        "names no input",
    );
    cluster.says("ln -s .. in/deep/up; submit --each-file 'in/**/*.txt' -- true", 2, "in a circle");
    cluster.says("submit --each-file 'in/*.jpg' -- true", 2, "matches no file");
    cluster.says("submit --param a=1..100000 --param b=1..100000 -- true", 2, "combinations");
    cluster.says(
        "ulimit -d 1000000; submit --param a=$(seq -s: 300) --param b=1..3000 --param c=1..3000 -- true",
        2,
        "combinations",
    );
}

#[test]
fn a_failed_or_slow_sample_holds_back_only_itself() {
    let cluster = Cluster::small();
    let flow = r#"printf 'sample\nslow\nbad\nfine\n' >s.csv
        remuda submit --name one --table s.csv --env HERE=$PWD -- sh -c '
            case $0 in slow) until test -e $HERE/go; do sleep 0.05; done;; bad) test -e $HERE/mended || exit 3;; esac; echo $0' {sample}
        remuda submit --name two --after-each one --input x=job:one/{task}/stdout -- sh -c 'echo $0 $(cat $1)' {sample} {input:x}
        remuda submit --name three --after-each two -- echo {sample}
        until remuda logs three 2>/dev/null | grep -q fine; do sleep 0.05; done"#;
    cluster.shell(flow).ok();
    cluster.prints("remuda explain two 0 | grep -c 'waits for task one/0'", "1\n");
    cluster.says("touch go; remuda wait three", 1, "remuda retry one");
    cluster.prints(
        "remuda results three | cut -d, -f1,3",
        "sample,state\nslow,done\nbad,queued\nfine,done\n",
    );
    cluster.prints(
        "touch mended; remuda retry one --failed >&2; remuda wait three; remuda logs two",
        "slow slow\nbad bad\nfine fine\n",
    );
    cluster.says(
        r"printf 'sample\nbad\nslow\nfine\n' >t.csv; submit --after-each one --table t.csv -- true",
        2,
        "other tasks",
    );
    cluster.says("submit --after-each one --input x=job:one -- true", 2, "{task}");
    cluster.prints(
        "submit --name odd --array 3,7,9 -- true; run --after-each odd -- echo {index}",
        "3\n7\n9\n",
    );
}

#[test]
fn a_fetch_follows_the_mode_of_an_output_and_keeps_that_of_the_user() {
    Cluster::small().prints(
        r#"umask 022
        build() { submit --name j --output tool --get tool=out/tool -- sh -c "echo x >tool; chmod $1 tool"; stat -c %a out/tool; }
        build 644; build 755; chmod 700 out/tool; build 755; build 755; build 644"#,
        "644\n755\n700\n700\n644\n",
    );
}

#[test]
fn outputs_are_laid_out_by_sample_and_only_new_ones_are_fetched() {
    let cluster = Cluster::small();
    let job = |values: &str, word: &str| {
        format!(
            "submit --name j --param sample={values} --output '*' --get 'out/{{sample}}.bam' -- sh -c 'test $0 != bad && echo {word} $0 >x.bam && echo log >x.log' {{sample}}"
        )
    };
    cluster
        .prints(&format!("{}; ls out; cat out/b.bam", job("a,b", "one")), "a.bam\nb.bam\none b\n");
    cluster.says(
        "rm out/a.bam; remuda get job:j --as 'out/{sample}.bam'",
        0,
        "1 of 2 files fetched",
    );
    cluster.says(&job("a,bad", "two"), 1, "belong to no done task now: out/b.bam");
    cluster.prints("cat out/a.bam", "two a\n");
    cluster.says(
        "echo mine >out/a.bam; remuda get job:j --as 'out/{sample}.bam'",
        1,
        "--overwrite",
    );
    cluster.prints(
        "cat out/a.bam; remuda get job:j --as 'out/{sample}.bam' --overwrite; cat out/a.bam",
        "mine\ntwo a\n",
    );
    cluster.prints("remuda get job:j --as 'all/{sample}/' --as 'stdout=all/{task}.txt'; find all -type f | sort", "all/0.txt\nall/a/x.bam\nall/a/x.log\n");
    cluster.says("remuda get job:j --as '{sample}.vcf'", 1, "x.bam");
    cluster.says(&job("a,a", "three"), 2, "tasks 0 and 1 would both write");
    cluster.says(&job("../a", "three"), 2, "leads out");
    cluster.says(
        "submit --param s=x,../y -- echo; remuda get job:last --as 'stdout=new/{s}'",
        2,
        "leads out",
    );
    let own = |word| {
        format!(
            "submit --name own --each-file 'mine/*' --get 'stdout=mine/{{name}}' -- echo {word}"
        )
    };
    cluster.says(
        &format!("mkdir mine; echo same >mine/a; {}; {}", own("same"), own("other")),
        1,
        "mine/a",
    );
    cluster.prints("test ! -e new -a ! -e y", "");
}

#[test]
fn a_file_from_another_folder_does_not_stand_in_for_a_missing_one() {
    let cluster = Cluster::small();
    for flags in ["", "--output '**/*.bam'"] {
        for (right, wrong) in [("final", "tmp"), ("final", "."), (".", "tmp")] {
            let job = format!(
                "remuda submit --param s=a,b {flags} --get 'out/{right}/{{s}}.bam' -- sh -c '
                   mkdir final tmp; test $0 = b && echo unsorted >{wrong}/b.bam || echo sorted >{right}/a.bam' {{s}}"
            );
            cluster.says(&job, 2, "OUTPUT=PATH");
            cluster.prints("test ! -e out", "");
        }
    }
    cluster.prints(
        "remuda submit --param s=a,control,z --get 'same/{s}/r' -- sh -c 'mkdir control; echo $0 >control/r' {s} >&2; cat same/*/r",
        "a\ncontrol\nz\n",
    );
    for (name, folder) in [("$0.up", "{dir}"), ("${0##*/}.up", "{dir}")] {
        cluster.prints(
            &format!(
                "rm -rf out; mkdir -p deep; echo 1 >a.txt; echo 2 >deep/b.txt
                 remuda submit --each-file a.txt --each-file deep/b.txt --get 'out/{folder}/{{name}}.up' -- sh -c 'mkdir deep; cp $1 {name}' {{path}} {{file}} >&2
                 find out -type f | xargs cat | sort"
            ),
            "1\n2\n",
        );
    }
}

#[test]
fn the_table_of_results_is_exact_in_json_and_safe_in_csv() {
    let cluster = Cluster::small();
    let job = r#"printf 'state,v\nt0,=1+1\nt1,-5\nt2,"a,""b"""\nt3,fail\n' >s.csv
        submit --table s.csv -- sh -c 'echo "$0"; test "$0" != fail' {v} 2>/dev/null || true"#;
    let csv = cluster
        .shell(&format!("{job}; remuda results | sed -E 's/,false,[^,]*,[^,]*,[^,]*//'"))
        .ok();
    let head =
        "state,v,task,remuda_state,exit_code,reused,seconds,cpu_seconds,peak_memory_bytes,result";
    let wanted = "t0,'=1+1,0,done,0,'=1+1\nt1,-5,1,done,0,-5\nt2,\"a,\"\"b\"\"\",2,done,0,\"a,\"\"b\"\"\"\nt3,fail,3,failed,1,fail\n";
    assert_eq!(csv, format!("{head}\n{wanted}"));
    let first: Value = cluster.shell("remuda results --json | sed -n 1p").json();
    assert_eq!(
        json!([first["v"], first["result"], first["reused"]]),
        json!(["=1+1", "=1+1\n", false])
    );
    assert!(first["seconds"].is_f64() && first["peak_memory_bytes"].is_u64(), "{first}");
}

#[test]
#[ignore = "make test-long"]
fn tasks_that_each_read_one_result_fetch_little_more_than_that() {
    // The counters miss what a worker reads from the files of a storage node on its machine.
    let shape = [
        "--masters",
        "1",
        "--storage",
        "1",
        "--workers",
        "1",
        "--slots",
        "4",
        "--machines",
        "apart",
    ];
    let (cluster, count) = (Cluster::start(&shape), 500);
    let up = format!("--array 1-{count} -- head -c 2000 /dev/urandom");
    let down = "--input x=job:up/{task}/stdout -- sh -c 'test $(wc -c <$REMUDA_INPUTS/x) = 2000'";
    for script in [
        format!("submit --name up {up}; submit --array 1-{count} {down}"),
        format!("remuda submit --name up {up}; submit --after-each up {down}"),
    ] {
        let before = storage_counters(&cluster).get_bytes;
        cluster.shell(&script).ok();
        let times =
            (storage_counters(&cluster).get_bytes - before) as f64 / f64::from(count * 2_000);
        println!("{times:.2} times the needed bytes");
        assert!((1.0..3.0).contains(&times), "{times}");
    }
    // Slots seldom ask for a segment at the same moment, but these threads always do.
    let job = cluster
        .shell("remuda submit --wait --array 1-40 -- sh -c 'sleep 0.2; head -c 2000 /dev/urandom'")
        .ok();
    let client = client_of(&cluster);
    let reader = ResultReader::new(client.whole(job.trim().parse().unwrap()).unwrap());
    let before = storage_counters(&cluster).get_bytes;
    for path in (0..40).map(|task| format!("{task}/stdout")) {
        let start = std::sync::Barrier::new(8);
        let read = || {
            start.wait();
            Selection::of(&client, &reader, path.as_bytes(), &mut CutStreams::default()).unwrap()
        };
        std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(read))));
    }
    let fetched = storage_counters(&cluster).get_bytes - before;
    assert!((80_000..160_000).contains(&fetched), "{fetched}");
}
