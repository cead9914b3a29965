//! Tests that reuse follows what tasks have really read.

use super::{FUNCTIONS, prints};
use crate::support::cluster::Cluster;

#[test]
fn a_program_data_or_a_miss_at_an_absolute_path_runs_its_readers_again() {
    prints(
        r#"mkdir $top/d; cd $top/d; echo a1 >a; echo b1 >b; mkdir v1 v2 list; ln -s v1 now; cd $top/project
        printf '#!/bin/sh\necho t1\n' >$top/d/v1/tool; sed s/t1/t2/ $top/d/v1/tool >$top/d/v2/tool; chmod +x $top/d/v?/tool
        step data "ln -s $top/d/{s} ref; cat ref; echo {s} >>$top/log" 'param = "s=a,b"' 'get = "stdout=out/{s}"'
        step tool "d=$top/d; \$(realpath \$d/now)/tool" 'get = "stdout=out/tool"'
        step miss "cat $top/d/extra || true; ls $top/d/list" 'get = "stdout=out/miss"'
        flow; touch $top/d/a; why; echo b2 >$top/d/b; ln -sfn v2 $top/d/now; touch $top/d/list/new; why; flow
        echo more >$top/d/extra; why; flow; cat out/* | xargs; sort $top/log | xargs; why"#,
        "data: 1 changed (d/b)\ntool: 1 changed (d/now)\nmiss: 1 changed (d/list/new)\nmiss: 1 changed (d/extra)\n\
         a1 b2 more new t2\na b b\n",
    );
}

#[test]
fn a_local_flow_follows_its_path_packages_and_variables_but_not_its_terminal() {
    let script = r#"here; mkdir lab $top/old $top/new $top/other; echo 'K = 1' >lab/__init__.py
        for d in old new; do printf '#!/bin/sh\necho %s\n' $d >$top/$d/tool; chmod +x $top/$d/tool; done
        export PYTHONPATH=$PWD PATH=$top/old:$PATH MODE=x; touch said
        step tool 'tool' 'get = "stdout=out/tool"' 'env = { MODE = "own" }'
        step fit 'python3 -c "import lab; print(lab.K)"; echo $MODE' 'get = "stdout=out/fit"'
        flow; TMUX_PANE=%7 PATH=$top/other:$PATH why; MODE=y why
        PATH=$top/new:$PATH; echo 'K = 22' >lab/__init__.py; why; flow; cat out/* | xargs"#;
    Cluster::home().prints(
        &format!("{FUNCTIONS}{script}"),
        "fit: 1 changed (the variable MODE)\ntool: 1 changed (the program tool)\n\
         fit: 1 changed (project/lab/__init__.py)\n22 x new\n",
    );
}

#[test]
fn a_task_fails_if_it_misses_a_file_of_the_project_and_does_not_make_it() {
    prints(
        r#"mkdir data; echo 5 >data/a.txt; touch notes .hidden
        try() { begin; step a "$@"; flow; grep -o 'missed [^ ]*' said || true; }
        try 'echo lines $(cat data/a.txt | wc -l)'; try 'for f in data/*; do :; done'
        try 'mkdir data; cat data/a.txt || true'
        try '[ -e notes ] || touch notes; [ -e .hidden ] || [ -e out ] || cat conf || true' 'get = "stdout=out"'
        why; touch conf; why; flow; echo 'include = "conf"' >>f.toml; flow"#,
        "exit 1\nmissed data/a.txt\nexit 1\nmissed data\nexit 1\nmissed data/a.txt\na: 1 changed (conf)\nexit 1\n",
    );
}

#[test]
fn a_script_brings_those_beside_it_and_only_what_a_task_uses_counts() {
    let script = r#"mkdir -p scripts/pkg lib; echo 'K = 1' >scripts/utils.py; touch scripts/pkg/__init__.py scripts/other.py
        printf '#!/usr/bin/env python3\nimport pkg, utils\nprint(utils.K)\n' >scripts/a.py; chmod +x scripts/a.py
        echo 1 | tee lib/a >lib/b
        step shell 'python3 scripts/a.py' 'get = "stdout=out/shell"'
        printf '%s\n' '[[job]]' 'name = "words"' 'command = ["scripts/a.py"]' 'get = "stdout=out/words"' >>f.toml
        step one 'cat lib/a' 'include = "lib"'; step all 'cat lib/*' 'include = "lib"'
        step moved 'mv lib own; cat own/b' 'include = "lib"' 'writable-inputs = true'
        flow; mkdir lib/__pycache__; touch lib/__pycache__/a.pyc lib/a~ lib/.env; echo '#' >scripts/other.py; why
        echo 2 >lib/b; echo 'K = 2' >scripts/utils.py; why; flow; cat out/* | xargs; touch lib/c; why"#;
    for way in ["auto", "materialise"] {
        Cluster::start(&["--masters=1", "--storage=1", "--workers=1", "--inputs", way]).prints(
            &format!("{FUNCTIONS}{script}"),
            "shell: 1 changed (scripts/utils.py)\nwords: 1 changed (scripts/utils.py)\nall: 1 changed (lib/b)\n\
             moved: 1 changed (lib/b)\n2 2\nall: 1 changed (lib/c)\nmoved: 1 changed (lib/c)\n",
        );
    }
}

#[test]
fn a_task_whose_file_changes_while_it_runs_is_named_and_not_reused() {
    prints(
        r#"echo 1 >$top/ref; mkfifo $top/pipe; step a "cat $top/ref; echo >$top/pipe; cat $top/pipe" 'get = "stdout=out"'
        { timeout 60 cat $top/pipe >&2; echo 22 >$top/ref; timeout 60 tee $top/pipe </dev/null; } &
        flow; wait; cat out; grep -c '\[not_reused\]' said; why"#,
        "1\n1\na: 1 changed (ref)\n",
    );
}

#[test]
fn the_reads_of_a_temporary_step_outlast_its_job() {
    prints(
        r#"echo 1 >$top/ref; step first "cat $top/ref" 'temporary = true'
        step next 'cat {input:a}' 'input = "a=job:first/stdout"' 'temporary = true'
        step last 'cat {input:a}' 'input = "a=job:next/stdout"' 'get = "stdout=out"'
        flow; for job in $(remuda jobs | awk '/f.first|f.next/ { print $1 }'); do remuda forget $job >&2 || true; done
        why; echo 2 >$top/ref; flow; cat out"#,
        "2\n",
    );
}

#[test]
fn accepted_changes_keep_results_and_later_ones_count() {
    prints(
        r#"echo 1 >$top/ref; echo 1 >in
        steps() { begin; step a "cat $top/ref {input:in}; date +%N $1" 'input = "in"' 'get = "stdout=a"'; step b 'cat {input:a}' 'input = "a=job:a/stdout"'; }
        steps; flow; cp a first; steps '# a comment'; why; echo 2 >$top/ref; why --accept b; flow --accept a; cmp a first; why
        echo 3 >$top/ref; why | head -1; echo 2 >in; why --accept | head -1; flow --accept typo"#,
        "a: 1 again because the step has changed\nb: 1 with an input that is yet to be computed (a)\n\
         a: 1 again because the step has changed\nb: 1 with an input that is yet to be computed (a)\n\
         a: 1 changed (ref)\na: 1 changed (its inputs or values)\nexit 2\n",
    );
}

#[test]
fn a_job_with_reuse_runs_the_tasks_whose_reads_have_changed() {
    for reuse in ["--reuse", "--reuse=rows"] {
        prints(
            &format!(
                r#"echo a1 >$top/a; echo b1 >$top/b; printf 'a\nb\n' >list
                go() {{ submit --name j --each-line list {reuse} "$@" -- sh -c "cat $top/{{line}}; echo {{line}} >>$top/log"; remuda logs j | xargs; }}
                go; go; echo b2 >$top/b; go; echo a2 >$top/a; go --accept; go; echo a3 >$top/a; go
                sort $top/log | xargs; remuda get job:j got >&2; find got -name '.*' | wc -l; remuda jobs | grep -c inspect || true"#
            ),
            "a1 b1\na1 b1\na1 b2\na1 b2\na1 b2\na3 b2\na a b b\n0\n0\n",
        );
    }
}

/// With seccomp's notifications in place of a tracer, a signal would fail some of these tests of dash.
#[test]
fn an_observed_task_has_its_signals_and_its_substitutions() {
    prints(
        r#"echo 'n=0; for i in $(seq 500); do true & [ -e /bin/sh ] || n=$((n+1)); done; echo $n' >race.sh
        step race 'sh race.sh' 'get = "stdout=out/1"'
        step stop 'sleep 60 & kill -STOP $!; until grep -q "stop" /proc/$!/status; do :; done; kill $!; kill -CONT $!; wait $! || echo $?' 'get = "stdout=out/2"'
        step late 'echo x | tee >(sleep 0.3; cat /dev/stdin >copy) >/dev/null' 'output = "copy"' 'get = "out/3"'
        flow; cat out/* | xargs"#,
        "0 143 x\n",
    );
}

#[test]
fn a_task_that_cannot_run_under_an_observer_runs_without_and_reuse_says_so() {
    prints(
        r#"step trace 'strace -o /dev/null true; echo done' 'get = "stdout=out"'
        flow; cat out; flow; grep -c '\[not_compared\].*debugger' said"#,
        "done\n1\n",
    );
}

#[test]
fn a_dry_run_without_a_worker_says_that_tasks_may_run() {
    prints(
        r#"step a 'echo 1'; step b 'cat {input:a}' 'input = "a=job:a/stdout"'; flow
        remuda nodes drain worker-1 >&2
        remuda run --file f.toml --dry-run | cut -d';' -f1"#,
        "a: 1 may run\nb: 1 may run\n",
    );
}
