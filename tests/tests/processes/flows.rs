//! Tests flows from the command line. `python/tests/test_flows.py` compares random ones with a model.

mod file;
mod inspection;
mod planning;
mod reads;

use crate::support::cluster::Cluster;

/// `step` appends one to the file, and `flow` runs it. The errors of that go to the file `said`.
const FUNCTIONS: &str = r#"export REMUDA_CLUSTER=$PWD/.remuda; top=$PWD; mkdir project; cd project
begin() { printf '%s\n' 'flow = "f"' "$@" >f.toml; }
step() { printf '%s\n' '[[job]]' "name = '$1'" "shell = '''$2'''" "${@:3}" >>f.toml; }
flow() { remuda run --file f.toml "$@" 2>said || echo "exit $?"; cat said >&2; }
new() { remuda run --file f.toml --dry-run "$@" | grep -oE '^.* (to|may) run' | xargs; }
why() { remuda run --file f.toml --dry-run "$@" | sed -En 's/ (to|may) run.*; [0-9]*//p' | sed "s,$top/,,g"; }
job() { remuda jobs | grep -o " f\.$1\.[0-9a-f]*" | xargs; }
here() { unset REMUDA_CLUSTER; export REMUDA_RUN_IDLE=5s; trap 'remuda dev stop --dir .remuda-flows/local-*/cluster >&2 || true' EXIT; }
begin
"#;

#[track_caller]
fn prints(script: &str, wanted: &str) {
    Cluster::small().prints(&format!("{FUNCTIONS}{script}"), wanted);
}

#[test]
fn inputs_have_their_names_and_indexes_with_and_without_a_mount() {
    let script = r#"mkdir t n scripts; for d in t n; do seq 99999 >$d/x.bam; echo $d >$d/x.bam.bai; done
        printf '#!/bin/sh\nfind inputs/ -type f | sort\n' >scripts/list; chmod +x scripts/list
        printf 'sample,index\r\nt,AC\r\nn,GT\r\n' >s.csv
        step copy 'ln -s {input:bam} all.bam' 'table = "s.csv"' 'input = "bam={sample}/x.bam"' 'output = "*"'
        step index 'echo {sample} >all.bam.csi' 'rows = "copy"' 'output = "*.csi"'
        step look 'scripts/list; cat {input:a}.bai {input:t}.csi; wc -l <{input:t}' 'get = "stdout=seen"' \
            'input = ["a=n/x.bam", "b=t/x.bam", "t=job:copy[sample=t]/*", "i=job:index/*.csi"]'
        flow; sed s,inputs/,, seen | xargs"#;
    for way in ["auto", "materialise"] {
        Cluster::start(&["--masters=1", "--storage=1", "--workers=1", "--inputs", way]).prints(
            &format!("{FUNCTIONS}{script}"),
            "a/x.bam a/x.bam.bai b/x.bam b/x.bam.bai n/all.bam.csi t/all.bam t/all.bam.csi n t 99999\n",
        );
    }
}

#[test]
fn inputs_are_real_files_and_folders_and_no_part_of_a_checkpoint() {
    let script = r#"mkdir lib; seq 99999 | tee big lib/a >notes
        keys=('input = "big"' 'include = ["lib", "notes"]')
        step pack 'tar cf all.tar inputs lib notes; cp -r inputs copy; find . -type l; tar xOf all.tar | wc -l'             "${keys[@]}" 'get = "stdout=packed"'
        step hand 'ln -s {input:big} link' "${keys[@]}" 'output = ["link", "lib/a"]' 'get = ["link=linked", "lib/a=named"]'
        step save 'if [ ! -e mine ]; then touch mine; remuda checkpoint; exit 1; fi; wc -l <lib/a'             "${keys[@]}" 'checkpoint = "0s"' 'retries = 1' 'get = "stdout=resumed"'
        flow; cat packed resumed; cmp big linked; cmp big named"#;
    for way in ["auto", "materialise"] {
        Cluster::start(&["--masters=1", "--storage=1", "--workers=1", "--inputs", way])
            .prints(&format!("{FUNCTIONS}{script}"), "299997\n99999\n");
    }
}

