//! Tests what the planner decides while a flow runs.

use super::prints;

#[test]
fn equal_bytes_stop_a_rerun_except_for_a_step_that_only_waits() {
    prints(
        r#"steps() {
            begin; step index "echo index >>$top/log; echo $1"
            step align "echo {s} >>$top/log; cat {input:i}" 'param = "s=a,b"' 'input = "i=job:index/stdout"' 'get = "stdout={s}"'
            step notify "echo notify >>$top/log" 'after = "index"'
            : >$top/log; flow; sort $top/log | xargs
        }
        steps 1; steps '1 # a comment'; steps 2; cat a b"#,
        "a b index notify\nindex notify\na b index notify\n2\n2\n",
    );
}

#[test]
fn a_group_starts_when_its_own_rows_are_done() {
    prints(
        r#"step split "while [ {s} = slow -a ! -e $top/merged ]; do sleep 0.1; done; echo {s}1 >p1; echo {s}2 >p2" 'param = "s=slow,fast"' 'output = "p*"'
        step each 'cat {file}' 'each-file = "job:split/p{n}"'
        step merge "touch $top/merged; cat {inputs:x}" 'rows = "each"' 'group-by = "s"' 'input = "x=job:each/stdout"' 'get = "stdout={s}"'
        flow; cat slow fast | xargs; remuda status $(job each) --json | grep -o '"tasks":[0-9]*'"#,
        "slow1 slow2 fast1 fast2\n\"tasks\":4\n",
    );
}

#[test]
fn tables_and_parameters_of_an_earlier_step_join_and_group() {
    prints(
        r#"begin 'vars.contigs = ["2", "10"]'; step index 'printf "%s\r\n" {var:contigs}'
        step sheet 'printf "\357\273\277id,kind\na,x\nb,x\nc,y\n"'
        step read 'echo {id}{kind}' 'table = "job:sheet/stdout"'
        step call "echo {id}{contig} >>$top/log; echo \$(cat {input:r}){contig}" 'rows = "read"' 'param = { contig = "job:index/stdout" }' 'input = "r=job:read/stdout"'
        step combine 'cat {inputs:c} | xargs' 'rows = "call"' 'group-by = ["kind", "contig"]' 'input = "c=job:call/stdout"' 'get = "stdout=out/{kind}{contig}"'
        step all 'cat {inputs:c}' 'input = "c=job:combine/stdout"' 'get = "stdout=all"'
        flow; cat all; ls out | xargs; : >$top/log; flow --set contigs=2,3; sort $top/log | xargs; new --set contigs=2,3"#,
        "ax2 bx2\nax10 bx10\ncy2\ncy10\nx10 x2 y10 y2\na3 b3 c3\n\n",
    );
}

#[test]
fn two_steps_over_the_same_pieces_join_by_them() {
    prints(
        r#"step split 'echo a >p1; echo b >p2' 'output = "p*"'
        for name in x y; do step $name "echo $name\$(cat {file})" 'each-file = "job:split/p*"'; done
        step both 'cat {input:x} {input:y}' 'rows = "x"' 'input = ["x=job:x/stdout", "y=job:y/stdout"]' 'get = "stdout=out/{name}"'
        flow; cat out/* | xargs"#,
        "xa ya xb yb\n",
    );
}

#[test]
fn a_bad_table_fails_its_row_and_an_empty_one_skips_it() {
    prints(
        r#"step sheet 'case {s} in good) echo n; echo 1;; empty) echo n;; twice) printf "n\n1\n1\n";; *) printf "m\n1\n";; esac' 'param = "s=good,empty,twice,other"'
        step each 'echo {n}' 'table = "job:sheet/stdout"' 'get = "stdout=out/{s}{n}"'
        flow; ls out; remuda status --file f.toml --json | grep -oE '"(skipped|failed)": ?\[|s=[a-z]*"' | tr -d '":[ ' | xargs"#,
        "exit 1\ngood1\nskipped s=empty failed s=other s=twice\n",
    );
}

#[test]
fn a_remade_temporary_output_runs_its_other_readers_only_if_it_differs() {
    prints(
        r#"drop() { for job in $(job same) $(job other); do remuda forget $job >&2 || true; done; }
        step same 'echo 1' 'temporary = true'; step other 'date +%N' 'temporary = true'
        for name in same other; do step of-$name "echo $name >>$top/log; cat {input:x}" "input = 'x=job:$name/stdout'" "get = 'stdout=$name'"; done
        flow; drop; : >$top/log
        step late 'cat {input:x} {input:y}' 'input = ["x=job:same/stdout", "y=job:other/stdout"]' 'get = "stdout=late"'
        flow; cat $top/log; cat same other | cmp - late"#,
        "other\n",
    );
}

#[test]
fn a_path_that_one_step_writes_and_the_next_reads_is_not_stale() {
    prints(
        r#"begin 'vars.n = 1'; step write "echo {var:n} >$top/shared; echo ready"
        step read "cat {input:x} $top/shared" 'input = "x=job:write/stdout"' 'get = "stdout=out"'
        flow; flow --set n=2; xargs <out"#,
        "ready 2\n",
    );
}

#[test]
fn a_cancelled_planner_closes_the_steps_and_the_next_run_goes_on() {
    prints(
        r#"step first "echo {s} >>$top/log; until [ -e $top/go ]; do sleep 0.1; done; echo {s}" 'param = "s=a"'
        step second 'cat {input:x}' 'rows = "first"' 'input = "x=job:first/stdout"' 'get = "stdout=out"'
        remuda submit --file f.toml
        remuda status $(job second) --json | grep -o '"tasks":[0-9]*'; remuda cancel $(job _planner) >&2; touch $top/go
        remuda wait $(job second) || echo short; remuda wait --file f.toml || echo incomplete
        flow; cat out $top/log"#,
        "\"tasks\":0\nshort\nincomplete\na\na\n",
    );
}

#[test]
fn a_running_flow_is_inspected_and_retried_while_a_step_has_no_task() {
    prints(
        r#"step first "until [ {s} = a -o -e $top/go ]; do sleep 0.1; done" 'param = "s=a,b"'
        step second "test -e $top/ok" 'rows = "first"' 'after-each = "first"'; step all true 'after = "second"'
        remuda submit --file f.toml; until remuda status --file f.toml | grep -q 'exit code 1'; do sleep 0.1; done
        for command in tasks report; do remuda $command --file f.toml >&2; done
        remuda explain --file f.toml all --json | grep -o '"open"'
        touch $top/ok; remuda wait $(remuda retry $(job second) --failed); touch $top/go
        remuda wait --file f.toml || flow"#,
        "\"open\"\n",
    );
}