#[test]
fn an_included_file_that_a_task_changes_is_its_output_and_fails_its_save() {
    let script = r#"mkdir lib; seq 99999 | tee conf.txt same.txt >lib/a
        keys=('include = ["lib", "conf.txt", "same.txt"]' 'output = "*.txt"')
        step named 'sed -i 2,\$d conf.txt; gzip same.txt' "${keys[0]}" 'output = "conf.txt"' 'get = "out/named"'
        step replaced 'echo 2 >new; mv -f new conf.txt' "${keys[@]}" 'get = "out/replaced/"'
        step writable 'cp -p conf.txt old; seq 99999 | sed 1s/1/3/ >conf.txt; touch -r old conf.txt; chmod 700 conf.txt' "${keys[@]}" 'writable-inputs = true' 'get = "out/writable/"'
        step save 'sed -i 1d conf.txt; remuda checkpoint 2>&1 | grep -o "changed conf.txt" || true' \
            "${keys[0]}" 'checkpoint = "0s"' 'get = "stdout=out/save"'
        flow; grep -rm 1 . out | sort"#;
    for way in ["auto", "materialise"] {
        Cluster::start(&["--masters=1", "--storage=1", "--workers=1", "--inputs", way]).prints(
            &format!("{FUNCTIONS}{script}"),
            "out/named:1\nout/replaced/conf.txt:2\nout/save:changed conf.txt\nout/writable/conf.txt:3\n",
        );
    }
}

#[test]
fn folders_differ_in_time_and_a_step_can_ask_for_the_projects_times() {
    prints(
        r#"touch -d @1000 old; step make 'mkdir d; echo {n} >d/conf' 'param = "n=1,2"' 'output = "d"'
        step merge 'mkdir w; for d in {inputs:d}; do rsync -a $d/ w/; done; cat w/conf' 'input = "job:make/d"' 'get = "stdout=got/1"'
        step files 'for f in {inputs:f}; do rsync -a $f .; done; cat conf' 'input = "f=job:make/d/conf"' 'get = "stdout=got/3"'
        step dated 'touch -d @2000 x' 'output = "x"'
        step later 'stat -c %Y {input:x}' 'input = "job:dated/x"' 'keep-times = true' 'get = "stdout=got/4"'
        step ask 'stat -c %Y old' 'include = "old"' 'keep-times = true' 'get = "stdout=got/2"'
        flow; cat got/*"#,
        "2\n1000\n2\n2000\n",
    );
}

#[test]
fn a_task_gets_the_scripts_of_the_project_that_the_path_leads_to() {
    prints(
        r#"mkdir bin; PATH=$PWD/bin:$PATH
        printf '#!/bin/sh\n"$(dirname "$0")/inner"\n' >bin/outer; printf '#!/bin/sh\necho 1\n' >bin/inner; chmod +x bin/*
        step named 'cd /; outer' 'get = "stdout=got"'
        flow; cat got; sed -i s/1/2/ bin/inner; flow; cat got
        step computed 'start=inn; ${start}er' 'get = "stdout=more"'; flow; cat more"#,
        "1\n2\n2\n",
    );
}

#[test]
fn a_pattern_reaches_through_a_link_and_a_fetch_cannot_feed_a_later_step() {
    prints(
        r#"step make 'mkdir -p w r/a; touch w/f.txt r/a/g.txt; ln -s ../w r/b' 'output = "r/*/*.txt"' 'get = "lib/"'
        flow; find lib -type f | sort | xargs
        step read 'cat lib/*' 'include = "lib"'; flow; grep -o 'make fetches into lib' said"#,
        "lib/r/a/g.txt lib/r/b/f.txt\nexit 2\nmake fetches into lib\n",
    );
}

#[test]
fn a_fetched_script_is_no_input_and_a_refused_file_no_leftover() {
    prints(
        r#"begin 'vars = { v = 1 }'
        step write '[ -e m.py ] || echo {var:v} >m.py' 'output = "*.py"' 'get = "*.py=./"'
        flow; flow --set v=2; cat m.py
        echo mine >own; begin; step a 'echo 1' 'get = "stdout=own"'; flow
        begin; step a 'echo 1' 'get = "stdout=other"'; flow; grep -o 'now: .*' said"#,
        "2\nexit 1\nnow: m.py\n",
    );
}

#[test]
fn make_sees_the_times_of_an_earlier_steps_tree_also_from_a_script() {
    prints(
        r#"printf 'out: in\n\tcp in out\n' >rules; echo 'cd $1; make -sf rules; cat out' >build.sh
        echo old >out; touch -d 2020-01-01 out; echo new >in
        step script 'bash build.sh .' 'include = ["rules", "in", "out"]' 'writable-inputs = true' 'get = "stdout=got/1"'
        step patch 'mkdir t; cp rules t/Makefile; echo old >t/out; sleep 0.1; echo patched >t/in' 'include = "rules"' 'output = "t"'
        step build 'cd {input:t}; $(echo ekam | rev) -s; cat out' 'input = "job:patch/t"' 'writable-inputs = true' 'get = "stdout=got/2"'
        flow; cat got/*"#,
        "new\npatched\n",
    );
}

#[test]
fn make_sees_which_file_of_the_project_is_newer_and_other_steps_ignore_times() {
    let script = r#"mkdir lib; printf 'out: in\n\tcp in out\n' >lib/Makefile; echo 'make -sC $1; head -1 $1/out' >build.sh
        { echo new; seq 99999; } >lib/in; echo old >lib/out; touch -d '+1 day' lib/in; touch -d '+23 hours' lib/out
        step include 'bash build.sh lib' 'include = "lib"' 'writable-inputs = true' 'get = "stdout=out/include"'
        step input 'bash build.sh {input:lib}' 'input = "lib"' 'writable-inputs = true' 'get = "stdout=out/input"'
        step ask 'make -qC lib || echo outdated' 'include = ["lib/Makefile", "lib/in", "lib/out"]' 'get = "stdout=out/ask"'
        step plain 'cat {input:in}' 'input = "in=lib/in"'
        flow; cat out/* | xargs; touch -d 2020-01-01 lib/in; new; flow; cat out/* | xargs"#;
    for way in ["auto", "materialise"] {
        Cluster::start(&["--masters=1", "--storage=1", "--workers=1", "--inputs", way]).prints(
            &format!("{FUNCTIONS}{script}"),
            "outdated new new\ninclude: 1 to run input: 1 to run ask: 1 to run\nold old\n",
        );
    }
}

#[test]
fn a_failure_blocks_its_readers_unless_it_skips_the_row() {
    prints(
        r#"steps() {
            begin; step make "if [ {s} != b ] || [ -e $top/ok ]; then echo {s} >o; fi" 'param = "s=a,b,c"' 'output = "o"' "$1"
            step copy 'cat {input:o}' 'rows = "make"' 'input = "job:make/o"' 'get = "stdout=out/{s}"'
            step all 'cat {inputs:o}' 'input = "o=job:copy/stdout"' 'get = "stdout=out/all"'
        }
        steps; flow; ls out | xargs; grep -c 'make s=b.*has not made its output o' said
        steps 'skip-on = "failure"'; new; flow; xargs <out/all
        touch $top/ok; job=$(remuda status --file f.toml | awk '$1 == "make" { print $NF; exit }')
        remuda retry $job --failed >&2; remuda wait $job; remuda wait --file f.toml || echo incomplete
        new; flow; xargs <out/all
        step pipe 'false | true; true'; flow
        begin; step list 'false && true; true'; flow; begin; step question '[ -e none ] && true; true'; flow"#,
        "exit 1\na c\n1\nmake: 1 to run copy: 1 to run all: 1 to run\nexit 1\na c\nincomplete\ncopy: 1 to run all: 1 may run\na b c\nexit 1\nexit 1\n",
    );
}

#[test]
fn a_notice_is_printed_and_outlasts_its_temporary_step() {
    prints(
        r#"left='echo 1 >out; sleep 600 &'
        step first "$left" 'output = "out"' 'temporary = true'
        step next 'cat {input:a} >out' 'input = "a=job:first/out"' 'output = "out"' 'temporary = true'
        step kept 'cat {input:a} >out' 'input = "a=job:next/out"' 'output = "out"'
        step last 'cat {input:a}' 'input = "a=job:kept/out"'
        named() { grep 'left running' | cut -d: -f2 | xargs; }
        flow; grep -c 'first.*left running' said
        until test $(remuda status --file f.toml 2>&- | grep -c dropped) = 2; do sleep 0.2; done
        flow; named <said; for command in status wait get; do remuda $command --file f.toml 2>&1 | named; done"#,
        &format!("1\n{}", "[killed_processes] first\n".repeat(4)),
    );
}

#[test]
fn a_new_run_keeps_equal_running_tasks_and_ends_the_rest() {
    prints(
        r#"steps() {
            begin; step slow "echo {s} >>$top/log; until [ -e $top/go ]; do sleep 0.1; done; echo {s}" "param = 's=$1'" "mem = '$2'"
            step all 'cat {inputs:o}' 'input = "o=job:slow/stdout"' 'get = "stdout=all"'
        }
        await() { until grep -qs $1 $top/log; do sleep 0.1; done; }
        steps a,b 900T; remuda submit --file f.toml
        steps a,b 50M; flow >first & await a; await b
        steps c,a 60M; remuda submit --file f.toml; await c; touch $top/go; wait; cat first; grep -c 'newer run' said
        remuda wait --file f.toml; remuda get --file f.toml; xargs <all; sort $top/log | xargs; new
        remuda jobs --unfinished --json | tr -d ' \n'"#,
        "exit 1\n1\nc a\na b c\n\n[]",
    );
}

#[test]
fn a_copy_has_runs_of_its_own_and_a_moved_project_keeps_them() {
    prints(
        r#"step one 'date +%N; echo {s}' 'param = "s=a,b"' 'get = "stdout={s}"'; flow; cp a first
        cd ..; cp -a project copy; mv project moved; cd copy
        for verb in status wait get cancel forget; do remuda $verb --file f.toml 2>&1 | grep -c 'has no run'; done | xargs
        flow; cmp -s a first || echo other
        cd ../moved; sed -i s/one/renamed/ f.toml; new; flow; cmp a first
        echo mine >b; flow --fresh renamed; cat b; cmp -s a first || echo fresh
        remuda get --file f.toml --overwrite; tail -1 b; new --fresh b; new --fresh s=a --fresh b"#,
        "1 1 1 1 1\nother\n\nexit 1\nmine\nfresh\nb\nrenamed: 1 to run\nrenamed: 2 to run\n",
    );
}

#[test]
fn temporary_outputs_stay_for_a_failed_reader_and_then_go_without_a_client() {
    prints(
        r#"step big 'seq {n} 200000 >o; [ {n} != 2 ] || exit 9' 'param = "n=1..3"' 'output = "o"' 'temporary = true' 'skip-on = 9'
        step quick 'wc -l {inputs:o}' 'input = "job:big/o"'
        step sum "test -e $top/ok; cat {inputs:o} | wc -l" 'input = "job:big/o"' 'get = "stdout=sum"'
        flow; remuda ring sweep --wait >&2; new; touch $top/ok; remuda submit --file f.toml
        while remuda jobs | grep f.big >&2; do sleep 0.1; done
        remuda ring sweep --wait >&2; remuda check >&2; new; flow; cat sum; grep -o 'big has.*' said; new --fresh quick"#,
        "exit 1\nsum: 1 to run\n\n399998\nbig has skipped n=2: exit code 9\nbig: 2 to run quick: 1 to run\n",
    );
}

#[test]
fn folders_of_any_size_are_inputs() {
    prints(
        r#"mkdir -p small/deep large; echo one >small/deep/x; touch large/a-long-name-for-a-file-{1..2000}
        step look 'cat {input:a}/deep/x; ls {input:b}/ | wc -l' 'input = ["a=small", "b=large"]' 'get = "stdout=seen"'
        flow; cat seen; new; echo two >small/deep/x; flow; cat seen"#,
        "one\n2000\n\ntwo\n2000\n",
    );
}

#[test]
fn results_stay_with_their_rows_in_any_order() {
    prints(
        r#"steps() {
            begin; step draw 'date +%N' "param = 'replicate=$1'" 'get = "stdout=draw{replicate}"'
            step say 'echo {s}' "param = 's=$2'"
            step all 'cat inputs/a_b/stdout' 'input = "job:say/stdout"' 'get = "stdout=all"'
        }
        steps 1,2 a/b,a_b; flow; cat all; mv draw2 first; steps 2,3 a_b,a/b; flow; cat all; cmp draw2 first"#,
        "a_b\na_b\n",
    );
}

#[test]
fn a_cell_that_names_no_group_or_no_row_is_refused() {
    prints(
        r#"printf 's,normal\na,\nb,typo\n' >s.csv; step one 'echo {s}' 'table = "s.csv"'
        step two 'echo {s} $(cat /dev/null {input:n})' 'rows = "one"' 'optional-input = "n=job:one[s={normal}]/stdout"' 'get = "stdout={s}"'
        flow; grep -c 'no row.*typo' said; sed -i s/typo/a/ s.csv; flow; cat a b
        step three true 'rows = "one"' 'group-by = "normal"'; flow; grep -c 'normal is empty in the row s=a' said"#,
        "exit 2\n1\na\nb a\nexit 2\n1\n",
    );
}

#[test]
fn broken_runs_push_out_no_results() {
    prints(
        r#"begin 'keep-runs = 1' 'vars.n = 0'; step one 'test {var:n} -gt 0'; count() { remuda jobs | grep -c f.one || true; }
        for n in 1 2 2 2 -1 -2 3; do flow --set n=$n; done; new --set n=2; new --set n=1; count
        remuda forget --file f.toml --older; count; remuda forget --file f.toml; count; remuda ls | grep -c flow || true"#,
        "exit 1\nexit 1\n\none: 1 to run\n4\n1\n0\n0\n",
    );
}

#[test]
fn pieces_are_rows_up_to_their_bound() {
    prints(
        r#"begin 'vars.most = 10'; step split 'for n in $(seq 11); do echo $n >part$n.txt; done' 'output = "part*"'
        step each 'echo {n}=$(cat {file})' 'each-file = "job:split/part{n}.txt"' 'up-to = "{var:most}"'
        step next 'cat {input:i}' 'rows = "each"' 'input = "i=job:each/stdout"' 'get = "stdout=out/{stem}"'
        step all 'cat {inputs:i} | tail -3' 'input = "i=job:next/stdout"' 'get = "stdout=all"'
        flow; grep -o '11 files match' said; flow --set most=40; xargs <all; cat out/part2
        remuda status --file f.toml | awk '$1 == "next" { print $2, $3 }'"#,
        "exit 1\n11 files match\n9=9 10=10 11=11\n2=2\n11 11\n",
    );
}

#[test]
fn rows_take_branches_and_groups_take_local_files() {
    prints(
        r#"touch a_1.fq a_2.fq "b'; x_1.fq"; begin 'vars.tool = "x"'
        step sort 'set -- {inputs:file}; echo {s} >n$#' 'each-file = "{s}_{lane}.fq"' 'group-by = "s"' 'optional-output = ["n1", "n2"]'
        for n in 1 2; do step of$n "echo $n \$(cat {input:n$n})" 'rows = "sort"' "input = 'job:sort/n$n'"; done
        step off 'echo never' 'when = { tool = "y" }'
        step all 'cat {inputs:a} {inputs:b} {inputs:c} >a.txt; touch b.txt c.log' 'output = ["*.txt", "c.log"]' 'get = "*.txt=out/"' \
            'optional-input = ["a=job:of1/stdout", "b=job:of2/stdout", "c=job:off/stdout"]'
        flow; ls out | xargs; cat out/a.txt"#,
        "a.txt b.txt\n1 b'; x\n2 a\n",
    );
}

#[test]
fn mistakes_are_refused_with_their_lines() {
    prints(
        r#"printf 's,file\na,f.toml\nb,\n' >s.csv; printf 's\nz\n' >t.csv
        try() { begin; step one true 'table = "s.csv"'; step two "$@"; flow >&2; grep -o 'line [0-9]*' said | cut -c6-; }
        {
            for key in 'input = "job:onee"' 'outputs = "x"' 'wen = false' 'mem = "much"' 'when = "{var:no}"' 'temporary = true'; do try true "$key"; done
            try true 'optional-input = "job:one/typo"'; for name in 'input[0]' output:x vars:x; do try "echo {$name}" 'input = "x=s.csv"'; done
            try 'echo {nothing}'; try 'cat {input:x}' 'input = "x=job:one/stdout"'
            try true 'rows = "one"' 'input = "x={file}"'; try true 'rows = "one"' 'get = "stdout=same"'
            try true 'table = "t.csv"' 'input = "job:one"'; try true 'table = "t.csv"' 'input = "job:one[s]"'
        } | xargs; remuda jobs --json | tr -d ' \n'"#,
        "9 9 9 9 9 9 9 8 8 8 8 9 10 10 10 10\n[]",
    );
}

#[test]
fn a_local_run_has_the_path_and_keeps_its_results_when_its_servers_end() {
    let script = r#"unset REMUDA_CLUSTER; export REMUDA_RUN_IDLE=0
        await_end() { flock .remuda-flows/local-*/cluster/lock true; }; trap await_end EXIT
        mkdir $top/bin; cp /bin/date $top/bin/mine; PATH=$top/bin:$PATH
        step one 'mine +%N; touch litter' 'get = "stdout=out"' 'cpus = 64'; flow; mv out first; await_end
        cd ..; mv project moved; cd moved; step two true; flow; cmp out first; ls | xargs
        remuda status --file f.toml | sed -n 1p
        step bad 'echo why; false'; flow; await_end; $(grep -o 'remuda logs.*' said)"#;
    Cluster::home().prints(
        &format!("{FUNCTIONS}{script}"),
        "f.toml first out said\nflow f, run 2: done\nexit 1\nwhy\n",
    );
}

#[test]
fn a_step_of_another_job_file_keeps_its_own_reuse() {
    prints(
        r#"remuda submit --name outside -- true >&2; printf 'index,file\nAC,\n' >s.csv
        printf '%s\n' '[[job]]' 'name = "a"' 'reuse = false' 'when = false' 'after = ["outside"]' 'command = ["true"]' \
            '[[job]]' 'name = "b"' 'table = "s.csv"' 'input = ["x={file}"]' 'command = ["true"]' >f.toml
        for run in 1 2; do remuda submit --file f.toml --reuse=rows --wait 2>said; done | sort -u | wc -l
        grep -c 'none of these jobs\|means nothing\|name no file' said"#,
        "3\n3\n",
    );
}

#[test]
fn a_new_column_and_another_order_change_no_result() {
    prints(
        r#"step draw 'date +%N' 'table = "s.csv"' 'get = "stdout={name}"'
        step all 'ls inputs/' 'input = "job:draw/stdout"' 'get = "stdout=all"'
        printf 'name\na\n' >s.csv; flow; cat all; echo b >>s.csv; flow; cat a b >first
        printf 'no,id,name\n1,x,a\n2,y,b\n' >s.csv; new; flow
        printf 'no,id,name\n0,z,c\n1,x,b\n2,y,a\n' >s.csv; flow; xargs <all; cat a b | cmp - first"#,
        "a\n\na b c\n",
    );
}

#[test]
fn other_bounds_and_skip_codes_keep_the_tasks_that_they_do_not_concern() {
    prints(
        r#"begin 'vars.most = 4' 'vars.code = 3'; step split 'touch p0 p00 p3' 'output = "p*"'
        step each "echo {n} >>$top/log; exit {n}" 'each-file = "job:split/p{n}"' 'up-to = "{var:most}"' 'skip-on = ["{var:code}"]'
        flow; flow --set most=9; flow --set most=2; flow --set code=4; sort $top/log | xargs"#,
        "exit 1\nexit 1\n0 00 3 3\n",
    );
}

#[test]
fn the_next_run_goes_on_from_the_checkpoint_of_a_failed_task() {
    prints(
        r#"echo input >in
        step long "test -e half || { echo begun >>$top/log; touch half; remuda checkpoint; }; test -e $top/ok; cat {input:in}" \
            'checkpoint = "0s"' 'input = "in"' 'get = "stdout=out"'
        flow; flow; remuda forget --file f.toml --older; remuda ring sweep --wait >&2
        touch $top/ok; flow; grep -c 'from a checkpoint' said; cat out $top/log; flow --fresh long; wc -l <$top/log
        remuda forget last >&2; remuda get --file f.toml 2>said || grep -c 'was forgotten' said"#,
        "exit 1\nexit 1\n1\ninput\nbegun\n2\n1\n",
    );
}

#[test]
fn another_job_file_says_where_numbers_lose_data() {
    prints(
        r#"job() { printf '%s\n' '[[job]]' "name = '$1'" "command = ['sh', '-c', '$2']" "${@:3}"; }
        printf 'normal\n0\n' >s.csv
        {
            job split '[ $REMUDA_INDEX = 1 ] || touch outputs/p0 outputs/p1 outputs/p2' 'array = "0-1"'
            job all true 'param = { n = "0..2" }' 'input = ["p=job:split/0/p{n}"]'
            job some true 'param = { n = "0..1" }' 'input = ["p=job:split/0/p{n}"]'
            job pairs true 'table = "s.csv"' 'input = ["p=job:split/{normal}/p0"]'
        } >f.toml
        remuda submit --file f.toml --wait 2>&1 | grep -o 'the last are p.\|by its number' | sort"#,
        "by its number\nthe last are p2\n",
    );
}

#[test]
fn a_file_off_the_local_disk_is_read_once_or_trusted() {
    prints(
        r#"data=$(mktemp -p /dev/shm); trap "rm $data" EXIT; head -c 16M /dev/urandom >$data; export XDG_CACHE_HOME=$top/cache
        for n in 1 2 3; do printf '%s\n' '[[job]]' "input = ['x=$data']" "command = ['echo', '$n']"; done >f.toml
        reads() { sh -c 'remuda submit --file f.toml >&2; cat /proc/$$/io; true' | awk '/^rchar/ { print int($2 / 2^24) }'; }
        reads >&2; reads; sleep 2; export REMUDA_TRUST_FILE_TIMES=1; reads; reads"#,
        "1\n1\n0\n",
    );
}

#[test]
fn a_group_leaves_out_what_its_filter_has_skipped() {
    prints(
        r#"step make 'echo {s}{l}' 'param = { s = "a,b", l = "1,2" }'; step check '[ {s}{l} != a2 ]' 'rows = "make"' 'skip-on = 1'
        step merge 'cat {inputs:x}' 'rows = "check"' 'group-by = "s"' 'input = "x=job:make/stdout"' 'get = "stdout={s}"'
        flow; cat a b | xargs; step quoted 'echo {s:q}' 'rows = "make"'; flow"#,
        "a1 b1 b2\nexit 2\n",
    );
}

#[test]
fn moved_lanes_run_nothing_and_a_sheet_keeps_its_own_name() {
    prints(
        r#"mkdir old; echo 1 >old/1.fq; echo 2 >old/2.fq; printf 'name,fastq\nann,old/1.fq\nann,old/2.fq\n' >s.csv
        echo 'split -l 1 $1 part' >cut.sh; begin 'vars = { script = "cut.sh" }'
        step merge 'cat {inputs:x} >all; bash {var:script} all' 'table = "s.csv"' 'group-by = "name"' 'input = "x={fastq}"' 'output = "part*"'
        step work 'echo {name} {stem}' 'each-file = "job:merge/part*"' 'up-to = 3' 'get = "stdout=out/{name}-{stem}"'
        flow; grep . out/*; mv old new; sed -i s/old/new/ s.csv; remuda run --file f.toml --dry-run"#,
        "out/ann-partaa:ann partaa\nout/ann-partab:ann partab\nmerge: 1 reused\nwork: 2 reused\n",
    );
}

#[test]
fn an_outdated_index_is_named_and_a_placeholder_of_run_is_refused() {
    prints(
        r#"echo a | tee ids.txt >x.bam; touch -d 2020-01-01 x.bam.bai
        step count true 'input = "x.bam"'; flow; grep -o 'x.bam.bai$' said
        begin; step each 'echo {}' 'each-file = "*.txt"'; flow"#,
        "x.bam.bai\nexit 2\n",
    );
}

#[test]
fn a_local_run_has_only_its_own_variables_beside_an_older_one() {
    prints(
        r#"unset REMUDA_CLUSTER; export XDG_STATE_HOME=$top/state REMUDA_RUN_IDLE=1s
        step slow "touch $top/began; until test -e $top/enough; do sleep 0.1; done"
        SHELL_NAME=old remuda run --file f.toml -j4 >&2 & until test -e $top/began; do sleep 0.1; done
        step ask 'sleep 0.3; echo $SHELL_NAME' 'param = "n=1..6"' 'get = "stdout=out/{n}"'
        step free "touch $top/enough" 'after = "ask"'
        SHELL_NAME=new flow -j1; sort -u out/*; wait
        while pgrep -f "private-servers $PWD" >/dev/null; do sleep 0.1; done"#,
        "new\n",
    );
}

#[test]
fn make_sees_which_file_of_a_workdir_is_newer() {
    prints(
        r#"printf 'out: in\n\tcp in out\n' >Makefile; echo old >out; touch -d 2020-01-01 out; echo new >in
        submit --workdir . -- sh -c 'make -s; cat out'; remuda logs last --stdout"#,
        "new\n",
    );
}

#[test]
fn a_fetch_follows_modes_and_a_second_file_cannot_be_the_same_flow() {
    prints(
        r#"umask 022; touch config.yaml; begin 'vars = { mode = "644" }'
        step make 'echo hi >x; chmod {var:mode} x; mkdir d' 'input = "config.yaml"' 'output = ["x", "d"]' 'get = ["x=out/x", "d=out/d"]'
        flow; flow --set mode=755; stat -c '%a %F' out/x out/d
        cp f.toml g.toml; remuda status --file g.toml 2>&1 | grep -o 'f.toml in this folder'
        rm f.toml; remuda run --file g.toml --set mode=755 --dry-run | grep -o '1 reused'"#,
        "755 regular file\n755 directory\nf.toml in this folder\n1 reused\n",
    );
}

#[test]
fn a_flow_that_may_mean_two_things_is_refused_before_it_runs() {
    prints(
        r#"printf 'id\na\nb\n' >s.csv
        try() { begin; step one "$1 " 'table = "s.csv"' "${@:2}"; }
        why() { remuda run --file f.toml --dry-run 2>&1 | grep -o "$1"; }
        try "python3 -c 'for id in 1, 2: print(f\"{id}\")'"; why 'may mean'
        try true 'optional-input = "x=in/{id}*.txt"'; why 'is a pattern'
        try 'touch x.txt' 'get = "x.txt=out/{id}"'; why 'has no output'
        try true; step two 'cat {inputs:x}' 'param = "id=a,b"' 'input = "x=job:one/stdout"'; why 'another origin'"#,
        "may mean\nis a pattern\nhas no output\nanother origin\n",
    );
}

#[test]
fn a_mistake_that_would_become_text_or_an_absent_file_is_refused() {
    prints(
        r#"printf 'id,mate\na,typo.fq\n' >s.csv
        try() { begin 'vars = { group = "SM:{id}", list = [1] }'; step a "$1 " 'table = "s.csv"' "${@:2}"; flow; }
        try "echo 'SM:{sample}'"; try 'echo {var:group}'; try 'echo {di/.}'; try true 'optional-input = "mate={mate}"'
        try "echo '%{url}' '\p{L}' '{'x'}' | awk '{print}'" 'optional-input = "mate={id}.fq"' 'get = "stdout=out"'
        cat out; flow --set 'list=[1,2]'"#,
        "exit 2\nexit 2\nexit 2\nexit 2\n%{url} \\p{L} {x}\nexit 2\n",
    );
}

#[test]
fn a_local_flow_waits_neither_for_a_stopped_run_nor_for_a_larger_machine() {
    prints(
        r#"unset REMUDA_CLUSTER; export REMUDA_RUN_IDLE=3s
        step a true 'mem = "500T"'; flow; grep -c 'too small' said
        remuda wait --file f.toml 2>&1 | grep -c 'its run has stopped'
        begin; step a 'echo 1' 'get = "stdout=out"'; flow
        mv $top/project $top/moved; cd $top/moved; rm out; flow; cat out
        remuda dev stop --dir .remuda-flows/local-*/cluster >&2"#,
        "exit 1\n1\n1\n1\n",
    );
}

#[test]
fn a_new_bound_and_a_new_skip_reach_the_tasks_that_wait() {
    prints(
        r#"step split "until [ -e $top/go ]; do sleep 0.1; done; for n in 1 2 3 4; do echo \$n >p\$n; done" 'output = "p*"'
        step work 'grep -v 4 {file}' 'each-file = "job:split/p*"' 'up-to = 3'
        step all 'cat {inputs:x}' 'input = "x=job:work/stdout"' 'get = "stdout=out"'
        remuda submit --file f.toml; sed -i 's/up-to = 3/up-to = 5/' f.toml; remuda submit --file f.toml
        sed -i '/up-to/a skip-on = 1' f.toml; remuda submit --file f.toml
        touch $top/go; remuda wait --file f.toml; remuda get --file f.toml; xargs <out"#,
        "1 2 3\n",
    );
}

#[test]
fn a_fresh_step_ends_the_results_of_absent_rows() {
    prints(
        r#"step one "cat $top/version" 'each-line = "list"'
        step all 'cat {inputs:x}' 'input = "x=job:one/stdout"' 'get = "stdout=out"'
        echo old >$top/version; seq 2 >list; flow
        echo new >$top/version; seq 1 >list; flow --fresh one; flow; seq 2 >list; flow; xargs <out"#,
        "new new\n",
    );
}

#[test]
fn another_step_or_order_of_columns_renames_no_input_and_a_gather_names_what_it_lacks() {
    prints(
        r#"printf 'sample,lane,cell\na,1,x\na,2,y\nb,1,x\n' >s.csv
        step make 'if [ {sample} = a ]; then echo >f; fi' 'table = "s.csv"' 'optional-output = "f"'
        step merge 'echo {inputs:x}' 'rows = "make"' 'group-by = "sample"' 'input = "x=job:make/stdout"'
        step all 'cat {inputs:x}' 'input = "x=job:make/f"'; flow; grep -c 'b_1.*there is no f' said
        step look 'echo {cell}' 'rows = "make"'; awk -F, -v OFS=, '{ print $3, $2, $1 }' s.csv >t; mv t s.csv; new"#,
        "1\nlook: 3 to run\n",
    );
}
